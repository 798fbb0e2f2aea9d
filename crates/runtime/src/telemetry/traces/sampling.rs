//! Decides which requests are recorded, and generates trace and span ids.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::trace::TraceParent;

/// The threshold at which all traces are recorded.
const ALL_TRACES: f64 = (1_u64 << 63) as f64;

/// Decides which requests are recorded.
///
/// By default it decides by the trace id only, so that services with the same ratio record the same traces. After
/// `heeding_parent`, it follows the `sampled` flag of the trace context that the caller sends, if there is one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sampler {
    /// Whether a request with a trace context follows the caller's sampling decision instead of `threshold`.
    heeds_parent: bool,
    /// A trace is recorded if bits 1 to 63 of its id, as a number, are below this threshold.
    threshold: u64,
}

impl Sampler {
    /// Creates a sampler that records this ratio of all traces, from 0 to 1.
    pub fn ratio(ratio: f64) -> Self {
        Self {
            heeds_parent: false,
            // The result is at most 2^63, so it fits.
            threshold: (ratio.clamp(0.0, 1.0) * ALL_TRACES) as u64,
        }
    }

    /// Applies the ratio only to traces that begin at this node. A request with a trace context follows the caller's
    /// sampling decision.
    #[must_use]
    pub const fn heeding_parent(self) -> Self {
        Self {
            heeds_parent: true,
            ..self
        }
    }

    /// Whether no request can ever be recorded.
    pub const fn is_off(self) -> bool {
        self.threshold == 0 && !self.heeds_parent
    }

    /// Whether a request is recorded. `low` is the lower half of its trace id.
    pub(super) fn records(self, parent: Option<&TraceParent>, low: u64) -> bool {
        match parent {
            Some(parent) if self.heeds_parent => parent.sampled,
            Some(_) | None => low >> 1 < self.threshold,
        }
    }
}

impl fmt::Display for Sampler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = (self.threshold as f64 / ALL_TRACES * 100.0) as f32;
        write!(f, "{percent} % of the requests")?;
        match self.heeds_parent {
            true => f.write_str(" without a traceparent, and of those that the client has sampled"),
            false => Ok(()),
        }
    }
}

/// A lock-free generator of ids: SplitMix64, whose state is a counter. See Steele, Lea and Flood, "Fast splittable
/// pseudorandom number generators" (OOPSLA 2014).
#[derive(Debug)]
pub(super) struct Ids {
    state: AtomicU64,
}

const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

impl Ids {
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            state: AtomicU64::new(seed),
        }
    }

    /// Returns the next id. It is never 0, which is invalid in OpenTelemetry.
    pub(super) fn next(&self) -> u64 {
        let state = self.state.fetch_add(GOLDEN, Ordering::Relaxed);
        mixed(state.wrapping_add(GOLDEN)).max(1)
    }
}

/// Derives the id of the `nth` child span from `base`, a number from `Ids::next`.
///
/// One number thus yields the ids of several spans, such as those of the requests to the owners of a key. See
/// [`super::SpanScope::family`].
pub(super) const fn nth(base: u64, nth: u8) -> u64 {
    let id = mixed(base ^ (nth as u64 + 1).wrapping_mul(GOLDEN));
    if id == 0 { 1 } else { id }
}

const fn mixed(state: u64) -> u64 {
    let state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn parent(sampled: bool) -> TraceParent {
        TraceParent {
            trace_id: u128::MAX,
            span_id: 1,
            sampled,
            state: None,
        }
    }

    #[test]
    fn the_ratio_is_accurate_and_exact_for_0_and_1() {
        let ids = Ids::new(7);
        let recorded = |ratio: f64| {
            let sampler = Sampler::ratio(ratio);
            (0..100_000)
                .filter(|_request| sampler.records(None, ids.next()))
                .count()
        };
        assert_eq!(recorded(0.0), 0);
        assert_eq!(recorded(1.0), 100_000);
        let hundredth = recorded(0.01);
        assert!((800..1200).contains(&hundredth), "{hundredth}");
    }

    #[test]
    fn the_callers_decision_applies_only_if_enabled() {
        let heeding = Sampler::ratio(0.0).heeding_parent();
        assert!(heeding.records(Some(&parent(true)), u64::MAX));
        assert!(!heeding.records(Some(&parent(false)), 0));
        assert!(!Sampler::ratio(0.0).records(Some(&parent(true)), 0));
        assert!(Sampler::ratio(1.0).records(Some(&parent(false)), u64::MAX));
        assert!(!heeding.is_off());
        assert!(Sampler::ratio(0.0).is_off());
    }

    #[test]
    fn ids_are_unique_and_depend_only_on_the_seed() {
        let (one, other) = (Ids::new(1), Ids::new(1));
        let drawn: Vec<u64> = (0..10_000).map(|_| one.next()).collect();
        assert!(drawn.iter().all(|&id| id == other.next()));
        let family = drawn
            .iter()
            .flat_map(|&base| (0..7).map(move |n| nth(base, n)));
        let distinct: HashSet<u64> = family.chain(drawn.iter().copied()).collect();
        assert_eq!(distinct.len(), 80_000);
    }
}
