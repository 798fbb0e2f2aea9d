#!/usr/bin/env bash
# Mutation test of the chaos cases. Builds a node with planted bugs, and runs one case for each bug. The case must fail
# because clients read wrong values.
#
# chaos/mutants.sh [--only BUG]... [--output DIR]
#
#   --only BUG    test only this bug; can be repeated
#   --output DIR  directory of the reports, one subdirectory per bug; default chaos/out-mutants. Existing reports are
#                 overwritten
#
# Only this build has the Cargo feature planted-bugs. Its image shard-cache:planted is removed at the end.
#
# Exit codes: 0 every bug was found, 1 otherwise, 2 invalid usage, 130 interrupted.
set -euo pipefail
# shellcheck source=chaos/lib.sh
. "$(dirname "$0")/lib.sh"

# Lines "BUG CASE". crates/core/src/planted.rs describes the bugs. Each case is one that can detect its bug.
readonly BUGS="
ack_before_store kill
deletes_forgotten pause-long
stale_wins hints-overflow
hints_dropped split
empty_is_full kills
"
readonly IMAGE=shard-cache:planted
only='' output=$here/out-mutants
while [ $# -gt 0 ]; do
    case $1 in
    --help | -h) help ;;
    --only) only+=" $(value_of "$@") " || exit $?; shift ;;
    --output) output=$(value_of "$@") || exit $?; shift ;;
    *) usage_error "unknown argument $1" ;;
    esac
    shift
done
for bug in $only; do
    grep -q "^$bug " <<<"$BUGS" || usage_error "--only $bug: unknown bug"
done

stage=$(mktemp -d "${TMPDIR:-/tmp}/shard-cache-mutants.XXXXXX")
runner=''
# shellcheck disable=SC2317,SC2329 # the traps call it
finish() {
    trap - EXIT
    trap '' INT TERM HUP
    end_job "$runner"
    docker image rm -f "$IMAGE" >/dev/null 2>&1 || true
    rm -rf "$stage"
    exit "$1"
}
set_traps

make --no-print-directory --directory "$here/.." planted
# This binary has assertions and no link-time optimisation, so it is larger than a release.
SHARD_CACHE_IMAGE=$IMAGE SHARD_CACHE_BINARY=${CARGO_TARGET_DIR:-$here/../target}/planted/shard-cache SHARD_CACHE_MB_MAX=80 \
    "$here/../deploy/image.sh"
mkdir -p "$output"
missed=0 found=0
while read -r bug case; do
    [ -n "$bug" ] || continue
    case " ${only:-$bug} " in *" $bug "*) ;; *) continue ;; esac
    echo "mutants: $bug: running $case"
    code=0
    SHARD_CACHE_IMAGE=$IMAGE SHARD_CACHE_PLANT=$bug "$here/run.sh" --only "$case" --output "$output/$bug" \
        >"$stage/log.txt" 2>&1 &
    runner=$!
    wait "$runner" || code=$?
    runner=''
    # Only wrong reads count as a detection. Nodes that did not start and missed time limits do not.
    reads=$(jq -r '.verdict.violations | length' "$output/$bug/cases/$case/check.json" 2>/dev/null || echo 0)
    kinds=$(jq -r '.verdict.keys_by_kind | to_entries | map("\(.value) keys \(.key)") | join(", ")' \
        "$output/$bug/cases/$case/check.json" 2>/dev/null || echo none)
    if [ "$code" = 1 ] && [ "$reads" -gt 0 ]; then
        found=$((found + 1))
        echo "mutants: $bug: found: $kinds"
    else
        missed=$((missed + 1))
        echo "mutants: $bug: NOT FOUND (exit code $code): $(tail -n 1 "$stage/log.txt")"
    fi
done <<<"$BUGS"
echo "$found bugs found, $missed missed"
[ "$missed" = 0 ]
