//! Commits consecutive commands of a pipeline as one transaction. Their writes then become visible together, so none has to
//! wait for an earlier one.

use super::{
    many,
    requests::{Form, Requests, checked, is_unavailable, is_unknown},
    step::Step,
    transactions::{Item, Transaction},
};
use crate::{
    coordinator::Command,
    frontend::ApiError,
    resp::{
        commands::{command::Keys, entry::Caller},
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
}

impl Requests {
    /// Returns an array with the reply to each step. All steps must have [combined keys](Step::combined_keys).
    pub(in crate::resp) async fn transact_pipeline(
        self,
        steps: Vec<Step>,
        caller: Caller,
    ) -> Reply {
        let mut items = Vec::with_capacity(steps.len());
        let count_of = |step| {
            let before = items.len();
            self.add_items(step, &mut items)
                .map(|()| items.len() - before)
        };
        let counts: Result<Vec<usize>, _> = steps.iter().map(count_of).collect();
        let Ok(counts) = counts else {
            return Box::pin(self.run_one_by_one(steps)).await;
        };
        match Box::pin(self.transact(Transaction::of_items(items, caller))).await {
            Reply::Array(replies) => {
                let mut replies = replies.into_iter();
                let reply_of = |(step, count): (&Step, usize)| match step {
                    Step::Each(_, keys, _) => {
                        many::reply_of(keys, replies.by_ref().take(count).collect())
                    }
                    _ => replies.next().unwrap_or(Reply::Null),
                };
                Reply::Array(steps.iter().zip(counts).map(reply_of).collect())
            }
            error if is_unknown(&error) => Reply::Array(vec![error; steps.len()]),
            // The error may concern only some of the commands.
            _ => Box::pin(self.run_one_by_one(steps)).await,
        }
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
            replies.push(match step.run(self.clone()).await {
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
