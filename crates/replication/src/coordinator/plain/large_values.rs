//! Keeps large values out of the messages of a request. `docs/internals/large-values.md` has the rules.

use std::{ops::ControlFlow, pin::pin, sync::Arc, time::Duration};

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{
        Attempt, Coordinator, PROMPT_RECORD, Placement, count_owners,
        explanation::Event,
        plain::read::Resolution,
        quorum::{Newest, WriteOutcome},
        request::{CommandResult, RequestOptions, UpdateReply},
    },
    key::Key,
    operation::{Projection, Substitute},
    patch::{Patch, delta_between},
    staging::{FetchResult, Purpose, Wanted, transfer_time},
    store::{Body, Form, Record, Value},
    tree::Tree,
    update::{StagedPart, UpdateError, UpdateOutcome, ValueLimits},
    value::FLAT_BYTES_MAX,
    version::Version,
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

impl Coordinator {
    #[must_use]
    pub const fn value_limits(&self) -> ValueLimits {
        self.updates.values
    }

    /// The options for the further attempts of a read, whose first one may have spent its time on a fetch.
    pub(super) fn after_fetch(&self, key: &Key, options: RequestOptions) -> RequestOptions {
        let held = self.staging.held(key);
        options.for_transfer(2 * held.iter().map(Record::payload_bytes).max().unwrap_or(0))
    }

    pub(in crate::coordinator) fn is_owner(&self, placement: &Placement) -> bool {
        count_owners(placement, |owner| owner == self.own) > 0
    }

    /// Returns a delta or a patch from which the other owners can compute `new` from `base`. Adds a patch to the backlog.
    /// Returns `None` if there are no other owners, if a member supports neither, or if it would be too large.
    pub(in crate::coordinator) fn patch(
        &self,
        attempt: Attempt<'_>,
        base: &Record,
        new: &Record,
    ) -> Option<Arc<Substitute>> {
        self.substitute_for((attempt.key, attempt.placement), base, new)
    }

    /// Like [`Self::patch`], without an attempt.
    pub(in crate::coordinator) fn substitute_for(
        &self,
        (key, placement): (&Key, &Placement),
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
        if old.size() <= self.updates.values.large_bytes {
            return None;
        }
        let patch = Patch::between((base.version, old), value)?;
        self.staging.remember(key, new, &patch);
        Some(Arc::new(Substitute::Patch(patch)))
    }

    /// Gives a record a higher version. For a large tree, returns an empty patch, so that owners which have fetched the
    /// tree need not fetch it again.
    pub(super) fn restamp(
        &self,
        attempt: Attempt<'_>,
        record: &mut Record,
        version: Version,
    ) -> Option<Arc<Substitute>> {
        let base = self.staging.large_tree(record).map(|_| record.clone());
        record.version = version;
        self.patch(attempt, &base?, record)
    }

    /// A reference for the write-back of a large tree, which most owners have or can construct.
    pub(super) fn own_reference(&self, record: &Record) -> Option<Arc<Substitute>> {
        let is_large = record.value()?.tree()?.bytes() > self.updates.values.large_bytes;
        is_large.then(|| Arc::new(Substitute::Reference(self.own)))
    }

