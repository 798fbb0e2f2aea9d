//! Graceful shutdown: the node announces that it leaves, finishes requests, delivers its hints (records that it keeps for
//! owners that missed them), and waits until other nodes have copied its slots. `drain_deadline` limits the wait.

use std::{convert::Infallible, fmt, sync::Arc, time::Duration};

use shard_cache_membership::{
    agent::LeaveOutcome,
    driver::LEAVE_LINGER,
    handle::CommandError,
    identity::NodeId,
    record::{NodeRecord, Phase},
    view::{Member, View},
};
use shard_cache_proto::cluster::DrainProgress;
use tokio::sync::watch;

use super::{
    Node,
    drain_deadline::{DrainDeadline, Handoff},
};
use crate::{
    clock::Monotonic,
    frontend::ClusterQueries as _,
    sync::{Mutex, lock},
    transport::LinkState,
};

/// Longest wait for connections to close after the last request.
const DRAIN_CONNECTIONS_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest wait until the clients that requested the shutdown have received its result.
const REPORT_TIMEOUT: Duration = Duration::from_millis(250);
/// Interval at which the node checks whether its requests have finished, its hints are delivered, and other owners have
/// copied its slots.
pub(super) const SETTLE_INTERVAL: Duration = Duration::from_millis(50);
/// Each slot that the node waits for lengthens the interval by this much, because counting them takes milliseconds.
const SLOT_INTERVAL: Duration = Duration::from_micros(20);
/// Interval at which the node asks the members how many bytes they have copied.
const COPIES_INTERVAL: Duration = Duration::from_secs(5);
/// Part of the drain timeout that is reserved for leaving gossip and closing connections.
const DRAIN_RESERVE: Duration = LEAVE_LINGER
    .saturating_add(DRAIN_CONNECTIONS_TIMEOUT)
    .saturating_add(Duration::from_millis(500));

/// Work that a node finishes before it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct RemainingWork {
    requests: usize,
    writes: usize,
    hints: usize,
    slots: usize,
}

impl RemainingWork {
    const fn is_empty(self) -> bool {
        self.requests == 0 && self.writes == 0 && self.hints == 0 && self.slots == 0
    }

    const fn progress(self) -> DrainProgress {
        DrainProgress {
            requests: self.requests as u64,
            exchanges: self.writes as u64,
            hints: self.hints as u64,
            slots: self.slots as u64,
            done: false,
            reason: String::new(),
        }
    }
}

impl fmt::Display for RemainingWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            requests,
            writes,
            hints,
            slots,
        } = self;
        write!(
            f,
            "{requests} requests in flight, {writes} open requests to owners, {hints} hints for present members, {slots} \
             slots that other owners have not copied yet"
        )
    }
}

/// Result of a graceful shutdown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Drained {
    /// No work is left. Also, another member has confirmed that this node leaves, unless no other member remains.
    Clean,
    /// Work was unfinished at the timeout, or no other member has confirmed that this node leaves.
    Unsafe { reason: String },
}

impl Node {
    /// Waits until an operator requests a shutdown. Call [`drain`](Self::drain) then. Cancel-safe.
    pub async fn drain_requested(&self) {
        self.status.departure.requested().await;
    }

    /// The time on the node's clock by which a shutdown ends, apart from the export of traces. It is set when the
    /// shutdown begins, and moves forward while the handoff makes progress.
    pub fn shutdown_end(&self) -> watch::Receiver<Monotonic> {
        self.status.departure.end.subscribe()
    }

    /// Shuts the node down gracefully. It announces that it leaves, rejects new requests, finishes those in flight, hands
    /// over hints and slots, leaves gossip, and closes its connections. Only the handoff of slots can exceed
    /// `node.drain_timeout`. Finally the node exports the remaining traces, with a timeout of its own.
    ///
    /// If the future is dropped, the node is partly stopped, and the process must end.
    pub async fn drain(self) -> Drained {
        tracing::info!("shutting down");
        let clock = Arc::clone(&self.context.clock);
        let timeout = self.status.config.node.drain_timeout;
        let deadline = Mutex::new(DrainDeadline::new(
            clock.monotonic(),
            timeout,
            DRAIN_RESERVE,
        ));
        self.announce_end(&lock(&deadline));
        let drained = tokio::select! {
            biased;
            drained = self.leave(&deadline) => drained,
            never = self.watch_copies(&deadline) => match never {},
            () = self.await_end_of_reserve(&deadline) => Drained::Unsafe {
                reason: format!("not finished within {timeout:?}: {}", self.remaining()),
            },
        };
        // `leave` has reported the result already, unless the timeout interrupted it.
        self.report_result(&drained).await;
        self.traces.stop(&*clock).await;
        drained
    }

