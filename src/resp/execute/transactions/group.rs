//! A *group* is transactions that are executed in order on one workspace, and committed together.

use std::sync::Arc;

use super::{
    ClientTransaction, encoding,
    run::{Member, Results, check_limits, run},
};
use crate::{
    coordinator::{ForwardOutcome, transaction::Need},
    intent::{ReplyRecord, TransactionId},
    key::Key,
    resp::{
        commands::{call::ReplyLimit, entry::Life},
        execute::{
            scripts::TransactionState,
            transaction_limits::{FORWARD_RESULTS_BYTES_MAX, SCHEDULED_KEYS_MAX},
        },
        wire::fault::Fault,
    },
};

/// The transactions of a job.
pub(super) struct Part {
    pub(super) members: Vec<Member>,
    /// If another node has forwarded them, its reply record and the next number.
    pub(super) forward: Option<TransactionId>,
    /// Whether its keys have changed during a read without leases. This node's copies would probably be outdated too.
    pub(super) avoids_copies: bool,
}

impl Part {
    /// The hashes of its declared keys, each once.
    pub(super) fn hashes(&self) -> Vec<u64> {
        let keys = self
            .members
            .iter()
            .flat_map(|it| it.transaction.declared_keys().take(SCHEDULED_KEYS_MAX));
        let mut hashes = Vec::from_iter(keys.map(Key::hash));
        hashes.sort_unstable();
        hashes.dedup();
        hashes
    }

    pub(super) fn has_scripts(&self) -> bool {
        self.members
            .iter()
            .any(|it| it.transaction.scripts().next().is_some())
    }
}

pub(super) enum PartResults {
    Client(Results),
    Forward(ForwardOutcome),
}

pub(super) struct Group {
    parts: Vec<Arc<Part>>,
}

impl Group {
    pub(super) fn of<'a>(parts: impl IntoIterator<Item = &'a Arc<Part>>) -> Arc<Self> {
        Arc::new(Self {
            parts: parts.into_iter().cloned().collect(),
        })
    }

    pub(super) fn transactions(&self) -> impl Iterator<Item = &ClientTransaction> + Clone {
        self.parts
            .iter()
            .flat_map(|it| &it.members)
            .map(|it| &it.transaction)
    }

    pub(super) fn first(&self) -> &ClientTransaction {
        &self.parts[0].members[0].transaction
    }

    pub(super) fn forwards(&self) -> impl Iterator<Item = TransactionId> {
        self.parts.iter().filter_map(|it| it.forward)
    }

    /// Whether it is one transaction of this node's clients. Only that may be a long run.
    pub(super) fn is_single(&self) -> bool {
        matches!(&self.parts[..], [only] if only.forward.is_none())
    }

    pub(super) fn avoids_copies(&self) -> bool {
        self.parts.iter().any(|it| it.avoids_copies)
    }

    pub(super) fn may_write(&self) -> bool {
        self.transactions().any(ClientTransaction::may_write)
    }

    pub(super) fn has_scripts(&self) -> bool {
        self.parts.iter().any(|it| it.has_scripts())
    }

    /// Runs all transactions once. The results are valid only if nothing is missing afterwards, and if the run was not long.
    pub(super) fn run(
        &self,
        mut state: TransactionState,
    ) -> (Result<Vec<PartResults>, Fault>, TransactionState) {
        let (mut all, mut records) = (Vec::with_capacity(self.parts.len()), Vec::new());
        let mut limit = ReplyLimit::of_transaction(self.first().caller);
        state.message_bytes = 0;
        state.events.clear();
        for part in &self.parts {
            if let Some(outcome) = part.forward.and_then(|id| earlier_outcome(id, &mut state)) {
                all.push(PartResults::Forward(outcome));
                continue;
            }
            let mut results = Vec::with_capacity(part.members.len());
            for member in &part.members {
                let result;
                (result, state) = run(
                    &member.transaction,
                    &member.unknown_scripts,
                    &mut limit,
                    state,
                );
                match result {
                    Ok(mut result) => {
                        state.events.append(&mut result.events);
                        results.push(result);
                    }
                    Err(fault) => return (Err(fault), state),
                }
            }
            let Some(id) = part.forward else {
                all.extend(results.pop().map(PartResults::Client));
                continue;
            };
            if results.iter().map(Results::bytes).sum::<usize>() > FORWARD_RESULTS_BYTES_MAX {
                return (Err(Fault::LargeReplies), state);
            }
            let replies = encoding::encode_results(&part.members, results);
            all.push(PartResults::Forward(ForwardOutcome::Executed(
                replies.clone(),
            )));
            records.push((
                id,
                ReplyRecord {
                    number: id.number,
                    replies: Some(replies),
                },
            ));
        }
        // If no command has changed a key, a forward may be executed again. Changes that cancel out count, because a pop may have
        // returned the element of a push.
        if !records.is_empty() && state.workspace.all_changed_keys().next().is_some() {
            for (id, record) in records {
                state
                    .workspace
                    .entry(&id.decision_key(), Need::Value)
                    .set_internal_value(record.encode(), Life::Kept);
            }
        }
        (check_limits(&state).map(|()| all), state)
    }
}

/// The outcome of a forward that its reply record does not allow to be executed.
fn earlier_outcome(id: TransactionId, state: &mut TransactionState) -> Option<ForwardOutcome> {
    match state
        .workspace
        .entry(&id.decision_key(), Need::Value)
        .raw()
        .and_then(ReplyRecord::decode)
    {
        Some(record) if record.number < id.number => None,
        Some(ReplyRecord {
            number,
            replies: Some(replies),
        }) if number == id.number => Some(ForwardOutcome::Executed(replies)),
        Some(_) | None => Some(ForwardOutcome::Declined),
    }
}
