//! A *fetch* copies one version of a large value from another node, its *source*. `docs/internals/large-values.md` has
//! the rules.
//!
//! The source returns patches if its backlog leads to the value from a version that this node has. Otherwise this node
//! requests the entries in pages. If it has a similar tree, it first compares chunks, and requests only those that it
//! lacks. The result is only staged (see [`crate::staging`]).

mod source;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use shard_cache_proto::peer::{self, fetch_request::Part};
use tokio::sync::Semaphore;
use xxhash_rust::xxh3::xxh3_64;

use self::source::CHUNKED_PAGES;
pub use self::source::serve;
use crate::{
    context::NodeContext,
    patch::Patch,
    staging::{self, Chain, NotFetched, Purpose, Staging, Wanted},
    store::{Body, Record, Value},
    transport::{
        LinkState,
        wire::{decode_ballot, decode_record, decode_retention, encode_ballot},
    },
    tree::{Chunk, Chunker, Format, Rebuild, SEQUENCES, Tree, TreeKind},
    workers::yield_to_ready_tasks,
};

const TICK: Duration = Duration::from_secs(1);
/// A fetch checks at this interval whether its source has failed.
const SOURCE_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of fetches that request pages at the same time. Each has its value in memory.
const PAGED_FETCHES_MAX: usize = 4;
/// The fetch for a slot copy pauses one millisecond for this many bytes.
const PAUSED_BYTES_PER_MILLI: u64 = 128 << 10;

/// Starts the fetches that the node wants. Runs until the node stops.
pub async fn run(context: NodeContext) {
    let paged = Arc::new(Semaphore::new(PAGED_FETCHES_MAX));
    loop {
        let fetch = Fetch {
            wanted: context.replica.staging().next_wanted().await,
            context: context.clone(),
            paged: Arc::clone(&paged),
        };
        context.workers.spawn("fetch", Box::pin(fetch.run()));
    }
}

/// Drops old staged values. Runs until the node stops.
pub async fn tend_staging(context: NodeContext) {
    loop {
        context.clock.tick(TICK).await;
        let (staged_bytes, backlog_bytes) = context.replica.staging().tick();
        context.metrics.staged_bytes.set(staged_bytes as i64);
        context.metrics.backlog_bytes.set(backlog_bytes as i64);
    }
}

struct Fetch {
    context: NodeContext,
    wanted: Wanted,
    paged: Arc<Semaphore>,
}

fn malformed() -> NotFetched {
    NotFetched("the response of the source does not fit".to_owned())
}

impl Fetch {
    fn staging(&self) -> &Staging {
        self.context.replica.staging()
    }

    /// The pause before each page, which leaves the CPU to requests.
    fn pause(&self) -> Duration {
        let page_bytes = self.staging().limits.page_bytes as u64;
        match self.wanted.purpose {
            Purpose::SlotCopy => Duration::from_millis(page_bytes / PAUSED_BYTES_PER_MILLI),
            Purpose::Read | Purpose::Write => Duration::ZERO,
        }
    }

    async fn run(self) {
        let (context, key) = (&self.context, &self.wanted.key);
        context.metrics.fetches.inc();
        let result = tokio::select! {
            biased;
            result = self.record() => result,
            reason = self.await_source_failure() => Err(NotFetched(reason.to_owned())),
        };
        let mut logged = None;
        match &result {
            Ok((record, true)) if self.wanted.purpose != Purpose::Read => {
                if let Some(tree) = record.value().and_then(Value::tree) {
                    logged = context.wal.log_tree(key, tree, self.pause()).await;
                }
            }
            Ok(_) => {}
            Err(error) => {
                context.metrics.fetches_failed.inc();
                tracing::debug!(source = %self.wanted.source, %error, "a fetch has failed");
            }
        }
        self.staging().end_fetch(key, result.map(|it| it.0), logged);
    }

