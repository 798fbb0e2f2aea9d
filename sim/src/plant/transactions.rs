//! Planted bugs in transactions. Each is a mistake of a coordinator. The owners have the same effect by changing the
//! operations on one link, and their replies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Buf as _, Bytes};
use shard_cache_node::{
    intent::{Decision, Intent, Outcome as Decided, ReplyRecord, TransactionId},
    key::{Database, Slot},
    peer::PeerParts,
    store::{Form, Record, Value},
    transport::wire,
    version::{Stamp, Version},
};
use shard_cache_proto::peer::{self, operation::Kind, reply::Outcome};

use super::{
    PlantedBug,
    replies::{answer_read, claim_stored, look_up},
};

/// What an owner remembers of the operations on one link.
#[derive(Default)]
pub(crate) struct LinkMemory {
    /// The record with which to answer the next read of each key. `None` is a miss.
    answers: BTreeMap<Bytes, Option<peer::Record>>,
    /// The keys whose next write resolves an intent.
    resolving: BTreeSet<Bytes>,
    /// The reply records whose last proposal has changed no other key.
    only_changes: BTreeSet<Bytes>,
}

/// An operation on a key as the peer has sent it, and what the owner held before.
struct Received {
    sender: u64,
    key: Bytes,
    kind: Kind,
    held: Option<Record>,
}

impl Received {
    /// Whether the sender has created the decision record. `None` for other keys.
    fn is_from_creator(&self) -> Option<bool> {
        let mut name = self.key.strip_prefix(&*Database::of_decision(&[]))?;
        let stamp = Stamp::from_raw(name.try_get_u64_le().ok()?);
        let own = TransactionId::of_new_record(Version::new(stamp, self.sender));
        Some(*own.decision_key().bytes() == self.key)
    }

    fn intent(&self) -> Option<Intent<'_>> {
        Intent::of(self.held.as_ref()?.value()?)
    }

    fn is_own_intent(&self) -> bool {
        self.intent()
            .is_some_and(|it| it.id.creator() == self.sender)
    }

    /// The stored decision record with a changed decision.
    fn with_decision(&self, change: impl FnOnce(Decision) -> Option<Decision>) -> Option<Record> {
        let held = self.held.as_ref()?;
        let decision = change(Decision::decode(held.value()?)?)?;
        Some(Record::of_content(
            held.version,
            Some((decision.encode(), held.expires_at)),
        ))
    }
}

impl LinkMemory {
    /// Executes a batch of operations with the bug. Appends the replies to `ready`.
    pub(crate) fn handle_batch(
        &mut self,
        plant: PlantedBug,
        parts: &PeerParts,
        mut batch: peer::Batch,
        ready: &mut VecDeque<peer::ReplyBatch>,
    ) {
        let mut all = BTreeMap::new();
        for operation in &mut batch.operations {
            change_transaction(plant, operation);
            if plant == PlantedBug::RepliesNotStored {
                self.drop_replies(operation);
            }
            let key = match &operation.kind {
                Some(Kind::Read(read) | Kind::Lock(read)) => read.key.clone(),
                Some(Kind::Write(write) | Kind::LargeWrite(write) | Kind::BasedWrite(write)) => {
                    write.key.clone()
                }
                _ => continue,
            };
            let (Some(kind), Ok(slot)) =
                (&mut operation.kind, u16::try_from(operation.slot).map(Slot))
            else {
                continue;
            };
            let received = Received {
                sender: batch.sender,
                held: look_up(parts, slot, &key),
                key,
                kind: kind.clone(),
            };
            self.change_operation(plant, &received, kind);
            all.insert(operation.token, received);
        }
        parts.handle_batch(batch, ready);
        for reply in ready.iter_mut().flat_map(|batch| &mut batch.replies) {
            let Some(received) = all.remove(&reply.token) else {
                continue;
            };
            match &received.kind {
                Kind::Read(read) if received.is_from_creator().is_some() => {
                    change_decision(plant, &received, read, reply);
                }
                Kind::Read(read) | Kind::Lock(read) => {
                    self.change_read(plant, &received, read, reply)
                }
                Kind::Write(write) | Kind::LargeWrite(write) | Kind::BasedWrite(write) => {
                    self.change_write(plant, &received, write, reply);
                }
                _ => {}
            }
        }
    }

