//! Stores the changes of a transaction one by one, while a member runs a release without intents. Each change is an atomic
//! update that checks whether its key is still as it was read.

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;

use super::leases::Leases;
use crate::{
    coordinator::{CommandResult, RequestError, RequestOptions, transaction::TransactionKey},
    key::Key,
    update::{Effect, Function, Input, NewValue},
    version::Version,
};

/// Maximum number of changes that are stored concurrently.
const CONCURRENT_CHANGES: usize = 64;
/// The reply of a [`ConditionalChange`] whose key is still as it was read.
const STORED: Bytes = Bytes::from_static(b"stored");

/// The changes of a transaction.
pub struct PerKeyCommit<'a> {
    pub keys: Vec<TransactionKey>,
    pub watched: HashSet<&'a Key>,
    /// The keys whose values become shorter.
    pub shrinking: HashSet<Key>,
    /// The timeout of each change.
    pub timeout: Duration,
    /// Is called with the result of each change.
    pub on_result: &'a (dyn Fn(&Key, &CommandResult) + Sync),
}

/// Why not all changes were stored.
#[derive(Debug)]
pub enum NotStored {
    /// Another client has changed a key. No change that a client could see was stored.
    Conflict,
    /// The first change has failed.
    Failed(RequestError),
    /// A later change has failed or has had a conflict.
    Partly,
}

/// A key as the transaction has read it.
#[derive(Clone, Copy, Debug)]
struct KeyState {
    newest: Option<Version>,
    has_value: bool,
}

/// An atomic update that stores `new` only if the key is still in the state `read`.
#[derive(Debug)]
struct ConditionalChange {
    read: KeyState,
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
        let is_unchanged = input.newest <= self.read.newest && has_value == self.read.has_value;
        if !(is_unchanged || was_evicted || is_equivalent && !self.is_watched) {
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

impl Leases<'_> {
    /// Stores the changes of a transaction.
    ///
    /// # Errors
    /// [`NotStored`]
    pub async fn commit(&self, mut commit: PerKeyCommit<'_>) -> Result<(), NotStored> {
        let (keys, commit) = (std::mem::take(&mut commit.keys), &commit);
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
                    read: KeyState {
                        newest: observed.version,
                        has_value: observed.has_value,
                    },
                    is_watched: commit.watched.contains(&key),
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
        for some in tombstones.chunks(CONCURRENT_CHANGES) {
            for is_stored in join_all(some.iter().map(|it| self.store(it, commit))).await {
                if !is_stored.map_err(NotStored::Failed)? {
                    return Err(NotStored::Conflict);
                }
            }
        }
        // Values that shrink are stored last. If LMOVE or RENAME fails between its two changes, the moved data is then
        // in both keys instead of being lost.
        changes.sort_by_key(|(key, _)| commit.shrinking.contains(key));
        let Some((first, others)) = changes.split_first() else {
            return Ok(());
        };
        // If the first change has a conflict, nothing is stored yet, so the transaction can start again.
        if !self.store(first, commit).await.map_err(NotStored::Failed)? {
            return Err(NotStored::Conflict);
        }
        for some in others.chunks(CONCURRENT_CHANGES) {
            let outcomes = join_all(some.iter().map(|change| self.store(change, commit))).await;
            if !outcomes.iter().all(|outcome| matches!(outcome, Ok(true))) {
                return Err(NotStored::Partly);
            }
        }
        Ok(())
    }

    /// Returns whether the change was stored. It was not if the key has changed since it was read.
    async fn store(
        &self,
        (key, change): &(Key, Arc<ConditionalChange>),
        commit: &PerKeyCommit<'_>,
    ) -> Result<bool, RequestError> {
        let now = self.coordinator.clock.monotonic();
        let options = RequestOptions::quorum(now, now + commit.timeout);
        let done = self.update(key, Arc::clone(change) as _, options).await?;
        (commit.on_result)(key, &done);
        Ok(done.updated.and_then(|updated| updated.reply) == Some(STORED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        store::{Form, Value},
        version::Stamp,
    };

    /// A key with the newest version `number`, or without a known version if it is 0.
    fn state(number: u64, has_value: bool) -> KeyState {
        let newest = (number > 0).then(|| Version::new(Stamp::from_raw(number), 1));
        KeyState { newest, has_value }
    }

    fn is_stored(read: KeyState, present: KeyState, is_watched: bool) -> bool {
        let value = Value::Flat {
            bytes: Bytes::from_static(b"v"),
            form: Form::Text,
        };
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
