#!/usr/bin/env bash
# Builds the image shard-cache:latest from the static binary ./shard-cache of `make build`. Also tags it with the version.
# The image is FROM scratch, so no image is pulled. It contains the binary, /tmp, /data, and an unprivileged user.
#   SHARD_CACHE_IMAGE   name of the image (default shard-cache:latest)
#   SHARD_CACHE_BINARY  path of the binary (default ./shard-cache)
#   SHARD_CACHE_MB_MAX  size limit of the image in MB (default 40)
set -euo pipefail
cd "$(dirname "$0")/.."

image=${SHARD_CACHE_IMAGE:-shard-cache:latest}
binary=${SHARD_CACHE_BINARY:-./shard-cache}
readonly bytes_max=$((${SHARD_CACHE_MB_MAX:-40} * 1000 * 1000))

fail() {
    echo "$1" >&2
    exit 1
}

[ -x "$binary" ] || fail "$binary is missing: run \`make build\`"
command -v docker >/dev/null || fail "docker is missing. To run a node without Docker, use \`make build\`"
docker info >/dev/null 2>&1 || fail "no Docker engine answers. Check that it is running and that you have access to it"
if readelf --program-headers "$binary" 2>/dev/null | grep --quiet INTERP; then
    fail "$binary is linked dynamically, so it cannot run in an image FROM scratch. Install the static C library (libc6-dev
on Debian, glibc-static on Fedora) and run \`make build\`, or compile in Docker: docker build -f deploy/Dockerfile ."
fi

stage=$(mktemp -d "${TMPDIR:-/tmp}/shard-cache-image.XXXXXX")
trap 'rm -rf "$stage"' EXIT
mkdir -p "$stage/root/tmp" "$stage/root/etc" "$stage/data"
# Keep the symbol table for profilers. Remove the debug information of `make build DEBUG=1`, and the labels of data.
strip --strip-debug --wildcard --strip-symbol='GCC_except_table*' --strip-symbol='anon.*' \
    -o "$stage/root/shard-cache" "$binary"
# The linker merges identical functions, and a profiler shows only one of their names.
nm "$binary" | awk '$2 ~ /^[tT]$/ && seen[$1]++ { print $3 }' >"$stage/aliases"
objcopy --strip-symbols="$stage/aliases" "$stage/root/shard-cache"
echo 'nonroot:x:65532:65532::/tmp:/shard-cache' >"$stage/root/etc/passwd"
echo 'nonroot:x:65532:' >"$stage/root/etc/group"
chmod 755 "$stage/root" "$stage/root/etc" "$stage/root/shard-cache"
chmod 644 "$stage/root/etc/passwd" "$stage/root/etc/group"
chmod 1777 "$stage/root/tmp"
# A tar archive preserves the file modes. Fixed times and owners make it reproducible.
tar --create --file "$stage/root.tar" --directory "$stage/root" --sort=name --owner=0 --group=0 --numeric-owner \
    --mtime=@0 .
# A new volume at /data gets the owner and mode of this directory.
tar --append --file "$stage/root.tar" --directory "$stage" --owner=65532 --group=65532 --numeric-owner --mode=700 \
    --mtime=@0 ./data
cp deploy/prebuilt.Dockerfile "$stage/Dockerfile"
rm -rf "$stage/root" "$stage/data"
docker build --quiet --tag "$image" "$stage" >/dev/null
# Add a version tag for Kubernetes: it always tries to pull images with the tag "latest", even if they are loaded locally.
[ "$image" != shard-cache:latest ] || docker tag "$image" "shard-cache:$("$binary" --version | awk '{ print $2 }')"

bytes=$(docker image inspect --format '{{.Size}}' "$image")
echo "$image: $((bytes / 1000 / 1000)) MB"
[ "$bytes" -lt "$bytes_max" ] || fail "the image has $bytes bytes; the limit is $bytes_max"
