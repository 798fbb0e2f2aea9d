//! Compares this node's clock with those of its peers, and decides whether the node may serve clients.
//!
//! Hybrid logical clocks do not reveal a wrong system clock, because each of them advances to the highest time that it
//! sees from any node. Nodes therefore compare their [node time](crate::clock::node_clock), which a peer includes in
//! every batch of replies. The peer reads its clock after the request was sent and before the reply arrives, so the
//! difference is known to within half of the round-trip time (Cristian, "Probabilistic clock synchronization",
//! Distributed Computing 3, 1989). A peer *disagrees* with this node only if the difference still exceeds
//! `OFFSET_MAX_MILLIS` after this uncertainty is subtracted. Slow or paused nodes are thus not mistaken for nodes with
//! a wrong clock.
//!
//! If two clocks differ, there is no way to tell which is right. With three or more clocks, the majority is taken to be
//! right. A node that has disagreed with most of its peers for [`OFF_FOR`] rejects client requests. It serves them
//! again after it has agreed with its peers for equally long.
//!
//! [`PeerClocks`] is shared between the links to peers, which add *samples* (measured differences), the task that
//! assesses the clocks, and the coordinator, which asks whether to reject clients. It reads no clock: callers pass the
//! current time.

pub mod discipline;

use std::{
    collections::BTreeMap,
    fmt,
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::{Monotonic, Now, node_clock::difference},
    sync::{Mutex, lock},
};

/// Largest allowed difference to a peer's clock, in milliseconds.
pub const OFFSET_MAX_MILLIS: u64 = 400;
/// How far a joining node stays ahead of the earliest time that its peers may have, if its own clock may be right. It is
/// below `OFFSET_MAX_MILLIS`, so the node serves clients even if the peers have this time.
const UNCERTAIN_LEAD_MILLIS: i64 = 300;
/// Samples older than this do not count.
pub const HEARD_WITHIN: Duration = Duration::from_secs(10);
/// How long this node must disagree with most of its peers before it rejects clients, and agree before it serves them
/// again.
pub const OFF_FOR: Duration = Duration::from_secs(5);

/// This node's clock disagrees with most of its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub struct ClockOff {
    /// How far this node is ahead, in milliseconds. Negative if it is behind.
    pub ahead_millis: i64,
}

impl fmt::Display for ClockOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = self.ahead_millis.unsigned_abs();
        let direction = if self.ahead_millis < 0 {
            "behind"
        } else {
            "ahead of"
        };
        write!(
            f,
            "this node's clock is {by} ms {direction} most of its peers, more than the {OFFSET_MAX_MILLIS} ms allowed"
        )
    }
}

/// The difference to a peer's clock, measured with one reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    /// Estimate of how far this node is ahead, in milliseconds. Negative if it is behind.
    pub ahead_millis: i64,
    /// Largest possible error of the estimate.
    pub uncertainty_millis: u64,
}

impl Sample {
    /// Creates a sample from a reply that arrived at `now` and contains the peer's time, `peer_wall_millis`.
    #[must_use]
    pub fn of_reply(peer_wall_millis: u64, now: Now, round_trip: Duration) -> Self {
        let uncertainty_millis =
            u64::try_from(round_trip.as_millis().div_ceil(2)).unwrap_or(u64::MAX);
        let stamped = now.wall_millis.saturating_sub(uncertainty_millis);
        Self {
            ahead_millis: difference(stamped, peer_wall_millis),
            uncertainty_millis,
        }
    }

    /// Whether the difference exceeds `OFFSET_MAX_MILLIS`, even after the largest possible error is subtracted.
    pub const fn is_off(self) -> bool {
        self.ahead_millis.unsigned_abs() > OFFSET_MAX_MILLIS.saturating_add(self.uncertainty_millis)
    }

    /// Whether this node may be ahead of the peer by more than `OFFSET_MAX_MILLIS`.
    fn may_be_ahead(self) -> bool {
        self.peer_ahead_between().0 < -OFFSET_MAX_MILLIS.cast_signed()
    }

    /// Smallest possible difference to the peer's clock, in milliseconds. Positive if the peer is ahead.
    pub fn peer_ahead_at_least(&self) -> i64 {
        let difference_millis = self.ahead_millis.unsigned_abs();
        let certain = i64::try_from(difference_millis.saturating_sub(self.uncertainty_millis))
            .unwrap_or(i64::MAX);
        if self.ahead_millis < 0 {
            certain
        } else {
            -certain
        }
    }

