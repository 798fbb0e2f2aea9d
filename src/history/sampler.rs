//! Turns the counters of a node into samples. Reads only atomics, so it never delays a request.

use shard_cache_proto::cluster::Sample;

use crate::{
    clock::{Monotonic, Now},
    store::Stats,
    telemetry::{Code, LATENCY_BUCKETS, Lookup, Metrics},
};

pub struct Sampler {
    sampled_at: Monotonic,
    /// The counters at that time.
    totals: Sample,
}

impl Sampler {
    pub fn new(started: Monotonic) -> Self {
        Self {
            sampled_at: started,
            totals: Sample::default(),
        }
    }

    /// What has happened since the last call.
    pub fn sample(&mut self, metrics: &Metrics, store: &Stats, now: Now) -> Sample {
        let before = std::mem::replace(&mut self.totals, totals(metrics, store));
        let duration = now.monotonic - std::mem::replace(&mut self.sampled_at, now.monotonic);
        let rise = |of: fn(&Sample) -> u64| of(&self.totals).saturating_sub(of(&before));
        let mut latency_counts = self.totals.latency_counts.clone();
        for (count, earlier) in latency_counts.iter_mut().zip(&before.latency_counts) {
            *count = count.saturating_sub(*earlier);
        }
        Sample {
            at_millis: now.wall_millis,
            duration_millis: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
            requests: rise(|it| it.requests),
            failed: rise(|it| it.failed),
            rejected: rise(|it| it.rejected),
            hits: rise(|it| it.hits),
            misses: rise(|it| it.misses),
            local_reads: rise(|it| it.local_reads),
            nonlocal_reads: rise(|it| it.nonlocal_reads),
            evictions: rise(|it| it.evictions),
            memory_bytes: store.memory_bytes as u64,
            latency_counts,
        }
    }
}

/// The counters since the start of the node.
fn totals(metrics: &Metrics, store: &Stats) -> Sample {
    let mut totals = Sample {
        rejected: metrics.requests_shed.each().map(|(_, it)| it.get()).sum(),
        hits: metrics.lookups.get(Lookup::Hit).get(),
        misses: metrics.lookups.get(Lookup::Miss).get(),
        local_reads: metrics.local_reads.get(),
        nonlocal_reads: metrics.nonlocal_reads.each().map(|(_, it)| it.get()).sum(),
        evictions: store.evictions_capacity + store.evictions_memory,
        latency_counts: vec![0; LATENCY_BUCKETS.len() + 1],
        ..Sample::default()
    };
    for ((_, _, code), count) in metrics.requests.each() {
        let count = count.get();
        totals.requests += count;
        if let Code::Unavailable | Code::DeadlineExceeded | Code::Unknown = code {
            totals.failed += count;
        }
    }
    for (_, latencies) in metrics.request_duration.each() {
        for (total, count) in totals.latency_counts.iter_mut().zip(latencies.counts()) {
            *total += count;
        }
    }
    totals
}
