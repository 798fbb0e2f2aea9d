#!/usr/bin/env bash
# Runs the cases of chaos/cases.sh, each on new containers, checks the recorded client operations, and writes a report.
#
# chaos/run.sh [--only NAME]... [--minutes N] [--seed N] [--output DIR] [--list]
#
#   --only NAME   run only this case; can be repeated
#   --minutes N   soak test: run random cases for N minutes on one cluster of five nodes, and fail if the nodes' memory or
#                 number of open files grows. Cases that need their own cluster are excluded
#   --seed N      seed for the order of the cases in a soak test; default random. The script prints it
#   --output DIR  directory of the report; default chaos/out. An existing report is overwritten
#   --list        print the names of the cases
#
# The report is DIR/report.html, and DIR/report.json for programs. DIR/cases/NAME has the history, the verdict and the
# output of each case. The script does not affect a running cluster, and removes its containers at the end.
#
# SHARD_CACHE_IMAGE names the image (default shard-cache:latest, which `make docker` builds).
#
# Exit codes: 0 all cases passed or were skipped, 1 a case failed, 2 invalid usage, 130 interrupted. A case passes if no
# acknowledged write was lost and all time limits were met.
set -euo pipefail
# shellcheck source=chaos/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=chaos/own_cluster.sh
. "$here/own_cluster.sh"
# shellcheck source=chaos/cases.sh
. "$here/cases.sh"

readonly COMMAND="chaos/run.sh${*:+ $*}"
only=() minutes='' seed='' output=$here/out
while [ $# -gt 0 ]; do
    case $1 in
    --help | -h) help ;;
    --list) printf '%s\n' "${ALL[@]}"; exit 0 ;;
    --only) only+=("$(value_of "$@")") || exit $?; shift ;;
    --minutes) minutes=$(seconds_of "$@") || exit $?; shift ;;
    --seed) seed=$(value_of "$@") || exit $?; [[ $seed =~ ^[0-9]+$ ]] || usage_error "--seed $seed: expected a number"; shift ;;
    --output) output=$(value_of "$@") || exit $?; shift ;;
    *) usage_error "unknown argument $1" ;;
    esac
    shift
done
for name in "${only[@]}"; do
    case " ${ALL[*]} " in *" $name "*) ;; *) usage_error "--only $name: unknown case" ;; esac
