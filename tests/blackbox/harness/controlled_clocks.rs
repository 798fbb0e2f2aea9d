//! Nodes that run in the test's process. The test controls their clocks, so that expiry can be checked exactly,
//! even on a slow machine.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use shard_cache::{
    clock::{BoxFuture, Clock, Monotonic, SystemClock},
    config::Config,
    node::{Dependencies, Node},
};
use tokio_util::sync::CancellationToken;

use super::{PATIENCE, inside, until};

/// A wall clock that only the test advances. Timers keep running.
pub(crate) struct ManualWallClock {
    system: SystemClock,
    wall_millis: AtomicU64,
}

impl ManualWallClock {
    fn new() -> Self {
        let system = SystemClock::new();
        let wall_millis = AtomicU64::new(system.wall_millis());
        Self {
            system,
            wall_millis,
        }
    }

    pub(crate) fn forward(&self, by: Duration) {
        let millis = u64::try_from(by.as_millis()).expect("a test's time is short");
        self.wall_millis.fetch_add(millis, Ordering::SeqCst);
    }
}

impl Clock for ManualWallClock {
    fn monotonic(&self) -> Monotonic {
        self.system.monotonic()
    }

    fn boottime(&self) -> Monotonic {
        Duration::from_millis(self.wall_millis())
    }

    fn wall_millis(&self) -> u64 {
        self.wall_millis.load(Ordering::SeqCst)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.system.sleep(duration)
    }
}

/// A clock whose wall time differs from the system clock by an offset that the test sets. Monotonic time and timers are
/// those of the system.
#[derive(Default)]
pub(crate) struct SteppedClock {
    system: SystemClock,
    ahead_millis: AtomicI64,
}

impl SteppedClock {
    /// Sets how far the wall time is ahead of the system clock, in milliseconds. A negative value puts it behind.
    pub(crate) fn set(&self, ahead_millis: i64) {
        self.ahead_millis.store(ahead_millis, Ordering::SeqCst);
    }
}

impl Clock for SteppedClock {
    fn monotonic(&self) -> Monotonic {
        self.system.monotonic()
    }

    fn boottime(&self) -> Monotonic {
        self.system.boottime()
    }

    fn wall_millis(&self) -> u64 {
        let ahead_millis = self.ahead_millis.load(Ordering::SeqCst);
        self.system
            .wall_millis()
            .saturating_add_signed(ahead_millis)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.system.sleep(duration)
    }
}

/// A clock whose monotonic time the test can stop, so that work seems to take no time. Timers keep running.
#[derive(Default)]
pub(crate) struct StoppableClock {
    system: SystemClock,
    stopped_at: OnceLock<Monotonic>,
}

impl StoppableClock {
    pub(crate) fn stop(&self) {
        self.stopped_at.get_or_init(|| self.system.monotonic());
    }
}

impl Clock for StoppableClock {
    fn monotonic(&self) -> Monotonic {
        let stopped_at = self.stopped_at.get().copied();
        stopped_at.unwrap_or_else(|| self.system.monotonic())
    }

    fn boottime(&self) -> Monotonic {
        self.system.boottime()
    }

    fn wall_millis(&self) -> u64 {
        self.system.wall_millis()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.system.sleep(duration)
    }
}

/// A clock whose timers do not expire before the node has started.
struct StartingClock {
    clock: Arc<dyn Clock>,
    started: CancellationToken,
}

impl Clock for StartingClock {
    fn monotonic(&self) -> Monotonic {
        self.clock.monotonic()
    }

    fn boottime(&self) -> Monotonic {
        self.clock.boottime()
    }

    fn wall_millis(&self) -> u64 {
        self.clock.wall_millis()
    }

    fn system_millis(&self) -> u64 {
        self.clock.system_millis()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        let (timer, started) = (self.clock.sleep(duration), self.started.clone());
        Box::pin(async move {
            timer.await;
            started.cancelled().await;
        })
    }
}

/// Starts a node that waits for its seed to answer, however busy the machine is. A node normally waits for one second,
/// and then starts without the time of the cluster.
pub(crate) async fn start(config: Config, clock: Arc<dyn Clock>) -> Node {
    let started = CancellationToken::new();
    let dependencies = Dependencies {
        clock: Arc::new(StartingClock {
            clock,
            started: started.clone(),
        }),
        ..Dependencies::system()
    };
    let node = tokio::time::timeout(PATIENCE, Node::start(config, dependencies)).await;
    started.cancel();
    node.expect("the seed answers").expect("a node starts")
}

/// Starts three nodes that share a clock, and waits until each is ready and knows all three.
pub(crate) async fn three_nodes() -> (Vec<Node>, Arc<ManualWallClock>) {
    let wall_clock = Arc::new(ManualWallClock::new());
    let clock = Arc::clone(&wall_clock) as Arc<dyn Clock>;
    (nodes([&clock, &clock, &clock]).await, wall_clock)
}

/// Starts three nodes with a clock each, and waits until each is ready and knows all three.
pub(crate) async fn nodes(clocks: [&Arc<dyn Clock>; 3]) -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for (name, clock) in ["n1", "n2", "n3"].into_iter().zip(clocks) {
        let seed = nodes
            .first()
            .map(|first| first.addresses().peer.to_string());
        let mut settings = vec![
            ("node.name", name),
            ("cluster.min_members", "3"),
            // With fewer slots, an unoptimised build forms the cluster faster.
            ("cluster.slots", "512"),
            // Turns off load shedding by CPU usage, because other processes use this machine as well.
            ("server.limits.cpu_threshold", "1"),
            // On a busy machine, connecting to the seed can take long.
            ("server.peer.connect_timeout", "30s"),
        ];
        settings.extend(seed.as_deref().map(|seed| ("cluster.seeds", seed)));
        nodes.push(start(inside::configuration(&settings), Arc::clone(clock)).await);
    }
    until("the nodes agree", PATIENCE, async || {
        for node in &nodes {
            let (health, members) = (node.queries().health(), node.view().members.len());
            if !health.is_ready() || members != 3 {
                return Err(format!("{members} members, {health:?}"));
            }
        }
        Ok(())
    })
    .await;
    nodes
}
