//! Keeps large values out of the messages of a request. `docs/internals/large-values.md` has the rules.

use std::{pin::pin, sync::Arc, time::Duration};

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{
        context::{CoordinatorContext, RequestAttempt},
        placement::Placement,
        request::RequestOptions,
    },
    key::Key,
    operation::Substitute,
    patch::{Patch, delta_between},
    staging::{FetchResult, Purpose, Wanted, transfer_time},
    store::{Body, Form, Record, Value},
    tree::Tree,
    update::{StagedPart, UpdateError, UpdateOutcome},
    value::FLAT_BYTES_MAX,
    wal::LoggedTree,
};

impl RequestOptions {
    /// The options for a request that has to transfer this many bytes.
    pub(in crate::coordinator) fn for_transfer(self, bytes: usize) -> Self {
        match bytes {
            ..=FLAT_BYTES_MAX => self,
            _ => Self {
                deadline: self.deadline + transfer_time(bytes),
                ..self
            },
        }
    }
}

impl CoordinatorContext {
    /// Returns a delta or a patch from which the other owners can compute `new` from `base`. Adds a patch to the backlog.
    /// Returns `None` if there are no other owners, if a member supports neither, or if it would be too large.
    pub(in crate::coordinator) fn patch(
        &self,
        attempt: RequestAttempt<'_>,
        base: &Record,
        new: &Record,
    ) -> Option<Arc<Substitute>> {
        self.substitute_for(attempt.key, attempt.placement, base, new)
    }

    /// Like [`Self::patch`], without an attempt.
    pub(in crate::coordinator) fn substitute_for(
        &self,
        key: &Key,
        placement: &Placement,
        base: &Record,
        new: &Record,
    ) -> Option<Arc<Substitute>> {
        let (old, value) = (base.value()?, new.value()?);
        if placement.configuration.single_owner() == Some(self.own) {
            return None;
        }
        if let Some(changes) = delta_between(old, value) {
            return Some(Arc::new(Substitute::Delta(Patch {
                base: base.version,
                changes,
            })));
        }
        if old.size() <= self.value_limits.large_bytes {
            return None;
        }
        let patch = Patch::between((base.version, old), value)?;
        self.staging.remember(key, new, &patch);
        Some(Arc::new(Substitute::Patch(patch)))
    }

    /// A reference for the write-back of a large tree, which most owners have or can construct.
    pub(in crate::coordinator) fn own_reference(&self, record: &Record) -> Option<Arc<Substitute>> {
        let is_large = record.value()?.tree()?.bytes() > self.value_limits.large_bytes;
        is_large.then(|| Arc::new(Substitute::Reference(self.own)))
    }

    /// Writes a new tree to this node's log before the store takes it, so that the shard stays available meanwhile.
    pub(super) async fn log_ahead(
        &self,
        attempt: RequestAttempt<'_>,
        tree: &Tree,
    ) -> Option<Arc<LoggedTree>> {
        let held = self.store.held_value(attempt.key, None);
        let held = held.as_ref().and_then(Record::value).and_then(Value::tree);
        let is_similar = held.is_some_and(|held| tree.difference(held, FLAT_BYTES_MAX).is_some());
        match self.is_owner(attempt.placement) && !is_similar {
            true => self.wal.log_tree(attempt.key, tree, Duration::ZERO).await,
            false => None,
        }
    }

    /// Waits for a fetch until the deadline, and then for as long as its size justifies. Returns `None` after that time.
    pub(in crate::coordinator) async fn obtain_until(
        &self,
        wanted: Wanted,
        deadline: Monotonic,
    ) -> Option<FetchResult> {
        let key = wanted.key.clone();
        let mut timeout = pin!(async {
            self.clock
                .sleep(deadline.saturating_sub(self.clock.monotonic()))
                .await;
            self.clock
                .sleep(transfer_time(self.staging.fetch_size(&key)))
                .await;
        });
        tokio::select! {
            biased;
            result = self.staging.obtain(wanted) => Some(result),
            () = &mut timeout => None,
        }
    }

    /// Stages a part of the outcome of a forwarded update if it is too large for a message.
    pub(in crate::coordinator) fn stage_large_part(&self, key: &Key, outcome: &mut UpdateOutcome) {
        if outcome.payload_bytes() <= self.staging.limits.inline_bytes_max {
            return;
        }
        // No record has this version.
        let version = self.next_version();
        let (value, part) = match (outcome.before.take(), outcome.reply.take()) {
            (Some(before), _) => (before, StagedPart::Before(version)),
            (None, reply) => (
                Value::string(reply.unwrap_or_default(), Form::Bytes),
                StagedPart::Reply(version),
            ),
        };
        let (expires_at, body) = (None, Body::Value(value));
        self.staging.offer(
            key,
            &Record {
                version,
                expires_at,
                body,
            },
        );
        outcome.staged = Some(part);
    }

    /// Fetches the part of an outcome that `source` has staged.
    ///
    /// # Errors
    /// The client cannot learn the outcome, although the update was applied.
    pub(in crate::coordinator) async fn fetch_staged_part(
        &self,
        key: &Key,
        source: NodeId,
        deadline: Monotonic,
        outcome: &mut UpdateOutcome,
    ) -> Result<(), UpdateError> {
        let Some(part @ (StagedPart::Before(version) | StagedPart::Reply(version))) =
            outcome.staged.take()
        else {
            return Ok(());
        };
        let wanted = Wanted {
            key: key.clone(),
            version,
            source,
            purpose: Purpose::Read,
        };
        let fetched = self.obtain_until(wanted, deadline).await;
        let (record, stored) = (fetched.and_then(Result::ok), outcome.stored);
        let value = record.as_ref().and_then(Record::value);
        let value = value.ok_or(UpdateError::Unknown {
            stored,
            needed: stored,
        })?;
        match part {
            StagedPart::Before(_) => outcome.before = Some(value.clone()),
            StagedPart::Reply(_) => outcome.reply = Some(value.slice(0..usize::MAX)),
        }
        Ok(())
    }
}
