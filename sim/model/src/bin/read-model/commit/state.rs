//! The state of the owners, of the open rounds, and of the history.

use crate::set::Set;

pub(crate) const X: usize = 0;
pub(crate) const Y: usize = 1;
pub(super) const KEYS: Set = Set::of([X, Y]);

pub(super) const COORDINATOR: usize = 0;
pub(super) const READER: usize = 2;
pub(super) const OWNERS: Set = Set::of([0, 1, 2]);
pub(super) const GRANTORS: Set = Set::of([0, 1]);
pub(super) const QUORUM: usize = 2;

/// The index of the transaction in the [`History`].
pub(super) const TRANSACTION: usize = 0;
/// The indexes of the plain writes of x and y in the [`History`].
pub(super) const WRITES: [usize; 2] = [1, 2];
/// The indexes of the local reads in the [`History`].
pub(super) const LOCAL_READS: [usize; 2] = [3, 4];

pub(super) type History = [Operation; 5];

pub(super) const fn is_quorum(owners: Set) -> bool {
    owners.len() >= QUORUM
}

/// The records of a key, in the order of their versions.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Record {
    #[default]
    Old,
    Intent,
    /// The value that replaces the intent after the commit.
    Resolved,
    /// The value of the plain write.
    Written,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Operation {
    pub(super) is_begun: bool,
    pub(super) is_done: bool,
    /// The operations that were done when this one began.
    pub(super) after: Set,
    /// What the operation has read of each key.
    pub(super) result: [Option<Record>; 2],
}

#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Round {
    pub(super) answered: Set,
    /// The owners that have named the reader, while the coordinator waits for it.
    pub(super) naming: Set,
}

impl Round {
    /// Adds an owner's answer. `permits` are the owners that name the reader now.
    pub(super) fn add(&mut self, owner: usize, permits: Set) {
        self.answered.insert(owner);
        if self.answered.has(READER) {
            self.naming = Set::EMPTY;
        } else if permits.has(owner) {
            self.naming.insert(owner);
        }
    }

    pub(super) const fn awaits_reader(self) -> bool {
        is_quorum(self.answered) && !self.naming.is_empty()
    }

    pub(super) const fn is_complete(self) -> bool {
        is_quorum(self.answered) && self.naming.is_empty()
    }
}

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct State {
    /// For each key, the record of each owner.
    pub(super) records: [[Record; 3]; 2],
    /// For each key, the owners that have locked it.
    pub(super) locked: [Set; 2],
    /// The reader's grantors.
    pub(super) permits: Set,
    pub(super) has_new_term: bool,
    /// The keys that are clean at the reader.
    pub(super) clean: Set,
    /// The keys whose [`Record::Resolved`] is below the slot's stamp.
    pub(super) below_stamp: Set,
    /// The transaction's first round for each key. A proposal uses only the first element.
    pub(super) first: [Round; 2],
    /// For each key, the owners that have stored the intent or checked the version.
    pub(super) second: [Set; 2],
    pub(super) is_committed: bool,
    /// The plain write of y.
    pub(super) write: Round,
    pub(super) history: History,
}

impl State {
    /// Does nothing if the operation has begun.
    pub(super) fn begin(&mut self, op: usize) {
        if !self.history[op].is_begun {
            let done = (0..self.history.len())
                .filter(|it| self.history[*it].is_done)
                .collect();
            (self.history[op].is_begun, self.history[op].after) = (true, done);
        }
    }

    pub(super) fn store(&mut self, key: usize, owner: usize, record: Record) {
        if self.records[key][owner] < record {
            self.records[key][owner] = record;
            self.locked[key].remove(owner);
            if owner == READER {
                self.clean.remove(key);
            }
        }
    }

    pub(super) fn read_locally(&mut self, op: usize, keys: Set) {
        self.begin(op);
        for key in keys.iter() {
            self.history[op].result[key] = Some(self.value(self.records[key][READER]));
        }
    }

    /// The newest record that a quorum has reached.
    pub(super) fn quorum_record(&self, key: usize) -> Record {
        let mut records = self.records[key];
        records.sort_unstable();
        records[records.len() - QUORUM]
    }

    /// The value that a client sees for a record.
    pub(super) const fn value(&self, record: Record) -> Record {
        match record {
            Record::Intent if self.is_committed => Record::Resolved,
            Record::Intent => Record::Old,
            other => other,
        }
    }
}