done
[ ${#only[@]} -gt 0 ] || only=("${ALL[@]}")
docker version >/dev/null 2>&1 || fail "no Docker engine answers"
command -v jq >/dev/null 2>&1 || fail "jq is missing (Debian package jq)"
command -v curl >/dev/null 2>&1 || fail "curl is missing (Debian package curl)"

readonly SOAK_NODES=5
# By default, nodes keep tombstones and hints for hours, which would count as memory growth.
readonly SOAK_SETTINGS=("SHARD_CACHE__HINTS__WINDOW: 2m" "SHARD_CACHE__TOMBSTONES__LIFE: 4m")
project=shard-cache-chaos-$$
began=$SECONDS
need_cluster
plain=("${compose[@]}")
checker='' started='' failures=0 started_cases=()
mkdir -p "$output"
rm -rf "$output/cases" "$output/report.html" "$output/report.json" "$output/suite.json" "$output/soak.tsv"
output=$(cd "$output" && pwd)
mkdir "$output/cases"
overrides=$(mktemp -d "${TMPDIR:-/tmp}/shard-cache-chaos.XXXXXX")
export CHAOS_FOLDER=$overrides

say() {
    echo "chaos: $*"
}

# shellcheck disable=SC2317,SC2329 # the traps call it
finish() {
    trap - EXIT
    trap '' INT TERM HUP
    # The checker reverts the current fault and prints its results so far.
    end_job "$checker"
    [ -z "$started" ] || remove_cluster
    rm -rf "$overrides"
    # After an interruption, report the cases that have run.
    if [ ${#started_cases[@]} -gt 0 ] && [ ! -e "$output/suite.json" ]; then
        write_suite
        "$here/report" "$output" || true
    fi
    exit "$1"
}

set_traps

# Prints a quoted shell command that runs a fault script on this project.
fault_command() {
    local script=$1
    shift
    printf '%q ' "$here/$script" "$@" --project "$project"
}

fault() {
    local name=$1
    shift
    echo "$name: $(fault_command "$@")"
}

# A fault that is a load generator.
burst() {
    local name=$1
    shift
    echo "$name: $(printf '%q ' "$here/burst.sh" "$@" -- PORTS)"
}

begin_case() {
    title='' what='' expect='' catalogue='' nodes=3 during=0.3 faults=() options=("${RECOVERY_LIMITS[@]}") settings=() extra=() pods=''
    silent_port=''
    "case_${1//-/_}"
    [ -z "$minutes" ] || settings+=("${SOAK_SETTINGS[@]}")
    # For a build with planted bugs; see chaos/mutants.sh.
    [ -z "${SHARD_CACHE_PLANT:-}" ] || settings+=("SHARD_CACHE_PLANT: $SHARD_CACHE_PLANT")
}

# Prints a Compose file with the settings of the current case.
override() {
    local number setting line
    echo 'services:'
    [ -z "$silent_port" ] || printf '  %s\n' 'silent:' "  image: ${SHARD_CACHE_IMAGE:-shard-cache:latest}" \
        "  command: [--cluster-id=silent, --grpc-port=$silent_port]"
    for number in 1 2 3 4 5; do
        echo "  shardcache-node$number:"
        echo "    stdin_open: false"
        # Docker passes the name of a container that does not run yet to the machine's name servers.
        [ -z "$silent_port" ] || echo '    depends_on: {silent: {condition: service_healthy}}'
        [ ${#settings[@]} = 0 ] || echo '    environment:'
        for setting in "${settings[@]}"; do
            echo "      ${setting%%: *}: \"${setting#*: }\""
        done
        for line in "${extra[@]}"; do
            echo "    $line"
        done
    done
}

start_pods() {
    choose_ports
    printf '%s\n' "${settings[@]}" >"$overrides/settings"
    "$here/pods" scale "$1" --project "$project"
}

check_arguments() {
    local place command
    for place in $(seq 0 $((nodes - 1))); do
        printf '%s\n' --node "127.0.0.1:${ports[2 * place]}" --http "127.0.0.1:${ports[2 * place + 1]}"
    done
    for command in "${faults[@]}"; do
        printf '%s\n' --optional-fault "${command/-- PORTS/$(generator_ports)}"
    done
}

generator_ports() {
    local place
    for place in $(seq 0 $((nodes - 1))); do
        printf -- '--endpoint 127.0.0.1:%s ' "${ports[2 * place]}"
    done
}

# Writes case.json, also for cases that failed or were skipped. `second_opinion` is always empty. It is kept for programs
# that read report.json.
write_case() {
    local name=$1 status=$2 reason=$3 seconds=$4 folder=$5
    jq -n --arg name "$name" --arg title "$title" --arg catalogue "$catalogue" --arg what "${what//$'\n'/ }" \
        --arg expect "${expect//$'\n'/ }" --argjson nodes "$nodes" --arg command "chaos/run.sh --only ${name%%.*}" \
        --arg status "$status" --arg reason "$reason" --argjson seconds "$seconds" --arg second_opinion '' \
        '$ARGS.named' >"$folder/case.json"
}

run_case() {
    local name=$1 case=$2 folder=$output/cases/$1 from=$SECONDS code=0 status reason='' arguments=()
    begin_case "$case"
    started_cases+=("$name")
    mkdir "$folder"
    say "$name: $title"
    if [ -n "$pods" ] && ! command -v kubectl >/dev/null 2>&1; then
        write_case "$name" skipped "kubectl is missing" 0 "$folder"
        say "$name: skipped: kubectl is missing"
        return
    fi
    override >"$overrides/case.yaml"
    compose=("${plain[@]}" --file "$overrides/case.yaml")
    export CHAOS_COMPOSE_FILES=$here/smoke.compose.yaml:$overrides/case.yaml
    if [ -z "$minutes" ]; then
        started=1
        if [ -n "$pods" ]; then start_pods "$nodes"; else start_cluster "$nodes"; fi >>"$folder/log.txt" 2>&1
        # The kernel still accepts connections for a paused process.
        [ -z "$silent_port" ] || "${compose[@]}" pause silent >>"$folder/log.txt" 2>&1
    else
        nodes=$SOAK_NODES
        options+=(--remove)
    fi
    mapfile -t arguments < <(check_arguments)
    "$here/check" "${arguments[@]}" --before 3s --after 2s --rate 400 --min-acked 5000 --min-during "$during" "${options[@]}" \
        --report "$folder/check.json" --history "$folder/history.jsonl" >>"$folder/log.txt" 2>&1 &
    checker=$!
    wait "$checker" || code=$?
    checker=''
    case $code in
    0) status=passed ;;
    1) status=failed reason=$(reason_of "$folder") ;;
    5)
        status=vacuous reason=$(jq -r '.verdict.vacuous | join("; ")' "$folder/check.json" 2>/dev/null || echo "no verdict")
        # If a fault could not be injected, the case is skipped, not failed.
        if jq -e 'all(.faults[]; .state == "begun" or .state == "skipped")' "$folder/check.json" >/dev/null 2>&1; then
            status=skipped reason=$(grep -h 'SKIPPED: ' "$folder/log.txt" | sed 's/.*SKIPPED: //' | head -n 1)
        fi
        ;;
    130 | 143) status=interrupted reason='interrupted' ;;
    *) status=failed reason="chaos/check exited with code $code: $(tail -n 1 "$folder/log.txt")" ;;
    esac
    [ "$status" != failed ] || keep_logs "$folder"
    if [ -z "$minutes" ]; then
        remove_cluster
        started=''
    fi
    write_case "$name" "$status" "$reason" $((SECONDS - from)) "$folder"
    case $status in passed | skipped) ;; *) failures=$((failures + 1)) ;; esac
    say "$name: $status${reason:+: $reason} ($((SECONDS - from)) s)"
}

