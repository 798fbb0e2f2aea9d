//! Commands on several keys: MGET, MSET, DEL and EXISTS.
//!
//! MSET and DEL are transactions, unless `server.resp.isolation` is `per_key`. Otherwise each key is a separate request, and
//! reads form batches. The requests are executed in groups of `CONCURRENT_MAX`, one group after the other. Each group has its own deadline. `snapshot`
//! ensures that an MGET or EXISTS shows one moment.

mod snapshot;

use std::{collections::HashMap, sync::atomic::Ordering};

use bytes::Bytes;
use futures_util::future::join_all;

use self::snapshot::Snapshot;
use super::{
    errors::{is_unavailable, is_unknown, refused},
    requests::{Form, Requests, Route, checked, key_of},
    transactions::{ClientTransaction, Item},
};
use crate::{
    config::Isolation,
    coordinator::{Command, CommandResult, Degrade, Detail, RequestOptions, Ttl},
    frontend::{ApiError, transit::SMALL_BYTES},
    key::Database,
    resp::{
        commands::{
            call::ReplyLimit,
            command::Keys,
            entry::{Caller, value_of},
        },
        wire::reply::{OK, Reply, RestOfValues},
    },
    telemetry::Api,
};

/// Maximum number of requests that a command executes concurrently.
pub(in crate::resp) const CONCURRENT_MAX: usize = 64;

type Outcome = Result<CommandResult, ApiError>;

impl Route {
    /// The commands of a transaction that executes MGET, MSET, DEL or EXISTS.
    pub(in crate::resp) fn items_of(
        &self,
        database: Database,
        keys: &Keys,
    ) -> Result<Vec<Item>, ApiError> {
        let key = |name: &Bytes| key_of(&self.guard.limits, database, name.clone());
        // A key that is too long cannot have a value.
        let found = |name, command| {
            key(name).map_or(Item::Answer(Reply::flag(false)), |it| {
                Item::Plain(it, command, Form::Found)
            })
        };
        let set = |(name, value): &(Bytes, Bytes)| {
            let (value, ttl) = (value_of(value.clone()), Ttl::Never);
            Ok(Item::Plain(
                key(name)?,
                checked(Command::Set { value, ttl }, &self.guard)?,
                Form::Ok,
            ))
        };
        match keys {
            Keys::Get(names) => names
                .iter()
                .map(|it| Ok(Item::Plain(key(it)?, Command::Get, Form::Value)))
                .collect(),
            Keys::Set(pairs) => pairs.iter().map(set).collect(),
            Keys::Delete(names) => Ok(names.iter().map(|it| found(it, Command::Delete)).collect()),
            Keys::Exist(names) => Ok(names.iter().map(|it| found(it, Command::Exists)).collect()),
        }
    }
}

/// The reply to a command, from the replies to its [items](Route::items_of).
pub(in crate::resp) fn reply_of(keys: &Keys, replies: Vec<Reply>) -> Reply {
    match keys {
        Keys::Get(_) => Reply::Array(replies.into_iter().map(value_or_null).collect()),
        Keys::Set(_) => OK,
        Keys::Delete(_) | Keys::Exist(_) => Reply::count(
            replies
                .iter()
                .filter(|it| **it == Reply::flag(true))
                .count(),
        ),
    }
}

/// A value that is not a string counts as absent, as in Redis.
pub(super) fn value_or_null(reply: Reply) -> Reply {
    match reply {
        Reply::Error(_) => Reply::Null,
        value => value,
    }
}

