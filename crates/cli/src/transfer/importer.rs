//! Writes the keys of a source to the cluster in batches, and verifies that they have arrived.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use futures_util::{
    TryStreamExt as _,
    stream::{self, LocalBoxStream},
};

use super::{
    cluster::{Cluster, Effect, refusal},
    key_set::KeySet,
    large,
    ledger::{Ledger, Page},
    link::Reply,
    tally::{Tally, name_of},
    writes::{Body, Found, Import, WHOLE_BYTES_MAX},
};
use crate::{exit::Failure, key::Database};

const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 2 << 20;
const CONCURRENT_BATCHES: usize = 4;
/// A missing key counts as expired this long before its time, because the clocks of the nodes can be ahead.
pub(super) const EXPIRY_MARGIN_MILLIS: i64 = 2000;

pub(super) type Keys<'a> = LocalBoxStream<'a, Result<Found, Failure>>;

/// The number of a database that the cluster has.
pub(super) fn in_cluster(database: u64) -> Option<u8> {
    u8::try_from(database)
        .ok()
        .filter(|it| Database::new(*it).is_some())
}

/// The failure for keys that were written and are missing. `example` is one of them.
pub(super) fn lost(count: impl std::fmt::Display, example: &str) -> Failure {
    Failure::failed(format!("the cluster has evicted or deleted {count} of the imported keys, such as {example}"))
        .with_hint("raise server.cache.max_memory or server.cache.capacity, or add nodes, and repeat the import")
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Writes and counts each key.
    Copy,
    /// Writes each key, and counts those that the cluster has lacked.
    CopyAgain,
    /// Like `Copy`, and deletes those of [`Importer::owned`] that the source no longer has.
    Mirror,
}

pub(super) struct Importer<'a> {
    pub(super) cluster: Cluster,
    pub(super) tally: &'a Tally,
    pub(super) ledger: RefCell<Ledger>,
    pub(super) mode: Cell<Mode>,
    /// In [`Mode::Mirror`], the keys that the import may delete: it has written them, and has not deleted them since.
    pub(super) owned: RefCell<KeySet>,
    /// In [`Mode::Mirror`], the keys that an abandoned pipeline may still overwrite.
    pub(super) endangered: RefCell<Ledger>,
}