reason_of() {
    jq -r '.verdict | [(.keys_by_kind | to_entries[] | "\(.value) keys \(.key)"), .broken[],
        (.unsettled[] | "not settled after \(.)")] | join("; ")' "$1/check.json" 2>/dev/null || echo 'no verdict'
}

keep_logs() {
    local service container
    while read -r service container; do
        docker logs "$container" >"$1/$service.log" 2>&1 || true
    done < <(nodes)
}

# Runs random cases on one cluster. Each round deletes its keys at the end, so the nodes' memory must not grow.
soak() {
    local name round=0 end=$((SECONDS + ${minutes%.*} * 60)) candidates=()
    for name in "${only[@]}"; do
        case " ${NOT_FOR_SOAK[*]} " in *" $name "*) ;; *) candidates+=("$name") ;; esac
    done
    [ ${#candidates[@]} -gt 0 ] || usage_error "none of these cases can run in a soak test"
    seed=${seed:-$RANDOM}
    say "seed $seed (use --seed $seed to repeat this order)"
    settings=("${SOAK_SETTINGS[@]}") extra=() silent_port=''
    override >"$overrides/case.yaml"
    compose=("${plain[@]}" --file "$overrides/case.yaml")
    started=1
    start_cluster "$SOAK_NODES"
    # Set the seed after the ports have been chosen, because that also uses RANDOM.
    RANDOM=$seed
    while [ "$SECONDS" -lt "$end" ]; do
        round=$((round + 1))
        name=${candidates[RANDOM % ${#candidates[@]}]}
        run_case "$name.$round" "$name"
        sample "$round"
        # Stop at the first failure. Later failures may be consequences of it.
        [ "$failures" = 0 ] || break
    done
    remove_cluster
    started=''
    growth=$(check_growth 2>&1) || failures=$((failures + 1))
    say "$growth"
}

# Appends the resident memory and the number of open files of each node to soak.tsv.
sample() {
    local place
    for place in $(seq 0 $((SOAK_NODES - 1))); do
        curl -fsS --max-time 5 "http://127.0.0.1:${ports[2 * place + 1]}/metrics?format=json" |
            jq -r --arg round "$1" --arg node "$((place + 1))" '[$round, $node, .process_resident_memory_bytes[0].value,
                .process_open_fds[0].value] | @tsv' >>"$output/soak.tsv" || true
    done
}

# Fails if memory or open files have grown. Takes the maximum over the nodes in each round, and compares the median of the
# first third of the rounds with that of the last third.
check_growth() {
    jq -Rrs --argjson grown_bytes 16777216 --argjson grown_files 32 '
        def median: sort | .[length / 2 | floor];
        [split("\n")[] | select(. != "") | split("\t") | map(tonumber)] | group_by(.[0])
        | map({bytes: (map(.[2]) | max), files: (map(.[3]) | max)}) as $rounds | ($rounds | length / 3 | floor) as $third
        | if $third < 2 then "growth was not checked: \($rounds | length) rounds, and at least 6 are needed\n" | halt_error(0)
          else {b: [$rounds[:$third], $rounds[-$third:] | map(.bytes) | median],
                f: [$rounds[:$third], $rounds[-$third:] | map(.files) | median]}
          | "resident: \(.b[0] / 1048576 | floor) MiB at the start, \(.b[1] / 1048576 | floor) MiB at the end; open files: \(.f[0]), \(.f[1])",
            if .b[1] > .b[0] * 1.25 + $grown_bytes or .f[1] > .f[0] + $grown_files then "memory or open files have grown\n" | halt_error(1)
            else empty end end' "$output/soak.tsv"
}

write_suite() {
    jq -n --arg began "$began_at" --argjson seconds $((SECONDS - began)) --arg command "$COMMAND" --arg product "$product" \
        --arg engine "Docker $(docker version --format '{{.Server.Version}}')" --arg kernel "$(uname -sr)" \
        --argjson cores "$(nproc)" --argjson seed "${seed:-null}" --arg growth "$growth" \
        '$ARGS.named + {cases: $ARGS.positional}' --args "${started_cases[@]}" >"$output/suite.json"
}

began_at=$(date -u +%Y-%m-%dT%H:%M:%SZ)
product=$(docker run --rm --env SHARD_CACHE_PLANT "${SHARD_CACHE_IMAGE:-shard-cache:latest}" --version)
growth=''
# Build the checker before the containers start.
"$here/check" --help >/dev/null
if [ -z "$minutes" ]; then
    for name in "${only[@]}"; do
        run_case "$name" "$name"
    done
else
    soak
fi
write_suite
say "report: $output/report.html"
code=0
"$here/report" "$output" || code=$?
[ "$failures" = 0 ] && [ "$code" = 0 ] || exit 1
