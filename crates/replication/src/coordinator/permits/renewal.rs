//! Asks for permits while this node has reads, and publishes the slots that it may read locally. All times are boot times, which
//! include suspensions of the machine.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use shard_cache_membership::identity::NodeId;

use super::PermitCoordinator;
use crate::{
    clock::Monotonic,
    coordinator::quorum::OwnerSet,
    key::Slot,
    local_reads::{Readable, Sharing},
    permits::{Demand, PERMIT_TIME, PermitMessage, PermitReply, Permits, RENEWAL_INTERVAL},
    ring::slot_snapshot::SlotSnapshot,
};

/// After a slot has changed, a node asks for permits when no further slot has changed for this time.
const STABLE_TIME: Duration = Duration::from_millis(200);

/// The permits for one set of configurations.
struct Terms {
    sharing: Arc<Sharing>,
    permits: Permits,
    readable: Option<Arc<Readable>>,
}

impl PermitCoordinator {
    pub(super) async fn renew(&self) {
        let (clock, reader) = (&self.context.clock, &self.context.reader);
        let mut demand = Demand::default();
        loop {
            reader.set_counting(false);
            reader.has_news.notified().await;
            reader.set_counting(true);
            clock.sleep(RENEWAL_INTERVAL).await;
            while self.has_demand(&mut demand) {
                reader.set_reading(true);
                let sharing = self.context.grantor.sharing(self.context.own);
                let mut terms = Terms {
                    sharing,
                    permits: Permits::default(),
                    readable: None,
                };
                self.keep_permits(&mut terms, &mut demand).await;
                let grantors = Vec::from_iter(std::mem::take(&mut terms.permits).grantors());
                self.publish(&mut terms);
                if self.context.check_admitting().is_err() {
                    let release = PermitMessage::Release {
                        reader: self.context.own,
                    };
                    join_all(
                        grantors
                            .into_iter()
                            .map(|it| self.call(it, release.clone(), PERMIT_TIME)),
                    )
                    .await;
                }
                clock.sleep(RENEWAL_INTERVAL).await;
                self.await_stable_slots(Arc::clone(&terms.sharing.snapshot))
                    .await;
            }
            reader.set_reading(false);
        }
    }

    /// Waits while slots move. Each new set of configurations costs this node and its grantors a pass over all slots.
    async fn await_stable_slots(&self, mut seen: Arc<SlotSnapshot>) {
        let slots = &self.context.map.snapshot;
        while !slots.is_published(&seen) {
            seen = slots.load();
            self.context.clock.sleep(STABLE_TIME).await;
        }
    }

    /// Whether this node wants permits, and may ask for them. A node whose log fails would refuse each write.
    fn has_demand(&self, demand: &mut Demand) -> bool {
        let (context, now) = (&*self.context, self.context.clock.boottime());
        let (reads, writes) = context.reader.take_counts();
        demand.add(
            reads,
            writes,
            context.grantor.sharing(context.own).peers.len(),
            now,
        );
        demand.wants_permits(now)
            && context.check_admitting().is_ok()
            && !context.wal.has_failure()
            && self.are_permits_supported()
    }

    /// Renews permits until the demand ends or a slot changes.
    async fn keep_permits(&self, terms: &mut Terms, demand: &mut Demand) {
        let context = &*self.context;
        let (mut requests, mut next_round) = (FuturesUnordered::new(), Monotonic::ZERO);
        while context.map.snapshot.is_published(&terms.sharing.snapshot) {
            let now = context.clock.boottime();
            if terms.permits.expire(now) {
                self.publish(terms);
                if terms.readable.is_none() {
                    self.note_lapse();
                }
            }
            if now >= next_round {
                if !self.has_demand(demand) {
                    return;
                }
                next_round = now + RENEWAL_INTERVAL;
                let asked = self.peers_to_ask(terms, now);
                requests.extend(asked.into_iter().map(|(peer, agreement)| async move {
                    let request = PermitMessage::Request {
                        reader: context.own,
                        agreement,
                    };
                    (peer, now, self.ask(peer, request, PERMIT_TIME).await)
                }));
            }
            let due = terms
                .permits
                .next_expiry()
                .map_or(next_round, |it| it.min(next_round));
            tokio::select! {
                biased;
                Some((peer, asked, reply)) = requests.next() => self.take_permit(terms, peer, asked, reply),
                () = context.reader.has_news.notified() => next_round = now,
                () = context.clock.sleep(due.saturating_sub(now)) => {}
            }
        }
    }

