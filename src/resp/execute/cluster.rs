//! Commands on the whole cluster: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHDB, FLUSHALL and SCRIPT.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use xxhash_rust::xxh3::xxh3_64;

use super::{copies, errors::refused, requests::Requests, sample::Sample};
use crate::{
    clock::Monotonic,
    coordinator::CommandResult,
    frontend::ApiError,
    key::{Database, Key},
    keyspace::{Keyspace, ScanPage, ScanRequest, Scope},
    pattern::Pattern,
    resp::{
        commands::{command::Question, entry::type_name, scanning::ScanOptions},
        push::pubsub,
        wire::reply::{OK, Reply},
    },
    telemetry::Op,
};

/// Timeout of a command on the whole cluster. If `server.limits.request_timeout` is longer, that timeout applies.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum number of keys that SCAN requests for a page, even if COUNT is lower, because each page takes a round trip
/// to other nodes.
const PAGE_KEYS_MIN: usize = 100;
/// Maximum number of values that SCAN reads concurrently to check their types.
const READS_MAX: usize = 64;
/// Maximum total size of the keys in the reply to KEYS, in bytes.
const KEYS_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Requests {
    /// Executes a command of a client. Cluster clients send SCAN, KEYS and DBSIZE to every primary, so these cover only this
    /// node's ranges if it has any.
    pub(in crate::resp) async fn ask_for_client(
        &self,
        keyspace: &Keyspace,
        database: Database,
        question: Question,
    ) -> Reply {
        let is_for_each_primary = matches!(
            question,
            Question::Scan(_) | Question::Keys(_) | Question::Count
        ) && self.route.has_ranges.load(Relaxed);
        let routes = is_for_each_primary.then(|| self.route.port.discovery.refresh_routes());
        match routes.flatten() {
            Some(routes) => {
                self.ask_cluster(&keyspace.within(routes.served_slots()), database, question)
                    .await
            }
            None => self.ask_cluster(keyspace, database, question).await,
        }
    }

    /// Executes a command on all slots of `keyspace`.
    pub(in crate::resp) async fn ask_cluster(
        &self,
        keyspace: &Keyspace,
        database: Database,
        question: Question,
    ) -> Reply {
        let answer = match question {
            Question::Scan(options) => self.scan(keyspace, database, options).await,
            Question::RandomKey => return self.random_key(keyspace, database).await,
            Question::Keys(pattern) => self.keys(keyspace, database, &pattern).await,
            Question::Count => {
                let count = self.ask_keyspace(Op::Scan, async |deadline| {
                    let count = |deadline| keyspace.count(database, deadline);
                    self.route.guard.repeat_on_keyspace(deadline, count).await
                });
                count.await.map(Reply::count)
            }
            Question::Copies {
                replicas, slots, ..
            } => {
                return Box::pin(copies::count(&self.route.port, replicas, slots)).await;
            }
            Question::DataId => {
                let id = self.ask_keyspace(Op::Scan, async |deadline| {
                    Ok(keyspace.data_id(deadline).await?)
                });
                id.await.map(|id| Reply::text(format!("{id:016x}")))
            }
            Question::Backup(command) => Box::pin(self.back_up(*command)).await,
            Question::Flush => self.flush(Scope::Database(database)).await,
            Question::FlushAll => self.flush(Scope::All).await,
            Question::LoadScript(text) => {
                return self.load_script(&self.route.port.scripts, text).await;
            }
            Question::AreLoaded(digests) => {
                return self.are_loaded(&self.route.port.scripts, digests).await;
            }
            Question::Channels(command) => {
                return pubsub::execute(&self.route.guard, self.trace.as_deref(), command).await;
            }
            Question::SetEvents(flags) => {
                self.route.guard.notifications.set_event_flags(flags).await;
                return OK;
            }
            Question::KillScripts => return self.route.port.kill_scripts().await,
            Question::FlushScripts => return self.flush_scripts(&self.route.port.scripts).await,
        };
        answer.unwrap_or_else(|refusal| refused(&refusal))
    }

    async fn scan(
        &self,
        keyspace: &Keyspace,
        database: Database,
        options: ScanOptions,
    ) -> Result<Reply, ApiError> {
        let prefix = options.pattern.as_ref().map(Pattern::prefix);
        let prefix = prefix.unwrap_or_default();
        let for_deletion = options.is_for_deletion.then(|| keyspace.for_deletion());
        let keyspace = for_deletion.as_ref().unwrap_or(keyspace);
        let found = self.page(keyspace, database, prefix, options.cursor, options.count);
        let found = found.await?;
        let mut keys = found.keys;
        keys.retain(|key| options.matches(key));
        if let Some(kind) = &options.kind {
            keys = self.of_type(keyspace, database, &keys, kind).await?;
        }
        Ok(page(found.next_cursor.unwrap_or_default(), keys))
    }

    /// Returns the keys whose values have this type. `kind` is a type name as in the reply to TYPE.
    async fn of_type(
        &self,
        keyspace: &Keyspace,
        database: Database,
        names: &[Bytes],
        kind: &Bytes,
    ) -> Result<Vec<Bytes>, ApiError> {
        let select = |name: &Bytes, deadline| {
            let name = name.clone();
            async move {
                let key = Key::new(database.stored(name.clone()));
                let value = keyspace.peek(&key, deadline).await?;
                let has_kind = kind.eq_ignore_ascii_case(type_name(value.as_ref()).as_bytes());
                Ok(has_kind.then_some(name))
            }
        };
        let mut found = Vec::new();
        for some in names.chunks(READS_MAX) {
            let selected = self.ask_keyspace(Op::Scan, async |deadline| {
                let read = |deadline| try_join_all(some.iter().map(|it| select(it, deadline)));
                self.route.guard.repeat_on_keyspace(deadline, read).await
            });
            found.extend(selected.await?.into_iter().flatten());
        }
        Ok(found)
    }

    async fn random_key(&self, keyspace: &Keyspace, database: Database) -> Reply {
        let mut sample = Sample::new(database);
        let seed = self.route.port.next_seeds();
        loop {
            if let Some(reply) = sample.pick(seed, |_| true) {
                return reply;
            }
            self.extend_sample(keyspace, &mut sample).await;
        }
    }

    /// Adds the next page to a sample. Returns the size of its keys in bytes.
    pub(super) async fn extend_sample(&self, keyspace: &Keyspace, sample: &mut Sample) -> usize {
        let start = || keyspace.random_cursor(xxh3_64(&self.route.port.next_seeds().to_le_bytes()));
        let Some((cursor, count)) = sample.next_page(start) else {
            return 0;
        };
        let page = self.page(keyspace, sample.database(), Bytes::new(), cursor, count);
        sample.add(page.await.map_err(|refusal| refused(&refusal)))
    }

    async fn keys(
        &self,
        keyspace: &Keyspace,
        database: Database,
        pattern: &Pattern,
    ) -> Result<Reply, ApiError> {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        let mut next = Some(0);
        while let Some(cursor) = next {
            let page = self.page(keyspace, database, pattern.prefix(), cursor, usize::MAX);
            let page = page.await?;
            let matching = page.keys.into_iter().filter(|key| pattern.matches(key));
            for key in matching {
                bytes += key.len();
                keys.push(Reply::Bytes(key));
            }
            let max = self.route.port.size_factor * KEYS_BYTES_MAX;
            if bytes > max {
                return Ok(Reply::error(format!(
                    "ERR the keys have more than {max} bytes together: use SCAN"
                )));
            }
            next = page.next_cursor;
        }
        Ok(Reply::Array(keys))
    }

    async fn page(
        &self,
        keyspace: &Keyspace,
        database: Database,
        prefix: Bytes,
        cursor: u64,
        count: usize,
    ) -> Result<ScanPage, ApiError> {
        let most = self.route.guard.limits.max_batch_items;
        let keys_max = count.max(PAGE_KEYS_MIN).min(most);
        let page = self.ask_keyspace(Op::Scan, async |deadline| {
            let scan = |deadline| {
                keyspace.scan(ScanRequest {
                    database,
                    prefix: prefix.clone(),
                    cursor,
                    keys_max,
                    deadline,
                })
            };
            self.route.guard.repeat_on_keyspace(deadline, scan).await
        });
        page.await
    }

    async fn flush(&self, scope: Scope) -> Result<Reply, ApiError> {
        let flushed = self.ask_keyspace(Op::Flush, async |deadline| {
            let guard = &self.route.guard;
            let flush = |deadline| guard.keyspace.flush(scope, deadline);
            guard.repeat_on_keyspace(deadline, flush).await
        });
        self.keeping_absent_watches(flushed).await.map(|()| OK)
    }

    /// Executes an operation on the keyspace. Admission control and metrics are the same as for other requests.
    pub(super) async fn ask_keyspace<T: Default>(
        &self,
        op: Op,
        ask: impl AsyncFnOnce(Monotonic) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let guard = &self.route.guard;

        let mut answer = T::default();
        {
            let output = &mut answer;
            let work = |began| async move {
                *output =
                    ask(guard.deadline(began, Some(TIMEOUT.max(guard.limits.request_timeout)))?)
                        .await?;
                Ok(CommandResult::default())
            };
            self.with_new_deadline().execute(op, work).await?;
        }
        Ok(answer)
    }
}

fn page(next: u64, keys: Vec<Bytes>) -> Reply {
    let keys = keys.into_iter().map(Reply::Bytes).collect();
    Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(keys)])
}
