//! Copies the records of some slots that a peer has and this node lacks, page by page.
//!
//! Joining nodes, slot handoff (the copy after a change of owners) and background repair use this module. Each of them
//! chooses its own sources and timeouts. Each also decides what to do with records that this node refuses because their
//! timestamps are too far ahead of its clock.
//!
//! Pages have a maximum size, and [`RateLimiter`] lengthens the pauses between pages if slow transfers indicate that
//! the CPU or the network is busy. Records that this node already has are not sent. If a request for a page fails, only
//! this page is requested again.
//!
//! *Ghosts*, *floors* and *marks* are versions that a node keeps of removed values, without their data. With them, the
//! node rejects outdated records of the same keys (see `docs/glossary.md`).

use std::time::Duration;

use crate::{
    background::RateLimiter,
    clock::{Monotonic, Now},
    context::NodeContext,
    key::{Key, Slot},
    replica::MergeResult,
    ring::RingMember,
    slot_set::SlotSet,
    staging::{NotFetched, Purpose, Wanted},
    store::{Applied, Inventory, Record, Remnants, ScanPage, Store},
    sync::{Mutex, lock},
    telemetry::traces::{self, KeyValue, Span},
    transport::records::{self, NotRecords},
    transport::{CallError, Page, PageRequest},
    version::Version,
};

/// Maximum number of slots in one copy.
pub(crate) const COPY_SLOTS_MAX: usize = 256;
/// Maximum number of record hashes in a page request. The hashes tell the source which records this node already has.
/// For a larger slot, a request has those of the next records. The source then sends one page beyond them needlessly.
const HELD_RECORDS_MAX: usize = 32_768;
/// A copy ends with the slot that brings its hashes to this number. Both nodes visit these records in one step, which
/// delays the requests of their threads.
const HELD_RECORDS_USUAL: usize = 8192;
/// Maximum size of the keys and values in one page. Reading a page of this size on the source takes one or two
/// milliseconds, and so does merging it on this node. Other requests on the same thread wait meanwhile.
const PAGE_BYTES_MAX: usize = 256 * 1024;

/// Number of copies that run concurrently, each with one page in flight. Four pages per round trip of 20 ms are 50 MB/s.
pub(super) const CONCURRENT_COPIES: usize = 4;

/// A copy of some slots from one source, in progress.
pub(crate) struct SlotCopy {
    source: RingMember,
    slots: SlotSet,
    /// Hashes of the records that this node had when the copy began, so that the source does not send them. Records
    /// from earlier pages need not be added, because pages do not overlap.
    held: Inventory,
    /// The cursor from which `held` must be computed again. `None` if it covers all remaining pages.
    held_until: Option<u64>,
    /// Where the next page begins; `None` after the last one.
    cursor: Option<u64>,
    /// When the next page was first requested. Retries keep this time, so the rate limiter counts them as part of the
    /// page's duration. `None` before the first request.
    asked: Option<Monotonic>,
    /// Versions of removed values from the pages so far, for [`finish`](Self::finish).
    remnants: Remnants,
    /// The slots whose mark has risen between two of their pages.
    with_risen_mark: SlotSet,
    /// The slots of the first pass, while the pages belong to the second pass over those with a risen mark.
    first_pass: Option<SlotSet>,
    /// Whether requests wait for the slots. Their pages are then merged without pauses.
    pub(super) is_awaited: bool,
}

/// The result of one page.
pub(crate) struct CopiedPage {
    pub(crate) records: u64,
    /// Size of the keys and values.
    pub(crate) bytes: u64,
    pub(crate) merged: MergeResult,
    /// How long to wait before the next page.
    pub(crate) pause: Duration,
}

