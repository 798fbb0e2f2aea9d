//! Counts operations and their answers in `replica_requests_total`. Each key of a batch of reads counts as a request.

use crate::{
    operation::{Failure, Kind, Operation, OperationReply, ReadReply, WriteReply},
    telemetry::{PeerRequests, ReplicaOp, ReplicaOutcome},
};

/// What the metric needs to know of an operation after it was sent.
#[derive(Clone, Copy)]
pub(super) struct Label {
    op: ReplicaOp,
    requests: u8,
}

impl Label {
    pub(super) const fn of(operation: &Operation) -> Self {
        let op = match operation.kind {
            Kind::Read { .. } | Kind::Reads { .. } | Kind::NoteQuery(_) => ReplicaOp::Read,
            Kind::Write { .. } | Kind::Transaction(_) => ReplicaOp::Write,
            Kind::Updates(_) | Kind::UpdateResults(_) | Kind::Sequence(_) => ReplicaOp::Updates,
            Kind::Permit(_) => ReplicaOp::Permit,
        };
        let requests = operation.kind.requests() as u8;
        Self { op, requests }
    }

    pub(super) const fn requests(self) -> usize {
        self.requests as usize
    }

    pub(super) fn count_unreachable(self, metrics: &PeerRequests) {
        self.count(&OperationReply::Failed(Failure::Broken), metrics);
    }

    #[inline]
    pub(super) fn count(self, reply: &OperationReply, metrics: &PeerRequests) {
        let counter = |outcome| metrics.ended.get((self.op, outcome));
        let outcome = match reply {
            OperationReply::Reads(replies) => {
                let outcomes = replies.iter().map(outcome_of_read);
                let others = outcomes.filter(|it| *it != ReplicaOutcome::Ok);
                let others = others.inspect(|it| _ = counter(*it).inc()).count();
                counter(ReplicaOutcome::Ok).inc_by((replies.len() - others) as u64);
                return;
            }
            OperationReply::Read(reply) => outcome_of_read(reply),
            OperationReply::Write(WriteReply::Stored { .. })
            | OperationReply::Promised(..)
            | OperationReply::Accepted
            | OperationReply::Permit(_)
            | OperationReply::UpdateResults(_) => ReplicaOutcome::Ok,
            OperationReply::Write(WriteReply::Newer { .. } | WriteReply::Promised { .. }) => {
                ReplicaOutcome::Newer
            }
            OperationReply::Write(WriteReply::Failed(failure))
            | OperationReply::Failed(failure) => outcome_of_failure(*failure),
        };
        counter(outcome).inc_by(self.requests.into());
    }
}

const fn outcome_of_read(reply: &ReadReply) -> ReplicaOutcome {
    match reply {
        ReadReply::Miss { .. } | ReadReply::Holds { .. } => ReplicaOutcome::Ok,
        ReadReply::Newer(_) => ReplicaOutcome::Newer,
        ReadReply::Failed(failure) => outcome_of_failure(*failure),
    }
}

const fn outcome_of_failure(failure: Failure) -> ReplicaOutcome {
    match failure {
        Failure::WrongConfig => ReplicaOutcome::WrongConfig,
        Failure::Drift | Failure::Ahead => ReplicaOutcome::Drift,
        Failure::Shed | Failure::OutOfMemory | Failure::LogFailed => ReplicaOutcome::Shed,
        Failure::NoBase => ReplicaOutcome::NoBase,
        Failure::Leased => ReplicaOutcome::Leased,
        Failure::Expired => ReplicaOutcome::Expired,
        Failure::NotFull | Failure::Unsettled => ReplicaOutcome::Unsettled,
        Failure::NotSent | Failure::Broken => ReplicaOutcome::Unreachable,
    }
}
