//! The owner's part of *chains*: batches of proposals that become visible in their order. `docs/internals/order.md` has the
//! rules.
//!
//! - A peer stores a chained proposal only if it has stored the previous one.
//! - The proposer stores its own copies last. Until then, their keys are *pending*, and it does not answer for them.
//! - If an owner reads locally, all owners [hold](held) the keys that have a predecessor, until the chain has ended.

mod held;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};

use smallvec::SmallVec;

pub use self::held::chain_id;
use crate::{
    clock::Monotonic,
    key::Key,
    operation::{BATCH_KEYS_MAX, Failure, Kind, Operation, OperationReply, Origin, WriteReply},
    ring::slot::Vote,
    version::{Stamp, Version},
};

/// Number of low bits of a token that select the owner. In a batch of writes, the next bits are the index of the key.
pub const POSITION_BITS: u32 = 3;

/// Number of entries for pending keys. If two pending keys share an entry, all keys of that entry count as pending.
const ENTRIES: usize = 1 << 14;
/// Number of cells for the last stored proposals. If two batches use a cell at the same time, one chain breaks.
const TAILS: usize = 256;
/// After a request was refused, its key does not become pending for this long, so that a retry succeeds.
const YIELD_MILLIS: u64 = 50;
/// How long a key stays hidden from reads while its write is repeated.
const REPEAT_MILLIS: u64 = 200;

/// The fields of [`Entry::state`]. `ONE_*` are the units of two counters of 16 bits.
const ONE_STRICT: u64 = 1;
const ONE_PENDING: u64 = 1 << 16;
const STRICT: u64 = 0xffff;
const PENDING: u64 = STRICT * ONE_PENDING;
/// The high half of the key's hash. With all bits set, it matches any key.
const FINGERPRINT: u64 = !(PENDING | STRICT);

/// The answer to a chained proposal whose predecessor this node has not stored. It says nothing about the key.
const BROKEN_CHAIN: OperationReply = OperationReply::Write(WriteReply::Promised {
    version: Version::new(Stamp::from_raw(0), 0),
    vote: Vote::FULL,
});

#[derive(Default)]
struct Entry {
    /// A fingerprint, the number of pending writes, and the number of those in their first attempt, which are *strict*.
    state: AtomicU64,
    /// The highest raw stamp of a pending write.
    stamp: AtomicU64,
    /// Monotonic times in milliseconds. See [`YIELD_MILLIS`] and [`REPEAT_MILLIS`].
    yields_until: AtomicU64,
    repeats_until: AtomicU64,
}

/// What a node knows of its own chains, and of those of its peers.
pub struct Chains {
    /// Number of chains that have pending keys.
    open: AtomicUsize,
    entries: Box<[Entry]>,
    /// The [`tail_of`] the last proposal that this node has stored from a batch.
    tails: Box<[AtomicU64]>,
    held: held::HeldChains,
}

impl Default for Chains {
    fn default() -> Self {
        Self {
            open: AtomicUsize::new(0),
            entries: (0..ENTRIES).map(|_| Entry::default()).collect(),
            tails: (0..TAILS).map(|_| AtomicU64::new(0)).collect(),
            held: held::HeldChains::default(),
        }
    }
}

fn millis(time: Monotonic) -> u64 {
    time.as_millis() as u64
}

/// The cell of a proposal's batch, and a number that identifies the proposal. Its successor has the next number.
const fn tail_of(token: u64, version: Version) -> (usize, u64) {
    let batch = (token >> u8::BITS ^ version.writer).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (
        (batch >> u32::BITS) as usize % TAILS,
        version.writer.wrapping_add(token >> POSITION_BITS),
    )
}

