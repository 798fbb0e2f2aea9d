# shellcheck shell=bash
# shellcheck disable=SC2034 # chaos/run.sh uses these variables
# The cases of chaos/run.sh, which sources this file. Each case is a function case_NAME that sets these variables:
#
#   title, what, expect  title, description and expected result, for the report
#   catalogue            number in the list of faults in chaos/README.md
#   nodes                number of nodes; default 3
#   faults               fault commands, each created by `fault NAME SCRIPT ARGUMENTS`
#   during               minimum share of acknowledged writes during faults; default 0.3
#   options              options of chaos/check; default RECOVERY_LIMITS
#   settings             environment variables of the nodes, as "NAME: value"
#   extra                additional Compose lines for each node
#   silent_port          if not empty, the container `silent` accepts connections on this port, and never responds
#   pods                 if not empty, chaos/pods runs the nodes as pods of deploy/kubernetes
#
# ALL lists the cases in the order in which they run.

ALL=(kill kill-at-once flap kills kill-all pause-short pause-long pause-all disconnect split even-split deaf mute one-link udp-only
    tcp-only loss rate mtu delay reorder duplicate corrupt starve memory descriptors restart rolling-restart scale pods pods-full
    replica-sets seed-gone move stranger junk churn idle overload hot-key hints-overflow collector-gone bank)

# Cases that a soak test excludes: they need special settings, take too long, or leave the cluster in a state that other
# cases do not support. For example, after the case move, `disconnect` would give a running node a new address.
readonly NOT_FOR_SOAK=(disconnect kills kill-all scale pods pods-full replica-sets memory descriptors hints-overflow collector-gone
    bank)

# Default time limits for recovery after the end of a fault.
readonly RECOVERY_LIMITS=(--members-within 6s --ring-within 10s)

case_kill() {
    title="A node is killed"
    catalogue=1
    what="One of three nodes gets SIGKILL and loses its memory. It restarts empty after 15 seconds."
    expect="All other nodes detect the failure within 7 seconds. At the remaining nodes, all requests succeed at the
first attempt until the node is back. The node copies all its data again before the next fault."
    faults=("$(fault 'kill node2' kill.sh 2 --for 15)")
    options+=(--known-within 7s --first-try-min 0.999 --one-fault)
}

case_kill_at_once() {
    title="A node is killed and restarted immediately, repeatedly"
    catalogue=2
    what="For 20 seconds, one of three nodes gets SIGKILL every 4 seconds, and restarts empty within a second."
    expect="No node treats the restarted node as if it still had its data."
    faults=("$(fault 'node2 killed and restarted' flap.sh 2 --down 0 --up 4 --for 20)")
    options+=(--one-fault)
}

case_flap() {
    title="A node restarts repeatedly"
    catalogue=29
    what="For 40 seconds, one of three nodes alternates between 5 seconds of downtime and 5 seconds of uptime."
    expect="The other nodes keep serving requests. The node has a full copy of its data soon after the last restart."
    faults=("$(fault 'node3 restarts repeatedly' flap.sh 3 --for 40)")
    options+=(--one-fault)
}

case_kills() {
    title="Twenty kills"
    catalogue=31
    what="Each of five nodes is killed four times and restarts after 8 seconds. The next kill follows when all slots are
settled."
    expect="All other nodes detect each kill within 7 seconds."
    nodes=5
    local round node
    for round in 1 2 3 4; do
        for node in 1 2 3 4 5; do
            faults+=("$(fault "kill $round of node$node" kill.sh "$node" --for 8)")
        done
    done
    options+=(--known-within 7s --one-fault)
}

case_kill_all() {
    title="All nodes are killed at once"
    catalogue=32
    what="All three nodes get SIGKILL and restart after 3 seconds, five times. All data is lost, because it was only in
memory."
    expect="The nodes form an empty cluster within 10 seconds. No read returns a value from before the kill. No write that is
acknowledged afterwards is lost."
    options=(--members-within 10s --ring-within 10s)
    local round
    for round in 1 2 3 4 5; do
        faults+=("$(fault "kill $round of all" kill.sh 1 --for 3) & $(fault_command kill.sh 2 --for 3) & $(fault_command kill.sh 3 --for 3); wait")
        options+=(--wipes "kill $round of all")
    done
    # No write is acknowledged while all nodes are down.
    during=0
}

