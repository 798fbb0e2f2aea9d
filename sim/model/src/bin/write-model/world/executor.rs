//! One attempt at a request: the prepare round, the execution and the accept round.

use super::request::Request;
use super::{World, require};
use crate::bug::Bug;
use crate::owner::OwnerSet;
use crate::record::{Receipt, Registers, Reply, Value};
use crate::scenario::Kind;
use crate::version::{Lag, Version};

#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) struct Attempt {
    pub(super) request: Request,
    ballot: Version,
    /// The contents of the first promise, and after the execution those of the accept.
    pub(super) registers: Registers,
    /// Present after the execution.
    pub(super) reply: Option<Reply>,
    confirmed: OwnerSet,
    /// Whether the attempt names an earlier configuration.
    pub(super) is_outdated: bool,
}

impl Attempt {
    pub(super) fn shift(&mut self, rank: u8) {
        self.request.id.shift(rank);
        self.ballot.shift(rank);
        self.registers.shift(rank);
        if let Some(reply) = &mut self.reply {
            reply.shift(rank);
        }
    }
}

impl World<'_> {
    /// Chooses a ballot, and gets the first promise.
    pub(super) fn prepare(
        &mut self,
        index: usize,
        owner: usize,
        lag: Lag,
        is_stale: bool,
    ) -> Option<()> {
        let op = self.scenario.attempts[index];
        let request = if is_stale {
            self.ops[op].stale_request
        } else {
            self.ops[op].request
        };
        let (request, ballot) = match request {
            Some(request) => (request, Version::ballot(self.new_rank(request.id, lag)?)),
            None => {
                self.open(op, lag)?;
                self.ops[op].request.map(|it| (it, it.id))?
            }
        };
        let registers = self.promise(owner, ballot)?;
        self.attempts[index] = Some(Attempt {
            request,
            ballot,
            registers,
            reply: None,
            confirmed: OwnerSet::default(),
            is_outdated: false,
        });
        Some(())
    }

    fn promise(&mut self, owner: usize, ballot: Version) -> Option<Registers> {
        let owner = &mut self.owners[owner];
        require(ballot > owner.ballot_floor())?;
        owner.promised = ballot;
        Some(owner.stored)
    }

    /// Gets the second promise, and computes the accept. A declined or duplicate request keeps the value.
    pub(super) fn execute(
        &mut self,
        index: usize,
        owner: usize,
        trimmed: Option<usize>,
    ) -> Option<()> {
        let op = self.scenario.attempts[index];
        let origin = self.scenario.commands[op].origin;
        let attempt = self.attempts[index]?;
        let Attempt {
            request, ballot, ..
        } = attempt;
        let mut registers = self
            .promise(owner, ballot)?
            .merge(&attempt.registers, self.bug);
        let Registers { record, list } = &mut registers;
        if record.version > list.ballot {
            list.plain = record.version;
        }
        (record.version, list.ballot, list.is_real) = (ballot, ballot, true);

        let known_reply = list.lookup(origin, request.id, self.bug);
        let reply = known_reply.unwrap_or_else(|| self.apply_request(op, request, &mut registers));
        if let Some(trimmed) = trimmed {
            let receipt = registers.list.receipts[trimmed].filter(|it| it.id < request.id)?;
            registers.list.trim(receipt.id, self.bug);
        }
        self.attempts[index] = Some(Attempt {
            registers,
            reply: Some(reply),
            ..attempt
        });
        if known_reply.is_some() && self.bug == Bug::ReplyBeforeAccept {
            self.receive_reply(op, request, ballot, reply);
        }
        Some(())
    }

    /// Executes a new request, and adds its receipt.
    fn apply_request(&self, op: usize, request: Request, registers: &mut Registers) -> Reply {
        let Registers { record, list } = registers;
        let command = &self.scenario.commands[op];
        let written = self.ops[op].record;
        let is_conditional = request.is_continuation && self.bug != Bug::ContinuationUnconditional;
        let is_too_old = written.version <= list.since && self.bug != Bug::ContinuationIgnoresSince;
        let reply = match command.kind {
            Kind::Set if is_conditional && list.plain >= written.version => {
                Reply::Skipped(list.ballot)
            }
            Kind::Set if is_conditional && is_too_old => Reply::Unknown,
            Kind::Set => {
                record.value = written.value;
                Reply::Applied(Value::default())
            }
            Kind::Update => {
                let previous = record.value;
                record.value = previous.append(op);
                Reply::Applied(previous)
            }
            Kind::Fence | Kind::Get => Reply::Applied(Value::default()),
        };
        list.receipts[command.origin] = Some(Receipt {
            id: request.id,
            plain: list.plain,
            reply,
        });
        reply
    }

    pub(super) fn accept(&mut self, index: usize, owner: usize) -> Option<()> {
        let attempt = self.attempts[index].as_mut()?;
        let confirms = self.owners[owner].accept(&attempt.registers, self.bug);
        if confirms && attempt.confirmed.completes_quorum(owner) {
            let Attempt {
                request,
                ballot,
                reply,
                ..
            } = *attempt;
            self.receive_reply(self.scenario.attempts[index], request, ballot, reply?);
        }
        Some(())
    }
}
