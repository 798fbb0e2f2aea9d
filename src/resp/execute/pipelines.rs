//! Commits consecutive commands of a pipeline as one transaction. Their writes then become visible together, so none has to
//! wait for an earlier one. A command on a key that other transactions use takes this path too, and so joins their next group.

use super::{
    errors::{is_unavailable, is_unknown},
    multi_key,
    requests::{Form, Requests, Route, checked},
    step::Step,
    transactions::{ClientTransaction, Item},
};
use crate::{
    clock::{BoxFuture, Monotonic},
    coordinator::{Command, Degrade},
    frontend::ApiError,
    key::Key,
    resp::{
        commands::{call::Call, command::Keys, entry::Caller},
        wire::reply::Reply,
    },
};

impl Step {
    pub(in crate::resp) const fn is_on_one_key(&self) -> bool {
        matches!(self, Self::Plain(..) | Self::Delete(_) | Self::Call(..))
    }

    /// If the step can be part of such a transaction, the number of its declared keys, or 1.
    #[inline]
    pub(in crate::resp) fn combined_keys(&self) -> Option<usize> {
        match self {
            Self::Plain(..) | Self::Delete(_) | Self::Call(..) => Some(1),
            Self::Script(script, _) => Some(script.keys.len().max(1)),
            Self::Each(_, Keys::Set(pairs), _) => Some(pairs.len()),
            Self::Each(_, Keys::Delete(names), _) => Some(names.len()),
            Self::Transaction(transaction) => match &transaction.items[..] {
                [Item::Call(keys, _)] if !transaction.is_exec => Some(keys.len()),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether the step should join the transactions that use its key.
    #[inline]
    pub(in crate::resp) fn joins_transactions(&self, route: &Route, now: Monotonic) -> bool {
        let (key, is_write) = match self {
            Self::Plain(key, command, _) => (Some(key), command.op().is_write()),
            Self::Delete(key) => (Some(key), true),
            // A transaction would count the read of a backup as an access.
            Self::Call(key, call, _) if call.is_write || !call.is_backup() => {
                (Some(key), call.is_write)
            }
            Self::Script(script, _) => (script.keys.first(), !script.is_read_only),
            _ => (None, false),
        };
        key.is_some_and(|it| route.joins_transactions(it, is_write, now))
    }

    /// Executes a step that [joins transactions](Self::joins_transactions).
    pub(in crate::resp) fn join(self, requests: Requests) -> BoxFuture<Reply> {
        Box::pin(async move {
            let caller = match self {
                Self::Script(script, caller) => {
                    return requests.run_script(script, caller, false).await;
                }
                Self::Call(.., caller) => caller,
                _ => requests.route.port.caller(),
            };
            match requests.transact_steps(vec![self], caller).await {
                Ok(mut replies) => replies.pop().unwrap_or(Reply::Null),
                Err(mut steps) => steps.remove(0).run(requests).await,
            }
        })
    }
}

impl Requests {
    /// Executes a step that the connection does not start by itself, such as one that a batch has left out.
    pub(in crate::resp) fn run_step(&self, step: Step) -> BoxFuture<Reply> {
        match step.joins_transactions(&self.route, self.arrived) {
            true => step.join(self.clone()),
            false => Box::pin(step.run(self.clone())),
        }
    }

    /// As [`Self::run_step`], for a command on one key.
    pub(super) fn run_call(&self, key: Key, call: Call, caller: Caller) -> BoxFuture<Reply> {
        self.run_step(Step::Call(key, call, caller))
    }

    /// Returns an array with the reply to each step. All steps must have [combined keys](Step::combined_keys).
    pub(in crate::resp) async fn transact_pipeline(
        self,
        steps: Vec<Step>,
        caller: Caller,
    ) -> Reply {
        match self.transact_steps(steps, caller).await {
            Ok(replies) => Reply::Array(replies),
            Err(steps) => Box::pin(self.run_one_by_one(steps)).await,
        }
    }

    /// Returns the reply to each step. Returns the steps instead if they have had no effect, and may succeed without a
    /// transaction, which has lower limits and needs more room.
    async fn transact_steps(
        &self,
        steps: Vec<Step>,
        caller: Caller,
    ) -> Result<Vec<Reply>, Vec<Step>> {
        let mut items = Vec::with_capacity(steps.len());
        let count_of = |step| {
            let before = items.len();
            self.add_items(step, &mut items)
                .map(|()| items.len() - before)
        };
        let counts: Result<Vec<usize>, _> = steps.iter().map(count_of).collect();
        let Ok(counts) = counts else {
            return Err(steps);
        };
        match Box::pin(self.transact(ClientTransaction::of_items(items, caller))).await {
            Reply::Array(replies) => {
                let mut replies = replies.into_iter();
                let reply_of = |(step, count): (&Step, usize)| match step {
                    Step::Each(_, keys, _) => {
                        multi_key::reply_of(keys, replies.by_ref().take(count).collect())
                    }
                    _ => replies.next().unwrap_or(Reply::Null),
                };
                Ok(steps.iter().zip(counts).map(reply_of).collect())
            }
            error
                if is_unknown(&error)
                    || is_unavailable(&error) && self.need_same_quorum(&steps) =>
            {
                Ok(vec![error; steps.len()])
            }
            _ => Err(steps),
        }
    }

    /// Whether all steps use the same key, and fail without a quorum of its owners.
    fn need_same_quorum(&self, steps: &[Step]) -> bool {
        let has_first_key =
            |it: &Step| it.is_on_one_key() && it.first_key() == steps[0].first_key();
        self.route.guard.limits.degrade == Degrade::Refuse && steps.iter().all(has_first_key)
    }

    fn add_items(&self, step: &Step, items: &mut Vec<Item>) -> Result<(), ApiError> {
        match step {
            Step::Plain(key, command, form) => items.push(Item::Plain(
                key.clone(),
                checked(command.clone(), &self.route.guard)?,
                *form,
            )),
            Step::Delete(key) => items.push(Item::Plain(key.clone(), Command::Delete, Form::Found)),
            Step::Call(key, call, _) => items.push(Item::Call(vec![key.clone()], call.clone())),
            Step::Script(script, _) => items.push(Item::Script(script.clone())),
            Step::Each(database, keys, _) => items.extend(self.route.items_of(*database, keys)?),
            Step::Transaction(transaction) => items.extend(transaction.items.iter().cloned()),
            _ => items.push(Item::Answer(Reply::Null)),
        }
        Ok(())
    }

    async fn run_one_by_one(mut self, steps: Vec<Step>) -> Reply {
        let mut replies = Vec::<Reply>::with_capacity(steps.len());
        for step in steps {
            // After a timeout, the next command gets no new deadline. Otherwise each one would wait as long.
            if !replies.last().is_some_and(is_unavailable) {
                self = self.with_new_deadline();
            }
            replies.push(match self.run_step(step).await {
                // A later read could see the commands that follow.
                Reply::Deferred(later) => {
                    self.with_new_deadline()
                        .read_deferred(later.0, later.1)
                        .await
                }
                reply => reply,
            });
        }
        Reply::Array(replies)
    }
}
