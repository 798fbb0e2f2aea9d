//! The start of a node from its data directory: loads the write-ahead log (WAL), and decides what becomes of its data.
//!
//! - If the WAL has all that the node has written, the node continues under its boot id. To the other nodes, this looks
//!   like a pause.
//! - After a power loss, the node takes a new boot id. It keeps the synced data and slot states as a *successor*.
//! - If the cluster is restored from backups, a node with a stale log is a successor too.
//! - In all other cases the node starts empty, because the data could bring deleted values back. It sets the log
//!   aside.
//!
//! If the disk reports an error, the node does not start, and the log stays as it is.

use std::{collections::BTreeSet, io, net::SocketAddr, sync::Arc};

use shard_cache_membership::{identity::BootId, record::Phase, view::View};
use shard_cache_proto::peer;
use tokio::sync::mpsc;

use super::{DRIFT_MAX_MILLIS, RecoveryPhase, RingController, RingOffer, Unconfirmed, difference};
use shard_cache_core::permits::GRANT_TIME;

use crate::{
    clock::{Clock as _, Monotonic},
    ring::{
        RingMember,
        roster::{ADOPT_INTERVAL, DatedRoster, Decision, LogCheck, Obsolete, Recovery, StaleLog},
    },
    telemetry::{RemovalReason, StartOutcome},
    wal::{self, Ending, Loaded, ReadError, SavedPeer, SavedRing},
};

/// Largest number of members that a waiting node asks at a time.
const ASKED_MAX: usize = 4;
/// The versions that a power loss takes from a log are at most this much later than the last time in it. A peer may still
/// have them, so a successor waits until its clock is past them.
const LOST_VERSIONS_MILLIS: u64 = 3000;
/// A log has no receipts. A node stays away for this long after its last write, so that requests which its stop has interrupted
/// end with the receipts of the other owners.
const OPEN_REQUESTS_MILLIS: u64 = 1000;

pub(super) struct Waiting {
    pub(super) loaded: Loaded,
    pub(super) recovery: Recovery,
    /// `None` after the node has decided to use a stale log.
    check: Option<LogCheck>,
    /// The node time before which the node does not continue.
    not_before_millis: u64,
    /// When the node next asks other members, and how many it has asked.
    asks_at: Monotonic,
    asked: usize,
}

const fn removal_reason(outcome: StartOutcome) -> RemovalReason {
    match outcome {
        StartOutcome::Damaged | StartOutcome::Incomplete => RemovalReason::UnusableLog,
        _ => RemovalReason::OutdatedLog,
    }
}

impl RingController {
    /// Loads the data directory, if there is one. Takes part in push-pulls meanwhile.
    pub(super) async fn load(&mut self, targets: &mut mpsc::Receiver<SocketAddr>) {
        let Some(directory) = self.parts.directory.take() else {
            return;
        };
        let (context, was_used) = (self.context.clone(), wal::was_used(&*directory.disk));
        let began = context.clock.monotonic();
        let mut loading = std::pin::pin!(wal::load(&directory.disk, &context.store));
        let loaded = loop {
            tokio::select! {
                biased;
                loaded = &mut loading => break loaded,
                () = self.parts.leaving.cancelled(), if self.phase() != Phase::Leaving => {
                    self.announce(Phase::Leaving).await;
                }
                Some(address) = targets.recv() => self.push_pulls.start(address),
                Ok(()) = self.view.changed() => {
                    let view = self.view.borrow().clone();
                    self.connect(&view);
                }
                Some(_outdated_by_the_end) = self.receivers.rings.recv() => {}
            }
        };
        let (stats, took) = (context.store.stats(), context.clock.monotonic() - began);
        let records = stats.entries + stats.tombstones;
        context.metrics.persistence_load.set(took.as_secs_f64());
        context
            .metrics
            .persistence_loaded_records
            .set(records as i64);
        let is_newer = matches!(loaded, Err(ReadError::NewerFormat(_)));
        let outcome = match loaded {
            _ if self.phase() == Phase::Leaving => return self.leave_unrecovered(),
            Err(ReadError::Io(error)) => return self.fail_start(error),
            Ok(Some(loaded)) if loaded.boot_id() != self.own.boot_id => StartOutcome::Damaged,
            Ok(Some(loaded)) if !loaded.is_complete() => StartOutcome::Incomplete,
            Ok(Some(mut loaded)) => match loaded.ring.take() {
                Some(ring) => {
                    tracing::info!(records, ?took, ending = ?loaded.ending, "loaded the data directory");
                    // The previous process may have given permits, whose readers this one would not name.
                    context.clock.sleep(GRANT_TIME.saturating_sub(took)).await;
                    return self.keep(loaded, ring).await;
                }
                None => StartOutcome::NotMember,
            },
            Ok(None) if was_used => StartOutcome::Missing,
            Ok(None) => StartOutcome::First,
            Err(error) => {
                tracing::error!(%error, "cannot load the data directory");
                StartOutcome::Damaged
            }
        };
        let aside_reason = match outcome {
            _ if is_newer => Some("newer_format"),
            StartOutcome::Damaged | StartOutcome::Incomplete => Some(outcome.describe().1),
            _ => self.aside_reason(outcome),
        };
        self.note_start(outcome);
        if directory.boot_id.is_some() {
            return self.start_over(removal_reason(outcome), aside_reason).await;
        }
        self.discard_data(removal_reason(outcome), aside_reason);
        self.announce(Phase::Joining).await;
    }

