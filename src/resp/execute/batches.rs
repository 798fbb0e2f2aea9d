//! Executes commands of a pipeline on different keys as a batch.

use std::sync::Arc;

use futures_util::future::join_all;

use super::{
    errors::refused,
    reply_order::ReplyPlace,
    requests::{Form, Requests, removal, was_present},
    step::Step,
};
use crate::{
    coordinator::{BatchedRead, Command, CommandResult, Detail, Set},
    frontend::ApiError,
    key::Key,
    resp::{
        commands::{
            call::{Call, KeyFunction},
            entry::Caller,
        },
        wire::reply::Reply,
    },
    telemetry::{Api, Op},
    update::{Change, Condition},
};

impl Requests {
    /// Executes `Op::Get` or `Op::Exists` for each key. Returns an array with the reply to each.
    pub(in crate::resp) async fn read_batch(self, op: Op, keys: Vec<Key>) -> Reply {
        let (command, form) = if op == Op::Exists {
            (Command::Exists, Form::Found)
        } else {
            (Command::Get, Form::Value)
        };
        let guard = &self.route.guard;
        let results = match self.read_options() {
            Ok(options) => guard.read_batch(Api::Resp, op, &keys, options).await,
            Err(_) => vec![None; keys.len()],
        };
        let mut singles = Vec::new();
        let reply_of = |(index, (key, result)): (usize, (Key, BatchedRead))| match result {
            Some(Ok(done)) => {
                self.route.absent_watches.note_read(&key, done.found);
                self.route.reserve(form.reply(done), &key)
            }
            Some(Err(error)) => refused(&error.into()),
            None => {
                singles.push((index, key));
                Reply::Null
            }
        };
        let replies = Vec::from_iter(keys.into_iter().zip(results).enumerate().map(reply_of));
        let singles = singles.into_iter().map(|(index, key)| {
            (
                index,
                self.run_step(Step::Plain(key, command.clone(), form)),
            )
        });
        with_singles(replies, singles.collect()).await
    }

    /// Executes unconditional SET commands on different keys that arrived together. Returns an array with the reply to
    /// each.
    pub(in crate::resp) async fn set_batch(self, sets: Vec<Set>) -> Reply {
        let mut results = match self
            .route
            .guard
            .set_batch(Api::Resp, self.arrived, &sets, false)
            .await
        {
            Some(results) => results,
            None => Box::pin(self.set_each(sets.clone())).await,
        };
        if results
            .iter()
            .any(|it| it.as_ref().is_err_and(|it| self.may_repeat(it)))
        {
            let repeats = results
                .iter_mut()
                .zip(sets)
                .filter(|it| it.0.as_ref().is_err_and(|it| self.may_repeat(it)));
            join_all(repeats.map(async |(result, Set { key, value, ttl })| {
                *result = self
                    .ask_after_lease(key, Command::Set { value, ttl }, Detail::ResultOnly)
                    .await
            }))
            .await;
        }
        let replies = results.into_iter().map(|result| match result {
            Ok(done) => Form::Ok.reply(done),
            Err(refusal) => refused(&refusal),
        });
        Reply::Array(replies.collect())
    }

    /// Executes [reads of one element](Call::reads_one) on keys that this node owns. Returns an array with the reply to each.
    pub(in crate::resp) async fn evaluate_batch(
        mut self,
        keys: Vec<Key>,
        calls: Vec<(Call, Caller)>,
    ) -> Reply {
        self.place = ReplyPlace::Combined;
        let (guard, mut singles) = (&self.route.guard, Vec::new());
        let results = match self.read_options() {
            Ok(options) => guard.read_batch(Api::Resp, Op::Get, &keys, options).await,
            Err(_) => vec![None; keys.len()],
        };
        let mut replies = Vec::with_capacity(keys.len());
        for ((key, (call, caller)), result) in keys.into_iter().zip(calls).zip(results) {
            replies.push(match result {
                Some(Ok(done)) => {
                    self.route.absent_watches.note_read(&key, done.found);
                    self.route
                        .counted(call.apply_to_one(&mut self.route.entry(done.hit, caller)))
                }
                Some(Err(error)) => refused(&error.into()),
                None => {
                    singles.push((replies.len(), self.run_step(Step::Call(key, call, caller))));
                    Reply::Null
                }
            });
        }
        with_singles(replies, singles).await
    }

    /// Executes commands that may change different keys. `None` is DEL. Returns an array with the reply to each.
    pub(in crate::resp) async fn update_batch(
        self,
        keys: Vec<Key>,
        functions: Vec<Option<Arc<KeyFunction>>>,
    ) -> Reply {
        let updates = functions.iter().map(|function| match function {
            Some(function) => (
                Condition::Always,
                Change::Function(Arc::clone(function) as _),
            ),
            None => removal(),
        });
        let updates = Vec::from_iter(updates).into_iter();
        let mut results = self
            .route
            .guard
            .update_batch(self.arrived, &keys, updates, false)
            .await
            .unwrap_or_default()
            .into_iter();
        let (mut replies, mut singles) = (Vec::with_capacity(keys.len()), Vec::new());
        for (key, function) in keys.into_iter().zip(functions) {
            replies.push(
                match results
                    .next()
                    .filter(|it| !it.as_ref().is_err_and(|it| self.may_repeat(it)))
                {
                    Some(Ok(done)) if function.is_none() => Reply::flag(was_present(&done)),
                    Some(Ok(done)) => self.reply_of_update(done, None),
                    Some(Err(refusal)) => refused(&refusal),
                    None => {
                        let step = match function {
                            Some(it) => Step::Call(key, it.calls[0].clone(), it.caller),
                            None => Step::Delete(key),
                        };
                        singles.push((replies.len(), self.with_new_deadline().run_step(step)));
                        Reply::Null
                    }
                },
            );
        }
        with_singles(replies, singles).await
    }

    async fn set_each(&self, sets: Vec<Set>) -> Vec<Result<CommandResult, ApiError>> {
        let asked = sets
            .into_iter()
            .map(|Set { key, value, ttl }| self.ask(key, Command::Set { value, ttl }));
        join_all(asked).await
    }
}

/// Completes the replies of a batch by those of the commands that it has left out, which have their indexes.
async fn with_singles(
    mut replies: Vec<Reply>,
    singles: Vec<(usize, impl Future<Output = Reply>)>,
) -> Reply {
    if !singles.is_empty() {
        let (indexes, singles): (Vec<_>, Vec<_>) = singles.into_iter().unzip();
        indexes
            .into_iter()
            .zip(join_all(singles).await)
            .for_each(|(index, reply)| replies[index] = reply);
    }
    Reply::Array(replies)
}
