//! `import --follow`: keeps the cluster equal to a source that clients still write.
//!
//! The source only says which keys have changed. The follower reads each of them again, and writes or deletes it. It does one
//! thing at a time, so an older value never replaces a newer one. Whenever it may have missed a change, it copies all keys again.
//!
//! - `changes`: receives invalidations. `watchlist`: streams and large values. `pass`: the copy of all keys.
//! - `progress`: the lines that say whether the cluster is in sync.

mod changes;
mod pass;
mod progress;
mod watchlist;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use shard_cache_client::Client;

use self::{
    changes::{Changes, INTERVAL, listen},
    pass::Stage,
    progress::report_stalls,
    watchlist::Watchlist,
};
use super::{
    cluster::RETRY_TIME,
    importer::{Importer, Keys, Mode},
    signals::Signals,
    source::{Query, Server},
};
use crate::{
    clock::{Clock as _, Monotonic, SystemClock},
    connection::QueryArguments,
    exit::{Exit, Failure},
    output,
};

/// The interval of the checks of the source's servers and streams, and of the cluster's data.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// If the node in use reports no evictions, as on a cluster port, all keys are verified at this interval.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30);
/// A pass gets at least this many pages between two rounds of changes.
const STEP_PAGES_MIN: usize = 8;
/// The ledger is compacted when it exceeds twice its last size by this many bytes.
const LEDGER_GROWTH_BYTES: u64 = 64 << 20;

/// What happens to the keys that the cluster has at the start and the source lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extras {
    Keep,
    Delete,
}

struct Follower<'a> {
    importer: &'a Importer<'a>,
    server: Server,
    changes: &'a RefCell<Changes>,
    clock: &'a SystemClock,
    query: &'a QueryArguments,
    /// The client for the status, and the address of its node.
    client: Option<(String, Client)>,
    extras: Extras,
    kept_extras: usize,
    watchlist: Watchlist,
    /// The databases in which a changed key may be.
    databases: BTreeSet<u64>,
    /// Why all keys must be copied again.
    copy_due: Option<&'static str>,
    /// When the pass in progress began, if it copies all keys.
    copying_since: Option<Monotonic>,
    /// The size of the ledger after the last scan.
    compact_bytes: u64,
    /// The last count of evictions of each node. `evictions` counts how often one has changed.
    evicted: BTreeMap<u64, u64>,
    evictions: u64,
    verified_evictions: u64,
    swaps: Option<u64>,
    /// Number of the source's databases that were known at the last check.
    known_databases: usize,
    started: Monotonic,
    /// The cluster has all reported changes up to this time.
    applied_until: Monotonic,
    /// The cluster has all changes up to this time. `None` before the end of the first pass.
    synced_until: Option<Monotonic>,
    /// If the last progress line has said `in sync`, the time at which that was last checked.
    in_sync_at: &'a Cell<Option<Monotonic>>,
    /// When the follower has last known of all evictions.
    evictions_known_at: Monotonic,
    /// The endangered keys were copied again after the abandoned writes up to this time.
    repaired_until: Monotonic,
    applied: u64,
}

