#!/usr/bin/env bash
# Add nodes 4 and 5 of docker-compose.yml (profile scale), or shut them down gracefully.
#
# chaos/scale.sh 5 [--for SECONDS] [--project NAME]
# chaos/scale.sh 3 [--project NAME]
#
#   --for SECONDS   scale back to three nodes after this time, or when the script is interrupted
#   --project NAME  compose project; default COMPOSE_PROJECT_NAME or the folder's name
#
# CHAOS_COMPOSE_FILES is a colon-separated list of additional Compose files. Fails if a node that leaves exits with a code
# other than 0.
#
# Exit codes: 0 done, 1 failed, 2 invalid usage, 77 no Docker engine answers.
set -euo pipefail
# shellcheck source=chaos/lib.sh
. "$(dirname "$0")/lib.sh"

to='' seconds='' project=$(default_project)
while [ $# -gt 0 ]; do
    case $1 in
    --help | -h) help ;;
    --for) seconds=$(seconds_of "$@") || exit $?; shift ;;
    --project) project=$(value_of "$@") || exit $?; shift ;;
    3 | 5) to=$1 ;;
    *) usage_error "unknown argument $1" ;;
    esac
    shift
done
[ -n "$to" ] || usage_error "the number of nodes, 3 or 5, is required"
need_docker
find_compose || skip "neither \`docker compose\` nor docker-compose is installed"
files=(--file "$here/../docker-compose.yml")
IFS=: read -ra more <<<"${CHAOS_COMPOSE_FILES:-}"
for file in "${more[@]}"; do
    files+=(--file "$file")
done

# shellcheck disable=SC2317,SC2329 # finish calls it
undo() {
    local name container code failed=0
    for name in shardcache-node5 shardcache-node4; do
        container=$(nodes | awk -v name="$name" '$1 == name { print $2 }')
        [ -n "$container" ] || continue
        if [ "$(state_of "$container")" = running ]; then
            # One at a time: if neither node could hand over its data, keys could lose two of their three owners.
            docker kill --signal TERM "$container" >/dev/null
            code=$(timeout "$DRAIN_SECONDS" docker wait "$container") || code="none within $DRAIN_SECONDS s"
            [ "$code" = 0 ] || { echo "$name: exit code $code, not 0" >&2; failed=1; }
        fi
        docker rm -f "$container" >/dev/null
    done
    return "$failed"
}

if [ "$to" = 3 ]; then
    undo
    exit
fi
what="five nodes instead of three"
# shellcheck disable=SC2034 # lib.sh prints it
undo_command='chaos/scale.sh 3'
set_traps
uninterrupted "${compose[@]}" --project-name "$project" "${files[@]}" up --detach --no-build --no-recreate \
    shardcache-node4 shardcache-node5 >/dev/null 2>&1
hold "$seconds"