impl Requests {
    pub(in crate::resp) async fn ask_many(
        &self,
        database: Database,
        keys: Keys,
        caller: Caller,
    ) -> Reply {
        let is_write =
            matches!(keys, Keys::Delete(_)) || matches!(&keys, Keys::Set(pairs) if pairs.len() > 1);
        if is_write && self.route.isolation() != Isolation::PerKey {
            let reply = Box::pin(self.transact_in_atomic_parts(database, &keys, caller)).await;
            // With `quorum.degrade`, a write succeeds without a quorum, which a transaction cannot.
            if self.route.guard.limits.degrade == Degrade::Refuse
                || !is_unavailable(&reply)
                || is_unknown(&reply)
            {
                return reply;
            }
        }
        match keys {
            Keys::Get(names) => self.get_many(database, names, caller).await,
            Keys::Set(pairs) => self.with_new_deadline().set_many(database, pairs).await,
            Keys::Delete(names) => {
                let names = deduplicate(names.into_iter().map(|name| (name, ())));
                let commands = names.into_iter().map(|(name, ())| (name, Command::Delete));
                found(
                    self.with_new_deadline()
                        .each(database, commands, Detail::ResultOnly)
                        .await,
                )
            }
            Keys::Exist(names) => self.count_existing(database, names, caller).await,
        }
    }

    /// Executes MSET or DEL as a transaction. Beyond the limit of keys, refuses MSET, and executes DEL as several transactions.
    async fn transact_in_atomic_parts(
        &self,
        database: Database,
        keys: &Keys,
        caller: Caller,
    ) -> Reply {
        let budget = &self.route.port.key_budget;
        if let Keys::Set(pairs) = keys
            && let Err(fault) = budget.check(pairs.len())
        {
            return fault.into();
        }
        let mut items = match self.route.items_of(database, keys) {
            Ok(items) => items.into_iter(),
            Err(refusal) => return refused(&refusal),
        };
        let (count, mut replies) = (items.len(), Vec::new());
        while items.len() > 0 {
            let part = items.by_ref().take(budget.keys_max()).collect();
            let part = ClientTransaction::of_items(part, caller);
            match self.with_new_deadline().transact(part).await {
                Reply::Array(more) => replies.extend(more),
                Reply::Error(first) if !replies.is_empty() => {
                    return partly_applied(replies.len(), count, &first);
                }
                failed => return failed,
            }
        }
        reply_of(keys, replies)
    }

    /// The detail for the reads of a command with this many keys.
    const fn detail_for(keys: usize) -> Detail {
        match keys > 1 {
            true => Detail::WithTransactions,
            false => Detail::ResultOnly,
        }
    }

    async fn count_existing(&self, database: Database, names: Vec<Bytes>, caller: Caller) -> Reply {
        let detail = Self::detail_for(names.len());
        let mut snapshot = Snapshot::new(self);
        for some in names.chunks(CONCURRENT_MAX) {
            for outcome in self
                .with_new_deadline()
                .read_each(database, some, Command::Exists, detail)
                .await
            {
                match outcome {
                    Ok(done) => snapshot.add(&done),
                    Err(refusal) => return refused(&refusal),
                }
            }
        }
        let count = Reply::count(snapshot.found());
        match detail {
            Detail::WithTransactions => self
                .correct(database, Keys::Exist(names), snapshot, caller)
                .await
                .unwrap_or(count),
            _ => count,
        }
    }

    /// Returns the values. If one request fails, returns only its error, because clients would take an error in the
    /// array for a value. Beyond the limits of a transaction, may return only a first part. The connection then reads the
    /// remaining values while it sends this part.
    async fn get_many(&self, database: Database, names: Vec<Bytes>, caller: Caller) -> Reply {
        let reply = self.get_unreserved(database, names, caller).await;
        self.reserved(reply).await.unwrap_or_else(|it| refused(&it))
    }

    /// Executes MGETs of at most [`CONCURRENT_MAX`] keys each concurrently. Returns an array with the reply to each.
    pub(in crate::resp) async fn get_many_together(
        self,
        commands: Vec<(Database, Vec<Bytes>, Caller)>,
    ) -> Reply {
        let reads = commands
            .into_iter()
            .map(|(database, names, caller)| self.get_unreserved(database, names, caller));
        let replies = join_all(reads).await;
        if replies.iter().all(|it| it.value_bytes() <= SMALL_BYTES) {
            return Reply::Array(replies);
        }
        // One reservation for all, because a reply must not wait for the memory of a later one.
        self.reserved(Reply::Array(replies))
            .await
            .unwrap_or_else(|it| refused(&it))
    }

