//! Ensures that the reads of an MGET or EXISTS show one moment. `docs/internals/order.md` has the rules.

use std::time::Duration;

use super::{CONCURRENT_MAX, reply_of};
use crate::{
    config::Isolation,
    coordinator::{BATCH_KEYS_MAX, CommandResult},
    key::{Database, Key},
    resp::{
        commands::{command::Keys, entry::Caller},
        execute::{
            errors::refused,
            requests::Requests,
            transactions::{ClientTransaction, Item},
        },
        wire::{fault::Fault, reply::Reply},
    },
    telemetry::Op,
    version::Version,
};

/// Reads that take longer are checked again. Owners report a transaction for twice as long.
const UNCHECKED_TIME_MAX: Duration = Duration::from_secs(1);

/// What the reads of one command have found, in the order of its keys.
pub(super) struct Snapshot {
    /// The hybrid time before the first read.
    began_millis: u64,
    /// The newest version of each key, and whether it has a value.
    states: Vec<(Option<Version>, bool)>,
    /// The number of keys that may have been written after the first read began, and the index of the last.
    recent: usize,
    last_recent: usize,
    is_near_transaction: bool,
    is_simultaneous: bool,
    is_degraded: bool,
}

impl Snapshot {
    pub(super) fn new(requests: &Requests) -> Self {
        Self {
            began_millis: requests.route.guard.coordinator.now_millis(),
            states: Vec::new(),
            recent: 0,
            last_recent: 0,
            is_near_transaction: false,
            is_simultaneous: true,
            is_degraded: false,
        }
    }

    pub(super) fn reserve(&mut self, keys: usize) {
        self.states.reserve(keys);
    }

    #[inline]
    pub(super) fn add(&mut self, done: &CommandResult) {
        if done.is_recent(self.began_millis) {
            (self.recent, self.last_recent) = (self.recent + 1, self.states.len());
        }
        self.states.push((done.version, done.found));
        self.is_near_transaction |= done.is_near_transaction;
        self.is_simultaneous &= done.is_simultaneous;
        self.is_degraded |= done.degraded;
    }

    /// The number of keys with a value.
    pub(super) fn found(&self) -> usize {
        self.states.iter().filter(|it| it.1).count()
    }

    /// Whether the reads may have seen a plain write, and missed an earlier one.
    fn may_mix_writes(&self) -> bool {
        let is_one_instant = self.is_simultaneous && self.states.len() <= BATCH_KEYS_MAX;
        self.recent > 0 && !is_one_instant && !self.is_degraded
    }
}

impl Requests {
    /// If reads may not show one moment, returns the reply of a transaction that reads the keys instead.
    #[inline]
    pub(super) async fn correct(
        &self,
        database: Database,
        keys: Keys,
        snapshot: Snapshot,
        caller: Caller,
    ) -> Option<Reply> {
        let may_mix_transactions = snapshot.is_near_transaction
            || self.route.guard.clock.monotonic() >= self.arrived + UNCHECKED_TIME_MAX;
        let may_mix_writes =
            snapshot.may_mix_writes() && self.route.isolation() != Isolation::PerKey;
        if !may_mix_transactions && !may_mix_writes || !self.fits_transaction(snapshot.states.len())
        {
            return None;
        }
        // If all other keys are unchanged, the moment is that of this key's read.
        let unchecked =
            (!may_mix_transactions && snapshot.recent == 1).then_some(snapshot.last_recent);
        Box::pin(self.check_again(database, keys, snapshot, unchecked, caller)).await
    }

    async fn check_again(
        &self,
        database: Database,
        keys: Keys,
        snapshot: Snapshot,
        unchecked: Option<usize>,
        caller: Caller,
    ) -> Option<Reply> {
        let items = self.route.items_of(database, &keys).ok()?;
        let read = items.iter().zip(snapshot.states).enumerate();
        let read = read.filter_map(|(index, (item, state))| match item {
            Item::Plain(key, ..) if Some(index) != unchecked => Some((key.clone(), state)),
            _ => None,
        });
        let (read, states): (Vec<Key>, Vec<_>) = read.unzip();
        let (transactions, mut is_unchanged) = (&self.route.guard.coordinator.transactions, true);
        for (keys, states) in (read.chunks(CONCURRENT_MAX)).zip(states.chunks(CONCURRENT_MAX)) {
            let deadline = match self.with_new_deadline().deadline(Op::Get) {
                Ok(deadline) => deadline,
                Err(refusal) => return Some(refused(&refusal)),
            };
            is_unchanged = is_unchanged && transactions.are_unchanged(keys, states, deadline).await;
        }
        if is_unchanged {
            return None;
        }
        let transaction = ClientTransaction::of_items(items, caller);
        match self.with_new_deadline().read_with_leases(transaction).await {
            Reply::Array(replies) => Some(reply_of(&keys, replies)),
            // The command exceeds the limits of a transaction, so it is answered in parts.
            failed if Fault::is_size_of_transaction(&failed) => None,
            failed => Some(failed),
        }
    }
}
