//! Executes a *run*: consecutive writes of a connection, which become visible in their order. `docs/internals/order.md` has the
//! rules.

use std::{ops::Range, sync::Arc};

use super::{
    access_set::RunKind,
    errors::{is_unavailable, refused},
    requests::{Form, Requests, removal, was_present},
    step::Step,
};
use crate::{
    coordinator::{BATCH_KEYS_MAX, Command, Set},
    frontend::ApiError,
    key::Key,
    resp::{
        commands::call::{KeyFunction, Replies, split_replies},
        wire::reply::Reply,
    },
    telemetry::Api,
    update::{Change, Condition},
};

/// Fewer writes than this are cheaper one after the other than as a transaction.
const TRANSACTION_WRITES_MIN: usize = 3;
/// Maximum size of the values in a transaction, in bytes.
const TRANSACTION_BYTES_MAX: usize = 1 << 20;
/// A chain is *short* if it ends after fewer writes than this. After `SHORT_CHAINS_MAX` of them, the rest is a transaction.
const SHORT_CHAIN_WRITES: usize = 4;
const SHORT_CHAINS_MAX: usize = 3;

/// The writes of a run. They have different keys.
pub(in crate::resp) enum Writes {
    Sets(Vec<Set>),
    /// A function has the consecutive commands on its key. `None` is DEL.
    Updates(Vec<Key>, Vec<Option<Arc<KeyFunction>>>),
}

impl Writes {
    /// Takes `count` steps of this kind. All must have the same protocol. Steps on the same key must follow each other, and
    /// [merge](Step::merges_with).
    pub(in crate::resp) fn of(
        kind: RunKind,
        steps: impl Iterator<Item = Step>,
        count: usize,
    ) -> Self {
        if kind == RunKind::Set {
            let mut sets = Vec::with_capacity(count);
            sets.extend(steps.filter_map(|step| match step {
                Step::Plain(key, Command::Set { value, ttl }, _) => Some(Set { key, value, ttl }),
                _ => None,
            }));
            return Self::Sets(sets);
        }
        let mut keys = Vec::<Key>::with_capacity(count);
        let mut functions = Vec::<Option<Arc<KeyFunction>>>::with_capacity(count);
        for step in steps {
            match step {
                Step::Call(key, call, caller) => {
                    if keys
                        .last()
                        .is_some_and(|it| it.hash() == key.hash() && *it == key)
                        && let Some(Some(last)) = functions.last_mut()
                    {
                        let last = Arc::make_mut(last);
                        last.calls.push(call);
                        last.replies = Replies::Pipeline;
                        continue;
                    }
                    keys.push(key);
                    functions.push(Some(Arc::new(KeyFunction::single(call, caller))));
                }
                Step::Delete(key) => {
                    keys.push(key);
                    functions.push(None);
                }
                _ => {}
            }
        }
        Self::Updates(keys, functions)
    }

    const fn len(&self) -> usize {
        match self {
            Self::Sets(sets) => sets.len(),
            Self::Updates(keys, _) => keys.len(),
        }
    }

    fn key(&self, index: usize) -> &Key {
        match self {
            Self::Sets(sets) => &sets[index].key,
            Self::Updates(keys, _) => &keys[index],
        }
    }

    /// The hash of the last key.
    pub(in crate::resp) fn last_hash(&self) -> Option<u64> {
        Some(self.key(self.len().checked_sub(1)?).hash())
    }

    /// How many of the first writes in `range` fit into a transaction.
    fn fitting(&self, range: Range<usize>) -> usize {
        let Self::Sets(sets) = self else {
            return range.len();
        };
        let mut room = TRANSACTION_BYTES_MAX;
        let sizes = sets[range].iter().map(|it| it.value.size());
        sizes
            .map_while(|size| room.checked_sub(size).map(|left| room = left))
            .count()
    }

    /// The commands of some writes.
    fn steps(&self, range: Range<usize>) -> Vec<Step> {
        let mut steps = Vec::with_capacity(range.len());
        for index in range {
            let key = self.key(index).clone();
            match self {
                Self::Sets(sets) => {
                    let (value, ttl) = (sets[index].value.clone(), sets[index].ttl);
                    steps.push(Step::Plain(key, Command::Set { value, ttl }, Form::Ok));
                }
                Self::Updates(_, functions) => match &functions[index] {
                    Some(function) => steps.extend(
                        (function.calls.iter())
                            .map(|call| Step::Call(key.clone(), call.clone(), function.caller)),
                    ),
                    None => steps.push(Step::Delete(key)),
                },
            }
        }
        steps
    }
}