    /// Like [`Self::get_many`], but reserves no memory for the reply.
    async fn get_unreserved(&self, database: Database, names: Vec<Bytes>, caller: Caller) -> Reply {
        let (count, detail) = (names.len(), Self::detail_for(names.len()));
        let mut snapshot = Snapshot::new(self);
        let values = match self
            .read_values(database, &names, detail, &mut snapshot)
            .await
        {
            Ok(values) => values,
            Err(refusal) => return refused(&refusal),
        };
        if values.len() < count {
            let rest = self.get_rest(database, names, values, snapshot, caller);
            return Box::pin(rest).await.unwrap_or_else(|it| refused(&it));
        }
        let corrected = match detail {
            Detail::WithTransactions => {
                self.correct(database, Keys::Get(names), snapshot, caller)
                    .await
            }
            _ => None,
        };
        corrected.unwrap_or(Reply::Array(values))
    }

    /// Continues an MGET whose first `values` have more than `server.limits.max_batch_bytes`. Within the limits of a transaction,
    /// its reply must be complete and checked before the client gets a part of it.
    async fn get_rest(
        &self,
        database: Database,
        names: Vec<Bytes>,
        mut values: Vec<Reply>,
        mut snapshot: Snapshot,
        caller: Caller,
    ) -> Result<Reply, ApiError> {
        let (count, mut turn) = (names.len(), None);
        if self.route.isolation() != Isolation::PerKey && self.fits_transaction(count) {
            let mut bytes: usize = values.iter().map(Reply::value_bytes).sum();
            self.route.sent_replies.await_earlier(self.place).await;
            let expected = (bytes / values.len()).saturating_mul(count);
            let turn = turn.insert(self.route.transit.admit_whole_reply(expected).await?);
            let mut limit = ReplyLimit::of_transaction(caller);
            values.iter().for_each(|it| limit.count(it));
            while values.len() < count && !limit.is_exceeded() {
                let (rest, detail) = (&names[values.len()..], Detail::WithTransactions);
                for value in self
                    .read_values(database, rest, detail, &mut snapshot)
                    .await?
                {
                    limit.count(&value);
                    bytes += value.value_bytes();
                    values.push(value);
                }
                turn.grow_to(bytes);
            }
        }
        let mut reply = if values.len() < count {
            let names = names.into_iter().skip(values.len()).collect();
            Reply::Begun(Box::new((count, values, RestOfValues { database, names })))
        } else {
            let corrected = self.correct(database, Keys::Get(names), snapshot, caller);
            corrected.await.unwrap_or(Reply::Array(values))
        };
        let last = match &mut reply {
            Reply::Begun(begun) => begun.1.iter_mut().rev().find_map(Reply::last_string),
            whole => whole.last_string(),
        };
        if let Some((last, turn)) = last.zip(turn) {
            *last = turn.attach_to(std::mem::take(last));
        }
        Ok(reply)
    }

    fn fits_transaction(&self, keys: usize) -> bool {
        keys <= self.route.port.key_budget.keys_max()
    }

    /// Reads values until they have more than `server.limits.max_batch_bytes`. Returns these values, and the keys that
    /// have not been read yet.
    pub(in crate::resp) async fn get_some(
        &self,
        mut rest: RestOfValues,
    ) -> Result<(Vec<Reply>, RestOfValues), ApiError> {
        let names = rest.names.make_contiguous();
        let values = self
            .read_values(
                rest.database,
                names,
                Detail::ResultOnly,
                &mut Snapshot::new(self),
            )
            .await?;
        rest.names.drain(..values.len());
        // The reply has begun, so its rest cannot be rejected.
        Ok((
            values
                .into_iter()
                .map(|it| self.route.counted(it))
                .collect(),
            rest,
        ))
    }