/// Runs until a signal. Returns the number of applied changes.
pub(super) async fn follow(
    importer: &Importer<'_>,
    mut server: Server,
    query: &QueryArguments,
    extras: Extras,
) -> Result<u64, Failure> {
    let (changes, clock, is_stopping, mut signals) = (
        RefCell::default(),
        SystemClock::new(),
        Cell::new(false),
        Signals::listen()?,
    );
    let (access, in_sync_at) = (server.access.clone(), Cell::new(None));
    server.withholds_values = true;
    importer.mode.set(Mode::Mirror);
    let mut follower = Follower {
        importer,
        swaps: server.topology.swaps,
        known_databases: server.databases.len(),
        server,
        changes: &changes,
        clock: &clock,
        query,
        client: None,
        extras,
        kept_extras: 0,
        watchlist: Watchlist::default(),
        databases: BTreeSet::new(),
        copy_due: None,
        copying_since: None,
        compact_bytes: 0,
        evicted: BTreeMap::new(),
        evictions: 0,
        verified_evictions: 0,
        started: clock.monotonic(),
        applied_until: clock.monotonic(),
        synced_until: None,
        in_sync_at: &in_sync_at,
        evictions_known_at: clock.monotonic(),
        repaired_until: Monotonic::ZERO,
        applied: 0,
    };
    changes
        .borrow_mut()
        .shards
        .clone_from(&follower.server.topology.shards);
    let aborted = async {
        signals.next().await;
        is_stopping.set(true);
        in_sync_at.set(None);
        output::note("applying the last changes. A second signal ends the command at once");
        signals.next().await
    };
    tokio::select! {
        biased;
        cause = aborted => Err(Failure::failed(format!("{cause}: the cluster may lack changes"))),
        never = listen(&changes, access, &clock) => match never {},
        never = report_stalls(&in_sync_at, &clock) => match never {},
        result = follower.run(&is_stopping) => result,
    }
}