impl Chains {
    /// Begins a chain of this node.
    pub fn begin(&self, now: Monotonic) -> PendingKeys<'_> {
        PendingKeys {
            chains: self,
            entries: SmallVec::new(),
            unit: ONE_PENDING + ONE_STRICT,
            began_millis: millis(now),
        }
    }

    /// Prefetches the entries of these keys into the CPU cache.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let entries = keys.map(|key| &self.entries[key.hash() as usize % ENTRIES]);
        std::hint::black_box(entries.fold(0, |sum, it| sum ^ it.state.load(SeqCst)));
    }

    /// Adds a pending write to the entry of a key, and returns its index. `None` if the entry has too many.
    #[inline]
    fn add_pending(&self, key: &Key, unit: u64) -> Option<u16> {
        let (index, fingerprint) = (key.hash() as usize % ENTRIES, key.hash() & FINGERPRINT);
        let added = |state: u64| match state & PENDING {
            0 => Some(fingerprint + unit),
            PENDING => None,
            _ if state & FINGERPRINT == fingerprint => Some(state + unit),
            _ => Some((state | FINGERPRINT) + unit),
        };
        self.entries[index]
            .state
            .try_update(SeqCst, SeqCst, added)
            .ok()?;
        Some(index as u16)
    }

    /// Whether this node has recently refused a request for a key, so that the key must not become pending.
    #[inline]
    fn yields(&self, key: &Key, now_millis: u64) -> bool {
        now_millis
            < self.entries[key.hash() as usize % ENTRIES]
                .yields_until
                .load(SeqCst)
    }

    /// The entry of a pending key, and whether one of its writes is strict.
    #[inline]
    fn find(&self, key: &Key) -> Option<(&Entry, bool)> {
        if self.open.load(SeqCst) == 0 {
            return None;
        }
        let entry = &self.entries[key.hash() as usize % ENTRIES];
        let state = entry.state.load(SeqCst);
        let matches = [key.hash() & FINGERPRINT, FINGERPRINT].contains(&(state & FINGERPRINT));
        (state & PENDING > 0 && matches).then_some((entry, state & STRICT > 0))
    }

    /// Whether this node's copy of a key must not be the base of an update or a transaction. Ask before you read the copy.
    #[inline]
    pub fn is_pending(&self, key: &Key) -> bool {
        self.find(key).is_some_and(|(_, is_strict)| is_strict)
    }

    /// Whether this node must not answer a read of a key.
    #[inline]
    pub fn hides(&self, key: &Key, now: Monotonic) -> bool {
        self.find(key).is_some_and(|(entry, is_strict)| {
            is_strict || millis(now) < entry.repeats_until.load(SeqCst)
        })
    }

    /// The answer to an operation that this node must not execute. [`Kind::Reads`] needs [`Self::hides`] instead.
    #[inline]
    pub(super) fn refusal(&self, operation: &Operation, now: Monotonic) -> Option<OperationReply> {
        let refused = match &operation.kind {
            Kind::Write {
                key,
                record,
                origin,
                base,
                ..
            } => {
                if *origin == Origin::Chained {
                    let (cell, tail) = tail_of(operation.token, record.version);
                    if self.tails[cell].load(SeqCst).wrapping_add(1) != tail {
                        return Some(BROKEN_CHAIN);
                    }
                } else if *origin != Origin::Proposal && base.is_none() {
                    return None;
                }
                // A plain write with a higher version overwrites the pending one.
                self.find(key).filter(|(entry, is_strict)| {
                    *is_strict
                        && (base.is_some()
                            || record.version.stamp.raw() <= entry.stamp.load(SeqCst))
                })
            }
            Kind::Read {
                key, ballot, lease, ..
            } => self.find(key).filter(|(_, is_strict)| match lease {
                Some(lease) => *is_strict && !lease.is_released,
                None if ballot.is_some() => *is_strict,
                None => self.hides(key, now),
            }),
            Kind::Transaction(proposal) => {
                (proposal.keys.iter()).find_map(|it| self.find(&it.key).filter(|it| it.1))
            }
            _ => None,
        };
        let (entry, _) = refused?;
        entry.yields_until.store(millis(now) + YIELD_MILLIS, SeqCst);
        Some(OperationReply::Failed(Failure::Leased))
    }

    /// Notes a stored proposal, so that its successor is accepted.
    #[inline]
    pub(super) fn note(&self, operation: &Operation, reply: &OperationReply) {
        if let OperationReply::Write(WriteReply::Stored { .. }) = reply
            && let Kind::Write {
                record,
                origin,
                base,
                ..
            } = &operation.kind
            && (matches!(origin, Origin::Proposal | Origin::Chained) || base.is_some())
        {
            let (cell, tail) = tail_of(operation.token, record.version);
            self.tails[cell].store(tail, SeqCst);
        }
    }
}

