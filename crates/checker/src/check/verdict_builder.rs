//! Collects violations while a history is judged.

use super::{
    Promises, vacuity,
    verdict::{Counts, Verdict, Violation},
};
use crate::history::{Floors, Invariant, Operation};

pub(super) struct VerdictBuilder<'a> {
    promises: &'a Promises,
    /// Maximum number of violations of one invariant that are described. Further ones are only counted.
    described_max: u64,
    violations: Vec<Violation>,
    pub(super) counts: Counts,
}

impl<'a> VerdictBuilder<'a> {
    pub(super) fn new(promises: &'a Promises, described_max: u64) -> Self {
        Self {
            promises,
            described_max,
            violations: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// Records a violation, unless its invariant is disabled. `operations` are the operations that prove it. `explain`
    /// is called only for the first `described_max` violations of the invariant.
    pub(super) fn add(
        &mut self,
        key: Option<&str>,
        invariant: Invariant,
        at_ns: u64,
        operations: &[&Operation],
        explain: impl FnOnce() -> String,
    ) {
        if !self.promises.hold(invariant) {
            return;
        }
        let count = self.counts.violations.entry(invariant).or_default();
        *count += 1;
        if *count > self.described_max {
            return;
        }
        self.violations.push(Violation {
            invariant,
            at_ns,
            key: key.map(str::to_owned),
            operations: operations.iter().map(|operation| operation.id).collect(),
            promise: invariant.guarantee(),
            explanation: explain(),
        });
    }

    pub(super) fn into_verdict(mut self, floors: &Floors) -> Verdict {
        self.violations.sort_unstable();
        Verdict {
            violations: self.violations,
            vacuous: vacuity::shortfalls(&self.counts, floors),
            counts: self.counts,
        }
    }
}
