//! Chooses the *path* of a transaction: the way in which the node executes it.

use std::collections::HashMap;

use super::{ClientTransaction, Item};
use crate::{
    clock::Monotonic,
    config::Isolation,
    key::Key,
    resp::execute::{requests::Route, transaction_limits::SINGLE_OWNER_KEYS_MAX},
};

/// Each key of a transaction, with the indexes of its commands.
pub(super) type KeyGroups<'a> = Vec<(&'a Key, Vec<usize>)>;

pub(in crate::resp::execute) enum TransactionPath<'a> {
    /// Synchronously on the store, because only this node owns the keys.
    SingleOwner,
    /// The commands on each key are one atomic update of that key.
    ByKey(KeyGroups<'a>),
    /// The transaction only reads, and takes no leases. If its keys keep changing, it is scheduled.
    Unleased,
    /// The transaction waits for its keys, and is committed in a group, by this node or by the sequencer.
    Scheduled,
}

impl Route {
    /// `is_single_owner` is whether the caller can take [`TransactionPath::SingleOwner`].
    #[inline]
    pub(in crate::resp::execute) fn path_of<'a>(
        &self,
        transaction: &'a ClientTransaction,
        is_single_owner: bool,
        now: Monotonic,
    ) -> TransactionPath<'a> {
        if is_single_owner
            && transaction.items.len() <= SINGLE_OWNER_KEYS_MAX
            && !transaction.has_questions()
            && !transaction.caller.has_events
            && !transaction.needs_watch_check(&self.guard.coordinator)
            && transaction.scripts().all(|script| script.is_known())
        {
            return TransactionPath::SingleOwner;
        }
        let may_write = transaction.may_write();
        let is_contended = |key| self.joins_transactions(key, may_write, now);
        let is_by_key = || match transaction.single_key() {
            Some(key) => !is_contended(key),
            None => self.isolation() == Isolation::PerKey,
        };
        if transaction.is_exec
            && is_by_key()
            && let Some(groups) = transaction.by_key()
        {
            TransactionPath::ByKey(groups)
        } else if may_write || transaction.declared_keys().any(is_contended) {
            TransactionPath::Scheduled
        } else {
            TransactionPath::Unleased
        }
    }

    pub(in crate::resp::execute) fn is_by_key(
        &self,
        transaction: &ClientTransaction,
        now: Monotonic,
    ) -> bool {
        matches!(
            self.path_of(transaction, false, now),
            TransactionPath::ByKey(_)
        )
    }

    /// Whether other transactions use this key. A command on it then joins their next group, instead of competing with it.
    #[inline]
    pub(in crate::resp) fn joins_transactions(
        &self,
        key: &Key,
        is_write: bool,
        now: Monotonic,
    ) -> bool {
        let (coordinator, hash) = (&self.guard.coordinator, key.hash());
        (coordinator.is_sequenced(hash, now) || self.port.transactions.holds_up(hash, is_write))
            && self.tracked.is_none()
            && self.absent_watches.is_empty()
            && !coordinator.is_single_owner(key)
    }
}

impl ClientTransaction {
    /// Groups the indexes of the commands by key, if each key can be handled on its own.
    ///
    /// That requires that each command has one key. It also requires that no key is watched, or that the only watched
    /// key is the only key that the commands use.
    fn by_key(&self) -> Option<KeyGroups<'_>> {
        let mut places: HashMap<&Key, usize> = HashMap::new();
        let mut groups: KeyGroups<'_> = Vec::new();
        for (place, item) in self.items.iter().enumerate() {
            let key = match item {
                Item::Answer(_) => continue,
                Item::Call(keys, _) => match &keys[..] {
                    [key] => key,
                    _ => return None,
                },
                Item::Plain(..) | Item::Ask(..) | Item::Script(_) => return None,
            };
            let group = *places.entry(key).or_insert_with(|| {
                groups.push((key, Vec::new()));
                groups.len() - 1
            });
            groups[group].1.push(place);
        }
        let is_independent = match (&self.watched[..], &groups[..]) {
            ([], _) => true,
            ([watched], [(key, _)]) => watched.key == **key,
            _ => false,
        };
        is_independent.then_some(groups)
    }
}
