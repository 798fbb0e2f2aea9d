//! Keeps the order of chains for local reads. A reader that has not received a chain still returns the old value of its first key.
//! No client may therefore see a later write of the chain before the earlier ones are stable. While owners may read locally, an
//! owner *holds* the key of each chained write that it stores: the key is pending until the proposer reports the end of the chain.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use smallvec::SmallVec;

use super::{BROKEN_CHAIN, Chains, ONE_PENDING, ONE_STRICT, millis};
use crate::{
    clock::Monotonic,
    key::Key,
    operation::{BATCH_KEYS_MAX, Kind, Operation, OperationReply, Origin},
    permits::GRANT_TIME,
    sync::{Mutex, lock},
};

const HELD: u64 = ONE_PENDING + ONE_STRICT;
/// If the proposer has not ended a chain in this time, the owner revokes its permits, and ends the chain when they have expired.
const END_TIMEOUT: Duration = Duration::from_millis(200);
/// An owner holds chains for this many milliseconds after it has learnt of a permit.
const HOLD_MILLIS: u64 = 200;
/// A proposer reports the ends of its chains for this many milliseconds after it has learnt of a reader.
const REPORT_MILLIS: u64 = 1000;

/// Identifies a chain by the token of one of its operations, and by the process id of its proposer.
pub const fn chain_id(token: u64, writer: u64) -> u64 {
    token >> u8::BITS ^ writer
}

struct HeldChain {
    entries: SmallVec<u16, BATCH_KEYS_MAX>,
    /// When the node revokes its permits, or after that, when the chain ends.
    due: Monotonic,
    has_revoked: bool,
}

#[derive(Default)]
pub(super) struct HeldChains {
    /// The peers' limits on requests in flight bound their number.
    chains: Mutex<BTreeMap<u64, HeldChain>>,
    /// Monotonic times in milliseconds.
    holds_until: AtomicU64,
    reports_until: AtomicU64,
}

fn raise(time: &AtomicU64, to: u64) {
    if time.load(SeqCst) < to {
        time.fetch_max(to, SeqCst);
    }
}

impl Chains {
    /// Records that this node or a proposer has given a permit.
    pub fn note_permit(&self, now: Monotonic) {
        raise(&self.held.holds_until, millis(now) + HOLD_MILLIS);
        self.note_reader(now);
    }

    /// Records that this node or a peer reads locally.
    pub fn note_reader(&self, now: Monotonic) {
        raise(&self.held.reports_until, millis(now) + REPORT_MILLIS);
    }

    /// Whether peers may hold the keys of this node's chains.
    pub fn has_readers(&self, now: Monotonic) -> bool {
        self.may_be_held(millis(now))
    }

    #[inline]
    pub(super) fn may_be_held(&self, now_millis: u64) -> bool {
        now_millis < self.held.reports_until.load(SeqCst)
    }

    /// Holds the key of a chained proposal before this node stores it, if owners may read locally. Returns the id of its chain.
    ///
    /// # Errors
    /// The answer to the proposal if too many keys are pending.
    #[inline]
    pub(in crate::replica) fn hold_proposal(
        &self,
        operation: &Operation,
        now: Monotonic,
    ) -> Result<Option<u64>, OperationReply> {
        match &operation.kind {
            Kind::Write {
                key,
                record,
                origin: Origin::Chained,
                ..
            } if millis(now) < self.held.holds_until.load(SeqCst) => {
                let chain = chain_id(operation.token, record.version.writer);
                self.hold(chain, key, now)
                    .then_some(Some(chain))
                    .ok_or(BROKEN_CHAIN)
            }
            _ => Ok(None),
        }
    }

    /// Makes a key pending until its chain ends. Returns `false` if its entry has too many pending writes, which hide it too.
    pub fn hold(&self, chain: u64, key: &Key, now: Monotonic) -> bool {
        let Some(index) = self.add_pending(key, HELD) else {
            return false;
        };
        let mut chains = lock(&self.held.chains);
        let held = chains.entry(chain).or_insert_with(|| {
            self.open.fetch_add(1, SeqCst);
            HeldChain {
                entries: SmallVec::new(),
                due: now + END_TIMEOUT,
                has_revoked: false,
            }
        });
        held.entries.push(index);
        true
    }

    /// Takes back the last [`Self::hold`] of a chain.
    pub(in crate::replica) fn release_last(&self, chain: u64) {
        let mut chains = lock(&self.held.chains);
        let Some(held) = chains.get_mut(&chain) else {
            return;
        };
        if let Some(index) = held.entries.pop() {
            self.entries[usize::from(index)]
                .state
                .fetch_sub(HELD, SeqCst);
        }
        if held.entries.is_empty() {
            chains
                .remove(&chain)
                .into_iter()
                .for_each(|it| self.release(&it));
        }
    }

    /// Ends a chain whose proposer has informed all readers, or has given up.
    pub fn end(&self, chain: u64) {
        let held = lock(&self.held.chains).remove(&chain);
        held.into_iter().for_each(|it| self.release(&it));
    }

    fn release(&self, chain: &HeldChain) {
        for index in &chain.entries {
            self.entries[usize::from(*index)]
                .state
                .fetch_sub(HELD, SeqCst);
        }
        self.open.fetch_sub(1, SeqCst);
    }

    /// Handles the chains whose proposers are silent. `revoke` must revoke all permits of this node. Returns when to call this again.
    pub fn end_abandoned(&self, now: Monotonic, revoke: impl Fn()) -> Option<Monotonic> {
        let mut chains = lock(&self.held.chains);
        chains.retain(|_, chain| {
            if now < chain.due {
                return true;
            }
            if std::mem::replace(&mut chain.has_revoked, true) {
                self.release(chain);
                return false;
            }
            revoke();
            chain.due = now + GRANT_TIME;
            true
        });
        let next = chains.values().map(|it| it.due).min();
        next.or((millis(now) < self.held.holds_until.load(SeqCst)).then_some(now + END_TIMEOUT))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_held_key_is_pending_until_its_chain_ends_or_the_permits_have_expired() {
        let (chains, at) = (Chains::default(), Monotonic::from_millis);
        let [ended, abandoned] = ["a", "b"].map(|it| Key::new(Bytes::from(it)));
        assert!(chains.hold(1, &ended, at(0)) && chains.hold(2, &abandoned, at(0)));
        assert!(chains.hides(&ended, at(0)));
        chains.end(1);
        assert!(!chains.hides(&ended, at(0)));
        let revocations = Cell::new(0);
        let check = |millis| {
            chains.end_abandoned(at(millis), || revocations.set(revocations.get() + 1));
            (revocations.get(), chains.hides(&abandoned, at(millis)))
        };
        assert_eq!(
            [199, 300, 449, 450].map(check),
            [(0, true), (1, true), (1, true), (1, false)]
        );
    }
}
