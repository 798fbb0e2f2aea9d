//! Decides a proposal that a peer has not answered, after a plain write with at least its version has taken effect.
//!
//! The *witnesses* are the owners that certainly have not accepted the proposal. If a client has seen the write, a write
//! quorum has confirmed it, so a witness has a note of it.

use crate::{
    coordinator::{
        RequestError, RequestOptions,
        context::recorder::Recorder,
        exchange::{ReadExchange, pending::Schedule},
        placement::Placement,
        quorum::{OwnerAnswer, OwnerSet, QuorumRequirement, QuorumRule, ReadTally},
        request::UNKNOWN,
        write::WriteCoordinator,
    },
    key::Key,
    operation::{Kind, NoteQuery, Operation},
    receipts::Note,
    version::Version,
};

impl WriteCoordinator {
    /// Whether an owner has noted a version. `proposed` has the owners of the proposal.
    ///
    /// # Errors
    /// The outcome of the write is unknown.
    pub(super) async fn is_noted(
        &self,
        key: &Key,
        version: Version,
        proposed: &Placement,
        witnesses: OwnerSet,
        mut options: RequestOptions,
    ) -> Result<bool, RequestError> {
        let until = self.context.outcome_deadline(options);
        options.deadline = options.deadline.max(until.unwrap_or_default());
        // A witness could still confirm an earlier accept round that reveals the write, until it has a later list.
        let after = self.context.next_version();
        let query = NoteQuery {
            key: key.clone(),
            version,
            after,
        };
        let owners = (0..).zip(proposed.configuration.owners());
        let witnesses = Vec::from_iter(owners.filter(|it| witnesses.contains(it.0)).map(|it| it.1));
        for attempts in 1.. {
            let placement = self.context.placement(key)?;
            let (before, now) = (proposed.configuration.id(), placement.configuration.id());
            // After two changes, a witness may have missed a write quorum while it was no owner.
            let is_next = now.root == before.root && now.number <= before.number + 1;
            let mut notes = Vec::new();
            for (position, owner) in (0..).zip(placement.configuration.owners()) {
                if witnesses.contains(&owner) {
                    notes.push(self.query_note(&query, &placement, position, options).await);
                }
            }
            let absent = notes.iter().filter(|it| **it == Some(Note::Absent)).count();
            if notes.contains(&Some(Note::Present)) {
                return Ok(true);
            }
            if is_next
                && absent >= usize::from(self.context.policy.cover_of(placement.owner_count()))
            {
                return Ok(false);
            }
            if notes.contains(&Some(Note::Pending)) {
                self.updates.complete_fence(key, options).await?;
                if attempts == 1 {
                    continue;
                }
            } else if !notes.contains(&None) {
                break;
            }
            if !self
                .context
                .await_reconfiguration(&placement, attempts, options, &Recorder::off(&self.context))
                .await
            {
                break;
            }
        }
        Err(UNKNOWN.into())
    }

    /// Asks the owner at `position`. `None` if it has not answered in this configuration.
    async fn query_note(
        &self,
        query: &NoteQuery,
        placement: &Placement,
        position: u8,
        options: RequestOptions,
    ) -> Option<Note> {
        let mut tally = ReadTally::new(QuorumRequirement {
            owners: 1,
            required: 1,
            least: 1,
            rule: QuorumRule::AnyOwner,
        });
        tally.ask(0);
        let exchange = ReadExchange::boxed(tally, &query.key, placement, None);
        let handle = self
            .context
            .in_flight
            .begin(exchange, Schedule::until(options.deadline))
            .ok()?;
        let operation = Operation {
            token: handle.token(0),
            slot: placement.slot,
            configuration: placement.configuration.id(),
            deadline: options.deadline,
            trace: None,
            kind: Kind::NoteQuery(Box::new(query.clone())),
        };
        let owner = placement
            .configuration
            .owners()
            .get(usize::from(position))?;
        self.context
            .transport
            .submit(owner.node_id, operation, self.context.clock.now(), true)
            .ok()?;
        handle.wait().await;
        let reply = handle.read(|read| read.tally.reply(0))?;
        match (reply.answer, reply.version) {
            (OwnerAnswer::Ok, _) => Some(Note::Present),
            (OwnerAnswer::Miss, None) => Some(Note::Absent),
            (OwnerAnswer::Miss, Some(_)) => Some(Note::Forgotten),
            (OwnerAnswer::Unsettled, _) => Some(Note::Pending),
            _ => None,
        }
    }
}
