//! Gives permits, and publishes which readers the answers for each slot must name.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering::SeqCst},
    },
    time::Duration,
};

use shard_cache_membership::identity::NodeId;
use tokio::sync::Notify;

use super::Sharing;
use crate::{
    clock::{Monotonic, Now},
    key::Slot,
    permits::{Grants, PermitReply, Term},
    quorum::OwnerSet,
    ring::slot_snapshot::PublishedSlots,
    slot_set::SlotSet,
    store::Store,
    sync::{Mutex, lock},
    version::HybridClock,
};

pub struct Grantor {
    store: Arc<Store>,
    hybrid: Arc<HybridClock>,
    slots: Arc<PublishedSlots>,
    grants: Mutex<Grants>,
    sharing: Mutex<Arc<Sharing>>,
    /// The bits of an [`OwnerSet`] for each slot.
    readers: Box<[AtomicU8]>,
    has_readers: AtomicBool,
    /// Notified when something begins that [`Self::expire`] or a held chain must end.
    pub has_timers: Notify,
    /// Notified when the last permit has ended.
    pub has_no_readers: Notify,
}

impl Grantor {
    pub fn new(store: &Arc<Store>, hybrid: &Arc<HybridClock>, slots: &Arc<PublishedSlots>) -> Self {
        Self {
            store: Arc::clone(store),
            hybrid: Arc::clone(hybrid),
            slots: Arc::clone(slots),
            grants: Mutex::default(),
            sharing: Mutex::default(),
            readers: (0..store.slots()).map(|_| AtomicU8::new(0)).collect(),
            has_readers: AtomicBool::new(false),
            has_timers: Notify::new(),
            has_no_readers: Notify::new(),
        }
    }

    /// Whether any permit may still run.
    #[inline]
    pub fn has_readers(&self) -> bool {
        self.has_readers.load(SeqCst)
    }

    /// The readers that an answer for a slot names. Call this after the access to the store.
    #[inline]
    pub fn readers_of(&self, slot: Slot) -> OwnerSet {
        OwnerSet::from_bits(
            self.readers
                .get(slot.index())
                .map_or(0, |it| it.load(SeqCst)),
        )
    }

    /// The slots that the node `own`, which is this one, shares with its peers now.
    pub fn sharing(&self, own: NodeId) -> Arc<Sharing> {
        let mut sharing = lock(&self.sharing);
        let snapshot = self.slots.load();
        if !Arc::ptr_eq(&sharing.snapshot, &snapshot) {
            *sharing = Arc::new(Sharing::new(snapshot, own));
        }
        Arc::clone(&sharing)
    }

    /// Gives or renews a permit, if the reader agrees with the node `own` on their slots.
    pub fn grant(
        &self,
        own: NodeId,
        reader: NodeId,
        agreement: u64,
        is_slow: bool,
        now: Now,
    ) -> Option<PermitReply> {
        let mut grants = lock(&self.grants);
        let sharing = self.sharing(own);
        (sharing.peers.get(&reader)?.agreement == Some(agreement)).then_some(())?;
        // Stamps rise across restarts too, because each batch of the reader brings its clock.
        let unused = Term(self.hybrid.stamp(now.wall_millis).raw());
        let term = grants.grant(reader, is_slow, unused, now.monotonic)?;
        if term == unused {
            self.publish(&grants);
            // An operation that has not seen the reader has left its shard, and so has advanced the clock.
            self.store.fence(&SlotSet::all(self.store.slots()));
            self.has_timers.notify_one();
        }
        let clock = self.hybrid.now(now.wall_millis);
        Some(PermitReply::Granted { term, clock })
    }

    /// See [`Grants::revoke`].
    pub fn revoke(&self, reader: NodeId, now: Monotonic) -> Duration {
        lock(&self.grants).revoke(reader, now)
    }

    /// See [`Grants::revoke_all`].
    pub fn revoke_all(&self, now: Monotonic) -> Duration {
        lock(&self.grants).revoke_all(now)
    }

    /// See [`Grants::release`].
    pub fn release(&self, reader: NodeId, now: Monotonic) {
        let mut grants = lock(&self.grants);
        grants.release(reader, now);
        self.publish(&grants);
    }

    /// See [`Grants::begin_move`].
    pub fn begin_move(&self, now: Monotonic) -> bool {
        lock(&self.grants).begin_move(now)
    }

    pub fn end_move(&self, now: Monotonic) {
        lock(&self.grants).end_move(now);
    }

    /// Stops naming the readers whose permits have expired. Returns the next expiry.
    pub fn expire(&self, now: Monotonic) -> Option<Monotonic> {
        let mut grants = lock(&self.grants);
        if grants.expire(now) {
            self.publish(&grants);
        }
        grants.next_expiry()
    }

    fn publish(&self, grants: &Grants) {
        let (snapshot, readers) = (self.slots.load(), Vec::from_iter(grants.readers()));
        for (slot, named) in snapshot.slots().zip(&self.readers) {
            let owners = snapshot
                .configuration(slot)
                .map_or(&[][..], |it| it.owners());
            let owners = (0..)
                .zip(owners)
                .filter(|it| readers.contains(&it.1.node_id));
            named.store(OwnerSet::from_iter(owners.map(|it| it.0)).bits(), SeqCst);
        }
        self.has_readers.store(!readers.is_empty(), SeqCst);
        if readers.is_empty() {
            self.has_no_readers.notify_one();
        }
    }
}