    fn announce_end(&self, deadline: &DrainDeadline) {
        (self.status.departure).announce_end(deadline.latest() + DRAIN_RESERVE);
    }

    /// Passes the members' reports to the deadline while slots need this node.
    async fn watch_copies(&self, deadline: &Mutex<DrainDeadline>) -> Infallible {
        let clock = &self.context.clock;
        loop {
            clock.sleep(COPIES_INTERVAL).await;
            if self.remaining().slots > 0 {
                let nodes = self.status.status().await.nodes;
                lock(deadline).observe_copies(&nodes, clock.monotonic());
            }
        }
    }

    /// Waits until [`DRAIN_RESERVE`] has passed since the deadline, which can move in both directions meanwhile.
    async fn await_end_of_reserve(&self, deadline: &Mutex<DrainDeadline>) {
        let clock = &self.context.clock;
        loop {
            let left = (lock(deadline).at() + DRAIN_RESERVE).saturating_sub(clock.monotonic());
            if left.is_zero() {
                return;
            }
            clock.sleep(left.min(DRAIN_RESERVE)).await;
        }
    }

    /// Leaves the cluster. The result lists the work that is unfinished at the deadline.
    async fn leave(&self, deadline: &Mutex<DrainDeadline>) -> Drained {
        self.status.departure.stopping.cancel();
        // Once the other nodes know that this one leaves, they keep no tombstones for it, so its data must not return.
        let was_recovering = self.context.wal.is_recovering();
        let has_data = was_recovering || self.context.store.stats().entries > 0;
        self.context.wal.close(has_data).await;
        self.status.departure.leaving.cancel();
        self.status.slots.leave();
        self.context
            .clock
            .sleep(self.status.config.node.drain_notice)
            .await;
        self.status.coordinator.stop_admitting();
        self.stop_clients.cancel();
        let remaining = self.settle(deadline).await;
        let now = self.context.clock.monotonic();
        let left = lock(deadline).at().saturating_sub(now);
        self.notifications.flush(left / 2).await;
        let has_others = self.has_staying_members();
        let within = if has_others {
            lock(deadline)
                .at()
                .saturating_sub(self.context.clock.monotonic())
        } else {
            Duration::ZERO
        };
        let mut outcome = self.status.membership.leave(within).await;
        if !has_others {
            // No other member exists that could confirm the departure, so it counts as confirmed.
            outcome = outcome.map(|_| LeaveOutcome::Confirmed);
        }
        let drained = drained(remaining, outcome, self.pending_hints(|_target| true));
        if drained == Drained::Clean && has_others && !was_recovering {
            self.context.wal.note_handed_over().await;
        }
        self.report_result(&drained).await;
        self.close_connections().await;
        drained
    }

    /// Closes all connections, and ends all tasks and gossip.
    pub(super) async fn close_connections(&self) {
        self.stop_peers.cancel();
        self.context.transport.close();
        self.end_redirections().await;
        tokio::select! {
            biased;
            () = self.context.workers.stop() => {}
            () = self.context.clock.sleep(DRAIN_CONNECTIONS_TIMEOUT) => {
                tracing::warn!("some connections did not close in time");
            }
        }
        self.status.membership.shutdown().await;
    }

    /// Reports the result to clients that wait for the shutdown, before their connections close.
    async fn report_result(&self, drained: &Drained) {
        let reason = match drained {
            Drained::Clean => String::new(),
            Drained::Unsafe { reason } => reason.clone(),
        };
        let progress = DrainProgress {
            done: true,
            reason,
            ..self.remaining().progress()
        };
        self.status.departure.report(progress);
        tokio::select! {
            biased;
            () = self.status.departure.receivers_dropped() => {}
            () = self.context.clock.sleep(REPORT_TIMEOUT) => {}
        }
    }

    /// Waits until all requests are finished, no hints are left for reachable members, and the next owners of this
    /// node's slots have copied all acknowledged writes. Returns the remaining work at the deadline.
    async fn settle(&self, deadline: &Mutex<DrainDeadline>) -> RemainingWork {
        // Two consecutive checks must find no work, because a write that becomes a hint briefly counts neither in
        // `writes` nor in `hints`.
        let mut clear = false;
        let mut warned = false;
        loop {
            let remaining = self.remaining();
            warned = warned || self.warn_if_cut_off();
            self.status.departure.report(remaining.progress());
            let left = self.update_deadline(&mut lock(deadline), remaining.slots);
            if (clear && remaining.is_empty()) || left.is_zero() {
                return remaining;
            }
            clear = remaining.is_empty();
            let slots = u32::try_from(remaining.slots).unwrap_or(u32::MAX);
            let pause = SETTLE_INTERVAL + (SLOT_INTERVAL * slots).min(left);
            self.context.clock.sleep(pause).await;
        }
    }

