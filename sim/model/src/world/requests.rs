//! Coordinators send requests, owners execute them, and coordinators evaluate the answers. `docs/internals/slots.md`
//! has the rules that comments refer to by number.

use shard_cache_core::{
    operation::Origin,
    quorum::{OnNewer, ReadOutcome, WriteOutcome},
    ring::{RingMember, slot::SlotConfiguration},
    version::{Stamp, Version},
};

use super::{Answer, Entry, Message, OpId, Operation, Phase, Request, World, planted};
use crate::{
    bug::Bug,
    names::{self, Member, NodeId},
};

/// Maximum number of retries of an operation.
const RETRIES_MAX: u8 = 7;

/// The version of a write in a retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stamping {
    /// The version of the previous attempt.
    Kept,
    /// A new version from the coordinator's clock.
    New,
}

impl World {
    pub fn operation(&self, id: OpId) -> &Operation {
        &self.operations[usize::from(id.0)]
    }

    pub(super) fn operation_mut(&mut self, id: OpId) -> &mut Operation {
        &mut self.operations[usize::from(id.0)]
    }

    /// A node starts an operation in its own configuration, and sends requests to all owners.
    pub fn start(&mut self, coordinator: NodeId, key: u8, request: Request) -> Option<OpId> {
        let configuration = self.configuration(coordinator)?.clone();
        let member = self.member(coordinator);
        self.now += 1;
        let id = OpId(self.operations.len() as u16);
        let phase = match request {
            Request::Read => Phase::Read,
            Request::Write | Request::Delete => Phase::Write(Entry {
                version: self.stamp(member),
                by: id,
                tombstone: request == Request::Delete,
            }),
        };
        self.operations.push(Operation {
            coordinator: member,
            key,
            request,
            bound: self.bound(key, &configuration),
            configuration,
            attempt: 0,
            answers: vec![],
            phase,
            began: self.now,
            done_at: None,
            guaranteed_at: None,
            found: None,
        });
        self.send(id);
        Some(id)
    }

    /// A new version from a coordinator's clock.
    fn stamp(&mut self, writer: RingMember) -> Version {
        let id = Member::from(writer).node;
        let stamp = self.node(id).clock.max(self.clock_floor) + 1;
        self.node_mut(id).clock = stamp;
        self.highest_stamp = self.highest_stamp.max(stamp);
        Version::new(Stamp::from_raw(stamp), self.process_id(id))
    }

    /// The request of an operation to an owner, in the current attempt.
    pub fn request(&self, id: OpId, at: NodeId) -> Message {
        let operation = self.operation(id);
        Message::Asked {
            operation: id,
            attempt: operation.attempt,
            asked: operation.configuration.id(),
            at,
            phase: operation.phase,
        }
    }

    fn send(&mut self, id: OpId) {
        self.note(|world| {
            let operation = world.operation(id);
            let coordinator = Member::from(operation.coordinator);
            let what = match operation.phase {
                Phase::Write(entry) if entry.tombstone => "deletes",
                Phase::Write(_) => "writes",
                Phase::Read => "reads",
                Phase::WriteBack(_) => "writes back",
                Phase::Done | Phase::Dead => "leaves",
            };
            let version = match operation.phase {
                Phase::Write(entry) | Phase::WriteBack(entry) => {
                    format!(" as {}", names::version(entry.version))
                }
                Phase::Read | Phase::Done | Phase::Dead => String::new(),
            };
            let (key, under) = (
                operation.key + 1,
                names::configuration(&operation.configuration),
            );
            format!("{id}: {coordinator} {what} k{key}{version} under {under}")
        });
        for owner in self.operation(id).configuration.clone().owners() {
            let request = self.request(id, Member::from(*owner).node);
            self.network.push(request);
        }
    }

    /// Rules 6 and 8: the coordinator retries in its current configuration. If that configuration belongs to another
    /// root than the operation, the operation fails.
    pub fn retry(&mut self, id: OpId, stamping: Stamping) -> bool {
        let operation = self.operation(id);
        let (coordinator, attempt) = (operation.coordinator, operation.attempt);
        if !self.is_alive(coordinator) || !operation.is_open() || attempt >= RETRIES_MAX {
            return false;
        }
        let present = self.configuration(Member::from(coordinator).node);
        let present = present
            .expect("a live coordinator keeps its configuration")
            .clone();
        if present.root() != operation.configuration.root() {
            self.operation_mut(id).phase = Phase::Dead;
            return false;
        }
        let mut phase = operation.phase;
        if let Phase::Write(entry) = &mut phase
            && stamping == Stamping::New
        {
            entry.version = self.stamp(coordinator);
        }
        self.operation_mut(id).configuration = present;
        self.attempt(id, phase);
        true
    }

