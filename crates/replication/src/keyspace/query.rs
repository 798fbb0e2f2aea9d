//! Queries owners about many slots at once. A *tally* counts their answers for each slot. The *nearest* owner is the
//! one that this node prefers: itself if it is an owner, and otherwise a reachable peer (see `distance`).

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use shard_cache_membership::identity::NodeId;

use super::{
    Keyspace,
    tally::{Quorum, SlotTally, Tally, small},
};
use crate::{
    clock::{BoxFuture, Monotonic},
    coordinator::Unavailable,
    key::Slot,
    ring::{RingMember, slot::Configuration},
    survey::{Survey, SurveyKind},
    transport::LinkState,
    version::Stamp,
};

/// Pause before another attempt for slots without a quorum. It grows by `RETRY_PAUSE` with each attempt, up to
/// `RETRY_PAUSE_MAX`. It ends early if a slot configuration changes.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Longest wait for the nearest owners, before a request asks the others.
pub(super) const NEAREST_WAIT_MAX: Duration = Duration::from_millis(250);

/// How long a flush waits for the remaining owners after it has a quorum. Usually all owners have then applied the
/// flush before it is acknowledged.
const EXTRA_WAIT: Duration = Duration::from_millis(50);

/// The owners of each slot that are queried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Recipients {
    /// As many as the quorum requires, the nearest first.
    Needed,
    /// All reachable owners.
    All,
}

impl Keyspace {
    /// An empty tally for these slots.
    ///
    /// # Errors
    /// [`Unavailable::Joining`] if this node does not know the configuration of a slot.
    pub(super) fn tally(
        &self,
        quorum: Quorum,
        slots: impl Iterator<Item = Slot>,
    ) -> Result<Tally, Unavailable> {
        let snapshot = self.context.map.snapshot.load();
        let slots = slots.map(|slot| {
            let configuration = snapshot.configuration(slot);
            let configuration = configuration.ok_or(Unavailable::Joining)?;
            Ok((slot, configuration.clone()))
        });
        let slots = slots.collect::<Result<Vec<_>, Unavailable>>()?;
        Ok(Tally::new(
            quorum,
            self.coordinator.policy(),
            slots.into_iter(),
        ))
    }

    /// Queries the owners. Returns when all slots have a quorum, when all owners have answered or failed, or at the
    /// deadline. With [`Quorum::Reachable`], waits up to [`NEAREST_WAIT_MAX`] for the remaining owners whose links are up.
    /// After the quorum of a flush, waits up to [`EXTRA_WAIT`] for the remaining owners. If a flush must be
    /// repeated, returns at once, so that its repetitions do not each wait for a silent owner.
    pub(super) async fn query(
        &self,
        tally: &mut Tally,
        recipients: Recipients,
        subject: &SurveyKind,
        deadline: Monotonic,
    ) {
        let context = &self.context;
        let mut pending = FuturesUnordered::new();
        let answer_of =
            |owner, indices, answer: BoxFuture<_>| async move { (owner, indices, answer.await) };
        let mut own = None;
        let assignments = self.assign(tally, recipients);
        let asked = Vec::from_iter(assignments.keys().copied());
        for (owner, indices) in assignments {
            let slots = indices.iter().map(|index| &tally.slots[*index]);
            let survey = Survey {
                slots: slots.map(|it| (it.slot, it.configuration.id())).collect(),
                subject: subject.clone(),
            };
            if owner.node_id == context.own {
                own = Some((owner, indices, survey));
                continue;
            }
            pending.push(answer_of(
                owner,
                indices,
                context.transport.survey(owner, survey),
            ));
        }
        // This node answers its own part first. The requests to peers are sent when the loop below polls `pending`.
        if let Some((owner, indices, survey)) = own {
            let result = context.replica.survey(&survey, context.clock.now());
            let result = context.wal.write(result).into_inner();
            if context.wal.is_enabled() && matches!(subject, SurveyKind::Flush(_)) {
                // This node counts when it has synced the flush, like its peers.
                let synced = context
                    .wal
                    .try_sync()
                    .map(|synced| Ok(synced.map(|()| result)?));
                pending.push(answer_of(owner, indices, Box::pin(synced)));
            } else {
                tally.add(owner, indices, result);
            }
        }
        let sleep_until = |end: Monotonic| async move {
            let left = end.saturating_sub(context.clock.monotonic());
            context.clock.sleep(left).await;
        };
        let mut timeout = pin!(sleep_until(deadline));
        let mut is_complete = false;
        while !tally.is_overtaken(subject) {
            if !is_complete && tally.first_incomplete().is_none() {
                is_complete = true;
                let extra = match tally.quorum {
                    Quorum::Flush => EXTRA_WAIT,
                    Quorum::Reachable => NEAREST_WAIT_MAX,
                    Quorum::Read => return,
                };
                let now = context.clock.monotonic();
                timeout.set(sleep_until(
                    now + extra.min(deadline.saturating_sub(now) / 2),
                ));
            }
            let is_awaited = |it: &RingMember| {
                !tally.answered.contains(it) && context.transport.reach(it.node_id) == LinkState::Up
            };
            if is_complete && tally.quorum == Quorum::Reachable && !asked.iter().any(is_awaited) {
                return;
            }
            let (owner, indices, answer) = tokio::select! {
                biased;
                answer = pending.next() => match answer {
                    Some(answer) => answer,
                    None => return,
                },
                () = &mut timeout => return,
            };
            match answer {
                Ok(result) if self.observe(subject, result.clock) => {
                    tally.add(owner, indices, result);
                }
                Ok(_) => {
                    context.metrics.hlc_rejected.inc();
                }
                Err(error) => {
                    tracing::debug!(owner = %owner.node_id, %error, "an owner did not answer");
                }
            }
        }
    }

