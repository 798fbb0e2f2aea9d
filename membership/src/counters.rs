//! Counters of the membership protocol, for metrics. They use relaxed atomics and never affect decisions.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// A counter that only rises, or a gauge.
#[derive(Default, Debug)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// Upper bounds of the buckets in [`ProbeTimes`], in microseconds. One more bucket counts slower answers.
pub const PROBE_BOUNDS_MICROS: [u64; 12] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
];
const PROBE_CLASSES: usize = PROBE_BOUNDS_MICROS.len() + 1;

/// How long direct answers to probes took.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ProbeTimes {
    /// Number of answers in each bucket.
    pub counts: [u64; PROBE_CLASSES],
    /// Sum of all times in microseconds.
    pub sum_micros: u64,
}

/// Records how long answers took.
#[derive(Default, Debug)]
pub(crate) struct ProbeTimer {
    counts: [Counter; PROBE_CLASSES],
    sum_micros: Counter,
}

impl ProbeTimer {
    pub(crate) fn observe(&self, taken: Duration) {
        let micros = u64::try_from(taken.as_micros()).unwrap_or(u64::MAX);
        let class = PROBE_BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        self.counts[class].add(1);
        self.sum_micros.add(micros);
    }

    fn times(&self) -> ProbeTimes {
        ProbeTimes {
            counts: std::array::from_fn(|class| self.counts[class].get()),
            sum_micros: self.sum_micros.get(),
        }
    }
}

/// Declares the counters and their snapshot from one list, so that both always match.
macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The counters that the agent, its codec and the driver update.
        #[derive(Default, Debug)]
        pub struct Counters {
            $(pub(crate) $name: Counter,)*
            pub(crate) probe_times: ProbeTimer,
        }

        /// The values of all counters. They are read one after another, not atomically.
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        pub struct CountersSnapshot {
            $($(#[$doc])* pub $name: u64,)*
            /// How long direct answers to probes took.
            pub probe_times: ProbeTimes,
        }

        impl Counters {
            /// The current values.
            #[must_use]
            pub fn snapshot(&self) -> CountersSnapshot {
                CountersSnapshot {
                    $($name: self.$name.get(),)*
                    probe_times: self.probe_times.times(),
                }
            }
        }
    };
}

counters! {
    /// Received datagrams, including rejected ones.
    datagrams_received,
    /// Received bytes, including rejected datagrams.
    bytes_received,
    /// Datagrams passed to the socket.
    datagrams_sent,
    /// Bytes passed to the socket.
    bytes_sent,
    /// Datagrams that are not gossip of shard-cache, or are damaged.
    rejected_junk,
    /// Datagrams or push-pulls with another cluster id.
    rejected_foreign_cluster,
    /// Datagrams, and members listed in a push-pull, with an unsupported protocol version.
    rejected_protocol,
    /// Datagrams above the maximum size.
    rejected_oversize,
    /// Unencrypted datagrams that arrived while encryption was required.
    rejected_plain,
    /// Encrypted datagrams that none of this node's keys can decrypt.
    rejected_seal,
    /// Encrypted datagrams that were received before, or whose sequence number is so old that this node cannot tell
    /// whether they are replays.
    rejected_replay,
    /// Encrypted datagrams from an unknown sender that were dropped.
    ///
    /// To detect replays, this node first asks such a sender for its current sequence number. It drops the datagrams if
    /// it cannot ask, if too many of them wait, or if the sender does not answer.
    strangers_dropped,
    /// Identities or records whose bump (start time of the process) is too far in the future.
    rejected_bump,
    /// Invalid members that were skipped in a valid datagram or push-pull, and datagrams from new senders that were
    /// rejected because the member table had reached `MEMBERS_MAX`.
    members_rejected,
    /// Node records (a member's description of itself) that are invalid, or for which this node's table had no room.
    records_rejected,
    /// Datagrams whose sender has this node's address.
    data_from_ourselves,
    /// Datagrams whose sender has this node's address but another boot id. They show that another process uses the
    /// address.
    address_conflicts,
    /// Number of times that other members suspected this node, and it refuted the suspicion.
    refutations,
    /// Number of times that this node was declared down and returned with a renewed identity.
    rejoins,
    /// Probes without a direct answer in time.
    probes_unanswered,
    /// Probes without a direct or indirect answer, after which the member became suspect.
    probes_failed,
    /// Number of times that another member became alive in a view.
    members_alive,
    /// Number of times that another member became suspect in a view.
    members_suspect,
    /// Number of times that another member went down in a view, or left.
    members_down,
    /// Number of times that a timer was more than 100 ms late. Counted at most once per probe period.
    late_turns,
    /// Number of times that a timer was more than one second late. The agent then postpones all pending timers by that
    /// delay.
    stalls,
    /// A gauge from 0 (healthy) to 8 that rises while this node is slow. The suspicion timeout is multiplied by one
    /// plus this score.
    health_score,
    /// Member lists that this node has received in a push-pull and merged.
    states_merged,
    /// Member lists that this node has received in a push-pull and rejected.
    states_rejected,
    /// Datagrams that the socket failed to send.
    send_errors,
    /// Failed lookups of seed names.
    resolve_errors,
    /// Errors of foca without a counter of their own. Should be 0.
    internal_errors,
}