    /// Ends the recovery of a node that an operator drains. No other node has copied its data, so it sets the log aside.
    fn leave_unrecovered(&mut self) {
        self.discard_data(
            RemovalReason::Operator,
            self.aside_reason(StartOutcome::NotMember),
        );
    }

    /// Ends this task, so that the node never serves and never changes its log.
    fn fail_start(&self, error: io::Error) {
        (self.node_phase).send_modify(|it| it.start_failure = Some(Arc::new(error)));
    }

    /// Keeps the loaded data until the other nodes show whether it may be used.
    async fn keep(&mut self, mut loaded: Loaded, ring: SavedRing) {
        let clock = &self.context.node_clock;
        let newest = loaded.newest.millis().saturating_sub(DRIFT_MAX_MILLIS);
        let logged_millis = newest.max(loaded.clock_millis);
        let millis = difference(logged_millis, clock.wall_millis());
        if millis > 0 {
            tracing::warn!(
                millis,
                "the system clock is behind the log: continuing at the time of the log"
            );
            clock.step(millis);
            self.context.clocks.correct(millis, clock.monotonic());
        }
        let _within_bounds = (self.context.hybrid).observe(loaded.newest, clock.wall_millis());
        self.commands.merge(&loaded.commands);
        let is_successor = loaded.ending == Ending::PowerLoss;
        if is_successor {
            loaded.prepare_successor();
            self.take_new_boot_id();
        }
        if let Err(error) = self.context.wal.resume(&loaded, self.own.boot_id).await {
            return self.fail_start(error);
        }
        let is_interrupted =
            !loaded.former_boots.is_empty() && loaded.served_end < loaded.segments.end;
        let now = self.context.clock.monotonic();
        let recovery = Recovery::new(self.own, ring.roster.clone(), now);
        self.former_boots.clone_from(&loaded.former_boots);
        self.waiting = Some(Box::new(Waiting {
            recovery: recovery.with_former_boots(loaded.former_boots.clone()),
            check: Some(LogCheck::new(
                self.boot_ids().collect(),
                loaded.served_end,
                loaded.marks.clone(),
            )),
            not_before_millis: match is_successor || is_interrupted {
                true => logged_millis + LOST_VERSIONS_MILLIS,
                false if ring.roster.state.lives().count() > 1 => {
                    loaded.newest.millis() + OPEN_REQUESTS_MILLIS
                }
                false => 0,
            },
            loaded,
            asks_at: now,
            asked: 0,
        }));
        self.context.wal.save_ring(&ring);
        self.resumed_ring = Some(ring.roster.state.bootstrap());
        self.saved = Some(ring);
        self.remember_names();
        self.lacks_writes = false;
        if let Some(before) = self.former_address() {
            tracing::warn!(
                %before,
                "the log was written at another address, and may be a copy: contacting only the seeds"
            );
        }
        if is_successor {
            self.announce_boot_id().await;
        }
        self.apply_commands().await;
    }

