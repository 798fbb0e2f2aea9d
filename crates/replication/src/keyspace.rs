//! Operations on all slots of the key space: scans, key counts and flushes. Any node can coordinate them.
//!
//! The coordinator asks each owner about many slots in one query. It counts the answers for each slot separately, as
//! for reads and writes: a slot needs a quorum of owners that are all in the same configuration (numbered owner list)
//! of that slot. Slots without a quorum are queried again until the deadline.
//!
//! - `query`: selects owners and waits for their answers. `tally`: counts the answers, without I/O.
//! - `relay`: asks an owner through another one.
//! - `scan`, `flush`, `count`, `copies`, `backup`: the operations. `cursor`: cursors of scans, as clients see them.
//! - `members`: asks all members. `database_lease`: protects the keys that a transaction lists, counts or flushes.

mod backup;
mod copies;
mod count;
mod cursor;
mod database_lease;
mod flush;
mod members;
mod query;
mod relay;
mod scan;
mod tally;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;

pub use self::{
    backup::{BackupError, ChangedKeys, Cut},
    copies::Copies,
    database_lease::LeasedDatabases,
};
use crate::{
    clock::Monotonic,
    context::NodeContext,
    coordinator::{Coordinator, transaction::HeldLeases},
    key::{DATABASES, Database, Slot},
    slot_set::SlotSet,
};

/// Executes operations on many keys. Clones share all state.
#[derive(Clone)]
pub struct Keyspace {
    context: NodeContext,
    coordinator: Arc<Coordinator>,
    /// The slots that scans and counts cover. `None` for all.
    within: Option<Arc<SlotSet>>,
    /// Whether scans return each key that an owner lists, even if it has no value.
    is_for_deletion: bool,
    /// Set for the scans and counts of a transaction that holds leases.
    leases: Option<Arc<HeldLeases>>,
    large_counts: Arc<count::LargeCounts>,
}

/// The databases that a flush removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    Database(Database),
    All,
}

impl Scope {
    fn databases(self) -> Vec<Database> {
        match self {
            Self::Database(database) => vec![database],
            Self::All => (0..DATABASES).filter_map(Database::new).collect(),
        }
    }
}

/// Request for a page of keys.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    pub database: Database,
    /// Prefix of the keys' names, without the database.
    pub prefix: Bytes,
    /// The `next_cursor` of the previous page, or 0 to request the first page.
    pub cursor: u64,
    /// Largest number of keys in the page. 0 counts as 1.
    pub keys_max: usize,
    pub deadline: Monotonic,
}

/// A page of keys. An empty page is not necessarily the last one.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ScanPage {
    /// Names of the keys, without the database.
    pub keys: Vec<Bytes>,
    /// Cursor of the next page. `None` at the end.
    pub next_cursor: Option<u64>,
}

impl Keyspace {
    #[must_use]
    pub fn new(context: NodeContext, coordinator: Arc<Coordinator>) -> Self {
        Self {
            context,
            coordinator,
            within: None,
            is_for_deletion: false,
            leases: None,
            large_counts: Arc::default(),
        }
    }

    /// A copy whose scans and counts cover only these slots.
    #[must_use]
    pub fn within(&self, slots: Arc<SlotSet>) -> Self {
        Self {
            within: Some(slots),
            ..self.clone()
        }
    }

    /// A copy whose scans also return keys that may have no value, such as those with fill tokens. Deleting a group of keys
    /// must end these tokens.
    #[must_use]
    pub fn for_deletion(&self) -> Self {
        Self {
            is_for_deletion: true,
            ..self.clone()
        }
    }

    /// A copy for the scans and counts of a transaction.
    #[must_use]
    pub fn holding(&self, leases: Option<HeldLeases>) -> Self {
        Self {
            leases: leases.map(Arc::new),
            ..self.clone()
        }
    }

    fn covers(&self, slot: Slot) -> bool {
        self.within.as_ref().is_none_or(|it| it.contains(slot))
    }
}