    /// Bounds on how far the peer is ahead of this node, in milliseconds. Negative values mean that it is behind.
    pub(crate) fn peer_ahead_between(&self) -> (i64, i64) {
        let uncertainty = i64::try_from(self.uncertainty_millis).unwrap_or(i64::MAX);
        let ahead = self.ahead_millis.saturating_neg();
        (
            ahead.saturating_sub(uncertainty),
            ahead.saturating_add(uncertainty),
        )
    }
}

/// The median of the samples, which are ordered by `Sample::peer_ahead_at_least`. Of two middle samples, returns the
/// one with the smaller absolute difference.
pub fn median(peers: impl Iterator<Item = Sample>) -> Option<Sample> {
    let mut peers: Vec<Sample> = peers.collect();
    peers.sort_unstable_by_key(Sample::peer_ahead_at_least);
    let (lower, upper) = (peers.len().checked_sub(1)? / 2, peers.len() / 2);
    [peers[lower], peers[upper]]
        .into_iter()
        .min_by_key(|peer| peer.peer_ahead_at_least().unsigned_abs())
}

/// What a node knows about its peers' clocks, shared between threads.
#[derive(Debug, Default)]
pub struct PeerClocks {
    observed: Mutex<Observations>,
    /// While the node rejects clients: how far its clock is ahead of most peers, in milliseconds. 0 while the node
    /// serves clients.
    clock_off: AtomicI64,
    /// Median of how far this node is ahead of its peers. 0 without recent samples.
    median: AtomicI64,
}

#[derive(Debug, Default)]
struct Observations {
    /// The last sample of each peer, and its time.
    samples: BTreeMap<NodeId, (Sample, Monotonic)>,
    /// When this node's clock was last corrected. Older samples are ignored.
    corrected: Option<Monotonic>,
    /// The difference to the hybrid logical clock of the peer that most recently sent its ring to this node in a
    /// push-pull.
    ring_sample: Option<Sample>,
    /// Since when a joining node has been waiting for a more exact sample.
    uncertain_since: Option<Monotonic>,
    /// Since when the node has disagreed with most peers while it serves clients, or has no longer disagreed while it
    /// rejects them. After `OFF_FOR`, the node starts or stops rejecting clients.
    changed_since: Option<Monotonic>,
}

/// Whether the node starts or stops serving clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServingChange {
    /// The node rejects clients from now on.
    Stopped(ClockOff),
    /// The node serves clients again.
    Resumed,
}

impl PeerClocks {
    /// Adds a sample. Called once for each batch of replies from the peer.
    pub fn observe(&self, peer: NodeId, sample: Sample, now: Monotonic) {
        let mut observed = lock(&self.observed);
        if observed.corrected.is_none_or(|corrected| corrected < now) {
            observed.samples.insert(peer, (sample, now));
        }
    }

    /// Assesses the samples. Returns the change if the node starts or stops rejecting clients. Call it frequently,
    /// because it sees only the latest sample of each peer.
    ///
    /// If a node that rejects clients has no recent samples, it serves clients again after [`OFF_FOR`]. This keeps the
    /// last node of a cluster available.
    pub fn assess(&self, now: Monotonic) -> Option<ServingChange> {
        let mut observed = lock(&self.observed);
        observed
            .samples
            .retain(|_, (_, at)| now.saturating_sub(*at) < HEARD_WITHIN);
        let samples = observed.samples.values().map(|(sample, _)| *sample);
        let mut all: Vec<i64> = samples.clone().map(|it| it.ahead_millis).collect();
        let off = samples.filter(|sample| sample.is_off());
        let mut off: Vec<i64> = off.map(|it| it.ahead_millis).collect();
        let off_now = (2 * off.len() > all.len())
            .then(|| middle(&mut off))
            .flatten()
            .map(|ahead_millis| ClockOff { ahead_millis });
        self.median
            .store(middle(&mut all).unwrap_or(0), Ordering::Relaxed);
        let before = self.clock_off();
        if off_now.is_some() != before.is_some() {
            let since = *observed.changed_since.get_or_insert(now);
            if now.saturating_sub(since) < OFF_FOR {
                return None;
            }
        }
        observed.changed_since = None;
        let ahead_millis = off_now.map_or(0, |off| off.ahead_millis);
        self.clock_off.store(ahead_millis, Ordering::Relaxed);
        match (before, off_now) {
            (None, Some(off)) => Some(ServingChange::Stopped(off)),
            (Some(_), None) => Some(ServingChange::Resumed),
            (None, None) | (Some(_), Some(_)) => None,
        }
    }

