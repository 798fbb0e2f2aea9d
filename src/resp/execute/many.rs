//! Commands on several keys (MGET, MSET, DEL and EXISTS). Each key is a separate request.
//!
//! The requests are executed in groups of `CONCURRENT_MAX`, one group after the other. Each group has its own deadline.

use std::collections::HashMap;

use bytes::Bytes;
use futures_util::future::join_all;

use super::requests::{Form, Requests, Route, key_of, refused};
use crate::{
    coordinator::{Command, CommandResult, Ttl},
    frontend::ApiError,
    key::Database,
    resp::{
        commands::{command::Keys, entry::value_of},
        wire::reply::{OK, Reply, RestOfValues},
    },
};

/// Maximum number of requests that a command executes concurrently.
const CONCURRENT_MAX: usize = 64;

type Outcome = Result<CommandResult, ApiError>;

impl Requests {
    pub(in crate::resp) async fn ask_many(&self, database: Database, keys: Keys) -> Reply {
        match keys {
            Keys::Get(names) => self.get_many(database, names).await,
            Keys::Set(pairs) => self.set_many(database, pairs).await,
            Keys::Delete(names) => {
                let names = deduplicate(names.into_iter().map(|name| (name, ())));
                let commands = names.into_iter().map(|(name, ())| (name, Command::Delete));
                found(self.each(database, commands).await)
            }
            Keys::Exist(names) => {
                let commands = names.into_iter().map(|name| (name, Command::Exists));
                found(self.each(database, commands).await)
            }
        }
    }

    /// Returns the values. If one request fails, returns only its error, because clients would take an error in the
    /// array for a value. If the values have more than `server.limits.max_batch_bytes`, returns only a first part. The
    /// connection then reads the remaining values while it sends this part.
    async fn get_many(&self, database: Database, names: Vec<Bytes>) -> Reply {
        let count = names.len();
        let rest = RestOfValues {
            database,
            names: names.into(),
        };
        match self.get_some(rest).await {
            Ok((values, rest)) if rest.names.is_empty() => Reply::Array(values),
            Ok((values, rest)) => Reply::Begun(Box::new((count, values, rest))),
            Err(refusal) => refused(&refusal),
        }
    }

    /// Reads values until they have more than `server.limits.max_batch_bytes`. Returns these values, and the keys that
    /// have not been read yet.
    pub(in crate::resp) async fn get_some(
        &self,
        mut rest: RestOfValues,
    ) -> Result<(Vec<Reply>, RestOfValues), ApiError> {
        let Route { guard, transit, .. } = &*self.route;
        let (mut values, mut bytes) = (Vec::new(), 0);
        while !rest.names.is_empty() && bytes <= guard.limits.max_batch_bytes {
            let some = rest.names.len().min(CONCURRENT_MAX);
            let some = rest.names.drain(..some).map(|name| (name, Command::Get));
            for outcome in self.next_turn().each(rest.database, some).await {
                let value = match Form::Value.reply(outcome?) {
                    // A value that is not a string counts as absent, as in Redis.
                    Reply::Error(_) => Reply::Null,
                    value => value,
                };
                bytes += value.value_bytes();
                values.push(value);
            }
        }
        let reservation = transit.reserve(bytes).await?;
        // The memory reservation for all values is attached to one of them, and is released when that value is dropped.
        // This is enough, because the values are written to the socket together.
        if let Some(Reply::Bytes(value)) = values.iter_mut().find(|it| it.value_bytes() > 0) {
            *value = reservation.attach_to(std::mem::take(value));
        }
        Ok((values, rest))
    }

    async fn set_many(&self, database: Database, pairs: Vec<(Bytes, Bytes)>) -> Reply {
        let commands = deduplicate(pairs.into_iter())
            .into_iter()
            .map(|(name, value)| {
                let (value, ttl) = (value_of(value), Ttl::Never);
                (name, Command::Set { value, ttl })
            });
        match merge(self.each(database, commands).await) {
            Ok(_) => OK,
            Err(reply) => reply,
        }
    }

