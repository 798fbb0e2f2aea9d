//! Counts how often nodes send the same message again: a hint to its owner, or a request for a page of a slot copy.
//! Nodes must retry rejected messages with a growing backoff.

use std::{
    collections::BTreeMap,
    hash::Hasher as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use shard_cache_node::transport::records;
use shard_cache_proto::peer;
use xxhash_rust::xxh3::Xxh3;

use crate::{
    history::Resource,
    world::{HostId, Nanos, nanos},
};

/// Base limit on how often a node may send the same message between two samples (calls of `Repeats::take`). It does not
/// depend on the time between them. It allows for lost responses, and for the short pauses at the start of a backoff.
const SENDS_MAX: u64 = 20;
/// In addition to [`SENDS_MAX`], a node may send the same message once per this interval.
const SEND_INTERVAL: Duration = Duration::from_secs(1);

/// The repeated messages of all nodes since the last sample. Clones share the same counts.
#[derive(Clone, Default)]
pub struct Repeats {
    sent: Arc<Mutex<Sent>>,
}

#[derive(Default)]
struct Sent {
    /// Time of the last sample.
    since: Nanos,
    /// Number of times that each message was sent. The outer key is the sending host and the kind of message. The inner
    /// key is a hash of the message and of the boot ids of its sender and receiver.
    counts: BTreeMap<(HostId, Resource), BTreeMap<u64, u64>>,
}

/// The most frequent message of one kind from one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MostSent {
    pub host: HostId,
    /// [`Resource::HintSends`] or [`Resource::PageSends`].
    pub resource: Resource,
    pub sends: u64,
    /// Maximum for `sends`. Above it, the checker reports a violation.
    pub limit: u64,
}

impl Repeats {
    pub(crate) fn deliver(&self, from: HostId, request: &peer::DeliverRequest) {
        // Malformed hints are not counted. The receiver rejects them.
        let Ok(hints) = records::decode(&request.records) else {
            return;
        };
        for (key, record) in hints {
            let mut hash = between(request.sender, request.receiver);
            hash.write(key.bytes());
            hash.write_u64(record.version.stamp.raw());
            hash.write_u64(record.version.writer);
            self.count(from, Resource::HintSends, &hash);
        }
    }

    pub(crate) fn pull(&self, from: HostId, request: &peer::PullSlotsRequest) {
        let mut hash = between(request.sender, request.receiver);
        hash.write(&request.slots);
        hash.write_u64(request.cursor);
        self.count(from, Resource::PageSends, &hash);
    }

    fn count(&self, from: HostId, resource: Resource, hash: &Xxh3) {
        let mut sent = self.sent();
        let of_node = sent.counts.entry((from, resource)).or_default();
        *of_node.entry(hash.digest()).or_default() += 1;
    }

    /// Takes a sample: returns the most frequent message of each node and kind since the last call, and resets the
    /// counts.
    pub fn take(&self, now: Nanos) -> Vec<MostSent> {
        let mut sent = self.sent();
        let limit = SENDS_MAX + (now - sent.since) / nanos(SEND_INTERVAL);
        sent.since = now;
        let counts = std::mem::take(&mut sent.counts).into_iter();
        let most = counts.map(|((host, resource), counts)| MostSent {
            host,
            resource,
            sends: counts.into_values().max().unwrap_or_default(),
            limit,
        });
        most.collect()
    }

    fn sent(&self) -> MutexGuard<'_, Sent> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn between(sender: u64, receiver: u64) -> Xxh3 {
    let mut hash = Xxh3::new();
    hash.write_u64(sender);
    hash.write_u64(receiver);
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pull(sender: u64, cursor: u64) -> peer::PullSlotsRequest {
        peer::PullSlotsRequest {
            sender,
            receiver: 9,
            cursor,
            ..Default::default()
        }
    }

    #[test]
    fn what_was_sent_most_is_counted_for_each_node_and_life_and_only_once() {
        let repeats = Repeats::default();
        for (host, sender, cursor) in [(1, 1, 0), (1, 1, 0), (1, 1, 5), (1, 2, 0), (2, 3, 0)] {
            repeats.pull(HostId(host), &pull(sender, cursor));
        }
        let most = |host, sends| MostSent {
            host: HostId(host),
            resource: Resource::PageSends,
            sends,
            limit: SENDS_MAX + 10,
        };
        let ten_seconds = nanos(Duration::from_secs(10));
        assert_eq!(repeats.take(ten_seconds), [most(1, 2), most(2, 1)]);
        assert_eq!(repeats.take(2 * ten_seconds), []);
    }
}