impl Importer<'_> {
    /// Writes keys concurrently, in no order.
    pub(super) async fn copy(&self, keys: Keys<'_>) -> Result<(), Failure> {
        let batches = stream::try_unfold((keys, None), async |(mut keys, mut held)| {
            let batch = self.next_batch(&mut keys, &mut held).await?;
            Ok((!batch.is_empty()).then_some((batch, (keys, held))))
        });
        batches
            .try_for_each_concurrent(CONCURRENT_BATCHES, |batch| self.store(batch))
            .await
    }

    /// Returns `None`, and counts the key, if nothing is to be written.
    fn accept(
        &self,
        Found {
            database,
            key,
            expires_at,
            body,
        }: Found,
    ) -> Result<Option<Import>, Failure> {
        let has_expired = expires_at.is_some_and(|at| at <= self.tally.now_millis());
        let body = if has_expired { Ok(Body::Absent) } else { body };
        match (body, in_cluster(database), self.mode.get()) {
            (Err(reason), ..) => self.tally.skip(database, &key, &reason),
            (Ok(Body::Absent), _, Mode::Copy) => self.tally.expired.update(|it| it + 1),
            (Ok(Body::Absent), _, Mode::CopyAgain) => {}
            (Ok(Body::Absent), None, Mode::Mirror) => self.tally.unskip(database, &key),
            (Ok(Body::Absent), Some(number), Mode::Mirror)
                if !self.owned.borrow_mut().contains(number, &key)? =>
            {
                self.tally.unskip(database, &key);
            }
            (Ok(_), None, _) => {
                self.tally
                    .skip(database, &key, "the cluster has only the databases 0 to 15")
            }
            (Ok(body), Some(database), _) => {
                return Ok(Some(Import {
                    database,
                    key,
                    expires_at,
                    body,
                }));
            }
        }
        Ok(None)
    }

    /// A batch has one database, and a large key is a batch of its own. `held` is the first key of the next batch.
    async fn next_batch(
        &self,
        keys: &mut Keys<'_>,
        held: &mut Option<Import>,
    ) -> Result<Vec<Import>, Failure> {
        let mut batch = Vec::from_iter(held.take());
        let mut bytes = batch.iter().map(|it| it.body.size()).sum::<usize>();
        while batch.len() < BATCH_KEYS
            && bytes < BATCH_BYTES
            && let Some(found) = keys.try_next().await?
        {
            let Some(next) = self.accept(found)? else {
                continue;
            };
            if batch.first().is_some_and(|first| {
                first.database != next.database || next.body.size() > BATCH_BYTES
            }) {
                *held = Some(next);
                break;
            }
            bytes += next.body.size() + next.key.len();
            batch.push(next);
        }
        Ok(batch)
    }

    async fn store(&self, mut batch: Vec<Import>) -> Result<(), Failure> {
        let database = batch[0].database;
        // A node executes a run of one command concurrently.
        batch.sort_by_cached_key(|it| {
            (it.plain_string().is_none(), matches!(it.body, Body::Absent))
        });
        let mut is_new = vec![true; batch.len()];
        if self.mode.get() == Mode::CopyAgain {
            let keys = batch.iter().map(|it| std::slice::from_ref(&it.key));
            is_new = Vec::from_iter(
                self.cluster
                    .count_existing(database, keys)
                    .await?
                    .into_iter()
                    .map(|it| it == 0),
            );
        }
        let abandoned = self.cluster.abandoned.borrow().count;
        let mut written = Vec::with_capacity(batch.len());
        let mut conclude = |index: usize, error: Option<&str>| {
            let import = &batch[index];
            if error.is_none() && self.mode.get() == Mode::Mirror {
                self.note_mirrored(import)?;
            }
            match error {
                Some(error) if ends_import(error) => return Err(refusal(error)),
                Some(error) => self.tally.skip(database.into(), &import.key, error),
                None if matches!(import.body, Body::Absent) => {}
                None => {
                    written.push((&import.key, import.may_end_at()));
                    is_new[index].then(|| self.tally.count());
                }
            }
            Ok(())
        };
        match &batch[..] {
            [
                import @ Import {
                    body: Body::Value(value),
                    ..
                },
            ] if value.size() > WHOLE_BYTES_MAX => {
                conclude(
                    0,
                    large::store(&self.cluster, import, value).await?.as_deref(),
                )?;
            }
            _ => {
                let commands = Vec::from_iter(batch.iter().map(Import::whole));
                self.cluster
                    .execute_with(
                        Effect::Writes,
                        database,
                        &commands,
                        |index, reply: Reply| conclude(index, reply.error()),
                    )
                    .await?;
            }
        }
        if self.mode.get() == Mode::Mirror && self.cluster.abandoned.borrow().count != abandoned {
            let keys = batch.iter().map(|it| (&it.key, None));
            self.endangered.borrow_mut().append(database, keys)?;
        }
        self.ledger
            .borrow_mut()
            .append(database, written.into_iter())
    }

    /// Call this after the cluster has stored or deleted a key.
    fn note_mirrored(
        &self,
        Import {
            database,
            key,
            body,
            ..
        }: &Import,
    ) -> Result<(), Failure> {
        self.tally.unskip((*database).into(), key);
        match body {
            Body::Absent => self.owned.borrow_mut().remove(*database, key),
            _ => self.owned.borrow_mut().insert(*database, key).map(drop),
        }
    }

    /// Lets the import delete these keys.
    pub(super) fn adopt(&self, database: u8, keys: &[Bytes]) -> Result<(), Failure> {
        let owned = &mut *self.owned.borrow_mut();
        keys.iter()
            .try_for_each(|it| owned.insert(database, it).map(drop))
    }

    /// The keys of a page that the cluster lacks, although they have not expired.
    pub(super) async fn missing(&self, page: &Page) -> Result<Vec<Bytes>, Failure> {
        let count = |size| {
            self.cluster
                .count_existing(page.database, page.keys.chunks(size))
        };
        if count(BATCH_KEYS).await?.into_iter().sum::<usize>() == page.keys.len() {
            return Ok(Vec::new());
        }
        let (counts, soon) = (
            count(1).await?,
            self.tally.now_millis() + EXPIRY_MARGIN_MILLIS,
        );
        let missing = (0..counts.len()).filter(|it| counts[*it] == 0 && page.ends[*it] > soon);
        Ok(missing.map(|it| page.keys[it].clone()).collect())
    }

    /// Checks that the cluster has each written key.
    pub(super) async fn verify(&self) -> Result<(), Failure> {
        let (mut offset, count, example) = (0, Cell::new(0), RefCell::new(String::new()));
        let pages = std::iter::from_fn(|| self.ledger.borrow_mut().read(&mut offset).transpose());
        let check = async |page: Page| {
            let missing = self.missing(&page).await?;
            count.update(|it| it + missing.len());
            missing
                .first()
                .map(|key| example.replace(name_of(page.database.into(), key)));
            Ok(())
        };
        stream::iter(pages)
            .try_for_each_concurrent(CONCURRENT_BATCHES, &check)
            .await?;
        match count.get() {
            0 => Ok(()),
            count => Err(lost(count, &example.take())),
        }
    }
}

/// Whether the error of one key would recur for all others.
fn ends_import(error: &str) -> bool {
    error.contains("upgrade it first")
        || ["NOAUTH", "OOM", "ERR unknown"]
            .iter()
            .any(|it| error.starts_with(it))
}
