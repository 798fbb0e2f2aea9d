//! Tracks whether the cluster has had time to recover from the last fault or change of its members. Only a cluster that
//! has had this time must serve every key, which `availability` checks.
//!
//! This module causes no faults: `fault` defines them, and `faults` injects them.

use std::time::Duration;

use crate::{
    fault::FaultKind,
    world::{Nanos, nanos},
};

/// If the cluster was undisturbed for this long, every node must serve every key.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(15);
/// Maximum time after a `ClockJump` or `Setback` fault during which nodes may still reject each other's timestamps as
/// too far ahead.
const CLOCKS_AGREE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Disturbance {
    /// Time at which a node last started, stopped, began to leave or finished leaving, or at which the last fault
    /// ended.
    ///
    /// After a `ClockJump` or `Setback` fault, it is `CLOCKS_AGREE` later than the end of the fault.
    changed: Nanos,
    /// Number of active faults.
    faults: u32,
    /// Whether a node has lost its memory, and the slots have not been settled since: some owners may still lack data.
    has_lost: bool,
    /// Time at which a fault last ended or a process was lost. Graceful shutdowns and starts do not count.
    harmed: Option<Nanos>,
}

impl Disturbance {
    pub(crate) fn change(&mut self, now: Nanos) {
        self.changed = self.changed.max(now);
    }

    pub(crate) fn lose(&mut self, now: Nanos) {
        self.change(now);
        (self.has_lost, self.harmed) = (true, Some(now));
    }

    pub(crate) const fn settle(&mut self) {
        self.has_lost = false;
    }

    pub(crate) const fn begin_fault(&mut self) {
        self.faults += 1;
    }

    /// Records the end of a fault. If a clock was far ahead, nodes reject its timestamps until their own clocks have
    /// caught up.
    pub(crate) fn end_fault(&mut self, now: Nanos, kind: FaultKind) {
        self.faults = self.faults.saturating_sub(1);
        self.harmed = Some(now);
        self.change(match kind {
            FaultKind::ClockJump | FaultKind::Setback => now + nanos(CLOCKS_AGREE),
            _ => now,
        });
    }

    /// Whether a fault has been active or a process was lost since this time.
    pub(crate) fn has_harmed_since(self, time: Nanos) -> bool {
        self.faults > 0 || self.harmed >= Some(time)
    }

    pub(crate) fn is_over(self, now: Nanos) -> bool {
        self.is_over_for(RECOVERY_TIME, now)
    }

    /// Whether the cluster has been undisturbed for at least `time`.
    pub(crate) fn is_over_for(self, time: Duration, now: Nanos) -> bool {
        self.faults == 0 && !self.has_lost && now >= self.changed + nanos(time)
    }
}