    /// Waits until the owners in these configurations that have not answered a query no longer read locally. They could contradict
    /// its result. Returns `false` if that is uncertain.
    pub(super) fn revoke_absent<'a>(
        &self,
        configurations: impl Iterator<Item = &'a Configuration>,
        answered: &BTreeSet<RingMember>,
    ) -> impl Future<Output = bool> {
        let owners = configurations.flat_map(Configuration::owners);
        let absent = BTreeSet::from_iter(
            owners
                .filter(|it| !answered.contains(it))
                .map(|it| it.node_id),
        );
        let (absent, answered) = (
            Vec::from_iter(absent),
            Vec::from_iter(answered.iter().map(|it| it.node_id)),
        );
        async move {
            self.coordinator
                .permits
                .revoke_absent(&absent, &answered)
                .await
        }
    }

    /// Assigns slots to owners. The result contains the indices of each owner's slots in the tally.
    fn assign(&self, tally: &Tally, recipients: Recipients) -> BTreeMap<RingMember, Vec<usize>> {
        let mut distance = BTreeMap::new();
        let mut assignments: BTreeMap<RingMember, Vec<usize>> = BTreeMap::new();
        for (index, slot_tally) in tally.slots.iter().enumerate() {
            let owners = slot_tally.configuration.owners().iter().copied();
            let candidates = owners.map(|owner| {
                let candidates = distance.entry(owner.node_id);
                (
                    *candidates.or_insert_with(|| self.distance(owner.node_id)),
                    owner,
                )
            });
            let mut candidates: Vec<_> = candidates
                .filter(|((reach, ..), _)| *reach != LinkState::Down)
                .collect();
            candidates.sort_unstable_by_key(|(distance, _)| *distance);
            let most = match recipients {
                Recipients::Needed => tally.needed(slot_tally).into(),
                Recipients::All => candidates.len(),
            };
            for (_, owner) in candidates.into_iter().take(most) {
                assignments.entry(owner).or_default().push(index);
            }
        }
        assignments
    }

    /// Sort key of an owner; the lowest key is the nearest owner. Compares the link state first, then prefers this node
    /// to its peers, and finally compares the XOR of the two node ids. The XOR makes different nodes prefer different
    /// peers, which spreads the load. It does not depend on the slot, so each node queries only a few peers.
    fn distance(&self, node: NodeId) -> (LinkState, bool, u64) {
        let own = self.context.own;
        let reach = self.context.transport.reach(node);
        (reach, node != own, node.0 ^ own.0)
    }

    /// If the query asked for the owner's clock, advances this node's hybrid logical clock to `clock`. Returns `false`
    /// if `clock` is more than 500 ms ahead of node time. For other queries, does nothing and returns `true`.
    fn observe(&self, subject: &SurveyKind, clock: Stamp) -> bool {
        let wall_millis = self.context.clock.wall_millis();
        *subject != SurveyKind::Clock || self.context.hybrid.observe(clock, wall_millis).is_ok()
    }

    /// Returns an error if a retry cannot give this slot a quorum, because too few of its owners are reachable or
    /// connecting, or because it is stalled. Otherwise returns `None`.
    pub(super) fn unreachable(&self, tally: &Tally, slot_tally: &SlotTally) -> Option<Unavailable> {
        if let Some(error) = self.coordinator.stall_error(slot_tally.slot) {
            return Some(error);
        }
        let transport = &self.context.transport;
        let count = |can: &dyn Fn(NodeId) -> bool| {
            let owners = slot_tally.configuration.owners().iter();
            small(owners.filter(|owner| can(owner.node_id)).count())
        };
        let is_reached = |owner| transport.reach(owner) != LinkState::Down;
        let may_be = |owner| is_reached(owner) || transport.is_connecting(owner);
        let needed = tally.needed(slot_tally);
        (count(&may_be) < needed).then(|| Unavailable::NoQuorum {
            reachable: count(&is_reached),
            owners: slot_tally.owners(),
            needed,
        })
    }

    /// Waits before another attempt, or until a slot configuration changes. Returns whether there is time for another
    /// attempt.
    pub(super) async fn await_change(
        &self,
        tally: &Tally,
        attempts: u32,
        deadline: Monotonic,
    ) -> bool {
        let clock = &self.context.clock;
        let rejected = tally
            .incomplete()
            .filter(|slot_tally| slot_tally.is_rejected);
        self.context
            .map
            .stale
            .mark(rejected.map(|slot_tally| slot_tally.slot));
        let left = deadline.saturating_sub(clock.monotonic());
        let pause = (RETRY_PAUSE * attempts).min(RETRY_PAUSE_MAX).min(left);
        tokio::select! {
            biased;
            () = self.context.map.changed.notified() => {}
            () = clock.sleep(pause) => {}
        }
        clock.monotonic() < deadline
    }
}
