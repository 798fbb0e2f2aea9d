//! A single run: the nodes form a ring, faults happen while clients send requests, all faults end, and the cluster must
//! recover.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::{
    accounts, availability,
    client_request::ClientRequest,
    cluster::Cluster,
    collections::{self, queues},
    faults, fills,
    history::{self, Clocks, Consistency, Event, Floors, Header, Invariant, Promises},
    hot_keys, incidents,
    invariants::InvariantChecks,
    keyspace, local_reads, node, notifications,
    options::Options,
    outcome::{Outcome, replay},
    recorder::Recorder,
    task::begin,
    transactions, turnover, updates,
    workload::Client,
    world::{HostId, HostState, Nanos, World, clock::EPOCH_MILLIS, nanos},
};

/// Time limit for the nodes to form their first ring and report themselves as healthy.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit after the last fault for all nodes to be healthy and in one ring.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit after the last fault for every node to serve every consistency level. If the clock of a node was ahead,
/// the other nodes reject that node's timestamps until their own clocks have caught up.
const SERVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the completion of all pending requests and hints, once every node serves every consistency level.
const QUIET_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time from the planned end of the faults until they have all ended. By then, killed nodes must be back in the
/// ring, and nodes that have shut down gracefully must be out of it.
const INJECTORS_TIMEOUT: Duration = Duration::from_mins(10);
/// Maximum number of async tasks of an idle node, not counting the tasks per peer. With more tasks after recovery, the
/// run fails.
const TASKS_MAX: usize = 22;
/// Additional tasks of a node with a data directory, including two jobs of its disk.
const LOG_TASKS_MAX: usize = 5;
/// Maximum number of tasks per peer: the link (long-lived connection) to the peer, its writer, the server side of the
/// peer's link, the sender of notices, and one single request from the peer.
const TASKS_PER_PEER_MAX: usize = 5;
/// Times after the last fault at which the nodes' views are recorded. All nodes must agree on the members within 6 s,
/// and on the ring within 10 s. Each time is just after one of these limits.
const AGREE_TIMES: [Duration; 2] = [Duration::from_millis(6_050), Duration::from_millis(10_050)];
/// Id of the client that checks, after the faults have ended, that all nodes serve reads. `read_back` uses the next id.
const OBSERVER: u32 = 1 << 30;
/// Interval at which resource usage is recorded.
const USAGE_INTERVAL: Duration = Duration::from_secs(10);
/// The checker assumes that no node's clock is wrong by more than this. The bound includes the effects of faults: small
/// steps of the wall clock, which nodes adopt, and gradual corrections (slewing) during a fault.
const CLOCK_BOUND: Duration = Duration::from_millis(300);

/// Executes a run.
pub fn run(options: &Options, print: bool) -> Outcome {
    if let Some(incident) = options.incident {
        return incidents::run(options, incident, print);
    }
    let world = World::new(options.seed);
    if print {
        world.print_events();
    }
    let recorder = Recorder::new(world.clone(), header(options));
    let cluster = Cluster::new(world.clone(), options.clone(), recorder.clone());
    let script = {
        let cluster = cluster.clone();
        async move { phases(&cluster).await }
    };
    let mut script = begin(&cluster, script);
    let slice = nanos(Duration::from_millis(100));
    while script.try_recv() == Err(TryRecvError::Empty) {
        world.run_until(world.now() + slice);
    }
    let mut history = recorder.take();
    let nodes = options.topology.nodes;
    let mut lived = (0..nodes).filter(|index| world.life(HostId(*index)) > 0);
    let named = lived.next_back().map_or(0, |last| usize::from(last) + 1);
    history.header.cluster.nodes.truncate(named);
    let causes = cluster.judge().finish(&mut history);
    if options.has_one_fault {
        cluster.count_path(
            "command judged during a fault",
            cluster.judge().during_faults,
        );
    }
    let outcome = Outcome {
        causes,
        trace: world.trace_hash(),
        events: world.events(),
        simulated: Duration::from_nanos(world.now()),
        history,
        paths: cluster.rare_paths(),
        failures: cluster.failures(),
    };
    // Tasks keep references to the world. Ending the tasks lets the world be dropped.
    for index in 0..=nodes {
        world.crash(HostId(index), HostState::Gone);
    }
    outcome
}

async fn phases(cluster: &Cluster) {
    if let Err(reason) = form(cluster).await {
        cluster.fail(format!(
            "no first ring within {FORMATION_TIMEOUT:?}: {reason}"
        ));
        return;
    }
    let invariants = InvariantChecks::new(cluster.clone());
    let (world, outside) = (cluster.world(), cluster.outside());
    world.spawn(outside, invariants.clone().run());
    let are_reads_paused = Arc::new(AtomicBool::new(false));
    world.spawn(
        outside,
        availability::watch(cluster.clone(), Arc::clone(&are_reads_paused)),
    );
    let (healed, on_healed) = oneshot::channel();
    let notified = (cluster.options().load.tracking_clients > 0)
        .then(|| begin(cluster, notifications::run(cluster.clone(), on_healed)));
    let transactions = transactions::Workload::new(cluster);
    disturb(cluster, transactions.clone()).await;
    drop(healed);
    let nodes = cluster.running().into_iter().map(u32::from).collect();
    cluster.recorder().mark(Event::Healed { nodes });
    converge(cluster, transactions, &are_reads_paused).await;
    if let Some(notified) = notified {
        drop(notified.await);
    }
    invariants.sample();
    cluster.count_path("full owner compared", invariants.compared());
}

