//! Decides which keys this node may read from its own copies, without a quorum. `docs/internals/local-reads.md` has the rules.
//!
//! A task publishes the *readable* slots. It starts with the first local read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::{join, join_all};

use crate::{
    backlog::MissedWrite,
    clock::Monotonic,
    coordinator::{
        Detail, RequestOptions,
        context::{CoordinatorContext, SETTLE_TIMEOUT, recorder::Recorder},
        read::ReadPlan,
        single_owner::FastPath,
    },
    key::{Key, Slot},
    operation::Projection,
    ring::{RingMember, slot_snapshot::SlotSnapshot},
    slot_set::SlotSet,
    store::Lookup,
};

/// A slot is readable for this long after the node has asked a quorum of its owners.
const CONTACT_LIFE: Duration = Duration::from_secs(1);
/// The node probes the other owners of its slots if they have answered nothing for this long.
const QUIET_MAX: Duration = Duration::from_millis(250);
const TICK: Duration = Duration::from_millis(100);
/// Number of keys of the backlog that the node reads from a quorum at a time.
const CONCURRENT_READS: usize = 64;

/// The slots that this node may read locally.
pub(super) struct Readable {
    slots: SlotSet,
    /// The configurations from which `slots` was computed.
    snapshot: Arc<SlotSnapshot>,
    epoch: u64,
    until: Monotonic,
}

/// Permits local reads while changes of owners are blocked.
pub(super) struct LocalReads {
    readable: Arc<Readable>,
    /// The present configurations, if they have changed since `readable` was computed.
    changed: Option<Arc<SlotSnapshot>>,
    /// Whether all keys are readable, so that a read needs no check.
    has_all: bool,
}

impl LocalReads {
    #[inline]
    pub(super) fn permits(&self, context: &CoordinatorContext, key: &Key) -> bool {
        self.has_all || self.permits_key(context, key)
    }

    fn permits_key(&self, context: &CoordinatorContext, key: &Key) -> bool {
        let Readable {
            slots,
            snapshot,
            epoch,
            ..
        } = &*self.readable;
        let (slot, backlog) = (snapshot.slot(key), &context.map.backlog);
        let is_unchanged = |present: &Arc<SlotSnapshot>| {
            let earlier = snapshot.identified_configuration(slot);
            earlier
                .and_then(|(id, _)| present.vote(slot, id))
                .is_some_and(|it| it.is_full)
        };
        slots.contains(slot)
            && self.changed.as_ref().is_none_or(is_unchanged)
            && !context.fences.has(key)
            // At its limit, the backlog begins an epoch and then forgets its keys.
            && !backlog.may_have(key)
            && backlog.epoch() == *epoch
    }
}

/// What the task knows of the slots in which this node is a full owner.
#[derive(Default)]
struct Quorums {
    snapshot: Arc<SlotSnapshot>,
    /// The slots by their other owners.
    slots: BTreeMap<BTreeSet<RingMember>, SlotSet>,
    /// The slots without recent answers from a quorum.
    cut_off: SlotSet,
    /// The groups of `slots` that are readable, and their union.
    readable: (Vec<bool>, SlotSet),
}

impl Quorums {
    fn follow(&mut self, snapshot: Arc<SlotSnapshot>, context: &CoordinatorContext) {
        if Arc::ptr_eq(&self.snapshot, &snapshot) {
            return;
        }
        (self.slots, self.readable) = Default::default();
        for slot in snapshot.slots() {
            if let Some((id, configuration)) = snapshot.identified_configuration(slot)
                && snapshot.vote(slot, id).is_some_and(|it| it.is_full)
            {
                let peers = configuration
                    .owners()
                    .iter()
                    .filter(|it| it.node_id != context.own);
                self.slots
                    .entry(peers.copied().collect())
                    .or_default()
                    .insert(slot);
            }
        }
        self.snapshot = snapshot;
    }

    fn union_of(&self, groups: &[bool]) -> SlotSet {
        let chosen = self.slots.values().zip(groups).filter(|it| *it.1);
        chosen.flat_map(|it| it.0.iter()).collect()
    }
}

impl FastPath {
    /// Starts the task that permits local reads, unless it runs already.
    pub fn begin_local_reads(&self) {
        if let Some(this) = self
            .weak_self
            .upgrade()
            .filter(|_| self.context.map.backlog.begin())
        {
            let task = async move {
                join(this.publish_readable(), this.clear_backlog()).await;
            };
            self.context.workers.spawn("local reads", Box::pin(task));
        }
    }

    /// `None` if no slot is readable. Call this while changes of owners are blocked.
    pub(super) fn local_reads(&self, now: Monotonic) -> Option<LocalReads> {
        let backlog = &self.context.map.backlog;
        let is_clear = backlog.count() == 0 && self.context.fences.len() == 0;
        let readable = self.readable.load_full();
        let readable = readable.filter(|it| now < it.until && it.epoch == backlog.epoch())?;
        let changed = Some(self.context.map.snapshot.load())
            .filter(|it| !Arc::ptr_eq(it, &readable.snapshot));
        let has_all_slots = readable.slots.len() == usize::from(self.context.map.partitioner.slots);
        Some(LocalReads {
            has_all: has_all_slots && is_clear && changed.is_none(),
            readable,
            changed,
        })
    }

