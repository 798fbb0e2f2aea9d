# shellcheck shell=bash
# Shared functions of the fault scripts: argument parsing, node lookup, fault cleanup and exit codes. Source this file.
#
# Exit codes: 0 done, 1 failed, 2 invalid usage, 77 SKIPPED because a tool or a privilege is missing.

readonly SKIPPED=77
readonly TABLE=shardcache_chaos
# Docker's default MTU.
readonly MTU=1500
# Maximum wait for a graceful shutdown. Longer than node.drain_timeout.
# shellcheck disable=SC2034 # used by scripts that source this file
readonly DRAIN_SECONDS=65

# The Compose project and a description of the fault. Set by the script that sources this file.
project=''
what=''
# Process id of the background sleep of `pause`.
sleeper=''
# The NODE argument and the value of --for.
node=''
seconds=''
compose=()

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

fail() {
    echo "$(basename "$0"): $*" >&2
    exit 1
}

usage_error() {
    echo "$(basename "$0"): $*; see --help" >&2
    exit 2
}

skip() {
    echo "$(basename "$0"): SKIPPED: $*" >&2
    exit "$SKIPPED"
}

# Prints the comment block at the top of the script as its help.
help() {
    sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0"
    exit 0
}

# Prints the value of an option. Exits with a usage error if it is missing.
value_of() {
    [ -n "${2:-}" ] || usage_error "$1 needs a value"
    echo "$2"
}

seconds_of() {
    local value
    value=$(value_of "$@") || exit $?
    [[ $value =~ ^[0-9]+(\.[0-9]+)?$ ]] || usage_error "$1 $value: expected a number of seconds"
    echo "$value"
}

# The default project name of Compose, derived from the directory of docker-compose.yml.
default_project() {
    local folder
    folder=$(basename "$(dirname "$here")" | tr '[:upper:]' '[:lower:]' | tr -cd 'a-z0-9_-')
    echo "${COMPOSE_PROJECT_NAME:-$folder}"
}

# Parses the script-specific option $1 with the value $2. Returns 1 if the option is unknown. Scripts override this
# function.
parse_option() {
    return 1
}

# Parses the command line of a script that injects a fault into one node. Sets `node`, `seconds` and `project`.
# shellcheck disable=SC2034 # used by scripts that source this file
read_arguments() {
    project=$(default_project)
    while [ $# -gt 0 ]; do
        case $1 in
        --help | -h) help ;;
        --for) seconds=$(seconds_of "$@") || exit $?; shift ;;
        --project) project=$(value_of "$@") || exit $?; shift ;;
        -*) parse_option "$@" || usage_error "unknown option $1"; shift ;;
        *) [ -z "$node" ] || usage_error "only one NODE is allowed"; node=$1 ;;
        esac
        shift
    done
    [ -n "$node" ] || usage_error "NODE is required"
}

# Sets `service` and `container` for `node`. Fails if the container is in none of the given states.
select_node() {
    local found state
    need_docker
    found=$(find_node "$node") || exit $?
    read -r service container <<<"$found"
    state=$(state_of "$container")
    [[ " $* " = *" $state "* ]] || fail "$service is $state, not $1; run chaos/heal.sh to undo faults"
}

need_docker() {
    command -v docker >/dev/null 2>&1 || skip "docker is not installed"
    docker version --format '{{.Server.Version}}' >/dev/null 2>&1 || skip "no Docker engine answers"
}

# Sets `compose` to the available Compose command. Returns 1 if there is none.
find_compose() {
    if docker compose version >/dev/null 2>&1; then
        compose=(docker compose)
    elif command -v docker-compose >/dev/null 2>&1; then
        # shellcheck disable=SC2034 # used by callers
        compose=(docker-compose)
    else
        return 1
    fi
}

# Prints one line "SERVICE CONTAINER" per node of the project, sorted by service.
nodes() {
    docker ps -a --no-trunc \
        --filter "label=com.docker.compose.project=$project" \
        --filter "label=com.docker.compose.oneoff=False" \
        --format '{{.Label "com.docker.compose.service"}} {{.ID}}' | grep '^shardcache-node' | sort || true
}

# Prints the line "SERVICE CONTAINER" of one node. The argument is shardcache-node2, node2 or 2.
find_node() {
    local wanted=$1 all found
    all=$(nodes)
    if [ -z "$all" ]; then
        fail "project $project has no nodes; projects here: $(projects). Start one, or give --project"
    fi
    case $wanted in
    shardcache-*) ;;
    node*) wanted=shardcache-$wanted ;;
    *) wanted=shardcache-node$wanted ;;
    esac
    found=$(awk -v wanted="$wanted" '$1 == wanted' <<<"$all")
    case $(grep -c . <<<"$found") in
    0) fail "project $project has no node $1; it has $(awk '{ print $1 }' <<<"$all" | xargs)" ;;
    1) echo "$found" ;;
    *) fail "project $project has several containers of $wanted" ;;
    esac
}

projects() {
    local all
    all=$(docker ps -a --filter label=com.docker.compose.project \
        --format '{{.Label "com.docker.compose.project"}}' | sort -u | xargs)
    echo "${all:-none}"
}

inspect() {
    docker inspect -f "$1" "$2"
}

state_of() {
    inspect '{{.State.Status}}' "$1"
}

# The network that Compose assigned to the container, even if the container is currently disconnected from it.
home_network() {
    inspect '{{.HostConfig.NetworkMode}}' "$1"
}

is_connected() {
    # shellcheck disable=SC2016 # the variables are Docker's
    inspect '{{range $name, $_ := .NetworkSettings.Networks}}{{println $name}}{{end}}' "$1" |
        grep -qxF "$(home_network "$1")"
}