    async fn start_empty(&mut self, outcome: StartOutcome) {
        self.note_start(outcome);
        self.start_over(removal_reason(outcome), self.aside_reason(outcome))
            .await;
    }

    fn note_start(&self, outcome: StartOutcome) {
        self.context.metrics.persistence_start.get(outcome).set(1);
        match outcome.describe() {
            ("same", reason, why) => {
                tracing::info!(reason, "this node continues with its data: {why}")
            }
            ("successor", reason, why) => {
                tracing::warn!(
                    reason,
                    "this node continues with the data that it had synced: {why}"
                );
            }
            (_, reason @ "first", why) => tracing::info!(reason, "this node starts empty: {why}"),
            (_, reason, why) => tracing::warn!(reason, "this node starts empty: {why}"),
        }
    }

    pub(super) fn end_recovery(&self) {
        self.context.wal.end_recovery();
        self.node_phase
            .send_if_modified(|it| it.recovery.take().is_some());
    }

    pub(super) fn take_offer(&mut self, offer: RingOffer) {
        self.note_names(&offer);
        self.note_marks(&offer);
        if let Some(sender) = offer.sender.filter(|_| offer.live.is_some()) {
            self.context.transport.reconnect_now(sender);
        }
        let Some(waiting) = &mut self.waiting else {
            if let Some(sender) = offer.sender {
                self.unconfirmed.confirm(sender);
            }
            return self.adopt(&offer);
        };
        if let Some(sender) = offer.sender {
            let roster = offer.live.as_ref().or(offer.recovered.as_ref());
            waiting.recovery.note_answer(sender, roster);
            if let Some(check) = &mut waiting.check {
                check.note(sender, &offer.logs);
                self.lacks_writes = check.is_stale();
            }
        }
        offer
            .live
            .into_iter()
            .for_each(|it| waiting.recovery.note_live(offer.sender, it));
    }

    /// Whether the node still waits for other members before it continues its ring.
    pub(super) async fn is_waiting(&mut self, view: &View) -> bool {
        let Some(waiting) = &mut self.waiting else {
            return false;
        };
        let now = self.context.clock.now();
        let is_early = now.wall_millis < waiting.not_before_millis;
        let decision = waiting.recovery.decide(view, &self.commands, now.monotonic);
        let roster = &waiting.recovery.current().state;
        let stale = (waiting.check.as_mut())
            .and_then(|it| it.decide(roster, view, &self.commands, self.parts.quorums));
        let named = |members: Vec<RingMember>| {
            let name = |it: RingMember| (it, self.context.map.names.of(view, it.node_id));
            members.into_iter().map(name).collect()
        };
        match (decision, stale) {
            _ if self.phase() == Phase::Leaving => self.leave_unrecovered(),
            (Decision::StartEmpty(Obsolete::NotMember), _) => {
                self.start_empty(StartOutcome::NotMember).await
            }
            (_, Some(StaleLog::StartEmpty)) => self.start_empty(StartOutcome::Stale).await,
            (Decision::StartEmpty(Obsolete::OtherRing), _) => {
                match self.parts.slots.accepts_losses(now.wall_millis) {
                    true => self.start_empty(StartOutcome::OtherRing).await,
                    false => self.wait_for(view, RecoveryPhase::OtherRing),
                }
            }
            (_, Some(StaleLog::Wait(missing))) => {
                self.wait_for(view, RecoveryPhase::Stale(named(missing)))
            }
            (_, Some(StaleLog::Succeed)) => self.use_stale_log().await,
            (Decision::Resume(_), None)
                if is_early || self.context.clocks.awaits_exact_sample(now.monotonic) =>
            {
                self.wait_for(view, RecoveryPhase::Waiting(Vec::new()))
            }
            (Decision::Resume(roster), None) => self.resume(roster),
            (Decision::Wait(missing), None) => {
                self.wait_for(view, RecoveryPhase::Waiting(named(missing)))
            }
        }
        self.waiting.is_some()
    }

