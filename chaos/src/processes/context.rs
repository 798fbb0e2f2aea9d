//! The common part of all scenarios: starts nodes and load, and finally reads all keys back.

use std::{fmt, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures_util::future::{OptionFuture, join};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    arguments::{ProcessArguments, Scenario},
    change,
};
use crate::{
    audit,
    bank::{Bank, Books},
    cluster,
    history::{FaultState, History, Purpose, Updates, header},
    load::{Load, LoadOptions, Retry},
    nodes::{ClusterSpec, Nodes, network::Namespaces},
    progress,
    queues::{QueueResults, Queues},
    recorder::Recorder,
    session::Session,
    updates,
};

/// Duration of the load before the first fault, and minimum duration after the last.
const QUIET: Duration = Duration::from_secs(3);
/// Maximum duration of the load after the last fault, if fewer than `--min-acked` writes have been acknowledged.
const LONGEST_AFTER: Duration = Duration::from_secs(90);
/// Number of slots in the partition scenarios.
///
/// It is small because these scenarios read and write every slot. The upgrade scenarios use it too, because unoptimised
/// builds move slots slowly. Other scenarios have 16384 slots, the default.
pub(super) const PROBED_SLOTS: u16 = 256;
/// Number of slots in the `away` scenarios, which wait until anti-entropy has compared all slots.
pub(super) const SLOTS: f64 = 16_384.0;
/// Limit in bytes for the hints that a node keeps for one other node, in the scenario `away-overflow`.
pub(super) const OVERFLOWING_HINT_BYTES: u32 = 64 * 1024;
/// Maximum number of entries per node. It is large enough for all keys, because the check cannot tell an evicted value
/// from a lost write.
const CAPACITY: usize = 1_000_000;

/// A guarantee, and whether it held.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Check {
    /// What was observed. The text must not imply success or failure, because it is shown in both cases.
    what: String,
    held: bool,
}

impl Check {
    /// Records whether a guarantee held.
    pub(crate) fn new(held: bool, what: impl Into<String>) -> Self {
        let what = what.into();
        let check = Self { what, held };
        eprintln!("  {check}");
        check
    }

    pub(crate) const fn held(&self) -> bool {
        self.held
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.held { "held" } else { "BROKEN" };
        write!(f, "{word}: {}", self.what)
    }
}

pub(super) struct ScenarioContext<'a> {
    pub(super) arguments: &'a ProcessArguments,
    pub(super) nodes: Nodes,
    pub(super) recorder: Arc<Recorder>,
    pub(super) session: Session,
    pub(super) checks: Vec<Check>,
    /// The results of the Redis clients, which run only in the upgrade scenarios.
    pub(super) redis_results: Option<(Books, QueueResults)>,
    run: String,
    first: usize,
    cancelled: &'a CancellationToken,
}

impl<'a> ScenarioContext<'a> {
    /// Creates the network, but starts no nodes.
    pub(super) fn build(
        arguments: &'a ProcessArguments,
        scenario: Scenario,
        logs: &Path,
        cancelled: &'a CancellationToken,
    ) -> anyhow::Result<Self> {
        let (first, most) = match scenario {
            Scenario::RollingRestart
            | Scenario::Kills
            | Scenario::Split
            | Scenario::Pause
            | Scenario::UpgradeKills => (5, 5),
            Scenario::EvenSplit => (4, 4),
            Scenario::Scale => (3, 6),
            Scenario::Outages | Scenario::Away | Scenario::AwayOverflow | Scenario::Upgrade => {
                (3, 3)
            }
        };
        let namespaces = scenario.needs_namespaces();
        let namespaces = namespaces.then(|| Namespaces::new(most)).transpose()?;
        let planned = ClusterSpec {
            binary: std::path::absolute(&arguments.binary).context("no current directory")?,
            nodes: most,
            first,
            settings: settings(scenario),
            logs: logs.to_path_buf(),
            has_data_dirs: arguments.has_data_dirs(scenario),
        };
        let nodes = Nodes::new(&planned, namespaces)?;
        let name = format!("{}-{:x}", scenario.name(), std::process::id());
        let addresses = nodes.addresses();
        let file = arguments.history_file(scenario)?;
        let header = header(&name, addresses.clone());
        let recorder = Arc::new(Recorder::begin(header, file.as_deref())?);
        let session = Session::new(&addresses, arguments.timeout, &recorder, Purpose::Load);
        Ok(Self {
            arguments,
            nodes,
            recorder,
            session,
            checks: Vec::new(),
            redis_results: None,
            run: name,
            first,
            cancelled,
        })
    }

    /// Stops the nodes and returns the results.
    pub(super) fn finish(self) -> anyhow::Result<(History, Vec<Check>)> {
        let history = self.recorder.finish();
        drop(self.nodes);
        Ok((history?, self.checks))
    }

