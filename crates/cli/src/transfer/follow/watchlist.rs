//! The keys that need more than invalidations: streams, whose consumer groups change without one, and large values, which
//! must not be copied after each change.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use bytes::Bytes;

use crate::{
    clock::Monotonic,
    exit::Failure,
    transfer::{
        link::{Reply, TOO_LARGE},
        source::{Query, Server},
        writes::Found,
    },
};

/// If the names of the streams need more memory, all keys are copied again at the end.
const STREAMS_BYTES_MAX: usize = 32 << 20;
const STREAM_OVERHEAD_BYTES: usize = 96;
/// Number of streams that are polled at a time.
const POLLED_STREAMS: usize = 1000;
/// After the copy of a value above `LARGE_BYTES`, the next one waits for as long as this rate needs for it.
const LARGE_BYTES: usize = 1 << 20;
const LARGE_BYTES_PER_SECOND: f64 = 8e6;
/// A value that is too large to import is read again after this time at the earliest.
const TOO_LARGE_PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Watchlist {
    /// For the database and the key of each stream, a hash of its last XINFO.
    streams: BTreeMap<(u64, Bytes), u64>,
    stream_bytes: usize,
    pub(super) lacks_streams: bool,
    /// The stream at which the next poll begins.
    next_stream: (u64, Bytes),
    /// For each large key, the time of its next copy. If it has changed, also the time up to which the cluster has it.
    large: HashMap<Bytes, (Monotonic, Option<Monotonic>)>,
}

impl Watchlist {
    /// Notes a key that is being copied.
    pub(super) fn note(&mut self, found: &Found, now: Monotonic) {
        let key = || Bytes::copy_from_slice(&found.key);
        let Ok(body) = &found.body else {
            if found.body.as_ref().is_err_and(|it| it == TOO_LARGE) {
                self.large.entry(key()).or_default().0 = now + TOO_LARGE_PAUSE;
            }
            return;
        };
        if body.size() > LARGE_BYTES {
            self.large.entry(key()).or_default().0 =
                now + Duration::from_secs_f64(body.size() as f64 / LARGE_BYTES_PER_SECOND);
        }
        if body.is_stream()
            && !self
                .streams
                .contains_key(&(found.database, found.key.clone()))
        {
            self.lacks_streams |= self.stream_bytes >= STREAMS_BYTES_MAX;
            if self.stream_bytes < STREAMS_BYTES_MAX {
                self.stream_bytes += found.key.len() + STREAM_OVERHEAD_BYTES;
                self.streams.insert((found.database, key()), 0);
            }
        }
    }

    /// Takes the large keys that must wait until after `now` out of `changed`, and adds those that have waited long enough.
    /// The cluster has all earlier changes up to `applied_until`.
    pub(super) fn pace(
        &mut self,
        changed: &mut HashSet<Bytes>,
        now: Monotonic,
        applied_until: Monotonic,
    ) {
        self.large.retain(|key, (due, waiting_since)| {
            if now >= *due {
                changed.extend(waiting_since.map(|_| key.clone()));
            } else if changed.remove(key) {
                waiting_since.get_or_insert(applied_until);
            }
            now < *due
        });
    }

    /// The time after which the cluster lacks a change of a large key.
    pub(super) fn waiting_since(&self) -> Option<Monotonic> {
        self.large.values().filter_map(|it| it.1).min()
    }

    pub(super) fn is_waiting(&self, key: &[u8]) -> bool {
        self.large.get(key).is_some_and(|it| it.1.is_some())
    }

    /// Polls some streams, and returns those that have changed. The last poll, `is_final`, has all streams. It also returns
    /// those with groups, because XINFO does not show claims.
    pub(super) async fn changed_streams(
        &mut self,
        server: &mut Server,
        is_final: bool,
    ) -> Result<Vec<Bytes>, Failure> {
        let (first, count) = if is_final {
            (Default::default(), usize::MAX)
        } else {
            (self.next_stream.clone(), POLLED_STREAMS)
        };
        let (mut names, mut changed) = (self.streams.range(first..).map(|it| it.0), Vec::new());
        let polled = Vec::from_iter(names.by_ref().take(count));
        self.next_stream = names.next().cloned().unwrap_or_default();
        for part in polled.chunk_by(|one, other| one.0 == other.0) {
            server.request(
                Query::Stream,
                part[0].0,
                part.iter().map(|it| it.1.clone()).collect(),
            );
        }
        while let Some(answer) = server.next_answer().await? {
            let (name, hash) = (
                (answer.database, answer.key),
                BuildHasherDefault::<DefaultHasher>::new().hash_one(&answer.replies),
            );
            if let Reply::Error(_) = answer.replies[0] {
                self.streams.remove(&name);
                self.stream_bytes -= name.1.len() + STREAM_OVERHEAD_BYTES;
            } else if self.streams.insert(name.clone(), hash) != Some(hash)
                || is_final && !answer.replies[0].items().is_empty()
            {
                changed.push(name.1);
            }
        }
        Ok(changed)
    }
}