# Reconnects a container to its network. Restores the service name as an alias, by which other containers find the node.
connect_home() {
    docker network connect --alias "$1" "$(home_network "$2")" "$2"
}

# Runs nft in the container's network namespace.
nft_in() {
    local container=$1
    shift
    in_network "$container" nft "$@"
}

# Runs a command in the container's network namespace. Finds the namespace by its file, not by process id: if the engine
# runs on another machine, the process id could belong to an unrelated local process.
in_network() {
    local container=$1 namespace
    shift
    namespace=$(inspect '{{.NetworkSettings.SandboxKey}}' "$container")
    [ -n "$namespace" ] && [ -e "$namespace" ] || return 1
    nsenter --net="$namespace" "$@"
}

# Adds nft rules for the chains `in` and `out` to a container, atomically.
add_rules() {
    nft_in "$1" -f - <<RULES
add table inet $TABLE
add chain inet $TABLE in { type filter hook input priority -10; policy accept; }
add chain inet $TABLE out { type filter hook output priority -10; policy accept; }
$2
RULES
}

# The containers of all other nodes.
other_containers() {
    nodes | awk -v own="$1" '$2 != own { print $2 }'
}

need_network() {
    if ! command -v nsenter >/dev/null 2>&1 || ! in_network "$1" true 2>/dev/null; then
        skip "this needs nsenter, root, and a Docker engine on this machine"
    fi
}

addresses() {
    inspect "{{range .NetworkSettings.Networks}}{{println .$1}}{{end}}" "$2" | grep . || true
}

# Tests netem in a new network namespace, so that existing interfaces are not affected.
kernel_has_netem() {
    unshare --net sh -c 'ip link set lo up && tc qdisc add dev lo root netem delay 1ms' >/dev/null 2>&1
}

# The network device of a container. Usually eth0, but the name can change after a reconnect. Empty while disconnected.
device_in() {
    in_network "$1" ip -o link show 2>/dev/null | awk -F': ' '$2 !~ /^lo/ { sub(/@.*/, "", $2); print $2; exit }'
}

# Whether a container has firewall rules, traffic shaping or a changed MTU.
has_network_faults() {
    local device
    has_table "$1" && return
    device=$(device_in "$1")
    [ -n "$device" ] || return
    in_network "$1" tc qdisc show dev "$device" 2>/dev/null | grep -qE 'tbf|netem' && return
    ! in_network "$1" ip -o link show "$device" | grep -qw "mtu $MTU"
}

# Reverts all changes that slow.sh and partition.sh make to a container's network. Idempotent. A stopped container has no
# network namespace, so there is nothing to revert.
undo_network() {
    [ "$(state_of "$1")" = running ] || [ "$(state_of "$1")" = paused ] || return 0
    ! has_table "$1" || nft_in "$1" delete table inet "$TABLE"
    local device
    device=$(device_in "$1")
    [ -n "$device" ] || return 0
    in_network "$1" tc qdisc del dev "$device" root >/dev/null 2>&1 || true
    in_network "$1" ip link set "$device" mtu "$MTU"
}

has_limits() {
    local limits
    limits=$(inspect '{{.HostConfig.NanoCpus}} {{.HostConfig.Memory}}' "$1")
    [ "$limits" != "0 0" ] && [ "$limits" != "$(nproc)000000000 1099511627776" ]
}

# Raises the limits to all CPUs and 1 TiB of memory. `docker update` cannot remove a limit: it ignores the value 0.
remove_limits() {
    docker update --cpus "$(nproc)" --memory 1t --memory-swap 1t "$1" >/dev/null
}

can_nft() {
    command -v nft >/dev/null 2>&1 && command -v nsenter >/dev/null 2>&1 &&
        nft_in "$1" list tables >/dev/null 2>&1
}

has_table() {
    nft_in "$1" list table inet "$TABLE" >/dev/null 2>&1
}

# Runs a command that ignores signals, so that it is complete before its fault is undone.
uninterrupted() {
    (
        trap '' INT TERM HUP
        "$@"
    )
}

# Sets traps that run `finish` whenever the script exits. The default `finish` calls `undo`, which must be idempotent and
# must have no effect if the fault has not started.
set_traps() {
    trap 'finish $?' EXIT
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 141' PIPE
    trap 'exit 143' TERM
}

finish() {
    trap - EXIT
    # Reverts the fault even if the reader of the output has exited.
    trap '' INT TERM HUP PIPE
    echo "chaos: off: $what" 2>/dev/null || true
    [ -z "$sleeper" ] || kill "$sleeper" 2>/dev/null || true
    undo || fail "could not undo: $what; try ${undo_command:-chaos/heal.sh} --project $project"
    exit "$1"
}

# Sleeps in the background. A foreground sleep would delay the traps.
pause() {
    sleep "$1" &
    sleeper=$!
    wait "$sleeper"
    sleeper=''
}

# Terminates a background job, if there is one, and waits until it has cleaned up.
end_job() {
    if [ -n "$1" ] && kill -0 "$1" 2>/dev/null; then
        kill -TERM "$1"
        wait "$1" || true
    fi
}

# Reports that the fault is active. Then keeps it for the given time, or until it is undone if no time is given.
hold() {
    echo "chaos: on: $what"
    if [ -n "$1" ]; then
        pause "$1"
        exit 0
    fi
    trap - EXIT HUP INT PIPE TERM
    echo "to undo it, run: ${undo_command:-chaos/heal.sh} --project $project"
}