case_pause_short() {
    title="A node is paused briefly"
    catalogue=4
    what="The three nodes are paused in turn for 2.8 seconds, seven times in total. A paused node keeps its sockets open but
does not respond."
    expect="No node marks it as down, and it stays in the ring."
    local round
    for round in 1 2 3 4 5 6 7; do
        faults+=("$(fault "pause $round of node$((round % 3 + 1))" pause.sh "$((round % 3 + 1))" --for 2.8)")
    done
    options+=(--one-fault)
}

case_pause_long() {
    title="A node is paused until it is marked as down"
    catalogue=5
    what="One of three nodes is paused for 15 seconds. The other nodes mark it as down. It resumes with its old memory."
    expect="The node serves no outdated values from its memory."
    faults=("$(fault 'pause node3' pause.sh 3 --for 15)")
    options+=(--known-within 7s --one-fault)
}

case_pause_all() {
    title="All nodes are paused at once"
    catalogue=32
    what="All three nodes are paused for 2 seconds, six times. No node responds."
    expect="The nodes continue without data loss."
    local round
    for round in 1 2 3 4 5 6; do
        faults+=("$(fault "pause $round of all" pause.sh 1 --for 2) & $(fault_command pause.sh 2 --for 2) & $(fault_command pause.sh 3 --for 2); wait")
    done
    # No write is acknowledged while no node responds.
    during=0
}

case_disconnect() {
    title="A node loses its network"
    catalogue=59
    what="One of three containers is disconnected from its network for 15 seconds. Neither nodes nor clients reach it, and
connections are not closed."
    expect="The other nodes serve all keys. The node keeps its memory, but serves no outdated values after it reconnects."
    faults=("$(fault 'disconnect node3' partition.sh 3 --by disconnect --for 15)")
    options+=(--one-fault)
}

case_split() {
    title="A partition separates two of five nodes"
    catalogue=8
    what="A partition separates two nodes from the other three for 30 seconds. Clients reach both sides."
    expect="For each key, only the side with two of its three owners serves requests. The other side rejects them. No key is
written on both sides."
    nodes=5
    faults=("$(fault 'cut 2 from 3' partition.sh 4 --from 1 --from 2 --from 3 --for 30) & $(fault_command partition.sh 5 --from 1 --from 2 --from 3 --for 30); wait")
}

case_even_split() {
    title="An even partition of four nodes"
    catalogue=9
    what="A partition separates two nodes from the other two for 30 seconds. Clients reach both sides."
    expect="Neither side forms a new ring. For each key, only the side with two of its three owners serves requests."
    nodes=4
    faults=("$(fault 'cut 2 from 2' partition.sh 3 --from 1 --from 2 --for 30) & $(fault_command partition.sh 4 --from 1 --from 2 --for 30); wait")
}

case_deaf() {
    title="A node receives nothing from other nodes"
    catalogue=12
    what="For 15 seconds, packets from the other nodes to one of three nodes are dropped. Packets in the other direction
arrive."
    expect="The node rejects requests that it cannot coordinate."
    faults=("$(fault 'deafen node2' partition.sh 2 --direction in --for 15)")
    options+=(--one-fault)
}

case_mute() {
    title="Other nodes receive nothing from a node"
    catalogue=13
    what="For 15 seconds, packets from one of three nodes to the other nodes are dropped. Packets in the other direction
arrive."
    expect="The other nodes serve all keys without it."
    faults=("$(fault 'mute node1' partition.sh 1 --direction out --for 15)")
    options+=(--one-fault)
}

case_one_link() {
    title="Two nodes do not reach each other"
    catalogue=14
    what="The link between two of three nodes is cut for 15 seconds. The third node reaches both."
    expect="All nodes remain alive in all views. Requests use the owners that can be reached."
    faults=("$(fault 'cut node2 from node3' partition.sh 2 --from 3 --for 15)")
}

case_udp_only() {
    title="Gossip is blocked"
    catalogue=15
    what="UDP packets between one of three nodes and the others are dropped for 15 seconds. TCP works."
    expect="No acknowledged write is lost."
    faults=("$(fault 'no UDP at node2' partition.sh 2 --protocol udp --for 15)")
}