    /// Executes a request for each key, and returns the results in the same order.
    async fn each(
        &self,
        database: Database,
        mut commands: impl Iterator<Item = (Bytes, Command)>,
    ) -> Vec<Outcome> {
        let (mut outcomes, mut current) = (Vec::new(), self.clone());
        loop {
            let requests = &current;
            let some = commands.by_ref().take(CONCURRENT_MAX);
            let some = some.map(|(name, command)| async move {
                let key = match (
                    key_of(&requests.route.guard.limits, database, name),
                    &command,
                ) {
                    (Ok(key), _) => key,
                    // A key that is too long cannot have a value.
                    (Err(_), Command::Delete | Command::Exists) => {
                        return Ok(CommandResult::default());
                    }
                    (Err(invalid), _) => return Err(invalid.into()),
                };
                match command {
                    Command::Delete => requests.delete(key).await,
                    command => requests.ask(key, command).await,
                }
            });
            let some = join_all(some).await;
            if some.is_empty() {
                return outcomes;
            }
            // After an error, the next group gets no new deadline. Otherwise, if no quorum is reachable, the command
            // would wait for one timeout per group.
            if some.iter().all(Result::is_ok) {
                current = self.next_turn();
            }
            outcomes.extend(some);
        }
    }
}

/// Removes duplicate names. Each name keeps the position of its first occurrence, and gets the value of its last
/// occurrence.
fn deduplicate<T>(given: impl Iterator<Item = (Bytes, T)>) -> Vec<(Bytes, T)> {
    let mut indexes = HashMap::new();
    let mut all: Vec<(Bytes, T)> = Vec::new();
    for (name, value) in given {
        let index = *indexes.entry(name.clone()).or_insert(all.len());
        match all.get_mut(index) {
            Some((_, last)) => *last = value,
            None => all.push((name, value)),
        }
    }
    all
}

/// Returns the number of keys that have a value (EXISTS), or had one before they were deleted (DEL).
fn found(outcomes: Vec<Outcome>) -> Reply {
    match merge(outcomes) {
        Ok(done) => Reply::count(done.iter().filter(|done| done.found).count()),
        Err(reply) => reply,
    }
}

/// Returns the results if all requests have succeeded. If only some have, the error says that the outcome is unknown,
/// because the reply cannot tell which keys have changed. If none has, returns the error of one request.
fn merge(outcomes: Vec<Outcome>) -> Result<Vec<CommandResult>, Reply> {
    let count = outcomes.len();
    let (done, refusals): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(Result::is_ok);
    let Some(Err(first)) = refusals
        .iter()
        .find(|outcome| is_unknown(outcome))
        .or(refusals.first())
    else {
        return Ok(done.into_iter().flatten().collect());
    };
    if done.is_empty() {
        return Err(refused(first));
    }
    Err(Reply::error(format!(
        "ERR shard-cache: outcome not known, may be applied: {} of {count} keys succeeded ({first})",
        done.len()
    )))
}

/// Whether the request has failed and a retry is not known to be safe.
fn is_unknown(outcome: &Outcome) -> bool {
    let may_be_applied =
        |refusal: &ApiError| refusal.retry_after().is_none() && !refusal.is_out_of_memory();
    outcome.as_ref().is_err_and(may_be_applied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::RequestError;

    #[test]
    fn partial_success_is_an_unknown_outcome() {
        let refused = || {
            let (answered, needed) = (1, 2);
            Err(RequestError::NoQuorum { answered, needed }.into())
        };
        let first_word = |outcomes| match merge(outcomes) {
            Ok(_) => String::new(),
            Err(Reply::Error(text)) => text.split(' ').next().unwrap_or_default().to_owned(),
            Err(other) => panic!("{other:?}"),
        };
        assert_eq!(first_word(vec![Ok(CommandResult::default())]), "");
        assert_eq!(first_word(vec![refused(), refused()]), "MASTERDOWN");
        assert_eq!(
            first_word(vec![refused(), Ok(CommandResult::default())]),
            "ERR"
        );
    }
}