impl Requests {
    /// Executes the writes of `count` commands, and returns an array with the reply to each.
    ///
    /// With `spares_last`, no transaction includes the last write. Use it for a key that ends one run after another, such as a
    /// pointer to the newest data. Its readers would otherwise find it locked nearly all the time.
    pub(in crate::resp) async fn write_run(
        mut self,
        writes: Writes,
        count: usize,
        spares_last: bool,
    ) -> Reply {
        let mut replies = Vec::with_capacity(count);
        let (mut start, mut short_chains) = (0, 0);
        while start < writes.len() {
            // After a timeout, the next write gets no new deadline. Otherwise each one would wait as long.
            if start > 0 && !replies.last().is_some_and(is_unavailable) {
                self = self.with_new_deadline();
            }
            let end = match short_chains < SHORT_CHAINS_MAX {
                true => self.end_of_chain(&writes, start),
                false => start,
            };
            if end - start >= 2 {
                let done = self.write_chain(&writes, start..end, &mut replies).await;
                short_chains += usize::from(done < SHORT_CHAIN_WRITES);
                start += done;
                if done > 0 {
                    continue;
                }
            }
            let fitting = writes.fitting(start..writes.len() - usize::from(spares_last));
            let length = match end - start < 2 && fitting >= TRANSACTION_WRITES_MIN {
                true => fitting,
                false => 1,
            };
            // Boxed, so that these paths do not enlarge the future of every chain.
            match Box::pin(self.write_unchained(&writes, start..start + length)).await {
                Reply::Array(more) => replies.extend(more),
                other => replies.push(other),
            }
            start += length;
        }
        Reply::Array(replies)
    }

    /// The end of the writes from `start` on that should be proposed as a chain.
    fn end_of_chain(&self, writes: &Writes, start: usize) -> usize {
        let (route, guard) = (&self.route, &self.route.guard);
        // If the first keys have the same owners, the others probably have them too.
        let first_keys = (start..writes.len()).take(TRANSACTION_WRITES_MIN);
        let first_keys = first_keys.map(|it| writes.key(it));
        let may_chain = route.tracked.is_none()
            && guard.may_batch(self.arrived)
            && (guard.default_options(self.arrived))
                .is_ok_and(|options| guard.coordinator.writes.may_chain(first_keys, options));
        if !may_chain {
            return start;
        }
        let end = writes.len().min(start + BATCH_KEYS_MAX);
        (start..end)
            .find(|it| route.joins_transactions(writes.key(*it), true, self.arrived))
            .unwrap_or(end)
    }

    /// Appends the replies of the writes that a chain has executed, and returns the number of these writes.
    async fn write_chain(
        &self,
        writes: &Writes,
        range: Range<usize>,
        replies: &mut Vec<Reply>,
    ) -> usize {
        let (guard, start) = (&self.route.guard, range.start);
        let (results, functions) = match writes {
            Writes::Sets(sets) => {
                let results = guard.set_batch(Api::Resp, self.arrived, &sets[range], true);
                (results.await, None)
            }
            Writes::Updates(keys, functions) => {
                let updates = functions[range.clone()].iter().map(|it| match it {
                    Some(it) => (Condition::Always, Change::Function(Arc::clone(it) as _)),
                    None => removal(),
                });
                let updates = Vec::from_iter(updates).into_iter();
                let results = guard.update_batch(self.arrived, &keys[range], updates, true);
                (results.await, Some(functions))
            }
        };
        let mut results = results.unwrap_or_default();
        // Without a chain, a write waits longer for a lease, and each command gets the room that it needs.
        let is_repeated =
            |it: &ApiError| self.may_repeat(it) || functions.is_some() && it.is_out_of_memory();
        while results
            .last()
            .is_some_and(|it| it.as_ref().is_err_and(is_repeated))
        {
            results.pop();
        }
        let done = results.len();
        for (index, result) in (start..).zip(results) {
            let function = functions.map(|it| it[index].as_deref());
            let commands = function.flatten().map_or(1, |it| it.calls.len());
            let reply = match (result, function) {
                (Err(refusal), _) => refused(&refusal),
                (Ok(done), None) => Form::Ok.reply(done),
                (Ok(done), Some(None)) => Reply::flag(was_present(&done)),
                (Ok(done), Some(Some(_))) => self.reply_of_update(done, None),
            };
            match reply {
                reply if commands == 1 => replies.push(reply),
                Reply::Encoded(encoded) => replies.extend(split_replies(encoded)),
                error => replies.extend(vec![error; commands]),
            }
        }
        done
    }

    /// Executes one write by itself, or several as a transaction. Returns an array with the reply to each command.
    async fn write_unchained(&self, writes: &Writes, range: Range<usize>) -> Reply {
        let (key, is_single) = (writes.key(range.start), range.len() == 1);
        if let Writes::Updates(_, functions) = writes
            && let Some(function) = &functions[range.start]
            && is_single
            && function.calls.len() > 1
            && !self.route.joins_transactions(key, true, self.arrived)
        {
            let function = KeyFunction::clone(function);
            return self.clone().change_pipeline(key.clone(), function).await;
        }
        let mut steps = writes.steps(range);
        if steps.len() == 1
            && let Some(step) = steps.pop()
        {
            return Reply::Array(vec![self.run_step(step).await]);
        }
        let caller = steps.iter().find_map(Step::change).map(|it| it.2);
        let caller = caller.unwrap_or_else(|| self.route.port.caller());
        self.clone().transact_pipeline(steps, caller).await
    }
}