    /// The peers to ask for a permit, each with the hash of the shared configurations.
    fn peers_to_ask(&self, terms: &mut Terms, now: Monotonic) -> Vec<(NodeId, u64)> {
        let monotonic = self.context.clock.monotonic();
        let best = self.best_round_trip(monotonic);
        let agreements = terms
            .sharing
            .peers
            .iter()
            .filter_map(|(peer, it)| Some((*peer, it.agreement?)));
        let is_wanted = |(peer, _): &(NodeId, u64)| {
            terms
                .permits
                .should_ask(*peer, self.is_slow(*peer, best, monotonic), now)
        };
        agreements.filter(is_wanted).collect()
    }

    fn take_permit(
        &self,
        terms: &mut Terms,
        grantor: NodeId,
        asked: Monotonic,
        reply: Option<PermitReply>,
    ) {
        let context = &*self.context;
        let Some(PermitReply::Granted { term, clock }) = reply else {
            return;
        };
        let now = context.clock.now();
        if context.hybrid.observe(clock, now.wall_millis).is_err() {
            return;
        }
        context.chains.note_reader(now.monotonic);
        if terms
            .permits
            .renew(grantor, term, asked, context.clock.boottime())
        {
            context.metrics.permit_terms.inc();
            context.reader.publish(None);
            // One new stamp suffices for all slots. A later invalidation has advanced the clock further.
            context.hybrid.stamp(now.wall_millis);
            let stamp = || context.hybrid.now(now.wall_millis);
            let shared = terms
                .sharing
                .peers
                .get(&grantor)
                .into_iter()
                .flat_map(|it| it.slots.iter());
            shared.for_each(|slot| context.store.reset(slot, stamp));
            self.publish(terms);
        } else if let Some((readable, until)) =
            terms.readable.as_ref().zip(terms.permits.next_expiry())
        {
            readable.set_expiry(until);
        }
    }

    fn publish(&self, terms: &mut Terms) {
        let snapshot = &terms.sharing.snapshot;
        terms.readable = terms.permits.next_expiry().map(|until| {
            let grantors = snapshot.slots().map(|slot| self.grantors_of(terms, slot));
            let readable = Readable::new(Arc::clone(snapshot), grantors.collect());
            readable.set_expiry(until);
            Arc::new(readable)
        });
        let slots = terms.readable.as_ref().map_or(0, |it| it.slot_count());
        self.context.metrics.local_read_slots.set(slots as i64);
        self.context.reader.publish(terms.readable.clone());
    }

    /// The owners of a slot whose permits this node has, if they suffice. Together with this node, they must intersect every write
    /// quorum, and every cover that could move the slot.
    fn grantors_of(&self, terms: &Terms, slot: Slot) -> OwnerSet {
        let (snapshot, policy) = (&terms.sharing.snapshot, self.context.policy);
        let Some(configuration) = snapshot
            .configuration(slot)
            .filter(|_| snapshot.is_full(slot))
        else {
            return OwnerSet::NONE;
        };
        let owners = (0..).zip(configuration.owners());
        let grantors = OwnerSet::from_iter(
            owners
                .filter(|it| terms.permits.has(it.1.node_id))
                .map(|it| it.0),
        );
        let count = configuration.owners().len() as u8;
        match grantors.len() + 1
            >= policy
                .cover_of(count)
                .max(policy.quorum_of(count, policy.write_quorum))
        {
            true => grantors,
            false => OwnerSet::NONE,
        }
    }
}