    /// Removes the replies from the reply records of a group that changes no other key.
    fn drop_replies(&mut self, operation: &mut peer::Operation) {
        let mut records = Vec::new();
        match &mut operation.kind {
            Some(Kind::TransactionProposal(proposal)) => {
                let cancels_out = |it: &peer::transaction_proposal::Key| {
                    let had_value =
                        (it.base).is_some_and(|it| it.kind() == peer::base::Kind::Value);
                    let kind = it.record.as_ref().map(peer::Record::kind);
                    !had_value && kind == Some(peer::record::Kind::Tombstone)
                };
                let changed = proposal.keys.iter_mut().filter(|it| !cancels_out(it));
                records.extend(changed.filter_map(|it| Some((&it.key, it.record.as_mut()?))));
                if records.iter().all(|it| Database::is_decision(it.0)) {
                    (self.only_changes).extend(records.iter().map(|it| it.0.clone()));
                } else {
                    (self.only_changes).retain(|key| records.iter().all(|it| it.0 != key));
                }
            }
            Some(Kind::Write(write)) => {
                records.extend(write.record.as_mut().map(|it| (&write.key, it)));
            }
            _ => {}
        }
        for (key, record) in records {
            let (bytes, form) = (record.value.clone(), Form::Bytes);
            if self.only_changes.contains(key)
                && record.kind() == peer::record::Kind::Bytes
                && let Some(mut stored) = ReplyRecord::decode(&Value::of_flat(bytes, form))
            {
                stored.replies = None;
                record.value = stored.encode().flat().cloned().unwrap_or_default();
            }
        }
    }

    fn change_operation(&mut self, plant: PlantedBug, received: &Received, kind: &mut Kind) {
        let is_abort =
            plant == PlantedBug::RollbackUndecided && received.is_from_creator() == Some(false);
        match kind {
            Kind::Read(read) if is_abort => read.ballot = None,
            Kind::Write(write) | Kind::BasedWrite(write) if is_abort => {
                let key = write.key.clone();
                *kind = Kind::Read(peer::Read {
                    key,
                    ..peer::Read::default()
                });
            }
            Kind::Write(peer::Write {
                record: Some(record),
                update: true,
                ..
            }) if plant == PlantedBug::ResolveUnconditional
                && self.resolving.remove(&received.key) =>
            {
                let above = received
                    .held
                    .as_ref()
                    .map_or(0, |it| it.version.stamp.raw() + 1);
                record.stamp = record.stamp.max(above);
            }
            Kind::Write(peer::Write {
                record: Some(record),
                update: true,
                ..
            }) if plant == PlantedBug::DecisionLostWithCoordinator
                && received.intent().is_some()
                && !received.is_own_intent()
                && record.kind() != peer::record::Kind::Tree =>
            {
                record.set_kind(peer::record::Kind::Tombstone);
                record.value.clear();
            }
            _ => {}
        }
    }

    fn change_read(
        &mut self,
        plant: PlantedBug,
        received: &Received,
        read: &peer::Read,
        reply: &mut peer::Reply,
    ) {
        let (key, is_prepare) = (&received.key, read.ballot.is_some());
        let is_answer = matches!(reply.outcome(), Outcome::Ok | Outcome::Miss);
        let is_plain = !is_prepare && read.lease_holder.is_none();
        let (is_first, is_second) = match plant {
            PlantedBug::ReadsValidatedEarly => {
                (!is_plain && !read.releases_lease, read.releases_lease)
            }

            PlantedBug::NoRestart => (false, true),
            _ => (false, false),
        };
        if is_first && is_answer {
            let record = reply
                .record
                .clone()
                .map(|it| with_outcome(it, reply.outcome()));
            self.answers.insert(key.clone(), record);
        } else if is_second && let Some(record) = self.answers.remove(key) {
            if is_answer || !is_prepare {
                answer_with(reply, record, read.version_only);
            }
            return;
        }
        let is_refused = matches!(reply.outcome(), Outcome::Unsettled | Outcome::Leased);
        match (plant, received.intent(), &received.held) {
            (PlantedBug::LockIgnored, None, held) if !is_prepare && is_refused => {
                answer_read(reply, held.clone(), read.version_only)
            }
            (PlantedBug::LockTakenOver, None, held)
                if matches!(received.kind, Kind::Lock(_)) && is_refused =>
            {
                answer_read(reply, held.clone(), read.version_only)
            }
            (PlantedBug::PendingIntentRead, Some(intent), Some(held)) if is_plain => {
                let old = Record::of_content(held.version, intent.resolved(Decided::Aborted));
                answer_read(reply, Some(old), read.version_only);
            }
            (PlantedBug::NoRestart, Some(_), _)
                if is_prepare && is_answer && !received.is_own_intent() =>
            {
                self.resolving.insert(key.clone());
            }
            (PlantedBug::ResolveUnconditional, ..) if is_prepare && received.is_own_intent() => {
                self.resolving.insert(key.clone());
            }
            (PlantedBug::NoRestart | PlantedBug::ResolveUnconditional, ..) if is_prepare => {
                self.resolving.remove(key);
            }
            _ => {}
        }
    }