case_tcp_only() {
    title="Only gossip gets through"
    catalogue=16
    what="TCP packets between one of three nodes and the others are dropped for 15 seconds. Gossip works, so the node appears
alive."
    expect="The other two owners serve the requests. The node receives the missed writes afterwards."
    faults=("$(fault 'no TCP at node3' partition.sh 3 --protocol tcp --for 15)")
    options+=(--one-fault)
}

case_loss() {
    title="30 % packet loss"
    catalogue=17
    what="For 15 seconds, there is 30 % random packet loss between one of three nodes and the others, in both directions."
    expect="Latency increases, but no acknowledged write is lost."
    faults=("$(fault 'loss at node2' slow.sh 2 --loss 30 --for 15)")
}

case_rate() {
    title="Low bandwidth"
    catalogue=22
    what="The outgoing bandwidth of one of three nodes, responses to clients included, is 1 Mbit/s for 15 seconds."
    expect="The other nodes do not wait for it."
    faults=("$(fault '1 Mbit/s at node1' slow.sh 1 --rate 1mbit --for 15)")
}

case_mtu() {
    title="A small MTU"
    catalogue=23
    what="The MTU of one of three nodes is 1280 bytes for 15 seconds."
    expect="Gossip datagrams are smaller than that, so there is no effect on clients."
    faults=("$(fault 'MTU 1280 at node3' slow.sh 3 --mtu 1280 --for 15)")
    options+=(--first-try-min 0.999)
}

case_delay() {
    title="A slow peer"
    catalogue=21
    what="Packets from one of three nodes are delayed by 500 ms for 15 seconds."
    expect="Requests do not wait for this node."
    faults=("$(fault 'delay at node2' slow.sh 2 --delay 500 --for 15)")
}

case_reorder() {
    title="Packets are reordered"
    catalogue=18
    what="For 15 seconds, packets from one of three nodes are delayed by 50 ms ± 50 ms, and 25 % of them are not delayed."
    expect="All ordering guarantees hold."
    faults=("$(fault 'reorder at node2' slow.sh 2 --delay 50 --jitter 50 --reorder 25 --for 15)")
}

case_duplicate() {
    title="Packets are duplicated"
    catalogue=19
    what="20 % of the packets from one of three nodes are duplicated for 15 seconds."
    expect="No operation is applied twice."
    faults=("$(fault 'duplicates at node2' slow.sh 2 --duplicate 20 --for 15)")
}

case_corrupt() {
    title="Packets are corrupted"
    catalogue=20
    what="1 % of the packets from one of three nodes have a flipped bit for 15 seconds."
    expect="No node accepts a corrupted message."
    faults=("$(fault 'corruption at node2' slow.sh 2 --corrupt 1 --for 15)")
}

case_starve() {
    title="A node has little CPU"
    catalogue=7
    what="One of three nodes is limited to 0.1 CPU cores for 20 seconds."
    expect="The other nodes do not wait for it."
    faults=("$(fault 'CPU of node2' starve.sh 2 --cpus 0.1 --for 20)")
}

case_memory() {
    title="A node has little memory"
    catalogue=63
    what="One of three nodes is limited to 128 MiB for 15 seconds. The kernel would kill it if it used more."
    expect="The node keeps running."
    faults=("$(fault 'memory of node3' starve.sh 3 --memory 128m --for 15)")
}

case_descriptors() {
    title="A node runs out of file descriptors"
    catalogue=58
    what="Every node may have at most 96 open files. For 15 seconds, hundreds of idle connections are opened to one of them."
    expect="The node still communicates with the other nodes. It accepts new clients again after the idle connections are
closed."
    extra=('ulimits:' '  nofile: 96')
    faults=("$(fault 'idle connections at node2' storm.sh 2 --kind idle --for 15)")
}

case_restart() {
    title="A node restarts gracefully"
    catalogue=30
    what="One of three nodes gets SIGTERM, hands over its data, exits, and restarts after 10 seconds."
    expect="The exit code is 0, which means that the node has handed over all its data."
    faults=("$(fault 'restart of node2' restart.sh 2 --down 10)")
    options+=(--one-fault)
}

