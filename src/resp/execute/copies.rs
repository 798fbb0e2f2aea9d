//! WAIT: waits until enough owners have stored the earlier writes of a connection.

use std::sync::Arc;

use crate::{
    key::Slot,
    keyspace::Keyspace,
    resp::{Port, wire::reply::Reply},
    slot_set::SlotSet,
    sync::{Mutex, lock},
};

/// If a connection has written more often, WAIT covers all slots.
const LISTED_MAX: usize = 16;

/// The slots of some writes.
#[derive(Clone, Copy, Default)]
pub(in crate::resp) struct WrittenSlots {
    listed: [u16; LISTED_MAX],
    /// The number of writes. Above `LISTED_MAX`, the writes can be in any slot.
    count: usize,
}

impl WrittenSlots {
    #[inline]
    pub(in crate::resp) const fn is_all(&self) -> bool {
        self.count > LISTED_MAX
    }

    pub(in crate::resp) const fn add_all(&mut self) {
        self.count = LISTED_MAX + 1;
    }

    /// Takes no further slots from the iterator once the list is full.
    pub(in crate::resp) fn extend(&mut self, slots: impl IntoIterator<Item = Slot>) {
        for slot in slots {
            let Some(place) = self.listed.get_mut(self.count) else {
                return self.add_all();
            };
            (*place, self.count) = (slot.0, self.count + 1);
        }
    }

    pub(in crate::resp) fn merge(&mut self, other: &Self) {
        match other.slots() {
            Some(slots) => self.extend(slots),
            None => self.add_all(),
        }
    }

    /// `None` stands for all slots.
    fn slots(&self) -> Option<impl Iterator<Item = Slot>> {
        Some(self.listed.get(..self.count)?.iter().copied().map(Slot))
    }

    /// The part of a key space that has the slots. Without writes, any slot shows how many owners are reachable.
    fn part_of(&self, keyspace: &Keyspace) -> Keyspace {
        let Some(slots) = self.slots() else {
            return keyspace.clone();
        };
        let slots = slots.chain((self.count == 0).then_some(Slot(0)));
        keyspace.within(Arc::new(SlotSet::from_iter(slots)))
    }
}

/// A WAIT that is ready to be executed.
pub(in crate::resp) struct AwaitedCopies {
    pub(in crate::resp) replicas: i64,
    /// The connection's writes since the previous WAIT.
    pub(in crate::resp) recent: WrittenSlots,
    /// Its earlier writes that some owners have not confirmed.
    pub(in crate::resp) unconfirmed: Arc<Mutex<WrittenSlots>>,
}

impl AwaitedCopies {
    /// Returns the number of replicas when there are enough, or when `ended` completes. If that yields a reply, returns it.
    pub(super) async fn run(
        self,
        port: &Port,
        ended: impl Future<Output = Option<Reply>>,
    ) -> Reply {
        let keyspace = {
            let mut unconfirmed = lock(&self.unconfirmed);
            unconfirmed.merge(&self.recent);
            unconfirmed.part_of(&port.guard.keyspace)
        };
        let mut copies = port.guard.coordinator.acknowledging_owners();
        let enough = keyspace.await_copies(|found| {
            copies = found.count;
            if found.is_complete {
                *lock(&self.unconfirmed) = WrittenSlots::default();
            }
            i64::from(copies.saturating_sub(1)) >= self.replicas
        });
        let reply = tokio::select! {
            biased;
            () = enough => None,
            reply = ended => reply,
        };
        reply.unwrap_or_else(|| Reply::count(copies.saturating_sub(1)))
    }
}