    async fn publish_readable(&self) {
        let (mut quorums, mut until) = (Quorums::default(), Monotonic::MAX);
        loop {
            let now = self.context.clock.monotonic();
            // This node was paused.
            if now >= until {
                self.context.map.backlog.begin_epoch();
            }
            quorums.follow(self.context.map.snapshot.load(), &self.context);
            let readable = self.find_readable(&mut quorums, now);
            until = now + CONTACT_LIFE;
            let slots = readable.as_ref().map_or(0, |it| it.slots.len());
            self.context.metrics.local_read_slots.set(slots as i64);
            self.readable.store(readable.map(Arc::new));
            self.context.clock.tick(TICK).await;
        }
    }

    fn find_readable(&self, quorums: &mut Quorums, now: Monotonic) -> Option<Readable> {
        let backlog = &self.context.map.backlog;
        let partners = BTreeSet::from_iter(quorums.slots.keys().flatten().copied());
        let asked = partners.into_iter().filter_map(|peer| {
            let asked_at = self
                .context
                .transport
                .contact(peer.node_id, now, QUIET_MAX)
                .asked_at?;
            // The result must stay valid until the next tick.
            (now + 2 * TICK < asked_at + CONTACT_LIFE).then_some((peer, asked_at))
        });
        let asked = BTreeMap::from_iter(asked);
        let have_quorum = |quorums: &Quorums, counts: &dyn Fn(RingMember) -> bool| {
            Vec::from_iter(quorums.slots.keys().map(|peers| {
                let owners = u8::try_from(peers.len() + 1).unwrap_or(u8::MAX);
                let needed = self
                    .context
                    .policy
                    .quorum_of(owners, self.context.policy.read_quorum);
                peers.iter().filter(|it| counts(**it)).count() + 1 >= needed.into()
            }))
        };
        let are_cut_off = Vec::from_iter(
            have_quorum(quorums, &|it| asked.contains_key(&it))
                .iter()
                .map(|it| !it),
        );
        let cut_off = quorums.union_of(&are_cut_off);
        if quorums
            .cut_off
            .iter()
            .any(|slot: Slot| !cut_off.contains(slot))
        {
            backlog.begin_epoch();
        }
        quorums.cut_off = cut_off;

        let epoch = backlog.epoch();
        let compared = BTreeSet::from_iter(
            asked
                .keys()
                .copied()
                .filter(|it| backlog.is_compared(*it, epoch)),
        );
        let groups = have_quorum(quorums, &|it| compared.contains(&it));
        if quorums.readable.0 != groups {
            quorums.readable = (groups.clone(), quorums.union_of(&groups));
        }
        let members = Vec::from_iter(self.context.view.borrow().present().map(|it| it.node_id));
        let has_hints = |peer| {
            self.context
                .transport
                .contact(peer, now, Duration::MAX)
                .has_hints
        };
        let oldest = compared.iter().map(|it| asked[it]).min().unwrap_or(now);
        (!members.into_iter().any(has_hints)).then(|| Readable {
            slots: quorums.readable.1.clone(),
            snapshot: Arc::clone(&quorums.snapshot),
            epoch,
            until: oldest + CONTACT_LIFE,
        })
    }

    /// Removes the keys from the backlog whose own copies have caught up.
    async fn clear_backlog(&self) {
        let backlog = &self.context.map.backlog;
        loop {
            self.context.clock.tick(TICK).await;
            self.context
                .metrics
                .local_read_backlog_keys
                .set(backlog.count() as i64);
            let mut behind = backlog.missed_writes();
            behind.retain(|(key, missed)| {
                let has_caught_up = self.context.has_version(key, missed.version);
                if has_caught_up {
                    backlog.remove(key, *missed);
                }
                !has_caught_up
            });
            for some in behind.chunks(CONCURRENT_READS) {
                let reads = join_all(some.iter().map(|(key, missed)| self.catch_up(key, *missed)));
                if !reads.await.contains(&true) {
                    self.context.clock.sleep(CONTACT_LIFE).await;
                    break;
                }
            }
        }
    }

    /// Reads a key from a quorum, which writes a newer record back to this node. Returns whether the key has left the backlog.
    async fn catch_up(&self, key: &Key, missed: MissedWrite) -> bool {
        let now = self.context.clock.monotonic();
        let options = RequestOptions {
            detail: Detail::WithoutAccess,
            ..RequestOptions::quorum(now, now + SETTLE_TIMEOUT)
        };
        let (plan, recorder) = (
            ReadPlan::of(Projection::Version),
            Recorder::off(&self.context),
        );
        let Ok(read) = self.reads.read(key, plan, options, &recorder).await else {
            return false;
        };
        let is_absent = || {
            matches!(
                self.context.store.peek(key, self.context.now_millis()),
                Lookup::Miss(_)
            )
        };
        let has_caught_up = self.context.owner_rank(key).is_none()
            || self.context.has_version(key, read.version)
            || !read.found && is_absent();
        if has_caught_up {
            self.context.map.backlog.remove(key, missed);
        }
        has_caught_up
    }
}
