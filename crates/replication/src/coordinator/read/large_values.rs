//! Reads of large values: answers without the value where possible, and otherwise fetches it from an owner.

use std::{ops::ControlFlow, sync::Arc};

use shard_cache_membership::identity::NodeId;

use crate::{
    coordinator::{
        context::RequestAttempt,
        explanation::Event,
        quorum::{Newest, WriteOutcome},
        read::{ReadCoordinator, Resolution},
        request::{CommandResult, PROMPT_RECORD, RequestOptions, UpdateReply},
    },
    key::Key,
    operation::{Projection, Substitute},
    staging::{Purpose, Wanted},
    store::{Body, Record, Value},
    version::Version,
};

impl ReadCoordinator {
    /// The options for the further attempts of a read, whose first one may have spent its time on a fetch.
    pub(super) fn after_fetch(&self, key: &Key, options: RequestOptions) -> RequestOptions {
        let held = self.context.staging.held(key);
        options.for_transfer(2 * held.iter().map(Record::payload_bytes).max().unwrap_or(0))
    }

    /// Fetches the record that the owner at `holder` has offered. If that owner fails before the deadline, returns `None`,
    /// so that the caller asks the owners again. Later, it fetches the same version from another owner.
    pub(in crate::coordinator) async fn fetch_offered(
        &self,
        attempt: RequestAttempt<'_>,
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
            purpose: match self.context.is_owner(attempt.placement) {
                true => Purpose::Write,
                false => Purpose::Read,
            },
        };
        tokio::select! {
            biased;
            result = self.context.obtain_until(wanted_from(first), deadline) => if let Ok(record) = result? {
                return Some(record);
            },
            () = self.context.await_failure(first, true), if first != self.context.own => {}
        }
        if self.context.clock.monotonic() < deadline {
            return None;
        }
        let others = (owners.iter().map(|it| it.node_id))
            .filter(|it| ![first, self.context.own].contains(it));
        // Each is tried twice, because a try can join the running fetch from the failed source.
        for source in others.clone().chain(others).chain([first]) {
            let until = self.context.clock.monotonic() + deadline.saturating_sub(arrived);
            if let Ok(record) = self
                .context
                .obtain_until(wanted_from(source), until)
                .await?
            {
                return Some(record);
            }
        }
        None
    }

    /// Completes a read that needs no value, but only the reply of its function or the version, without fetching a large
    /// value. Otherwise continues with what the owner of the newest version has answered.
    ///
    /// `is_due` tells whether a version must be written back. The owners then get a reference to its holder.
    pub(super) async fn resolve_at_holder(
        &self,
        attempt: RequestAttempt<'_>,
        projection: Projection,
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
            let Some(source) = source
                .map(|it| it.node_id)
                .filter(|it| *it != self.context.own)
            else {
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
            found: !newest.is_hidden(),
            needs_tombstone: newest.is_hidden(),
            version: Some(version),
            degraded: done.degraded,
            updated: updated.map(Box::new),
            ..CommandResult::default()
        }))
    }

    async fn write_back_from(
        &self,
        attempt: RequestAttempt<'_>,
        version: Version,
        source: NodeId,
    ) -> Option<WriteOutcome> {
        let reference = Arc::new(Substitute::Reference(source));
        let attempt = RequestAttempt {
            substitute: Some(&reference),
            ..attempt
        };
        let record = Record {
            version,
            expires_at: None,
            body: Body::Value(Value::EMPTY),
        };
        let mut owners = attempt.placement.configuration.owners().iter();
        let third = owners.find(|it| ![self.context.own, source].contains(&it.node_id));
        match third.filter(|_| self.context.is_owner(attempt.placement)) {
            // Without the third owner, the quorum needs this node, which must fetch the value first.
            Some(third) => tokio::select! {
                biased;
                outcome = self.context.write_back(attempt, &record) => outcome,
                () = self.context.await_failure(third.node_id, true) => None,
            },
            None => self.context.write_back(attempt, &record).await,
        }
    }
}