    /// Makes the node a successor, unless a power loss has done so.
    async fn use_stale_log(&mut self) {
        let Some(mut waiting) = self.waiting.take() else {
            return;
        };
        waiting.check = None;
        let is_new = waiting.loaded.ending != Ending::PowerLoss;
        if is_new {
            waiting.loaded.prepare_successor();
            self.take_new_boot_id();
            (self.context.wal)
                .succeed(&waiting.loaded, self.own.boot_id)
                .await;
            self.former_boots.clone_from(&waiting.loaded.former_boots);
            let now = self.context.clock.monotonic();
            let recovery = Recovery::new(self.own, waiting.recovery.roster().clone(), now);
            waiting.recovery = recovery.with_former_boots(self.former_boots.clone());
            waiting.not_before_millis = waiting.loaded.clock_millis + LOST_VERSIONS_MILLIS;
        }
        self.waiting = Some(waiting);
        if is_new {
            self.announce_boot_id().await;
        }
    }

    fn wait_for(&mut self, view: &View, phase: RecoveryPhase) {
        let (shared, has_moved) = (self.recovery_state(view), self.former_address().is_some());
        let (Some(waiting), Some(saved)) = (&mut self.waiting, &self.saved) else {
            return;
        };
        let roster = waiting.recovery.roster();
        self.state_exchange
            .own_recovery
            .store(Some(Arc::new(peer::Recovery {
                ring: roster.state.encode().into(),
                admitted_millis: roster.admitted_millis,
                log_end: shared.log_end.or(Some(waiting.loaded.served_end)),
                ..shared
            })));
        if self.node_phase.borrow().recovery.as_ref() != Some(&phase) {
            tracing::info!("{phase}");
            self.node_phase.send_modify(|it| it.recovery = Some(phase));
        }
        let now = self.context.clock.monotonic();
        if now < waiting.asks_at {
            return;
        }
        // The seeds may all be offline, so the node also asks members at their last addresses. A node at a new address
        // does not, because the original may still run there.
        let present = view.present().filter(|it| it.node_id != view.own);
        let present = BTreeSet::from_iter(present.map(|it| it.peer_addr));
        let last = saved.peers.iter().filter(|(node_id, it)| {
            !has_moved && **node_id != view.own && it.address != SavedPeer::NO_ADDRESS
        });
        let addresses = &present | &last.map(|(_, it)| it.address).collect();
        let turn = addresses
            .iter()
            .cycle()
            .skip(waiting.asked % addresses.len().max(1));
        for address in turn.take(ASKED_MAX.min(addresses.len())) {
            match present.contains(address) {
                true => self.push_pulls.start(*address),
                false => self
                    .push_pulls
                    .start_unless_copy(*address, self.parts.address),
            }
        }
        (waiting.asks_at, waiting.asked) = (now + ADOPT_INTERVAL / 2, waiting.asked + ASKED_MAX);
    }

    fn resume(&mut self, roster: DatedRoster) {
        let Some(waiting) = self.waiting.take() else {
            return;
        };
        let Loaded {
            slots,
            ending,
            newest,
            ..
        } = waiting.loaded;
        self.note_start(match ending {
            _ if waiting.check.is_none() => StartOutcome::Backup,
            Ending::Stopped => StartOutcome::Stopped,
            Ending::Crashed => StartOutcome::Crashed,
            Ending::PowerLoss => StartOutcome::Successor,
        });
        self.adopt_time(newest);
        self.roster
            .resume(&roster.state, self.context.clock.monotonic());
        let peers = roster.state.lives().filter(|it| *it != self.own);
        self.parts
            .agreements
            .set_members(peers.map(|it| it.boot_id));
        self.parts.slots.restore(slots, self.former_boots.clone());
        let others = (roster.state.lives()).filter(|it| it.node_id != self.own.node_id);
        self.unconfirmed = Unconfirmed::new(others, self.context.clock.monotonic());
        self.keep_admission_date(roster);
        self.end_recovery();
    }

    /// Whether an operator has removed this node, under its present boot id or a former one.
    pub(super) fn is_forgotten(&self) -> bool {
        self.boot_ids().any(|boot_id| {
            self.commands.is_forgotten(RingMember {
                boot_id,
                ..self.own
            })
        })
    }

    /// The boot ids whose data this node has.
    fn boot_ids(&self) -> impl Iterator<Item = BootId> {
        self.former_boots.iter().copied().chain([self.own.boot_id])
    }
}