    /// Returns why the node must reject clients; `None` if it may serve them. Costs one relaxed atomic load.
    #[must_use]
    pub fn clock_off(&self) -> Option<ClockOff> {
        match self.clock_off.load(Ordering::Relaxed) {
            0 => None,
            ahead_millis => Some(ClockOff { ahead_millis }),
        }
    }

    /// Adjusts the samples after this node's clock has been stepped by `millis`.
    pub fn correct(&self, millis: i64, now: Monotonic) {
        let mut observed = lock(&self.observed);
        observed.corrected = Some(now);
        let Observations {
            samples,
            ring_sample,
            ..
        } = &mut *observed;
        for sample in samples.values_mut().map(|it| &mut it.0).chain(ring_sample) {
            sample.ahead_millis = sample.ahead_millis.saturating_add(millis);
        }
    }

    /// Records a sample of a peer's hybrid logical clock. Called when the peer has sent its ring in a push-pull, in
    /// which two nodes send each other their complete member lists.
    pub fn observe_ring(&self, peer_millis: u64, now: Now, round_trip: Duration) {
        lock(&self.observed).ring_sample = Some(Sample::of_reply(peer_millis, now, round_trip));
    }

    /// Returns the correction in milliseconds that sets this node's clock to the time of the cluster that it joins.
    ///
    /// `None` if there is no sample, or if this node is neither certainly behind nor possibly ahead by more than
    /// `OFFSET_MAX_MILLIS`.
    ///
    /// Network delay makes the time of the cluster uncertain, and the correction chooses the earliest possible time.
    /// Being slightly behind is safer than being ahead, because after the join, node time can be stepped forward, but
    /// moves back by only 1 ms per second. If the clock may also be right, the correction is only as large as it must be
    /// to rule out that the node is too far ahead, because a node that is behind serves values beyond their expiry.
    #[must_use]
    pub fn off_cluster(&self, now: Monotonic) -> Option<i64> {
        let sample = self.cluster_sample(now)?;
        let earliest = sample.peer_ahead_between().0;
        if sample.is_off() {
            return Some(earliest);
        }
        (sample.may_be_ahead()).then(|| earliest.saturating_add(UNCERTAIN_LEAD_MILLIS))
    }

    /// Whether a joining node should wait for another sample before it adopts the time of the cluster. The node waits
    /// if the sample's round trip was so slow that it cannot tell whether its own clock is more than
    /// `OFFSET_MAX_MILLIS` ahead. After [`HEARD_WITHIN`], the node stops waiting and uses the inexact sample.
    pub fn awaits_exact_sample(&self, now: Monotonic) -> bool {
        let sample = self.cluster_sample(now);
        let mut observed = lock(&self.observed);
        if !sample.is_some_and(|sample| sample.may_be_ahead() && !sample.is_off()) {
            observed.uncertain_since = None;
            return false;
        }
        now.saturating_sub(*observed.uncertain_since.get_or_insert(now)) < HEARD_WITHIN
    }

    /// The difference to the time of the cluster: the median of the recent samples. If fewer than two peers have a
    /// recent sample, returns the sample that `observe_ring` recorded last.
    fn cluster_sample(&self, now: Monotonic) -> Option<Sample> {
        let samples = self.samples(now);
        if samples.len() < 2 {
            return lock(&self.observed).ring_sample;
        }
        median(samples.into_iter().map(|it| it.1))
    }

    /// The recent samples, one for each peer.
    #[must_use]
    pub fn samples(&self, now: Monotonic) -> Vec<(NodeId, Sample)> {
        let observed = lock(&self.observed);
        let samples = observed.samples.iter();
        samples
            .filter(|(_, (_, at))| now.saturating_sub(*at) < HEARD_WITHIN)
            .map(|(peer, (sample, _))| (*peer, *sample))
            .collect()
    }

    /// Median of how far this node is ahead of its peers, in milliseconds. 0 without recent samples.
    #[must_use]
    pub fn median_ahead_millis(&self) -> i64 {
        self.median.load(Ordering::Relaxed)
    }
}

/// The median. Of two middle values, the higher one.
fn middle(values: &mut [i64]) -> Option<i64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests;
