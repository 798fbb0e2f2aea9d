//! What an owner stores, confirms, notes and forgets.

use std::cmp::Ordering;

use crate::bug::Bug;
use crate::record::{List, Record, Registers};
use crate::version::{Version, VersionSet};

pub(crate) const OWNERS: usize = 3;

/// The quorum without this owner.
pub(crate) fn peers(owner: usize) -> [usize; 2] {
    [(owner + 1) % OWNERS, (owner + 2) % OWNERS]
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct OwnerSet(u8);

impl OwnerSet {
    pub(crate) const ALL: Self = Self(0b111);

    pub(crate) fn insert(&mut self, owner: usize) {
        self.0 |= 1 << owner;
    }

    pub(crate) fn contains(self, owner: usize) -> bool {
        self.0 & (1 << owner) != 0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Counts an answer, and returns whether it completes a quorum. The set then becomes `ALL`.
    pub(crate) fn completes_quorum(&mut self, owner: usize) -> bool {
        self.insert(owner);
        let is_complete = self.0.count_ones() == 2;
        if is_complete {
            *self = Self::ALL;
        }
        is_complete
    }
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Owner {
    pub(crate) stored: Registers,
    /// The highest promise for the key. A node compares with the slot's highest promise, which only adds refusals.
    pub(crate) promised: Version,
    /// An upper bound of the forgotten promises and lists.
    pub(crate) horizon: Version,
    /// The plain writes that a client may have seen through this owner.
    pub(crate) notes: VersionSet,
    /// Notes up to this version may be missing.
    pub(crate) notes_since: Version,
    /// Handoff has copied an open promise, or repair has passed one. The owner answers no read until it stores a newer record.
    pub(crate) in_doubt: bool,
}

impl Owner {
    pub(crate) fn version(&self) -> Version {
        self.stored.record.version
    }

    /// The owner promises only ballots above this version.
    pub(crate) fn ballot_floor(&self) -> Version {
        self.version().max(self.promised).max(self.horizon)
    }

    /// Stores a record if it is newer and breaks no promise. Returns whether the owner confirms it.
    pub(crate) fn store(&mut self, record: Record, bug: Bug) -> bool {
        match record.version.cmp(&self.version()) {
            Ordering::Less => self.confirms_overwritten(record.version, bug),
            Ordering::Equal => !self.in_doubt,
            Ordering::Greater if self.promised > record.version => false,
            Ordering::Greater => {
                self.stored.record = record;
                self.in_doubt = false;
                if bug == Bug::SetErasesList && !record.version.is_ballot() {
                    self.stored.list = List::default();
                }
                true
            }
        }
    }

    fn confirms_overwritten(&self, version: Version, bug: Bug) -> bool {
        let list = &self.stored.list;
        let fits_promise = self.promised <= version;
        let fits_horizon = self.horizon <= version;
        let fits_list = list.ballot <= version;
        match bug {
            Bug::ConfirmPastPromise => fits_horizon && fits_list,
            Bug::ConfirmPastHorizon => fits_promise && (fits_list || !list.is_real),
            Bug::ConfirmPastList => fits_promise && fits_horizon,
            _ => fits_promise && fits_horizon && fits_list,
        }
    }

    /// Handles an accept. Returns whether the owner confirms it.
    pub(crate) fn accept(&mut self, accept: &Registers, bug: Bug) -> bool {
        self.restore_list(&accept.list);
        let confirms = self.store(accept.record, bug);
        if confirms {
            self.take_list(&accept.list, bug);
            self.note_list(&accept.list, bug);
        }
        confirms
    }

    /// Handles a write-back. Returns whether the owner confirms it.
    pub(crate) fn write_back(&mut self, record: Record, bug: Bug) -> bool {
        let confirms = self.store(record, bug);
        if confirms {
            self.note_copy(record, bug);
        }
        confirms
    }

    /// Stores a newer record from a hint or repair, even below the promise. A node does that only if the promise is old.
    pub(crate) fn repair(&mut self, record: Record, bug: Bug) {
        self.stored.record = record;
        self.in_doubt = self.promised > record.version && bug != Bug::RepairLeavesNoDoubt;
        self.note_copy(record, bug);
    }

    /// Accounts for a record that has arrived without a list.
    fn note_copy(&mut self, record: Record, bug: Bug) {
        let keeps_list = if self.version() == record.version {
            Bug::StoredCopyKeepsList
        } else {
            Bug::ConfirmedCopyKeepsList
        };
        if record.version.is_ballot() {
            if bug != keeps_list {
                self.take_list(&List::empty(record.version), bug);
            }
        } else if bug != Bug::CopyNotNoted {
            self.notes.insert(record.version);
        }
    }

    /// Replaces an empty list with the real list of the same ballot.
    pub(crate) fn restore_list(&mut self, list: &List) {
        if list.ballot == self.stored.list.ballot {
            self.stored.list = *list;
        }
    }

    /// Keeps the higher list. Returns whether that is `list`.
    fn take_list(&mut self, list: &List, bug: Bug) -> bool {
        if !list.outranks(&self.stored.list) {
            return false;
        }
        self.stored.list = *list;
        // The record of an empty list may reveal any older plain write to a reader.
        if !list.is_real && bug != Bug::EmptyListKeepsNotesSince {
            self.notes_since.raise(list.ballot);
        }
        true
    }

    fn note_list(&mut self, list: &List, bug: Bug) {
        if bug == Bug::AcceptNotNoted {
            return;
        }
        self.notes.insert(list.plain);
        if bug != Bug::ReceiptsNotNoted {
            for receipt in list.receipts.iter().flatten() {
                self.notes.insert(receipt.plain);
            }
        }
    }

    /// Copies everything except the notes from an owner of the previous configuration.
    pub(crate) fn receive_handoff(&mut self, source: &Self, bug: Bug) {
        let Registers { record, list } = &source.stored;
        if record.version > self.version() {
            self.stored.record = *record;
            if !record.version.is_ballot() && bug != Bug::HandoffRecordNotNoted {
                self.notes.insert(record.version);
            }
        }
        let has_taken_list = bug != Bug::HandoffWithoutList && self.take_list(list, bug);
        if has_taken_list && bug != Bug::HandoffListNotNoted {
            self.note_list(list, bug);
        }
        self.promised.raise(source.promised);
        self.horizon.raise(source.horizon);
        self.in_doubt = self.promised > self.version();
    }

    /// Drops the list, and the promise unless it is open. Other keys of the slot raise the horizon to `at_least`.
    pub(crate) fn forget_list(&mut self, at_least: Version, bug: Bug) {
        let mut highest = at_least.max(self.stored.list.ballot);
        if self.promised <= self.version() {
            highest.raise(std::mem::take(&mut self.promised));
        }
        if bug != Bug::HorizonNotRaised {
            self.horizon.raise(highest);
        }
        self.stored.list = List::empty(self.horizon);
    }

    /// Drops all notes. Returns `None` if there are none.
    pub(crate) fn forget_notes(&mut self, bug: Bug) -> Option<()> {
        let highest = std::mem::take(&mut self.notes).highest()?;
        if bug != Bug::NotesSinceNotRaised {
            self.notes_since.raise(highest);
        }
        Some(())
    }

    pub(crate) fn shift(&mut self, rank: u8) {
        self.stored.shift(rank);
        self.promised.shift(rank);
        self.horizon.shift(rank);
        self.notes.shift(rank);
        self.notes_since.shift(rank);
    }
}