    /// Waits until the fetch should give up its source, and returns the reason. A call to a failed machine hangs until its
    /// timeout, and no other fetch of the key can start meanwhile.
    async fn await_source_failure(&self) -> &'static str {
        let (context, Wanted { key, source, .. }) = (&self.context, &self.wanted);
        let boot_id = || context.view.borrow().member(*source).map(|it| it.boot_id);
        let is_up = |peer| context.transport.reach(peer) == LinkState::Up;
        let first = boot_id();
        loop {
            context.clock.sleep(SOURCE_CHECK_INTERVAL).await;
            if first.is_some() && boot_id() != first {
                return "the source has restarted or left";
            }
            if !is_up(*source) && self.staging().other_source(key).is_some_and(is_up) {
                return "the source does not answer, and another node has a value of the key";
            }
        }
    }

    /// The record, and whether it has arrived in pages.
    async fn record(&self) -> Result<(Record, bool), NotFetched> {
        let (held, version) = (self.staging().held(&self.wanted.key), self.wanted.version);
        let request = peer::FetchRequest {
            held: held.iter().map(|it| encode_ballot(it.version)).collect(),
            ..Default::default()
        };
        let start = self.call(request).await?;
        let record = start.record.clone().unwrap_or_default();
        let expires_at = Some(record.expires_at).filter(|at| *at > 0);
        let class = decode_retention(&record).class;
        if !start.patches.is_empty() {
            let patches = start.patches.into_iter().map(|it| Patch {
                base: it.base.map(decode_ballot).unwrap_or_default(),
                changes: it.changes,
            });
            let patches = patches.collect();
            let record = staging::apply(
                &held,
                version,
                &Chain {
                    patches,
                    expires_at,
                    class,
                },
            );
            return Ok((record.ok_or_else(malformed)?, false));
        }
        if start.lengths.is_empty() {
            let record = decode_record(record)
                .ok()
                .filter(|it| it.version == version);
            return Ok((record.ok_or_else(malformed)?, false));
        }
        let body = Body::Value(Value::Tree(self.tree(&start, held).await?).with_class(class));
        Ok((
            Record {
                version,
                expires_at,
                body,
            },
            true,
        ))
    }

    /// Fetches the tree whose outline is in `start`. The newest similar tree that is `held` serves as its base.
    async fn tree(
        &self,
        start: &peer::FetchResponse,
        held: Vec<Record>,
    ) -> Result<Tree, NotFetched> {
        self.staging()
            .note_fetch_size(&self.wanted.key, start.size as usize);
        let _turn = self.paged.acquire().await;
        let kind = TreeKind::of_number(start.kind as usize).ok_or_else(malformed)?;
        let bases = held.into_iter().filter_map(|record| {
            let mut tree = record.value()?.tree()?.clone();
            tree.set_kind(kind).map(|()| (record.version, tree))
        });
        let base = bases.max_by_key(|(version, _)| *version);
        let mut tree = base.map_or_else(|| Tree::new(kind), |(_, tree)| tree);
        let mut lengths = [0; SEQUENCES];
        (lengths
            .get_mut(..start.lengths.len())
            .ok_or_else(malformed)?)
        .copy_from_slice(&start.lengths);
        for (index, len) in lengths.into_iter().enumerate() {
            match tree.sequences()[index].is_empty() {
                true => self.copy(&mut tree, index, len as usize).await?,
                false => self.rebuild(&mut tree, index, len as usize).await?,
            }
        }
        Some(tree)
            .filter(|it| it.bytes() as u64 == start.size)
            .ok_or_else(malformed)
    }

    /// Fetches all entries of a sequence.
    async fn copy(&self, tree: &mut Tree, index: usize, len: usize) -> Result<(), NotFetched> {
        let mut missing = VecDeque::from_iter(Some(0..len).filter(|it| !it.is_empty()));
        while !missing.is_empty() {
            let page = self
                .entries(index, tree.sequences()[index].format(), &mut missing)
                .await?;
            tree.append(index, &page).ok_or_else(malformed)?;
        }
        Ok(())
    }

    /// Changes a sequence to that of the source, which has `len` entries.
    async fn rebuild(&self, tree: &mut Tree, index: usize, len: usize) -> Result<(), NotFetched> {
        let (limits, mut rebuild) = (self.staging().limits, Rebuild::new(tree, index));
        let seed =
            self.context.clock.monotonic().as_nanos() ^ u128::from(self.wanted.version.writer);
        let chunker = Chunker {
            chunk_bytes: limits.chunk_bytes,
            seed: xxh3_64(&seed.to_le_bytes()),
        };
        for pages in 1.. {
            if !rebuild.hash_own(chunker, CHUNKED_PAGES * limits.page_bytes) {
                break;
            }
            yield_to_ready_tasks().await;
            // The source drops a value that no node has asked for in the last seconds.
            if pages % 64 == 0 {
                self.page(Part::Entries, index, &[], chunker).await?;
            }
        }
        while rebuild.rank() < len {
            let rest = rebuild.rank()..len;
            let chunks = self.page(Part::Chunks, index, &[rest], chunker).await?;
            let chunks = Chunk::decode(&chunks)
                .filter(|it| !it.is_empty())
                .ok_or_else(malformed)?;
            let (mut missing, mut fetched) = (VecDeque::from(rebuild.missing(&chunks)), Vec::new());
            while !missing.is_empty() {
                fetched.extend_from_slice(
                    &self
                        .entries(index, tree.sequences()[index].format(), &mut missing)
                        .await?,
                );
            }
            rebuild
                .apply(tree, &chunks, &fetched)
                .ok_or_else(malformed)?;
        }
        rebuild.finish(tree).ok_or_else(malformed)
    }

    /// Fetches one page of packed entries, and removes their ranks from `missing`.
    async fn entries(
        &self,
        index: usize,
        format: Format,
        missing: &mut VecDeque<Range<usize>>,
    ) -> Result<Bytes, NotFetched> {
        let ranks = missing.make_contiguous();
        let page = self
            .page(Part::Entries, index, ranks, Chunker::default())
            .await?;
        let mut count = format
            .count(&page)
            .filter(|it| *it > 0)
            .ok_or_else(malformed)?;
        while count > 0 {
            let first = missing.front_mut().ok_or_else(malformed)?;
            let taken = count.min(first.len());
            (first.start, count) = (first.start + taken, count - taken);
            if first.start == first.end {
                missing.pop_front();
            }
        }
        Ok(page)
    }

    async fn page(
        &self,
        part: Part,
        index: usize,
        ranks: &[Range<usize>],
        chunker: Chunker,
    ) -> Result<Bytes, NotFetched> {
        let request = peer::FetchRequest {
            part: part.into(),
            sequence: index as u32,
            ranks: ranks
                .iter()
                .flat_map(|it| [it.start as u64, it.end as u64])
                .collect(),
            chunk_bytes: chunker.chunk_bytes as u32,
            seed: chunker.seed,
            ..Default::default()
        };
        let mut parts = Vec::new();
        loop {
            if !self.pause().is_zero() {
                self.context.clock.sleep(self.pause()).await;
            }
            let offset = Some(parts.len() as u64);
            let response = self
                .call(peer::FetchRequest {
                    offset,
                    ..request.clone()
                })
                .await?;
            if parts.is_empty() && !response.is_partial {
                return Ok(response.page);
            }
            parts.extend_from_slice(&response.page);
            if response.page.is_empty() || parts.len() > self.staging().fetch_size(&self.wanted.key)
            {
                return Err(malformed());
            }
            if !response.is_partial {
                return Ok(parts.into());
            }
        }
    }

    async fn call(&self, request: peer::FetchRequest) -> Result<peer::FetchResponse, NotFetched> {
        let value = Some(peer::Reference {
            key: self.wanted.key.bytes().clone(),
            version: Some(encode_ballot(self.wanted.version)),
        });
        let called = (self.context.transport)
            .fetch(self.wanted.source, peer::FetchRequest { value, ..request });
        let response = called
            .await
            .map_err(|error| NotFetched(error.to_string()))?;
        let bytes = prost::Message::encoded_len(&response);
        self.context.metrics.fetched_bytes.inc_by(bytes as u64);
        match response.record {
            Some(_) => Ok(response),
            None => Err(NotFetched(
                "the source no longer has this version".to_owned(),
            )),
        }
    }
}