    /// Adapts the deadline to the progress of the handoff, and returns the time that is left. `slots` is the number of slots
    /// that need this node.
    fn update_deadline(&self, deadline: &mut DrainDeadline, slots: usize) -> Duration {
        let has_link = |it: &Member| self.context.transport.reach(it.node_id) != LinkState::Down;
        let handoff = Handoff {
            is_needed: slots > 0,
            is_connected: self.staying_members(&self.view()).any(has_link),
            backlog: self.status.slots.backlog(),
        };
        let (now, was_extended) = (self.context.clock.monotonic(), deadline.is_extended());
        deadline.observe(handoff, now);
        self.announce_end(deadline);
        if deadline.is_extended() && !was_extended {
            tracing::warn!(
                slots,
                "the handoff takes longer than node.drain_timeout: continuing while it makes progress"
            );
        }
        deadline.at().saturating_sub(now)
    }

    fn remaining(&self) -> RemainingWork {
        RemainingWork {
            requests: self.status.admission.in_flight(),
            // The shutdown waits for writes that an owner has not answered, because they may still become hints.
            writes: self.in_flight.count(),
            hints: self.hints_for_present(),
            slots: if self.has_staying_members() {
                self.status.slots.dependent_slots()
            } else {
                0
            },
        }
    }

    /// The other members that are not leaving and can take over slots. Includes members that are down, because they may
    /// be running on the other side of a network partition. Excludes members whose process has ended, and members that
    /// an operator has removed.
    fn staying_members<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a Member> {
        self.status.remembered(view).filter(move |member| {
            let leaves = |record: &NodeRecord| record.phase == Phase::Leaving;
            let has_ended =
                !member.liveness.is_present() && self.context.transport.has_ended(member.node_id);
            member.node_id != view.own
                && !member.record.as_deref().is_some_and(leaves)
                && !has_ended
        })
    }

    fn has_staying_members(&self) -> bool {
        self.staying_members(&self.view()).next().is_some()
    }

    /// Logs a warning if there are other members that are not leaving, but all of them are down. Returns whether it
    /// logged the warning.
    fn warn_if_cut_off(&self) -> bool {
        let view = self.view();
        let staying_members: Vec<_> = self.staying_members(&view).collect();
        if staying_members.is_empty()
            || staying_members
                .iter()
                .any(|member| member.liveness.is_present())
        {
            return false;
        }
        let names = staying_members
            .iter()
            .map(|member| view.name_of(member.node_id));
        let members = names.collect::<Vec<_>>().join(", ");
        tracing::warn!(
            members,
            drain_timeout = ?self.status.config.node.drain_timeout,
            "no other member can be reached: waiting for them, because they may run on the other side of a network partition"
        );
        true
    }

    pub(super) fn hints_for_present(&self) -> usize {
        let view = self.view();
        self.pending_hints(|target| {
            view.member(target)
                .is_some_and(|member| member.liveness.is_present())
        })
    }

    fn pending_hints(&self, matches: impl Fn(NodeId) -> bool) -> usize {
        let stats = self.status.hints.stats();
        let hints = stats.iter().filter(|hints| matches(hints.target));
        hints.map(|hints| hints.pending).sum()
    }
}

/// Describes the result. `hints` is the number of undelivered hints, which are lost when the node ends.
fn drained(
    remaining: RemainingWork,
    outcome: Result<LeaveOutcome, CommandError>,
    hints: usize,
) -> Drained {
    let unfinished = (!remaining.is_empty()).then(|| format!("not finished in time: {remaining}"));
    let lost = match hints {
        0 => String::new(),
        hints => format!("; {hints} hints for other members are lost"),
    };
    let unconfirmed = match outcome {
        Ok(LeaveOutcome::Confirmed) => None,
        Ok(LeaveOutcome::Unconfirmed { members }) => Some(format!(
            "none of {members} other members has confirmed that this node leaves; they may keep it in the ring as an owner \
             that is down, until it is back{lost}"
        )),
        Err(error) => Some(format!("cannot leave gossip: {error}")),
    };
    let reasons: Vec<String> = unfinished.into_iter().chain(unconfirmed).collect();
    if reasons.is_empty() {
        Drained::Clean
    } else {
        let reason = reasons.join("; ");
        Drained::Unsafe { reason }
    }
}