async fn form(cluster: &Cluster) -> Result<(), String> {
    let mut rng = SmallRng::seed_from_u64(cluster.options().seed ^ 0x666f_726d);
    for index in 0..cluster.options().first_nodes() {
        let pause = Duration::from_millis(rng.random_range(0..1000));
        cluster.world().sleep(pause).await;
        cluster.start(index).map_err(|error| error.to_string())?;
    }
    cluster
        .await_none(FORMATION_TIMEOUT, || cluster.unhealthy())
        .await?;
    cluster.recorder().mark(Event::Settled);
    Ok(())
}

/// Safety phase: clients send requests while faults happen.
async fn disturb(cluster: &Cluster, transactions: Option<transactions::Workload>) {
    let world = cluster.world();
    let until = world.now() + nanos(cluster.options().duration);
    let clients = (0..cluster.options().load.clients).map(u32::from);
    let clients = clients.map(|id| Client::new(cluster.clone(), id));
    let mut working: Vec<_> = clients.map(|it| begin(cluster, it.run(until))).collect();
    working.push(begin(cluster, updates::run(cluster.clone(), until)));
    if cluster.options().has_turnover {
        working.push(begin(cluster, turnover::run(cluster.clone(), until)));
    }
    // Runs without flushes do not start this task, because even an idle task would change the hash of their events
    // (`Outcome::trace`).
    if cluster.options().load.flushed > 0 {
        working.push(begin(cluster, keyspace::run(cluster.clone(), until)));
    }
    if cluster.options().load.collections > 0 && keyspace::is_ample(&cluster.options().topology) {
        working.push(begin(cluster, collections::run(cluster.clone(), until)));
    }
    if cluster.options().load.queues > 0 && keyspace::is_ample(&cluster.options().topology) {
        working.push(begin(cluster, queues::run(cluster.clone(), until)));
    }
    if cluster.options().load.accounts > 0 {
        working.push(begin(cluster, accounts::run(cluster.clone(), until)));
    }
    if cluster.options().load.hot_key_clients > 0 && keyspace::is_ample(&cluster.options().topology)
    {
        working.push(begin(cluster, hot_keys::run(cluster.clone(), until)));
    }
    if cluster.options().load.fills > 0 {
        working.push(begin(cluster, fills::run(cluster.clone(), until)));
    }
    if cluster.options().load.local_reads > 0 && keyspace::is_ample(&cluster.options().topology) {
        working.push(begin(cluster, local_reads::run(cluster.clone(), until)));
    }
    working.extend(transactions.map(|it| begin(cluster, it.run(until))));
    let fault_injectors = faults::fault_injectors(cluster).into_iter();
    let fault_injectors: Vec<_> = fault_injectors
        .map(|it| begin(cluster, it.run(until)))
        .collect();
    while world.now() < until {
        let next = until.min(world.now() + nanos(USAGE_INTERVAL));
        world.sleep_until(next).await;
        cluster.note_usage();
    }
    for injector in fault_injectors {
        let give_up = world.sleep(INJECTORS_TIMEOUT);
        tokio::select! {
            biased;
            _ = injector => {}
            () = give_up => cluster.fail(
                "10 minutes after the planned end of all faults, not all members are in one ring".to_owned(),
            ),
        }
    }
    for client in working {
        // `client` is a receiver that completes when the client's task ends.
        drop(client.await);
    }
}

/// Liveness phase: all faults have ended, so the cluster must recover.
async fn converge(
    cluster: &Cluster,
    transactions: Option<transactions::Workload>,
    are_reads_paused: &AtomicBool,
) {
    let world = cluster.world();
    let healed = world.now();
    let well = cluster
        .await_none(HEAL_TIMEOUT, || cluster.unhealthy())
        .await;
    if let Err(reason) = well {
        cluster.fail(format!(
            "the cluster is not healthy {HEAL_TIMEOUT:?} after the last fault: {reason}"
        ));
    }
    serve(cluster, healed + nanos(SERVE_TIMEOUT)).await;
    let is_unquiet = || {
        // A node renews its permits as long as it gets reads.
        let has_hints = cluster.left_over().iter().any(|it| it.hints > 0);
        are_reads_paused.store(!has_hints, Ordering::Relaxed);
        unquiet(cluster)
    };
    let quiet = cluster.await_none(QUIET_TIMEOUT, is_unquiet).await;
    are_reads_paused.store(false, Ordering::Relaxed);
    if let Err(reason) = quiet {
        cluster.fail(format!(
            "requests, hints or tasks are still pending {QUIET_TIMEOUT:?} after recovery: {reason}"
        ));
    }
    read_back(cluster).await;
    for time in AGREE_TIMES {
        world.sleep_until(healed + nanos(time)).await;
        cluster.note_membership();
    }
    if let Some(transactions) = transactions {
        transactions.finish().await;
    }
    cluster.note_usage();
    for index in cluster.running() {
        cluster.note_end(index);
    }
    let promises = promises(cluster.options());
    if promises.hold(Invariant::Convergence) {
        world
            .sleep_until(healed + promises.data_agrees_within_ns)
            .await;
    }
    cluster.note_copies();
    if let Err(reason) = cluster.await_none(QUIET_TIMEOUT, || staged(cluster)).await {
        cluster.fail(format!("{reason} {QUIET_TIMEOUT:?} after the last request"));
    }
    let took = Duration::from_nanos(world.now() - healed);
    world.note(|| format!("converged {took:?} after the heal"));
}