    /// Writes a new tree to this node's log before the store takes it, so that the shard stays available meanwhile.
    pub(super) async fn log_ahead(
        &self,
        attempt: Attempt<'_>,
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

    /// Fetches the record that the owner at `holder` has offered. If that owner fails before the deadline, returns `None`,
    /// so that the caller asks the owners again. Later, it fetches the same version from another owner.
    pub(in crate::coordinator) async fn fetch_offered(
        &self,
        attempt: Attempt<'_>,
        holder: u8,
        version: Version,
    ) -> Option<Record> {
        let owners = attempt.placement.configuration.owners();
        let first = owners.get(usize::from(holder))?.node_id;
        let RequestOptions {
            arrived, deadline, ..
        } = attempt.options;
        let wanted_from = |source| Wanted {
            key: attempt.key.clone(),
            version,
            source,
            purpose: match self.is_owner(attempt.placement) {
                true => Purpose::Write,
                false => Purpose::Read,
            },
        };
        tokio::select! {
            biased;
            result = self.obtain_until(wanted_from(first), deadline) => if let Ok(record) = result? {
                return Some(record);
            },
            () = self.await_failure(first, true), if first != self.own => {}
        }
        if self.clock.monotonic() < deadline {
            return None;
        }
        let others =
            (owners.iter().map(|it| it.node_id)).filter(|it| ![first, self.own].contains(it));
        // Each is tried twice, because a try can join the running fetch from the failed source.
        for source in others.clone().chain(others).chain([first]) {
            let until = self.clock.monotonic() + deadline.saturating_sub(arrived);
            if let Ok(record) = self.obtain_until(wanted_from(source), until).await? {
                return Some(record);
            }
        }
        None
    }

    /// Waits for a fetch until the deadline, and then for as long as its size justifies. Returns `None` after that time.
    async fn obtain_until(&self, wanted: Wanted, deadline: Monotonic) -> Option<FetchResult> {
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

    /// Completes a read that needs no value, but only the reply of its function or the version, without fetching a large
    /// value. Otherwise continues with what the owner of the newest version has answered.
    ///
    /// `is_due` tells whether a version must be written back. The owners then get a reference to its holder.
    pub(super) async fn resolve_at_holder(
        &self,
        (attempt, projection): (Attempt<'_>, Projection),
        mut newest: Newest,
        is_due: impl Fn(Version) -> bool,
        done: &CommandResult,
    ) -> ControlFlow<Resolution, Newest> {
        if let Newest::Value {
            version,
            record: None,
            holder,
            is_large: false,
            ..
        } = newest
        {
            match self.query_holder(attempt, holder, PROMPT_RECORD).await {
                Some(answer @ Newest::Value { .. }) if answer.version() >= Some(version) => {
                    newest = answer
                }
                _ => return ControlFlow::Break(Resolution::Retry),
            }
        }
        let owners = attempt.placement.configuration.owners();
        let (version, source, reply) = match &newest {
            Newest::Value {
                version,
                record: None,
                holder,
                function_reply,
                ..
            } if function_reply.is_some() || projection == Projection::Version => (
                *version,
                owners.get(usize::from(*holder)),
                function_reply.as_deref().cloned(),
            ),
            _ => return ControlFlow::Continue(newest),
        };
        if is_due(version) {
            let Some(source) = source.map(|it| it.node_id).filter(|it| *it != self.own) else {
                return ControlFlow::Continue(newest);
            };
            attempt.recorder.note(Event::WriteBack);
            match self.write_back_from(attempt, version, source).await {
                Some(WriteOutcome::Acknowledged) => {}
                Some(WriteOutcome::Reconfigured) => {
                    return ControlFlow::Break(Resolution::Reconfigured);
                }
                Some(WriteOutcome::Superseded { .. }) => {
                    return ControlFlow::Break(Resolution::Superseded);
                }
                // The quorum may need this node, which does not repeat a write to itself.
                Some(WriteOutcome::Open | WriteOutcome::Hopeless) | None => {
                    return ControlFlow::Continue(newest);
                }
            }
        }
        let updated = reply.map(|reply| UpdateReply {
            reply: Some(reply),
            ..UpdateReply::default()
        });
        ControlFlow::Break(Resolution::Answer(CommandResult {
            found: true,
            version: Some(version),
            degraded: done.degraded,
            updated: updated.map(Box::new),
            ..CommandResult::default()
        }))
    }

    async fn write_back_from(
        &self,
        attempt: Attempt<'_>,
        version: Version,
        source: NodeId,
    ) -> Option<WriteOutcome> {
        let reference = Arc::new(Substitute::Reference(source));
        let attempt = Attempt {
            substitute: Some(&reference),
            ..attempt
        };
        let record = Record {
            version,
            expires_at: None,
            body: Body::Value(Value::EMPTY),
        };
        let mut owners = attempt.placement.configuration.owners().iter();
        let third = owners.find(|it| ![self.own, source].contains(&it.node_id));
        match third.filter(|_| self.is_owner(attempt.placement)) {
            // Without the third owner, the quorum needs this node, which must fetch the value first.
            Some(third) => tokio::select! {
                biased;
                outcome = self.write_back(attempt, &record) => outcome,
                () = self.await_failure(third.node_id, true) => None,
            },
            None => self.write_back(attempt, &record).await,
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
        (key, source, deadline): (&Key, NodeId, Monotonic),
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
