//! WAIT: waits until enough owners have stored the earlier writes of a connection.

use std::{sync::Arc, time::Duration};

use crate::{
    key::Slot,
    keyspace::Keyspace,
    resp::{Port, wire::reply::Reply},
    slot_set::SlotSet,
    sync::{Mutex, lock},
};

/// If a connection has written more often, WAIT covers all slots.
const LISTED_MAX: usize = 16;
/// A WAIT that must not block repeats its query for this long, because any client's write in flight hides an owner's copies.
const IN_FLIGHT_TIME: Duration = Duration::from_millis(10);
/// If such a WAIT has no result after this time, as on a node that is joining, it counts only the write quorum.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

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

    /// The slots to ask about. `None` stands for all slots. Without writes, any slot shows how many owners are reachable.
    pub(in crate::resp) fn to_set(self) -> Option<Arc<SlotSet>> {
        let slots = self.slots()?.chain((self.count == 0).then_some(Slot(0)));
        Some(Arc::new(SlotSet::from_iter(slots)))
    }
}

/// The part of the key space that has these slots. `None` stands for all slots.
fn part_of(port: &Port, slots: Option<Arc<SlotSet>>) -> Keyspace {
    let keyspace = &port.guard.keyspace;
    slots.map_or_else(|| keyspace.clone(), |it| keyspace.within(it))
}

/// Executes WAIT in a transaction or a script. Returns the number of replicas that have the writes to these slots now.
pub(super) async fn count(port: &Port, replicas: i64, slots: Option<Arc<SlotSet>>) -> Reply {
    let clock = &port.guard.clock;
    let (until, mut present) = (clock.monotonic() + IN_FLIGHT_TIME, 0);
    let keyspace = part_of(port, slots);
    let counted = keyspace.await_copies(|found| {
        present = found.count.saturating_sub(1);
        found.is_complete || i64::from(present) >= replicas || clock.monotonic() >= until
    });
    tokio::select! {
        biased;
        () = counted => {}
        () = clock.sleep(COUNT_TIMEOUT) => present = port.guard.coordinator.acknowledging_owners().saturating_sub(1),
    }
    Reply::count(present)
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
            part_of(port, unconfirmed.to_set())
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
