# shellcheck shell=bash
# Starts nodes for a test with their own project name and ports, so that a running cluster is not affected. Source
# this file after lib.sh, with `project` set. After start_cluster, a script must call remove_cluster.

: "${here?}" "${project?}"
readonly NODES_MAX=12
ports=()

# Exits with an error if Compose or the image is missing.
need_cluster() {
    local image=${SHARD_CACHE_IMAGE:-shard-cache:latest}
    find_compose || fail "neither \`docker compose\` nor docker-compose is installed"
    compose+=(--project-name "$project" --file "$here/../docker-compose.yml" --file "$here/smoke.compose.yaml")
    docker image inspect "$image" >/dev/null 2>&1 ||
        fail "there is no image $image: run \`make docker\` first"
}

# Chooses free ports below the ephemeral port range, so that a restarted node can bind its ports again.
choose_ports() {
    local number port
    ports=()
    while [ ${#ports[@]} -lt $((4 * NODES_MAX)) ]; do
        port=$((20000 + RANDOM % 10000))
        case " ${ports[*]} " in *" $port "*) continue ;; esac
        if ! (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then
            ports+=("$port")
        fi
    done
    for number in $(seq "$NODES_MAX"); do
        export "SHARD_CACHE_NODE${number}_GRPC_PORT=${ports[2 * number - 2]}"
        export "SHARD_CACHE_NODE${number}_HTTP_PORT=${ports[2 * number - 1]}"
        export "SHARD_CACHE_NODE${number}_SENTINEL_PORT=${ports[2 * (NODES_MAX + number) - 2]}"
        export "SHARD_CACHE_NODE${number}_CLUSTER_PORT=${ports[2 * (NODES_MAX + number) - 1]}"
    done
}

# Starts the given number of nodes, 3 by default. Retries with other ports if a port has been taken in the meantime.
start_cluster() {
    local attempt number services=()
    for number in $(seq "${1:-3}"); do
        services+=("shardcache-node$number")
    done
    for attempt in 1 2 3; do
        choose_ports
        if uninterrupted "${compose[@]}" up --detach --no-build "${services[@]}" >&2; then
            return
        fi
        echo "starting the nodes failed (attempt $attempt)" >&2
        uninterrupted remove_cluster
    done
    fail "the nodes cannot be started"
}

remove_cluster() {
    local of_project="label=com.docker.compose.project=$project"
    # Some engines cannot remove a paused container.
    docker ps -q --filter "$of_project" --filter status=paused | xargs -r docker unpause >/dev/null || true
    "${compose[@]}" down --volumes --timeout 1 >/dev/null 2>&1 || true
    # Compose may miss containers and networks that it was creating when it was interrupted.
    docker ps -aq --filter "$of_project" | xargs -r docker rm -f >/dev/null
    docker network ls -q --filter "$of_project" | xargs -r docker network rm >/dev/null
}