impl SlotCopy {
    /// Takes slots from the front of `rest`, up to `COPY_SLOTS_MAX` slots or about `HELD_RECORDS_USUAL` hashes, and begins
    /// their copy. `None` if `rest` is empty.
    pub(crate) fn next(source: RingMember, rest: &mut &[Slot], store: &Store) -> Option<Self> {
        let (mut slots, mut terms) = (SlotSet::new(), Vec::new());
        let mut held_until = None;
        while let Some((slot, later)) = rest.split_first()
            && slots.len() < COPY_SLOTS_MAX
            && terms.len() < HELD_RECORDS_USUAL
            && held_until.is_none()
        {
            let room = HELD_RECORDS_MAX - terms.len();
            match store.held(&SlotSet::from_iter([*slot]), room) {
                Some(held) => terms.extend(held.terms()),
                None if terms.is_empty() => held_until = Some(0),
                None => break,
            }
            slots.insert(*slot);
            *rest = later;
        }
        (!slots.is_empty()).then(|| Self {
            source,
            slots,
            held: Inventory::of_terms(terms),
            held_until,
            cursor: Some(0),
            asked: None,
            remnants: Remnants::default(),
            with_risen_mark: SlotSet::new(),
            first_pass: None,
            is_awaited: false,
        })
    }

    /// The slots of the present pass.
    pub(crate) const fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Whether all pages have been merged.
    pub(crate) const fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// Requests the next page once. The future can be dropped at any time.
    pub(crate) async fn request_page(&mut self, context: &NodeContext) -> Result<Page, CopyError> {
        // Backpressure: the next page waits until the disk has taken the previous one.
        context.wal.commit(()).await.into_inner();
        context.wal.check_writable().map_err(CallError::from)?;
        self.asked.get_or_insert_with(|| context.clock.monotonic());
        let cursor = self.cursor.unwrap_or_default();
        if self.held_until.is_some_and(|end| cursor >= end) {
            (self.held, self.held_until) =
                context
                    .store
                    .held_from(&self.slots, cursor, HELD_RECORDS_MAX);
        }
        let request = PageRequest {
            slots: self.slots.clone(),
            cursor,
            bytes_max: PAGE_BYTES_MAX,
            held: self.held.clone(),
        };
        Ok(context.transport.pull_slots(self.source, request).await?)
    }

    /// Fetches the large values that the requested page refers to, and merges it. Fetches have their own timeouts.
    pub(crate) async fn merge_page(
        &mut self,
        mut page: Page,
        context: &NodeContext,
        limiter: &Mutex<RateLimiter>,
        merge: impl FnOnce(Vec<(Key, Record)>, &Remnants, Now) -> MergeResult,
    ) -> Result<CopiedPage, CopyError> {
        let (clock, mut bytes) = (&context.clock, page.records.len());
        let mut records = records::decode_with_classes(&page.records, &page.classes)?;
        for (key, version) in page.references {
            let Some(record) = self.resolve(context, &key, version).await? else {
                context.store.add_to_listing(&mut page.remnants, &key);
                continue;
            };
            // If this node has another version, the fetch has usually transferred only a small part.
            if context.store.held_value(&key, None).is_none() {
                bytes += record.payload_bytes();
            }
            records.push((key, record));
        }
        let count = records.len() as u64;
        let step = || {
            (context.store).complete_listing(&mut page.remnants, &records);
            merge(records, &page.remnants, clock.now())
        };
        let merged = context.cpu_share.run(self.is_awaited, step).await;
        let now = clock.monotonic();
        let took = now.saturating_sub(self.asked.take().unwrap_or(now));
        let pause = lock(limiter).charge(bytes, took, now);
        self.add_remnants(page.remnants);
        self.cursor = page.next_cursor;
        Ok(CopiedPage {
            records: count,
            bytes: bytes as u64,
            merged,
            pause,
        })
    }

    /// Fetches a value that a page refers to. `None` if a merge would not store it, because this node has its version
    /// or a newer one.
    async fn resolve(
        &self,
        context: &NodeContext,
        key: &Key,
        version: Version,
    ) -> Result<Option<Record>, CallError> {
        let verdict = context.store.verdict(key, version);
        if let Some(Applied::Same | Applied::Newer { .. } | Applied::Refused) = verdict {
            return Ok(None);
        }
        let fetched = context.replica.staging().obtain(Wanted {
            key: key.clone(),
            version,
            source: self.source.node_id,
            purpose: Purpose::SlotCopy,
        });
        let failed = |error: NotFetched| CallError::Unreachable {
            reason: error.to_string(),
        };
        fetched.await.map(Some).map_err(failed)
    }