    /// The values of the first keys, as for [`Self::get_some`].
    async fn read_values(
        &self,
        database: Database,
        names: &[Bytes],
        detail: Detail,
        snapshot: &mut Snapshot,
    ) -> Result<Vec<Reply>, ApiError> {
        let guard = &self.route.guard;
        let (mut values, mut bytes) = (Vec::with_capacity(names.len().min(CONCURRENT_MAX)), 0);
        snapshot.reserve(values.capacity());
        for some in names.chunks(CONCURRENT_MAX) {
            if bytes > guard.limits.max_batch_bytes {
                break;
            }
            for outcome in self
                .with_new_deadline()
                .read_each(database, some, Command::Get, detail)
                .await
            {
                let done = outcome?;
                snapshot.add(&done);
                let value = value_or_null(Form::Value.reply(done));
                bytes += value.value_bytes();
                values.push(value);
            }
        }
        let small = &self.route.small_multi_gets;
        match bytes <= SMALL_BYTES * values.len() {
            true => _ = small.fetch_add(1, Ordering::Relaxed),
            false => small.store(0, Ordering::Relaxed),
        }
        Ok(values)
    }

    async fn set_many(&self, database: Database, pairs: Vec<(Bytes, Bytes)>) -> Reply {
        let commands = deduplicate(pairs.into_iter())
            .into_iter()
            .map(|(name, value)| {
                let (value, ttl) = (value_of(value), Ttl::Never);
                (name, Command::Set { value, ttl })
            });
        match merge(self.each(database, commands, Detail::ResultOnly).await) {
            Ok(_) => OK,
            Err(reply) => reply,
        }
    }

    /// Executes a Get or an Exists for at most `CONCURRENT_MAX` keys, and returns the results in the same order.
    async fn read_each(
        &self,
        database: Database,
        names: &[Bytes],
        command: Command,
        detail: Detail,
    ) -> Vec<Outcome> {
        let Route { guard, tracked, .. } = &*self.route;
        let mut keys = Vec::with_capacity(names.len());
        keys.extend(
            names
                .iter()
                .map_while(|name| key_of(&guard.limits, database, name.clone()).ok()),
        );
        let may_batch = keys.len() == names.len() && tracked.is_none() && self.trace.is_none();
        let (true, Ok(options)) = (may_batch, self.read_options()) else {
            let commands = names.iter().map(|name| (name.clone(), command.clone()));
            return Box::pin(self.each(database, commands, detail)).await;
        };
        let options = RequestOptions { detail, ..options };
        let results = guard
            .read_batches(Api::Resp, command.op(), &keys, options)
            .await;
        if !self.route.absent_watches.is_empty() {
            for (key, result) in keys.iter().zip(&results) {
                if let Some(Ok(done)) = result {
                    self.route.absent_watches.note_read(key, done.found);
                }
            }
        }
        if results.iter().all(Option::is_some) {
            return results
                .into_iter()
                .map_while(|it| Some(it?.map_err(Into::into)))
                .collect();
        }
        let outcomes = keys.into_iter().zip(results).map(|(key, result)| {
            let command = command.clone();
            async move {
                match result {
                    Some(result) => Ok(result?),
                    None => self.ask_for(key, command, detail).await,
                }
            }
        });
        join_all(outcomes).await
    }

    /// Executes a request for each key, and returns the results in the same order.
    async fn each(
        &self,
        database: Database,
        mut commands: impl Iterator<Item = (Bytes, Command)>,
        detail: Detail,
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
                    command => requests.ask_for(key, command, detail).await,
                }
            });
            let some = join_all(some).await;
            if some.is_empty() {
                return outcomes;
            }
            // After an error, the next group gets no new deadline. Otherwise, if no quorum is reachable, the command
            // would wait for one timeout per group.
            if some.iter().all(Result::is_ok) {
                current = self.with_new_deadline();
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

/// Returns the number of keys that had a value before they were deleted.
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
        .find(|outcome| is_unsafe_to_retry(outcome))
        .or(refusals.first())
    else {
        return Ok(done.into_iter().flatten().collect());
    };
    if done.is_empty() {
        return Err(refused(first));
    }
    Err(partly_applied(done.len(), count, first))
}

fn partly_applied(done: usize, count: usize, first_error: &impl std::fmt::Display) -> Reply {
    Reply::error(format!(
        "ERR shard-cache: outcome not known, may be applied: {done} of {count} keys succeeded ({first_error})"
    ))
}

/// Whether the request has failed and a retry is not known to be safe.
fn is_unsafe_to_retry(outcome: &Outcome) -> bool {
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
