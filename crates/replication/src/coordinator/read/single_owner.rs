//! Reads of keys that only this node owns. They need no exchange.

use crate::{
    clock::Now,
    coordinator::{
        context::recorder::Recorder,
        exchange::pending::Token,
        quorum::QuorumRule,
        read::ReadCoordinator,
        request::{CommandResult, RequestOptions},
    },
    key::{Key, Slot},
    operation::{Kind, Operation, Projection, ReadReply, RecordReply},
    ring::slot::{SlotConfiguration, Vote},
};

/// A slot with this node as its only owner, and the time of the request.
#[derive(Clone, Copy)]
pub(in crate::coordinator) struct SingleOwnerSlot {
    slot: Slot,
    configuration: SlotConfiguration,
    now: Now,
}

impl ReadCoordinator {
    /// Reads a key. Returns `None` if the read needs the general path.
    pub(in crate::coordinator) fn read_at(
        &self,
        local: SingleOwnerSlot,
        key: &Key,
        projection: Projection,
        options: RequestOptions,
    ) -> Option<CommandResult> {
        match self.lookup_at(local, key, projection, options)? {
            ReadReply::Holds {
                held: RecordReply::Whole(record),
                vote,
            } if is_complete(vote) => {
                let version = Some(record.version);
                let hit = self.context.hit(record, local.now.wall_millis);
                let mut done = CommandResult {
                    found: hit.is_some(),
                    hit,
                    version,
                    ..CommandResult::default()
                };
                done.open_envelope();
                Some(done)
            }
            ReadReply::Holds {
                held: RecordReply::Version(version),
                vote,
            } if is_complete(vote) => Some(CommandResult {
                found: true,
                version: Some(version),
                ..CommandResult::default()
            }),
            ReadReply::Miss { absence, vote, .. } if is_complete(vote) => Some(CommandResult {
                version: absence.known(),
                mark_millis: absence.mark().map_or(0, |it| it.stamp.millis()),
                ..CommandResult::default()
            }),
            _ => None,
        }
    }

    /// The slot of a key that only this node owns. Returns `None` if the key has other owners, or if the request is
    /// sampled or explained.
    pub(super) fn single_owner_slot(
        &self,
        key: &Key,
        recorder: &Recorder<'_>,
    ) -> Option<SingleOwnerSlot> {
        if recorder.is_on() {
            return None;
        }
        self.single_owner_slot_at(key, || self.context.clock.now())
    }

    /// The slot of a key that only this node owns. Returns `None` if the key has other owners or a fence, and then
    /// does not read the clocks.
    pub(in crate::coordinator) fn single_owner_slot_at(
        &self,
        key: &Key,
        now: impl FnOnce() -> Now,
    ) -> Option<SingleOwnerSlot> {
        let (slot, configuration) = self
            .context
            .map
            .snapshot
            .of_single_owner(key, self.context.own)?;
        (!self.context.fences.has(key)).then(|| SingleOwnerSlot {
            slot,
            configuration,
            now: now(),
        })
    }

    fn lookup_at(
        &self,
        local: SingleOwnerSlot,
        key: &Key,
        projection: Projection,
        options: RequestOptions,
    ) -> Option<ReadReply> {
        let kind = Kind::Read {
            key: key.clone(),
            projection: projection.for_local_copy(),
            is_explained: false,
            is_peek: options.detail.is_peek(),
            avoids_transactions: false,
            accepts_local: false,
            ballot: None,
            wants_receipts: false,
            function: None,
            lease: None,
        };
        let operation = Operation {
            token: Token::NONE.raw(),
            slot: local.slot,
            configuration: local.configuration,
            deadline: options.deadline,
            trace: None,
            kind,
        };
        let reply = self.context.transport.execute_own(&operation, local.now)?;
        let reply = self
            .context
            .in_flight
            .check_drift(reply, || local.now.wall_millis);
        Some(reply.into_read())
    }
}

fn is_complete(vote: Vote) -> bool {
    QuorumRule::FullOwner.is_met([vote].into_iter())
}