    fn add_remnants(&mut self, mut remnants: Remnants) {
        if self.first_pass.is_some() {
            remnants.remove_marks_and_cutoffs();
        }
        let continued = self.cursor.and_then(ScanPage::continued_slot);
        let marks = remnants.marks.iter().filter(|it| Some(it.0) == continued);
        let risen = marks.filter(|it| !self.remnants.marks.contains(it));
        self.with_risen_mark.extend(risen.map(|it| it.0));
        self.remnants.add(remnants);
    }

    /// If the last page was merged, begins a second pass over the slots whose mark has risen during the copy. Their earlier
    /// pages lack the values that were written meanwhile, and [`finish`](Self::finish) would take these for deleted.
    pub(crate) fn catch_up_with_marks(&mut self, store: &Store) {
        if self.is_complete() && !self.with_risen_mark.is_empty() {
            let risen = std::mem::take(&mut self.with_risen_mark);
            self.first_pass = Some(std::mem::replace(&mut self.slots, risen));
            (self.held, self.held_until) = store.held_from(&self.slots, 0, HELD_RECORDS_MAX);
            self.cursor = Some(0);
        }
    }

    /// Leaves out the source's marks and cutoffs when the copy is finished. Only slot handoff adopts them: after other
    /// copies, this node may still lack values that they cover.
    pub(crate) fn without_marks(mut self) -> Self {
        self.remnants.remove_marks_and_cutoffs();
        self
    }

    /// Leaves out the source's ghosts and marks of some slots when the copy is finished.
    pub(super) fn ignore_evictions(&mut self, is_ignored: impl Fn(Slot) -> bool) {
        self.remnants.remove_ghosts_and_marks(is_ignored);
    }

    /// Removes the values of some slots that the source has ghosts of. Only slot handoff does this, before it finishes.
    pub(super) fn adopt_evictions(&self, store: &Store, is_taken: impl Fn(Slot) -> bool) {
        store.adopt_evictions(&self.remnants, is_taken);
    }

    /// Takes over the versions of removed values that the source remembers (ghosts, floors and marks), and the source's
    /// promises and flushes.
    ///
    /// Call it after the last page. If it were called earlier, these versions would make this node reject the records
    /// of later pages. `root_of` returns the root of a slot on the source, which identifies the origin of its data.
    /// Slots with another root on this node are left out. Returns how many versions were skipped because their
    /// timestamps are too far ahead of the local clock.
    pub(crate) fn finish(
        self,
        context: &NodeContext,
        root_of: impl Fn(Slot) -> Option<u64>,
    ) -> usize {
        let NodeContext { replica, clock, .. } = context;
        let now = clock.now();
        let slots = self.first_pass.as_ref().unwrap_or(&self.slots);
        if replica.shares_root(slots, &root_of) {
            replica.take_flushed(&self.remnants.flushed, now);
        }
        replica.take_remnants(root_of, &self.remnants, now)
    }
}

/// Begins the span of a copy, if it is sampled.
pub(crate) fn begin_span(
    context: &NodeContext,
    name: &'static str,
    source: RingMember,
    slots: usize,
) -> Option<Box<Span>> {
    let mut span = context.tracer.begin_root(name, &[])?;
    span.note([
        KeyValue::new("shard_cache.peer.id", source.node_id.to_string()),
        KeyValue::new("shard_cache.slots", traces::whole(slots)),
    ]);
    Some(span)
}

/// Why a copy failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Unreadable(#[from] NotRecords),
    #[error("{records} records have timestamps too far ahead of the local clock")]
    Drifted { records: usize },
}

impl CopyError {
    /// Short name for the `error.type` of spans.
    pub(crate) const fn word(&self) -> &'static str {
        match self {
            Self::Call(error) => error.word(),
            Self::Unreadable(_) => "unreadable",
            Self::Drifted { .. } => "drift",
        }
    }
}
