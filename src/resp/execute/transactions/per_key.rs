//! Stores the changes of a transaction one by one, while a member runs a release without intents. Each change is an atomic
//! update that checks whether its key is still as it was read.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use futures_util::future::join_all;

use super::{Transaction, unfinished::Unfinished};
use crate::{
    coordinator::{Leases, RequestOptions, transaction::TransactionKey},
    frontend::ApiError,
    key::Key,
    resp::{
        commands::call::WatchedState,
        execute::{requests::Requests, transaction_limits::CONCURRENT_REQUESTS},
        wire::fault::Fault,
    },
    telemetry::Op,
    update::{Effect, Function, Input, NewValue},
};

/// The reply of a [`ConditionalChange`] whose key is still as it was read.
const STORED: Bytes = Bytes::from_static(b"stored");

/// An atomic update that stores `new` only if the key is still in the state `read`.
#[derive(Debug)]
struct ConditionalChange {
    read: WatchedState,
    is_watched: bool,
    /// The value to store. Its expiry is in hybrid time.
    new: NewValue,
    keeps_expiry: bool,
}

impl Function for ConditionalChange {
    fn apply(&self, input: &Input<'_>) -> Effect {
        let has_value = input.value.is_some();
        // If the key is not watched, two differences from the read are no conflict: the value has expired, or the
        // absent key was created and deleted again.
        let is_equivalent =
            !has_value && (!self.read.has_value || input.newest == self.read.newest);
        // The owners that were read had evicted the value, but another owner still has it. The transaction replaces it.
        let was_evicted =
            !self.read.has_value && input.newest.is_some() && input.newest <= self.read.newest;
        if !(self.read.holds(input.newest, has_value)
            || was_evicted
            || is_equivalent && !self.is_watched)
        {
            return Effect {
                new: None,
                reply: Bytes::new(),
            };
        }
        let kept = input.expires_at.filter(|_| self.keeps_expiry);
        let new = NewValue {
            value: self.new.value.clone(),
            expires_at: kept.or(self.new.expires_at),
        };
        Effect {
            new: Some(new),
            reply: STORED,
        }
    }

    /// [`Leases::update`] never forwards the change to another node, so it needs no encoding.
    fn encode(&self) -> Bytes {
        Bytes::new()
    }

    fn payload_bytes(&self) -> usize {
        self.new.value.as_ref().map_or(0, crate::store::Value::size)
    }
}

impl Requests {
    /// Stores the changes of `keys`. `shrinking` has the keys whose values become shorter.
    pub(super) async fn commit_per_key(
        &self,
        transaction: &Transaction,
        (keys, shrinking): (Vec<TransactionKey>, HashSet<Key>),
        leases: &Leases<'_>,
    ) -> Result<(), Unfinished> {
        let watched: HashSet<&Key> = transaction.watched.iter().map(|it| &it.key).collect();
        let changes = keys.into_iter().filter_map(
            |TransactionKey {
                 key,
                 observed,
                 change,
                 ..
             }| {
                let change = change?;
                let (value, expires_at) = change.content.unzip();
                let change = ConditionalChange {
                    read: WatchedState {
                        newest: observed.version,
                        has_value: observed.has_value,
                        verified_millis: 0,
                    },
                    is_watched: watched.contains(&key),
                    new: NewValue {
                        value,
                        expires_at: expires_at.flatten(),
                    },
                    keeps_expiry: change.keeps_expiry,
                };
                Some((key, Arc::new(change)))
            },
        );
        // These tombstones only supersede evicted values, so the transaction can start again after them.
        let (tombstones, mut changes): (Vec<_>, Vec<_>) =
            changes.partition(|(_, it)| !it.read.has_value && it.new.value.is_none());
        for some in tombstones.chunks(CONCURRENT_REQUESTS) {
            for is_stored in join_all(some.iter().map(|it| self.store(it, leases))).await {
                if !is_stored? {
                    return Err(Unfinished::Conflict);
                }
            }
        }
        // Values that shrink are stored last. If LMOVE or RENAME fails between its two changes, the moved data is then
        // in both keys instead of being lost.
        changes.sort_by_key(|(key, _)| shrinking.contains(key));
        self.store_all(&changes, leases).await?
    }