/// Waits until every node serves every consistency level.
async fn serve(cluster: &Cluster, give_up: Nanos) {
    let world = cluster.world();
    let mut client = Client::new(cluster.clone(), OBSERVER);
    for node in cluster.running() {
        for consistency in [Consistency::Quorum, Consistency::All] {
            while !client.ask(ClientRequest::read(node, 0, consistency)).await {
                if world.now() >= give_up {
                    cluster.fail(format!(
                        "node-{node} does not serve reads at {consistency:?} {SERVE_TIMEOUT:?} after the heal"
                    ));
                    return;
                }
                world.sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

fn unquiet(cluster: &Cluster) -> Option<String> {
    let nodes = cluster.running().len();
    let log_tasks = cluster
        .options()
        .topology
        .log_bytes
        .map_or(0, |_| LOG_TASKS_MAX);
    let tasks_max = TASKS_MAX + log_tasks + TASKS_PER_PEER_MAX * (nodes - 1);
    cluster.left_over().into_iter().find_map(|left| {
        let is_quiet = left.exchanges == 0 && left.hints == 0 && left.tasks <= tasks_max;
        (!is_quiet).then(|| format!("{left:?}, at most {tasks_max} tasks are expected"))
    })
}

fn staged(cluster: &Cluster) -> Option<String> {
    let mut nodes = cluster.running_nodes().into_iter();
    let (index, _) = nodes.find(|(_, node)| node.metrics().staged_bytes.get() > 0)?;
    Some(format!("node-{index} has staged values"))
}

/// Reads every key on two nodes, so that the checker can detect lost writes.
async fn read_back(cluster: &Cluster) {
    let mut client = Client::new(cluster.clone(), OBSERVER + 1);
    for key in cluster.options().load.all_keys() {
        let running = cluster.running();
        for place in [key, key + 1] {
            let Some(node) = running.get(place as usize % running.len().max(1)) else {
                return;
            };
            let ask = ClientRequest::read(*node, key, Consistency::Quorum);
            client.ask(ask).await;
        }
    }
}

fn header(options: &Options) -> Header {
    Header {
        seed: Some(options.seed),
        replay: Some(replay(options)),
        cluster: history::Cluster {
            nodes: (0..options.topology.nodes).map(node::name).collect(),
            replication_factor: options.topology.replication_factor,
            read_quorum: options.topology.read_quorum(),
            write_quorum: options.topology.write_quorum(),
        },
        clocks: Clocks {
            uncertainty_ns: 0,
            bound_ns: nanos(CLOCK_BOUND),
            epoch_millis: Some(EPOCH_MILLIS),
            // No limit on the time until a write gets its version, because a paused node assigns versions to waiting
            // requests only when it resumes.
            stamps_within_ns: None,
        },
        tombstone_life_ns: Some(nanos(options.topology.shortest_tombstone_life())),
        evictions_recorded: true,
        promises: Some(promises(options)),
        ..Header::default()
    }
}

/// The invariants to check in a run, and the minimum counts, such as of operations, below which the run has tested too
/// little for a verdict.
fn promises(options: &Options) -> Promises {
    let seconds = options.duration.as_secs();
    let operations = seconds * u64::from(options.load.rate);
    let with_faults = u64::from(
        !options.faults.is_empty() && (seconds >= 60 || options.has_one_fault && seconds >= 5),
    );
    let given = options.given.as_ref();
    let mut promises = Promises {
        versions_are_final: false,
        ..Promises::full()
    };
    if let Some(only) = given.and_then(|given| given.invariants.clone()) {
        promises.invariants = only;
    }
    Promises {
        floors: given.and_then(|given| given.floors).unwrap_or(Floors {
            operations_min: operations / 10,
            acknowledged_min: operations / 100,
            hits_min: operations / 1000,
            judged_min: operations / 1000,
            faults_min: with_faults,
            during_faults_min: with_faults * 10,
            compared_min: 0,
        }),
        ..promises
    }
}
