//! Nodes tolerate steps of their wall clocks. A node whose clock drifts too fast stops coordinating.

use std::{sync::Arc, time::Duration};

use shard_cache_node::{
    clock::Clock as _,
    coordinator::{
        Command, Consistency, Degrade, Detail, Outcome, Request, RequestOptions, Ttl, Unavailable,
    },
    key::Key,
    node::Node,
    store::{Form, Value},
};
use shard_cache_sim::{
    node,
    world::{HostId, HostState, World},
};

use super::{run_for, start};

const NODES: u16 = 3;
const SECOND: Duration = Duration::from_secs(1);
const HOUR_MILLIS: i64 = 3_600_000;
/// Steps of the wall clocks, in milliseconds.
const STEPS: [i64; 6] = [-HOUR_MILLIS, -600_000, -700, 700, 600_000, HOUR_MILLIS];
/// Time until nodes have noticed a step of a clock. A node compares clocks with an idle peer every 2 s, and rejects
/// clients only after its clock has been wrong for 5 s.
const NOTICED: Duration = Duration::from_secs(8);

/// Three or four nodes on separate hosts. In one test, the clock of the last host runs too fast.
struct Cluster {
    world: World,
    nodes: Vec<Arc<Node>>,
}

impl Cluster {
    /// Starts three nodes, and waits until they serve requests. There is a host for a fourth node.
    fn start(wall_offset_millis: i64) -> Self {
        let world = World::new(1);
        for index in 0..=NODES {
            world.set_wall_offset(world.add_host(node::address(index)), wall_offset_millis);
        }
        let mut cluster = Self {
            world,
            nodes: Vec::new(),
        };
        (0..NODES).for_each(|index| cluster.add(index));
        cluster.run_for(20 * SECOND);
        cluster.all_serve();
        cluster
    }

    fn add(&mut self, index: u16) {
        let node = start(&self.world, index, NODES.into(), index.into());
        self.nodes.push(node);
    }

    fn run_for(&self, time: Duration) {
        run_for(&self.world, time);
    }

    fn ask(&self, index: u16, key: &str, command: Command) -> Outcome {
        let coordinator = Arc::clone(self.nodes[usize::from(index)].coordinator());
        let now = self.world.clock(HostId(index)).monotonic();
        let request = Request {
            key: Key::new(key.to_owned().into()),
            command,
            options: RequestOptions {
                consistency: Consistency::All,
                degrade: Degrade::Refuse,
                arrived: now,
                deadline: now + SECOND / 2,
                update_grace_millis: 0,
                awaits_outcome: false,
                detail: Detail::ResultOnly,
                accepts_local: false,
            },
            trace: None,
        };
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let answer = async move {
            drop(sender.send(coordinator.execute(request).await));
        };
        self.world.spawn(HostId(index), answer);
        self.run_for(SECOND);
        receiver.try_recv().unwrap()
    }

    /// Asserts that every node is ready and that every owner stores writes.
    fn all_serve(&self) {
        for (index, node) in (0..).zip(&self.nodes) {
            let health = node.queries().health();
            assert!(health.is_ready(), "{health:?}");
            assert_eq!(node.coordinator().check_admitting(), Ok(()));
            let stored = self.set(index, &format!("key-{index}"), Ttl::Never);
            assert_eq!(stored, 3);
        }
    }

    fn set(&self, index: u16, key: &str, ttl: Ttl) -> u8 {
        let value = Value::of_flat("value".into(), Form::Text);
        let outcome = self.ask(index, key, Command::Set { value, ttl });
        outcome.result.unwrap().stored
    }

    /// Whether each node finds a key.
    fn finds(&self, key: &str) -> Vec<bool> {
        let nodes = 0..u16::try_from(self.nodes.len()).unwrap();
        let found = nodes.map(|index| self.ask(index, key, Command::Get).result.unwrap());
        found.map(|done| done.hit.is_some()).collect()
    }
}

/// Stores an entry with a time to live of 20 s, and then steps the wall clocks of `hosts`. The step must not make the
/// entry expire earlier or later.
fn step(cluster: &Cluster, hosts: &[u16], offset_millis: i64) {
    cluster.set(0, "mortal", Ttl::After(20 * SECOND));
    for host in hosts {
        cluster.world.set_wall_offset(HostId(*host), offset_millis);
    }
    cluster.all_serve();
    cluster.run_for(NOTICED);
    cluster.all_serve();
    let all = cluster.nodes.len();
    assert_eq!(cluster.finds("mortal"), vec![true; all], "{offset_millis}");
    cluster.run_for(10 * SECOND);
    assert_eq!(cluster.finds("mortal"), vec![false; all], "{offset_millis}");
}

#[test]
fn nodes_go_on_whatever_their_wall_clocks_are_set_to() {
    let cluster = Cluster::start(0);
    for offset_millis in STEPS {
        step(&cluster, &[1], offset_millis);
        step(&cluster, &[1], 0);
        step(&cluster, &[0, 1, 2], offset_millis);
    }
}

#[test]
fn a_node_that_joins_or_restarts_takes_the_time_of_the_cluster() {
    for offset_millis in STEPS {
        let mut cluster = Cluster::start(offset_millis);
        step(&cluster, &[0, 1, 2], 0);
        cluster.world.set_wall_offset(HostId(NODES), 0);
        cluster.add(NODES);
        cluster.run_for(20 * SECOND);
        cluster.all_serve();

        drop(cluster.nodes.remove(1));
        cluster.world.crash(HostId(1), HostState::Ended);
        cluster.run_for(2 * SECOND);
        let restarted = start(&cluster.world, 1, NODES.into(), 77);
        cluster.nodes.insert(1, restarted);
        cluster.run_for(20 * SECOND);
        cluster.all_serve();
    }
}

#[test]
fn a_node_whose_clock_drifts_too_fast_stops_coordinating() {
    let mut cluster = Cluster::start(0);
    // The clock gains 50 ms per second, which is faster than the node can correct it.
    cluster.world.set_drift(HostId(NODES), 50_000);
    cluster.add(NODES);
    cluster.run_for(40 * SECOND);
    let fast = &cluster.nodes[usize::from(NODES)];
    let Err(Unavailable::Clock(off)) = fast.coordinator().check_admitting() else {
        panic!("the node still coordinates although its clock drifts too fast");
    };
    assert!(off.ahead_millis > 400, "{off}");
    let queries = fast.queries();
    let health = queries.health();
    assert!(!health.is_ready() && health.condition.as_str() == "degraded");
    assert!(health.reason.starts_with("clock: "), "{}", health.reason);
    let figures = queries.snapshot();
    assert_eq!(figures.clock_refusing, 1);
    assert!(figures.clock_offset_seconds > 0.4);
    cluster.nodes.truncate(usize::from(NODES));
    cluster.all_serve();
}
