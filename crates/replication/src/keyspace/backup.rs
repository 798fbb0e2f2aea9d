//! The node's part of a backup that shows one moment. `docs/internals/import-backup.md` explains the protocol.
//!
//! All reachable members keep a *journal* of their changed keys. The backup takes these keys, and reads them again. If all
//! journals are empty after such reads, the backup has the state of one moment, the *cut*.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::join_all, stream};
use xxhash_rust::xxh3::xxh3_64;

use super::{Keyspace, tally::small};
use crate::{
    clock::Monotonic,
    coordinator::{Command, Detail, Hit, Request, RequestError, RequestOptions},
    key::Key,
    protocol::Feature,
    replica::write_pause::PAUSE_MAX,
    ring::RingMember,
    survey::{JournalStep, SurveyKind, SurveyResult},
};

/// Before it pauses writes, a cut reads the changed keys this many times, which also fetches large values.
const UNPAUSED_ROUNDS: usize = 3;
const CONCURRENT_READS: usize = 256;
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// A cut fails if it needs more keys.
const KEYS_MAX: usize = 50_000;
/// A cut fails if its values, without the largest one, need more than this share of the store's memory, and more than
/// `VALUE_BYTES_MIN`.
const MEMORY_SHARE: u64 = 16;
const VALUE_BYTES_MIN: u64 = 16 << 20;
/// An owner sends a larger tree from its store, so it needs no memory.
const SHARED_BYTES_MIN: usize = 256 << 10;

#[derive(Debug)]
pub enum BackupError {
    /// A member has an older release.
    Unsupported,
    /// Changes may be unknown, because the members have changed, a journal has ended, or a page was lost.
    Gap,
    /// The call may be repeated. If it has taken keys, the repetition fails with `Gap`.
    Failed(RequestError),
}

/// Keys that were taken from the journals.
#[derive(Default)]
pub struct ChangedKeys {
    /// The argument of the next call. It identifies the members, and the next page of each one's journal.
    pub token: u64,
    /// In their stored form.
    pub keys: BTreeSet<Bytes>,
    pub has_more: bool,
}

pub enum Cut {
    /// The values at the cut of the keys that have changed since the last call. The journals have ended.
    Reached(BTreeMap<Bytes, Option<Hit>>),
    /// Keys have kept changing. Contains those that were taken.
    Missed(ChangedKeys),
}

impl Keyspace {
    /// Whether a write that has arrived at this time must call [`Self::await_resume`].
    #[inline]
    #[must_use]
    pub fn is_paused(&self, arrived: Monotonic) -> bool {
        self.context.replica.write_pause().may_delay(arrived)
    }

    /// Waits until the pause of a backup has ended.
    pub async fn await_resume(&self) {
        let pause = self.context.replica.write_pause();
        pause.await_end(&*self.context.clock).await;
    }

    /// Begins a journal on each reachable member.
    ///
    /// # Errors
    /// [`BackupError`]
    pub async fn begin_backup(&self, id: u64) -> Result<ChangedKeys, BackupError> {
        if !Feature::Safeguards.is_supported_by_all(&self.context.view.borrow()) {
            return Err(BackupError::Unsupported);
        }
        self.take(id, JournalStep::Begin, None).await
    }

    /// Takes a page of keys from each journal.
    ///
    /// # Errors
    /// [`BackupError`]
    pub async fn changed_keys(&self, id: u64, token: u64) -> Result<ChangedKeys, BackupError> {
        self.take(id, JournalStep::Take, Some(token)).await
    }

    /// Reads `keys` and the changed keys until the journals are empty. Pauses writes at most once.
    ///
    /// # Errors
    /// [`BackupError`]
    pub async fn cut(&self, id: u64, token: u64, keys: Vec<Bytes>) -> Result<Cut, BackupError> {
        let mut changed = self.changed_keys(id, token).await?;
        changed.keys.extend(keys);
        let mut values = BTreeMap::new();
        let reached = self
            .read_until_unchanged(id, &mut changed, &mut values)
            .await;
        let last = match reached {
            Ok(true) => JournalStep::End,
            Ok(false) | Err(_) => JournalStep::Resume,
        };
        self.ask_members(id, last).await;
        if reached? {
            return Ok(Cut::Reached(values));
        }
        changed.keys.extend(values.into_keys());
        Ok(Cut::Missed(changed))
    }