    /// Stores the first change alone, and then the others concurrently.
    ///
    /// If the first change has a conflict, nothing is stored yet, so the transaction can start again. The outer error
    /// means that the request for the first change has failed. If a later change fails or has a conflict, the inner
    /// error is `Fault::PartlyStored`.
    async fn store_all(
        &self,
        changes: &[(Key, Arc<ConditionalChange>)],
        leases: &Leases<'_>,
    ) -> Result<Result<(), Unfinished>, ApiError> {
        let Some((first, others)) = changes.split_first() else {
            return Ok(Ok(()));
        };
        if !self.store(first, leases).await? {
            return Ok(Err(Unfinished::Conflict));
        }
        for some in others.chunks(CONCURRENT_REQUESTS) {
            let outcomes = join_all(some.iter().map(|change| self.store(change, leases))).await;
            if !outcomes.iter().all(|outcome| matches!(outcome, Ok(true))) {
                return Ok(Err(Unfinished::Fault(Fault::PartlyStored)));
            }
        }
        Ok(Ok(()))
    }

    /// Returns whether the change was stored. It was not if the key has changed since it was read.
    async fn store(
        &self,
        (key, change): &(Key, Arc<ConditionalChange>),
        leases: &Leases<'_>,
    ) -> Result<bool, ApiError> {
        let renewed = self.with_new_deadline();
        let options = RequestOptions::quorum(renewed.arrived, renewed.deadline(Op::Update)?);
        let done = leases.update(key, Arc::clone(change) as _, options).await?;
        if let Some(tracked) = &self.route.tracked {
            tracked.note_written(key, &done);
        }
        Ok(done.updated.and_then(|updated| updated.reply) == Some(STORED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        resp::commands::entry::value_of,
        version::{Stamp, Version},
    };

    /// A key with the newest version `number`, or without a known version if it is 0.
    fn state(number: u64, has_value: bool) -> WatchedState {
        let newest = (number > 0).then(|| Version::new(Stamp::from_raw(number), 1));
        WatchedState {
            newest,
            has_value,
            verified_millis: 0,
        }
    }

    fn is_stored(read: WatchedState, present: WatchedState, is_watched: bool) -> bool {
        let value = value_of(Bytes::from_static(b"v"));
        let change = ConditionalChange {
            read,
            is_watched,
            new: NewValue {
                value: Some(value.clone()),
                expires_at: None,
            },
            keeps_expiry: false,
        };
        let input = Input {
            value: present.has_value.then_some(&value),
            expires_at: None,
            newest: present.newest,
            mark_millis: 0,
            now_millis: 0,
            limits: Default::default(),
        };
        change.apply(&input).new.is_some()
    }

    #[test]
    fn a_change_is_stored_only_if_its_key_is_as_it_was_read() {
        for (what, read, present, expected) in [
            ("unchanged", state(1, true), state(1, true), (true, true)),
            (
                "still absent",
                state(0, false),
                state(0, false),
                (true, true),
            ),
            (
                "overwritten",
                state(1, true),
                state(2, true),
                (false, false),
            ),
            ("deleted", state(1, true), state(2, false), (false, false)),
            ("created", state(0, false), state(2, true), (false, false)),
            (
                "evicted elsewhere",
                state(1, false),
                state(1, true),
                (true, true),
            ),
            ("expired", state(1, true), state(1, false), (true, false)),
            (
                "created and deleted",
                state(0, false),
                state(2, false),
                (true, false),
            ),
        ] {
            let stored = (
                is_stored(read, present, false),
                is_stored(read, present, true),
            );
            assert_eq!(stored, expected, "{what}: without and with WATCH");
        }
    }
}