case_rolling_restart() {
    title="Rolling restart"
    catalogue=30
    what="Five nodes restart gracefully, one at a time. Each gets SIGTERM when it reports that it is safe to stop. In a
second pass, each restart is a fault of its own."
    expect="All nodes exit with code 0. In the second pass, no request fails at the other nodes."
    nodes=5
    faults=("$(fault 'rolling restart' rolling-restart.sh --down 1)")
    local node
    for node in 1 2 3 4 5; do
        faults+=("$(fault "restart of node$node" restart.sh "$node" --down 3)")
    done
    options+=(--one-fault)
}

case_scale() {
    title="Scale from three to five nodes and back"
    catalogue=72
    what="Two nodes join at the same time and take over their slots. They leave gracefully after 15 seconds."
    expect="Both nodes exit with code 0."
    faults=("$(fault 'five nodes' scale.sh 5 --for 15)")
    # The fault counts as over when the nodes start to leave, so the limits include the handover.
    options=(--members-within 30s --ring-within 30s)
}

case_pods() {
    title="Kubernetes: scaling and a rolling update"
    catalogue="30, 72"
    what="The StatefulSet of deploy/kubernetes scales from three pods to five and back. Two pods leave at the same time. Then a rolling update replaces all three pods in reverse order, each by an empty pod with another address. The only seed is
the headless Service, which resolves to the addresses of all pods, ready or not."
    expect="Each pod exits with code 0 within its grace period. Every failed request succeeds immediately at another pod."
    pods=1
    faults=("$(fault 'five pods, and three' pods scale 5) && $(fault_command pods scale 3)" "$(fault 'rollout restart' pods restart)")
    options=(--retry-elsewhere --fault-timeout 15m)
}

case_pods_full() {
    title="Kubernetes: a rolling update with more data than a pod can hand over in its grace period"
    catalogue="30, 72"
    what="The pods store 80 MB and copy at most 1 MiB per second. Handing over the data takes longer than the drain timeout of
one minute. Then a rolling update replaces all pods."
    expect="The next pod is replaced only after the previous one has copied all its data. Each pod exits with code 0."
    pods=1
    settings=('SHARD_CACHE__HANDOFF__BYTES_PER_SECOND_MAX: 1MiB')
    faults=("$(burst 'fill' 1 mixed --keys 8000 --value-size 10000 --ttl 1h)" "$(fault 'rollout restart' pods restart)")
    options=(--retry-elsewhere --fault-timeout 30m)
}

case_replica_sets() {
    title="Kubernetes: adopting replica sets, growth, and the loss of one node of each set"
    catalogue="30, 72"
    what="Six pods adopt replica sets by a rolling update. The StatefulSet then scales to twelve pods. One pod of each of the
four sets gets SIGKILL at the same moment. After 20 seconds, empty pods replace them. Finally, two whole sets leave."
    expect="No key is lost. Each pod that stops gracefully exits with code 0."
    pods=1 nodes=6
    local sets=(--component replica-sets) twelve six
    twelve=$(fault_command pods scale 12 "${sets[@]}") six=$(fault_command pods scale 6)
    faults=("$(fault 'adopt sets' pods restart "${sets[@]}")"
        "twelve pods, four killed: $twelve && $(fault_command pods kill 0 4 8 9) && sleep 20 && $twelve && $six")
    options=(--updates --transfers --fault-timeout 15m)
}

case_seed_gone() {
    title="The seed is offline"
    catalogue=34
    what="The seed of all other nodes is killed for 25 seconds. Meanwhile another node is restarted gracefully, and finds no node
at the seed's address."
    expect="Running nodes do not need the seed. The restarted node joins when the seed is back."
    nodes=5
    faults=("$(fault 'kill the seed' kill.sh 1 --for 25) & sleep 2; $(fault_command restart.sh 3); wait")
}

case_move() {
    title="A node restarts at another address"
    catalogue=36
    what="One of three nodes is killed. A node of another cluster gets its address, and the killed node restarts at a new one."
    expect="The node is the same member at its new address. No member communicates with the foreign node."
    faults=("$(fault 'node3 gets a new address' move.sh 3 --for 12)")
    options+=(--one-fault)
}