    async fn read_until_unchanged(
        &self,
        id: u64,
        changed: &mut ChangedKeys,
        values: &mut BTreeMap<Bytes, Option<Hit>>,
    ) -> Result<bool, BackupError> {
        let (clock, mut end, mut rounds) = (&self.context.clock, Monotonic::MAX, 0);
        while !changed.keys.is_empty() {
            if clock.monotonic() >= end || !self.read_all(&changed.keys, values).await {
                return Ok(false);
            }
            rounds += 1;
            let mut step = JournalStep::Take;
            if rounds == UNPAUSED_ROUNDS {
                (step, end) = (JournalStep::Pause, clock.monotonic() + PAUSE_MAX);
            }
            *changed = self.take(id, step, Some(changed.token)).await?;
        }
        Ok(true)
    }

    /// Returns `false` if a read fails, or if the values exceed the limits of a cut.
    async fn read_all(
        &self,
        keys: &BTreeSet<Bytes>,
        values: &mut BTreeMap<Bytes, Option<Hit>>,
    ) -> bool {
        let bytes_max =
            (self.context.store.memory_limit_bytes() / MEMORY_SHARE).max(VALUE_BYTES_MIN);
        values.retain(|key, _| !keys.contains(key));
        let sizes = values
            .iter()
            .map(|(key, hit)| self.memory_of(key, hit.as_ref()));
        let (mut bytes, mut largest) = sizes.fold((0, 0), |(sum, max), it| (sum + it, it.max(max)));
        let reads = Vec::from_iter(keys.iter().cloned());
        let mut reads = stream::iter(reads)
            .map(|key| self.read(key))
            .buffer_unordered(CONCURRENT_READS)
            .boxed();
        while let Some(read) = reads.next().await {
            let Ok((key, hit)) = read else {
                return false;
            };
            let size = self.memory_of(&key, hit.as_ref());
            (bytes, largest) = (bytes + size, largest.max(size));
            values.insert(key, hit);
            if bytes - largest > bytes_max || values.len() > KEYS_MAX {
                return false;
            }
        }
        true
    }

    /// The memory that a cut needs for a value, in bytes.
    fn memory_of(&self, key: &Bytes, hit: Option<&Hit>) -> u64 {
        let is_shared = |it: &&Hit| {
            it.value.size() > SHARED_BYTES_MIN
                && it.value.tree().is_some()
                && self
                    .coordinator
                    .owner_rank(&Key::new(key.clone()))
                    .is_some()
        };
        (key.len()
            + hit
                .filter(|it| !is_shared(it))
                .map_or(0, |it| it.value.size())) as u64
    }

    /// The read needs no admission, because paused writes may hold all places.
    async fn read(&self, key: Bytes) -> Result<(Bytes, Option<Hit>), RequestError> {
        let now = self.context.clock.monotonic();
        let request = Request {
            key: Key::new(key.clone()),
            command: Command::Get,
            options: RequestOptions {
                detail: Detail::WithoutAccess,
                ..RequestOptions::quorum(now, now + READ_TIMEOUT)
            },
            trace: None,
        };
        Ok((key, self.coordinator.execute(request).await.result?.hit))
    }

    async fn take(
        &self,
        id: u64,
        step: JournalStep,
        token: Option<u64>,
    ) -> Result<ChangedKeys, BackupError> {
        let answers = self.ask_members(id, step).await;
        let (needed, answered) = (
            small(answers.len()),
            small(answers.values().flatten().count()),
        );
        if answered < needed {
            return Err(BackupError::Failed(RequestError::ReadTimeout {
                answered,
                needed,
            }));
        }
        self.check_coverage(&answers)
            .map_err(|it| BackupError::Failed(it.into()))?;
        let (mut changed, mut before, mut after) = (ChangedKeys::default(), Vec::new(), Vec::new());
        for (member, result) in answers {
            let result = result.filter(|it| it.count > 0).ok_or(BackupError::Gap)?;
            let next = result.count + u64::from(!result.keys.keys.is_empty());
            before.extend([member.boot_id.0, result.count].map(u64::to_le_bytes));
            after.extend([member.boot_id.0, next].map(u64::to_le_bytes));
            changed.has_more |= result.keys.next_cursor.is_some();
            changed.keys.extend(result.keys.keys);
        }
        changed.token = xxh3_64(after.as_flattened());
        match token.is_none_or(|it| it == xxh3_64(before.as_flattened())) {
            true => Ok(changed),
            false => Err(BackupError::Gap),
        }
    }

    /// Asks this node and all reachable members, also those without slots, because their clients write too.
    async fn ask_members(
        &self,
        id: u64,
        step: JournalStep,
    ) -> BTreeMap<RingMember, Option<SurveyResult>> {
        let answer_of = async |member| {
            let answer = self.ask_member(member, SurveyKind::Journal(id, step));
            (member, answer.await)
        };
        let answers = join_all(self.reachable_members().into_iter().map(answer_of));
        BTreeMap::from_iter(answers.await)
    }
}
