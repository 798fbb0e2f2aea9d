//! Executes GET, EXISTS or SET commands of a pipeline as a batch.

use futures_util::future::join_all;

use super::requests::{Form, Requests, refused};
use crate::{
    coordinator::{BatchedRead, Command, CommandResult, Set},
    frontend::ApiError,
    key::Key,
    resp::wire::reply::Reply,
    telemetry::{Api, Op},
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
        let results = match guard.default_options(self.arrived) {
            Ok(options) => guard.read_batch((Api::Resp, op), &keys, options).await,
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
        let mut replies = Vec::from_iter(keys.into_iter().zip(results).enumerate().map(reply_of));
        if !singles.is_empty() {
            let reads = singles
                .iter()
                .map(|(_, key)| self.plain((key.clone(), command.clone()), form));
            for ((index, _), reply) in singles.iter().zip(join_all(reads).await) {
                replies[*index] = reply;
            }
        }
        Reply::Array(replies)
    }

    /// Executes unconditional SET commands on different keys that arrived together. Returns an array with the reply to
    /// each.
    pub(in crate::resp) async fn set_batch(self, sets: Vec<Set>) -> Reply {
        let set = self.route.guard.set_batch(Api::Resp, self.arrived, sets);
        let results = match set.await {
            Ok(results) => results,
            Err(sets) => Box::pin(self.set_each(sets)).await,
        };
        let replies = results.into_iter().map(|result| match result {
            Ok(done) => Form::Ok.reply(done),
            Err(refusal) => refused(&refusal),
        });
        Reply::Array(replies.collect())
    }

    async fn set_each(&self, sets: Vec<Set>) -> Vec<Result<CommandResult, ApiError>> {
        let asked = sets
            .into_iter()
            .map(|Set { key, value, ttl }| self.ask(key, Command::Set { value, ttl }));
        join_all(asked).await
    }
}
