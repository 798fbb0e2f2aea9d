//! Reads the hybrid clock, and assigns versions.

use std::{sync::atomic::Ordering, time::Duration};

use crate::{
    coordinator::context::CoordinatorContext,
    store::{Body, Record},
    version::Version,
};

impl CoordinatorContext {
    /// Returns a new version above `newer`, the version that an owner has reported. Returns `None` if `newer` is too
    /// far ahead of this node's clock.
    pub(in crate::coordinator) fn version_above(&self, newer: Version) -> Option<Version> {
        let wall_millis = self.clock.wall_millis();
        if self.hybrid.observe(newer.stamp, wall_millis).is_err() {
            self.metrics.hlc_rejected.inc();
            return None;
        }
        Some(self.next_version())
    }

    /// The present hybrid time in milliseconds.
    pub(in crate::coordinator) fn now_millis(&self) -> u64 {
        self.hybrid.now(self.clock.wall_millis()).millis()
    }

    /// Time of the system clock minus hybrid time, in milliseconds.
    pub(in crate::coordinator) fn system_offset(&self) -> i64 {
        const JITTER_MILLIS: i64 = 2;
        let (before, system) = (
            self.now_millis().cast_signed(),
            self.clock.system_millis().cast_signed(),
        );
        let known = self.system_offset.load(Ordering::Relaxed);
        if (system - before - known).abs() <= JITTER_MILLIS {
            return known;
        }
        // The thread may have been preempted between the readings.
        let possible = system - self.now_millis().cast_signed() - JITTER_MILLIS
            ..=system - before + JITTER_MILLIS;
        let offset = [known, 0]
            .into_iter()
            .find(|it| possible.contains(it))
            .unwrap_or(system - before);
        self.system_offset.store(offset, Ordering::Relaxed);
        offset
    }

    pub(in crate::coordinator) fn next_version(&self) -> Version {
        self.version_at(self.clock.wall_millis())
    }

    /// Creates a record with a new version.
    pub(in crate::coordinator) fn new_record(
        &self,
        body: Body,
        ttl: Option<Duration>,
        wall_millis: u64,
    ) -> Record {
        let version = self.version_at(wall_millis);
        Record {
            version,
            expires_at: ttl.map(|ttl| version.expiry(ttl)),
            body,
        }
    }

    pub(in crate::coordinator) fn version_at(&self, wall_millis: u64) -> Version {
        Version::new(
            self.hybrid.stamp(wall_millis),
            self.process.load(Ordering::Acquire),
        )
    }
}