/// The pending keys of one chain. Drop this after the node has stored its own copies.
pub struct PendingKeys<'a> {
    chains: &'a Chains,
    entries: SmallVec<u16, BATCH_KEYS_MAX>,
    /// What each key has added to the state of its entry.
    unit: u64,
    began_millis: u64,
}

impl PendingKeys<'_> {
    /// Makes the key of a write pending, which its successor `next` needs before it is sent. Returns `false` if the chain must end
    /// with this write.
    #[inline]
    pub fn add(&mut self, key: &Key, version: Version, next: &Key) -> bool {
        let Self {
            chains,
            began_millis,
            ..
        } = *self;
        if chains.yields(key, began_millis)
            || chains.may_be_held(began_millis) && chains.yields(next, began_millis)
        {
            return false;
        }
        let Some(index) = chains.add_pending(key, self.unit) else {
            return false;
        };
        chains.entries[usize::from(index)]
            .stamp
            .fetch_max(version.stamp.raw(), SeqCst);
        if self.entries.is_empty() {
            self.chains.open.fetch_add(1, SeqCst);
        }
        self.entries.push(index);
        true
    }

    /// Admits the rounds that repeat a write of the chain. Reads still wait, for a limited time.
    pub fn allow_rounds(&mut self, now: Monotonic) {
        if std::mem::replace(&mut self.unit, ONE_PENDING) == ONE_PENDING {
            return;
        }
        for index in &self.entries {
            let entry = &self.chains.entries[usize::from(*index)];
            (entry.repeats_until).store(millis(now) + REPEAT_MILLIS, SeqCst);
            entry.state.fetch_sub(ONE_STRICT, SeqCst);
        }
    }
}

impl Drop for PendingKeys<'_> {
    fn drop(&mut self) {
        for index in &self.entries {
            let entry = &self.chains.entries[usize::from(*index)];
            entry.state.fetch_sub(self.unit, SeqCst);
        }
        if !self.entries.is_empty() {
            self.chains.open.fetch_sub(1, SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{key::Slot, ring::SlotConfiguration, store::Record};

    /// The proposal with this index in a batch.
    fn proposal(index: u64, origin: Origin) -> Operation {
        Operation {
            token: 7 << u8::BITS | index << POSITION_BITS | (index % 3),
            slot: Slot(0),
            configuration: SlotConfiguration {
                root: 1,
                number: 1,
                owners: 1,
            },
            deadline: Monotonic::MAX,
            trace: None,
            kind: Kind::Write {
                key: Key::new(Bytes::from(index.to_string())),
                record: Record::ghost(Version::new(Stamp::new(1, 0), 9)),
                origin,
                substitute: None,
                receipts: None,
                base: None,
            },
        }
    }

    #[test]
    fn a_chained_proposal_needs_its_stored_predecessor() {
        let (chains, now) = (Chains::default(), Monotonic::from_millis(1));
        let admits = |index| (chains.refusal(&proposal(index, Origin::Chained), now)).is_none();
        let stored = OperationReply::Write(WriteReply::Stored {
            replaced: false,
            vote: Vote::FULL,
        });
        assert!(!admits(1));
        chains.note(&proposal(0, Origin::Proposal), &stored);
        assert!(admits(1) && !admits(2));
        let leased = OperationReply::Failed(Failure::Leased);
        chains.note(&proposal(1, Origin::Chained), &leased);
        assert!(!admits(2));
    }

    #[test]
    fn a_key_is_pending_until_its_last_chain_ends() {
        let (chains, now) = (Chains::default(), Monotonic::from_millis(1));
        let [key, other] = ["a", "b"].map(|it| Key::new(Bytes::from(it)));
        let (mut first, mut second) = (chains.begin(now), chains.begin(now));
        assert!(
            first.add(&key, Version::default(), &other)
                && second.add(&key, Version::default(), &other)
        );
        drop(first);
        assert!(chains.is_pending(&key) && !chains.hides(&other, now));
        second.allow_rounds(now);
        assert!(!chains.is_pending(&key) && chains.hides(&key, now));
        assert!(!chains.hides(&key, now + Monotonic::from_millis(REPEAT_MILLIS)));
        drop(second);
        assert!(!chains.hides(&key, now));
    }
}
