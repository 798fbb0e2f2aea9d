//! Commits consecutive commands of a pipeline as one transaction. Their writes then become visible together, so none has to
//! wait for an earlier one.

use super::{
    requests::{Form, Requests, checked, is_unavailable, is_unknown, refused},
    step::Step,
    transactions::{Item, Transaction},
};
use crate::{
    coordinator::Command,
    resp::{commands::entry::Caller, wire::reply::Reply},
};

impl Step {
    /// Whether the step can be part of such a transaction.
    pub(in crate::resp) const fn is_on_one_key(&self) -> bool {
        matches!(self, Self::Plain(..) | Self::Delete(_) | Self::Call(..))
    }
}

impl Requests {
    /// Returns an array with the reply to each step. All steps must be [on one key](Step::is_on_one_key).
    pub(in crate::resp) async fn transact_pipeline(
        self,
        steps: Vec<Step>,
        caller: Caller,
    ) -> Reply {
        let items = steps.iter().map(|step| match step {
            Step::Plain(key, command, form) => match checked(command.clone(), &self.route.guard) {
                Ok(command) => Item::Plain(key.clone(), command, *form),
                Err(invalid) => Item::Answer(refused(&invalid.into())),
            },
            Step::Delete(key) => Item::Plain(key.clone(), Command::Delete, Form::Found),
            Step::Call(key, call, _) => Item::Call(vec![key.clone()], call.clone()),
            _ => Item::Answer(Reply::Null),
        });
        let transaction = Transaction::of_items(items.collect(), caller);
        match Box::pin(self.transact(transaction)).await {
            replies @ Reply::Array(_) => replies,
            error if is_unknown(&error) => Reply::Array(vec![error; steps.len()]),
            // The error may concern only some of the commands.
            _ => Box::pin(self.run_one_by_one(steps)).await,
        }
    }

    async fn run_one_by_one(mut self, steps: Vec<Step>) -> Reply {
        let mut replies = Vec::<Reply>::with_capacity(steps.len());
        for step in steps {
            // After a timeout, the next command gets no new deadline. Otherwise each one would wait as long.
            if !replies.last().is_some_and(is_unavailable) {
                self = self.next_turn();
            }
            replies.push(match step.run(self.clone()).await {
                // A later read could see the commands that follow.
                Reply::Deferred(later) => self.next_turn().read_deferred(later.0, later.1).await,
                reply => reply,
            });
        }
        Reply::Array(replies)
    }
}