case_stranger() {
    title="A node of another cluster tries to join"
    catalogue=39
    what="For 15 seconds, a node with a different cluster id has a node of this cluster as its seed."
    expect="No node ever accepts it as a member."
    faults=("$(fault 'foreign node' stranger.sh --for 15)")
    options+=(--first-try-min 0.999)
}

case_junk() {
    title="Malformed input on every port"
    catalogue="43, 46, 51, 53, 54"
    what="For 15 seconds, one of three nodes gets random gossip datagrams, and malformed HTTP/2 and HTTP/1 requests as fast as
one client can send them: frames with invalid lengths, resets, and endless header blocks."
    expect="The node rejects all of it, and other clients are not affected."
    faults=("$(fault 'junk at node2' storm.sh 2 --kind junk --for 15)")
    options+=(--first-try-min 0.999)
}

case_churn() {
    title="High connection rate"
    catalogue=56
    what="For 15 seconds, hundreds of connections per second are opened to all ports of one of three nodes and reset
immediately."
    expect="Other clients are not affected."
    faults=("$(fault 'churn at node1' storm.sh 1 --kind churn --for 15)")
    options+=(--first-try-min 0.999)
}

case_idle() {
    title="Idle connections"
    catalogue="55, 57"
    what="For 15 seconds, one of three nodes has 400 connections that send nothing, or one byte per second."
    expect="Other clients are not affected."
    faults=("$(fault 'idle connections at node3' storm.sh 3 --kind idle --for 15)")
    options+=(--first-try-min 0.999)
}

case_overload() {
    title="Overload"
    catalogue=60
    what="For 45 seconds, a load generator keeps 600 requests in flight at three nodes, ten times as many as saturate them."
    expect="The nodes shed excess requests, and no acknowledged write is lost."
    faults=("$(burst overload 45 mixed --connections 6 --concurrency 600 --keys 1000)")
}

case_hot_key() {
    title="A hot key"
    catalogue=61
    what="For 15 seconds, a load generator writes and reads a single key as fast as three nodes allow."
    expect="Requests for other keys are affected only by the total load."
    faults=("$(burst 'hot key' 15 mixed --connections 6 --concurrency 64 --keys 1)")
}

case_hints_overflow() {
    title="Hints exceed their memory limit"
    catalogue=65
    what="Nodes keep at most 16 KiB of hints for each other node. One of three nodes is paused for 20 seconds. Repair is
limited to 64 KiB per second, so the paused node is still outdated when its peers compare records with it."
    expect="Anti-entropy repair finds the records of the dropped hints, and the node receives them. Its outdated records
do not replace newer ones."
    settings=('SHARD_CACHE__HINTS__TARGET_BYTES_MAX: 16KiB' 'SHARD_CACHE__REPAIR__BYTES_PER_SECOND_MAX: 64KiB')
    faults=("$(fault 'pause node2' pause.sh 2 --for 20)")
    options+=(--one-fault)
}

case_collector_gone() {
    title="The trace collector is offline"
    catalogue=75
    what="Every request is traced, but the collector does not respond. Meanwhile, one of three nodes is killed."
    expect="The result is the same as for the case kill. Tracing has no effect on clients."
    settings=('OTEL_EXPORTER_OTLP_ENDPOINT: http://silent:4317' 'OTEL_TRACES_SAMPLER: always_on')
    silent_port=4317
    faults=("$(fault 'kill node2' kill.sh 2 --for 15)")
    options+=(--known-within 7s --first-try-min 0.999 --one-fault)
}

case_bank() {
    title="Bank transfers during kills and partitions"
    catalogue="2, 8"
    what="Clients of five nodes transfer amounts between 20 accounts, with scripts and MULTI. One node is killed and restarted
repeatedly. Then a partition separates two nodes from the others, and at last one node is paused."
    expect="Every read of all accounts has the same total. No acknowledged transfer is lost, and no refused one is applied."
    nodes=5
    faults=(
        "$(fault 'node2 killed and restarted' flap.sh 2 --down 1 --up 4 --for 20)"
        "$(fault 'cut 2 from 3' partition.sh 4 --from 1 --from 2 --from 3 --for 15) & $(fault_command partition.sh 5 --from 1 --from 2 --from 3 --for 15); wait"
        "$(fault 'node1 paused' pause.sh 1 --for 3)"
    )
    options+=(--transfers --one-fault)
}