    fn attempt(&mut self, id: OpId, phase: Phase) {
        let operation = self.operation_mut(id);
        operation.phase = phase;
        operation.attempt += 1;
        operation.answers.clear();
        self.send(id);
    }

    /// Rules 4, 6 and 7: an owner executes a request.
    pub(super) fn asked(
        &mut self,
        id: OpId,
        asked: SlotConfiguration,
        at: NodeId,
        phase: Phase,
    ) -> Answer {
        let (own, bug) = (self.member(at), self.bug);
        let key = usize::from(self.operation(id).key);
        let node = self.node_mut(at);
        let Some(state) = &mut node.state else {
            return Answer::WrongConfig;
        };
        let (entry, is_back) = match phase {
            Phase::Write(entry) => (Some(entry), false),
            Phase::WriteBack(entry) => (Some(entry), true),
            Phase::Read | Phase::Done | Phase::Dead => (None, false),
        };
        let Some(vote) = planted::vote(bug, state, asked, own) else {
            let stores = state.configuration().id().root == asked.root
                || bug == Some(Bug::ForeignWriteStored);
            if let Some(entry) = entry.filter(|_| stores) {
                node.merge(key, entry);
            }
            return Answer::WrongConfig;
        };
        let held = node.data[key];
        match (entry, held) {
            (None, held) => Answer::Ok { vote, held },
            (Some(entry), Some(held))
                if held.version > entry.version
                    && (is_back || bug != Some(Bug::NewerAcknowledged)) =>
            {
                let version = held.version;
                Answer::Newer { vote, version }
            }
            (Some(entry), _) => {
                node.merge(key, entry);
                Answer::Ok { vote, held: None }
            }
        }
    }

    /// The coordinator receives an answer, and completes the operation or takes its next step if the answers suffice.
    pub(super) fn answered(&mut self, id: OpId, attempt: u8, at: NodeId, answer: Answer) {
        let operation = self.operation(id);
        let coordinator = operation.coordinator;
        let is_awaited = operation.attempt == attempt && operation.is_open();
        let Some(position) = operation.position(at) else {
            return;
        };
        let is_known = operation.answers.iter().any(|(by, _)| *by == position);
        if !is_awaited || is_known || answer == Answer::WrongConfig || !self.is_alive(coordinator) {
            return;
        }
        let operation = self.operation_mut(id);
        operation.answers.push((position, answer));
        match operation.phase {
            Phase::Read => self.have_read(id),
            Phase::Write(entry) => match operation.stored(OnNewer::Restamp) {
                WriteOutcome::Acknowledged => self.finish_write(id, entry.version),
                WriteOutcome::Superseded { by } => {
                    let node = self.node_mut(Member::from(coordinator).node);
                    node.clock = node.clock.max(by.stamp.raw());
                    self.retry(id, Stamping::New);
                }
                WriteOutcome::Open | WriteOutcome::Reconfigured | WriteOutcome::Hopeless => {}
            },
            Phase::WriteBack(entry) => {
                if operation.stored(OnNewer::Confirm(Origin::ValidRead))
                    == WriteOutcome::Acknowledged
                {
                    self.finish_read(id, Some(entry));
                }
            }
            Phase::Done | Phase::Dead => {}
        }
    }

    /// Rule 7: a read returns the newest version in its quorum. If fewer owners than a write quorum have it, the
    /// coordinator first writes it back.
    fn have_read(&mut self, id: OpId) {
        let operation = self.operation(id);
        let tally = operation.read();
        if tally.outcome() != ReadOutcome::Answered {
            return;
        }
        let newest = tally.newest().version();
        let newest = newest.and_then(|version| operation.entry(version));
        match newest {
            Some(entry)
                if tally.holders(entry.version) < operation.quorum()
                    && self.bug != Some(Bug::NoWriteBack) =>
            {
                self.attempt(id, Phase::WriteBack(entry));
            }
            _ => self.finish_read(id, newest),
        }
    }
}