    /// Starts the nodes and the load, injects the scenario's faults, and reads all keys back.
    pub(super) async fn play(&mut self, scenario: Scenario) -> anyhow::Result<()> {
        self.nodes.start(self.first, self.arguments.settle).await?;
        for index in 0..self.first {
            self.session.join(index).await?;
        }
        let options = LoadOptions {
            run: self.run.clone(),
            writers: usize::from(self.arguments.writers),
            rate: self.arguments.rate,
            retry: Retry::ElsewhereOnce,
            updates: scenario.has_updates(),
        };
        let load = Load::start(&self.session, &options);
        // Cancelled when this function returns.
        let mut watchers = JoinSet::new();
        watchers.spawn(progress::show_writes(Arc::clone(&self.recorder)));
        watchers.spawn(cluster::watch(self.session.clone()));
        let (nodes, run) = (&self.nodes.addresses(), &options.run);
        let (bank, queues) = (Bank { nodes, run }, Queues { nodes, run });
        let ended = CancellationToken::new();
        let clients = || join(bank.run(&ended), queues.run(&ended));
        let clients = OptionFuture::from(scenario.needs_release().then(clients));
        let faults = async {
            let _ends_clients = ended.drop_guard_ref();
            sleep(QUIET).await;
            change(self, scenario).await?;
            self.after().await;
            anyhow::Ok(())
        };
        let (changed, redis_results) = join(faults, clients).await;
        changed?;
        self.redis_results = redis_results;
        let updates = load.stop().await;
        drop(watchers);
        self.read_back(updates).await
    }

    /// Lets the load run for `QUIET` after the last fault, and then until `--min-acked` writes are acknowledged. Waits
    /// at most `LONGEST_AFTER` in total.
    async fn after(&self) {
        let begun = Instant::now();
        let enough = || self.recorder.writes().0 >= self.arguments.min_acked;
        while begun.elapsed() < QUIET || (!enough() && begun.elapsed() < LONGEST_AFTER) {
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Reads all keys back at every running node. Uses new connections, so that the result does not depend on how the
    /// faults affected the connections of the load.
    async fn read_back(&mut self, updates: Option<Updates>) -> anyhow::Result<()> {
        self.rest("reading back").await?;
        let (addresses, timeout) = (self.nodes.addresses(), self.arguments.timeout);
        let session = Session::new(&addresses, timeout, &self.recorder, Purpose::Audit);
        let running = self.nodes.running();
        for index in &running {
            session.join(*index).await?;
        }
        let keys = self.recorder.keys();
        let (count, nodes) = (keys.len(), running.len());
        eprintln!("  reading {count} keys back at {nodes} nodes");
        audit::read_back(&session, &keys, self.cancelled).await;
        if let Some(updates) = updates {
            updates::read_back(&session, updates).await;
        }
        // The poll records any evictions that happened during the final read. Its result, whether the nodes are
        // settled, is ignored because `rest` has checked this above.
        let polled = cluster::poll(&session.addresses(), &self.recorder).await;
        polled.ok();
        self.nodes.all_run()
    }

    /// Records the start of a fault that takes effect immediately.
    pub(super) fn begin(&self, fault: &str) {
        eprintln!("  {fault}");
        self.recorder.mark(fault, FaultState::Begun);
        self.recorder.mark(fault, FaultState::On);
    }

    /// Records the end of a fault.
    pub(super) fn end(&self, fault: &str) {
        self.recorder.mark(fault, FaultState::Off);
    }

    /// Waits until the nodes have settled after a fault: they agree on members and ring, and have neither unsettled
    /// slots nor pending hints. The next fault can then start.
    ///
    /// # Errors
    /// Returns an error if a node has exited unexpectedly, or if the nodes do not settle within `--settle`. The timeout
    /// is also recorded as a violation.
    pub(super) async fn settled(&mut self, fault: &str) -> anyhow::Result<()> {
        self.rest(fault).await?;
        self.recorder.mark(fault, FaultState::Settled);
        Ok(())
    }

    /// Waits until the nodes have settled, and records this moment as the end of the fault. Use it for joins and
    /// leaves, which last until the nodes have settled.
    pub(super) async fn ended_settled(&mut self, fault: &str) -> anyhow::Result<()> {
        self.rest(fault).await?;
        self.end_settled(fault);
        Ok(())
    }

    /// Records that a fault has ended and that the nodes have settled. The caller must already have waited for them.
    pub(super) fn end_settled(&self, fault: &str) {
        self.end(fault);
        self.recorder.mark(fault, FaultState::Settled);
    }

    async fn rest(&mut self, fault: &str) -> anyhow::Result<()> {
        let rest = self.nodes.at_rest(self.arguments.settle).await;
        self.nodes.all_run()?;
        if rest.is_err() {
            self.recorder.mark(fault, FaultState::Unsettled);
        }
        rest.map(drop).with_context(|| format!("after {fault}"))
    }

    /// Records whether a guarantee held.
    pub(super) fn check(&mut self, held: bool, what: impl Into<String>) {
        self.checks.push(Check::new(held, what));
    }
}

fn settings(scenario: Scenario) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("server.threads", "1".to_owned()),
        ("server.cache.capacity", CAPACITY.to_string()),
        // Disables load shedding by CPU usage. All nodes and the load share this machine, so shedding would distort the
        // results.
        ("server.limits.cpu_threshold", "1".to_owned()),
        ("telemetry.log_format", "json".to_owned()),
    ];
    if scenario.needs_namespaces() || scenario.needs_release() {
        settings.push(("cluster.slots", PROBED_SLOTS.to_string()));
    }
    if matches!(scenario, Scenario::Away | Scenario::AwayOverflow) {
        settings.push(("cluster.slots", SLOTS.to_string()));
    }
    if scenario == Scenario::Scale {
        settings.push(("node.on_stop", "leave".to_owned()));
    }
    if scenario == Scenario::AwayOverflow {
        let bytes = OVERFLOWING_HINT_BYTES.to_string();
        settings.push(("hints.target_bytes_max", bytes));
    }
    settings
}