impl Follower<'_> {
    async fn run(&mut self, is_stopping: &Cell<bool>) -> Result<u64, Failure> {
        self.begin().await?;
        let (mut stage, mut stopped_at, mut checked_at) =
            (Some(self.first_stage()), None, self.clock.monotonic());
        loop {
            if stopped_at.is_none()
                && (is_stopping.get() || self.clock.monotonic() >= checked_at + CHECK_INTERVAL)
            {
                let is_final = is_stopping.get();
                if is_final
                    && self.synced_until.is_none()
                    && !matches!(stage, Some(Stage::Verify { .. }))
                {
                    return Err(Failure::failed("stopped before all keys were copied"));
                }
                self.check(is_final).await?;
                checked_at = self.clock.monotonic();
                stopped_at = is_final.then_some(checked_at);
            }
            self.repair_endangered().await?;
            let pages = STEP_PAGES_MIN.max(self.apply_changes(stopped_at.is_some()).await? / 1000);
            stage = match stage {
                Some(stage) => self.step(stage, pages).await?,
                None => self.next_pass(stopped_at).await?,
            };
            if self.server.doubt.is_some() {
                stage = self.audit(stage).await?;
            }
            if stage.is_none() {
                self.end_round();
            }
            let is_done = stage.is_none()
                && self.copy_due.is_none()
                && !self.is_endangered()
                && self.evictions == self.verified_evictions;
            if is_done && stopped_at.is_some() && self.synced_until >= stopped_at {
                if self.kept_extras > 0 {
                    output::warn([format!(
                        "the cluster has kept {} keys that the source lacks",
                        self.kept_extras
                    )]);
                }
                return Ok(self.applied);
            } else if !is_stopping.get() {
                self.show_progress(stage.as_ref());
            }
            if stage.is_none() {
                self.clock.sleep(INTERVAL).await;
            }
        }
    }

    /// Waits until the source reports changes, or has refused to.
    async fn begin(&mut self) -> Result<(), Failure> {
        self.check(false).await?;
        while self.changes.borrow().heard_until.is_none() && self.heard_until()?.is_some() {
            self.clock.sleep(INTERVAL).await;
        }
        if let Some(refusal) = &self.changes.borrow().refusal {
            output::warn([format!(
                "the source refuses CLIENT TRACKING ({refusal}), so all keys are copied again and again"
            )]);
        } else if self.may_miss_swaps() {
            output::warn([
                "the source refuses INFO, so the import may overlook a restart, and copies all keys again at the end. To avoid that, allow +info",
            ]);
        }
        (self.changes.borrow_mut().gap, self.copying_since) = (None, Some(self.clock.monotonic()));
        Ok(())
    }

    fn may_miss_swaps(&self) -> bool {
        self.swaps.is_none() && self.server.databases.len() > 1
    }

    /// The time up to which changes were reported. `None` if the source refuses tracking.
    fn heard_until(&self) -> Result<Option<Monotonic>, Failure> {
        let changes = self.changes.borrow();
        let until = changes
            .refusal
            .is_none()
            .then(|| changes.heard_until.unwrap_or(self.started));
        if until.is_some_and(|it| self.clock.monotonic() > it + RETRY_TIME)
            && !changes.error.is_empty()
        {
            let message = format!(
                "the source has reported no changes for {RETRY_TIME:?}: {}",
                changes.error
            );
            return Err(Failure::new(Exit::Unreachable, "SOURCE_FAILED", message));
        }
        Ok(until)
    }

    /// Looks for what causes no invalidation.
    async fn check(&mut self, is_final: bool) -> Result<(), Failure> {
        if is_final {
            self.server.await_replication().await?;
        } else {
            self.server.measure_replication().await?;
        }
        self.server.refresh().await?;
        self.changes
            .borrow_mut()
            .shards
            .clone_from(&self.server.topology.shards);
        if std::mem::replace(&mut self.swaps, self.server.topology.swaps) != self.swaps {
            self.copy_due = Some("the source may have swapped databases");
        } else if is_final && self.may_miss_swaps() {
            self.copy_due = Some("the source refuses INFO, which would show a SWAPDB");
        } else if is_final && self.watchlist.lacks_streams {
            self.copy_due = Some("the source has too many streams to follow their groups");
        }
        // Changes in a database above 15 are not read until INFO has listed it.
        if self.known_databases < self.server.databases.len() {
            self.known_databases = self.server.databases.len();
            self.copy_due = Some("the source uses another database");
        }
        for key in self
            .watchlist
            .changed_streams(&mut self.server, is_final)
            .await?
        {
            self.changes.borrow_mut().add(&key);
        }
        self.importer.cluster.pin_data().await?;
        // Without a status, the cluster may have evicted keys.
        let now = self.clock.monotonic();
        let is_due = is_final || now >= self.evictions_known_at + VERIFY_INTERVAL;
        if let Some(has_evicted) = self.has_evicted().await.or(is_due.then_some(true)) {
            self.evictions += u64::from(has_evicted);
            self.evictions_known_at = now;
        }
        Ok(())
    }

    /// Whether an abandoned pipeline may have overwritten keys, or still can.
    fn is_endangered(&self) -> bool {
        self.importer.cluster.abandoned.borrow().until > self.repaired_until
    }

    /// Copies the keys of abandoned pipelines again, as soon as these can have no further effect.
    async fn repair_endangered(&mut self) -> Result<(), Failure> {
        let (importer, now) = (self.importer, self.clock.monotonic());
        importer.cluster.abandoned.borrow_mut().poll(now);
        let until = importer.cluster.abandoned.borrow().until;
        if !self.is_endangered() || now < until {
            return Ok(());
        }
        let (mut endangered, mut offset) = (importer.endangered.take(), 0);
        while let Some(page) = endangered.read(&mut offset)? {
            // A late write may have created a key again that the import has deleted.
            importer.adopt(page.database, &page.keys)?;
            self.record(page.database.into(), &page.keys)?;
            self.apply(&[page.database.into()], page.keys).await?;
        }
        if importer.cluster.abandoned.borrow().has_links() {
            importer.endangered.borrow_mut().append_all(endangered)?;
        }
        self.repaired_until = until;
        Ok(())
    }

    /// Whether a node has evicted keys since the last call. `None` if no node has a status.
    async fn has_evicted(&mut self) -> Option<bool> {
        // A node that is no longer in use may hang, which would delay the changes.
        let address = self.importer.cluster.address();
        let client = match self.client.take().filter(|it| it.0 == address) {
            Some((_, client)) => client,
            None => self
                .query
                .connect_to(std::slice::from_ref(&address))
                .await
                .ok()?,
        };
        let status = client.cluster_status().await.ok()?;
        self.client = Some((address, client));
        let counts = status
            .nodes
            .into_iter()
            .filter_map(|it| Some((it.member?.node_id, it.report?.evictions_total)));
        Some(
            counts
                .filter(|(node, count)| self.evicted.insert(*node, *count).unwrap_or(0) != *count)
                .count()
                > 0,
        )
    }

    /// Applies the reported changes. Returns their number.
    async fn apply_changes(&mut self, is_stopping: bool) -> Result<usize, Failure> {
        let (heard_until, mut keys) = (self.heard_until()?, self.changes.borrow_mut().take());
        let gap = self.changes.borrow_mut().gap.take();
        if gap.is_some() {
            // A replica also reports a flush when it replaces its data with that of a restarted primary.
            self.server.refresh().await?;
            self.copy_due = gap;
        }
        let now = if is_stopping {
            Monotonic::MAX
        } else {
            self.clock.monotonic()
        };
        self.watchlist.pace(&mut keys, now, self.applied_until);
        let count = keys.len();
        if count > 0 {
            self.databases
                .extend(self.server.sizes().await?.into_iter().map(|it| it.1));
            self.apply(
                &Vec::from_iter(self.databases.iter().copied()),
                keys.iter().cloned().collect(),
            )
            .await?;
            // The audit must know which keys the source may have deleted.
            if self.server.is_withholding() {
                keys.iter().for_each(|it| self.changes.borrow_mut().add(it));
            }
        }
        self.applied += count as u64;
        self.applied_until = heard_until.unwrap_or(self.applied_until);
        Ok(count)
    }

    /// Makes these keys in these databases equal to those of the source.
    async fn apply(&mut self, databases: &[u64], keys: Vec<Bytes>) -> Result<(), Failure> {
        let copied = self.importer.tally.keys.get();
        for database in databases {
            self.server.request(Query::Value, *database, keys.clone());
            Self::copy(
                self.importer,
                &mut self.watchlist,
                self.clock,
                self.server.values(),
            )
            .await?;
        }
        self.importer.tally.keys.set(copied);
        Ok(())
    }

    async fn copy(
        importer: &Importer<'_>,
        watchlist: &mut Watchlist,
        clock: &SystemClock,
        keys: Keys<'_>,
    ) -> Result<(), Failure> {
        importer
            .copy(
                keys.inspect_ok(|it| watchlist.note(it, clock.monotonic()))
                    .boxed_local(),
            )
            .await
    }

    /// The first stage of a pass, if one is due.
    async fn next_pass(&mut self, stopped_at: Option<Monotonic>) -> Result<Option<Stage>, Failure> {
        let (now, is_tracked) = (self.clock.monotonic(), self.heard_until()?.is_some());
        let is_poll_due = !is_tracked
            && self.synced_until.is_none_or(|it| {
                Some(it) < stopped_at || stopped_at.is_none() && now >= it + CHECK_INTERVAL
            });
        if self.copy_due.is_some() || is_poll_due {
            if let Some(cause) = self.copy_due.take() {
                output::note(&format!(
                    "not in sync: {cause}, so all keys are copied again"
                ));
                self.in_sync_at.set(None);
            }
            self.copying_since = Some(now);
            self.scan_stage(true).await.map(Some)
        } else if self.evictions != self.verified_evictions {
            Ok(Some(self.verify_stage()))
        } else if self.importer.ledger.borrow().bytes > 2 * self.compact_bytes + LEDGER_GROWTH_BYTES
            && stopped_at.is_none()
        {
            self.scan_stage(false).await.map(Some)
        } else {
            Ok(None)
        }
    }

    /// Call this while no pass is in progress.
    fn end_round(&mut self) {
        let copied_from = self.copying_since.take();
        if self.copy_due.is_none() {
            self.synced_until = match self.changes.borrow().refusal {
                Some(_) => copied_from.or(self.synced_until),
                None => Some(self.tracked_until()),
            };
        }
    }

    fn tracked_until(&self) -> Monotonic {
        self.watchlist
            .waiting_since()
            .unwrap_or(Monotonic::MAX)
            .min(self.applied_until)
    }
}