    fn change_write(
        &mut self,
        plant: PlantedBug,
        received: &Received,
        write: &peer::Write,
        reply: &mut peer::Reply,
    ) {
        let key = &received.key;
        let is_refused = matches!(reply.outcome(), Outcome::Newer | Outcome::Promised);
        match plant {
            PlantedBug::RollbackUndecided if received.is_from_creator() == Some(false) => {
                claim_stored(reply)
            }
            PlantedBug::IntentSuperseded if is_refused && is_intent(write) => claim_stored(reply),
            PlantedBug::NoRestart if write.update && self.resolving.remove(key) && is_refused => {
                self.answers.insert(key.clone(), write.record.clone());
                claim_stored(reply);
            }
            _ => {}
        }
    }
}

fn is_intent(write: &peer::Write) -> bool {
    write
        .record
        .clone()
        .is_some_and(|it| wire::decode_record(it).is_ok_and(|it| it.is_intent()))
}

/// Changes an operation on several keys.
fn change_transaction(plant: PlantedBug, operation: &mut peer::Operation) {
    if let (PlantedBug::ReadsNotCompared, Some(Kind::TransactionProposal(proposal))) =
        (plant, &mut operation.kind)
        && proposal.record.is_some()
    {
        proposal.keys.retain(|it| it.record.is_some());
    }
}

/// Changes the reply to a read of a decision record.
fn change_decision(
    plant: PlantedBug,
    received: &Received,
    read: &peer::Read,
    reply: &mut peer::Reply,
) {
    let is_plain = read.ballot.is_none() && reply.outcome() == Outcome::Ok;
    let (record, later) = match (plant, received.is_from_creator()) {
        (PlantedBug::RollbackUndecided, Some(false)) => (received.held.clone(), 0),
        (PlantedBug::CommitUnconditional, Some(true)) if is_plain => {
            let commit = |it: Decision| {
                (!it.is_committed).then_some(Decision {
                    is_committed: true,
                    ..it
                })
            };
            (received.with_decision(commit), 1)
        }
        (PlantedBug::DecisionReusedEarly, Some(false)) if is_plain => {
            let next = |it: Decision| {
                it.is_committed.then_some(Decision {
                    number: it.number + 1,
                    is_committed: false,
                })
            };
            (received.with_decision(next), 0)
        }
        _ => (None, 0),
    };
    if record.is_some() {
        answer_read(reply, record, read.version_only);
        reply.record.iter_mut().for_each(|it| it.stamp += later);
    }
}

/// A miss has the version of its tombstone in the same form as a hit without its value. This tells them apart.
fn with_outcome(mut record: peer::Record, outcome: Outcome) -> peer::Record {
    if outcome == Outcome::Miss {
        record.set_kind(peer::record::Kind::Tombstone);
    }
    record
}

fn answer_with(reply: &mut peer::Reply, record: Option<peer::Record>, version_only: bool) {
    let is_value = record
        .as_ref()
        .is_some_and(|it| it.kind() != peer::record::Kind::Tombstone);
    reply.set_outcome(if is_value { Outcome::Ok } else { Outcome::Miss });
    (reply.record, reply.function_reply, reply.full) = (record, Bytes::new(), true);
    if let Some(record) = reply.record.as_mut().filter(|_| version_only || !is_value) {
        record.set_kind(peer::record::Kind::VersionOnly);
        record.value.clear();
    }
}
