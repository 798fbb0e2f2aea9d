//! Records the metrics of requests.

use std::time::Duration;

use crate::{
    clock::Monotonic,
    coordinator::{
        CommandResult, RequestError, RequestOptions, Unavailable, context::CoordinatorContext,
    },
    key::Key,
    telemetry::{Lookup, Op, OperationOutcome},
};

impl CoordinatorContext {
    /// Counts a request towards the hot keys. `deadline` decides whether it is sampled.
    #[inline]
    pub(in crate::coordinator) fn note_request(&self, key: &Key, deadline: Monotonic) {
        self.hot_keys.note(key, deadline, &*self.clock);
    }

    /// Records the metrics of an operation that arrived at `arrived` and has ended.
    pub(in crate::coordinator) fn count_ended(
        &self,
        op: Op,
        result: Result<bool, &RequestError>,
        arrived: Monotonic,
    ) {
        let outcome = match result {
            Ok(true) => OperationOutcome::Degraded,
            Ok(false) => OperationOutcome::Ok,
            Err(RequestError::Unavailable(Unavailable::OutOfMemory)) => {
                self.metrics.writes_out_of_memory.inc();
                OperationOutcome::Unavailable
            }
            Err(RequestError::Unavailable(_) | RequestError::NoQuorum { .. }) => {
                OperationOutcome::Unavailable
            }
            Err(RequestError::Unknown { .. } | RequestError::Unanswered) => {
                OperationOutcome::Unknown
            }
            Err(RequestError::ReadTimeout { .. } | RequestError::WriteTimeout { .. }) => {
                OperationOutcome::Timeout
            }
        };
        let taken = self.clock.monotonic().saturating_sub(arrived);
        self.count_many(op, outcome, 1, taken);
    }

    /// Records the metrics of `count` operations with the same outcome and duration.
    pub(in crate::coordinator) fn count_many(
        &self,
        op: Op,
        outcome: OperationOutcome,
        count: u64,
        taken: Duration,
    ) {
        let metrics = &self.metrics;
        let operations = metrics.coordinator_operations.get((op, outcome));
        operations.inc_by(count);
        let durations = metrics.coordinator_duration.get(op);
        durations.observe_each(count, taken);
    }

    /// Records the metrics of a request that has ended.
    pub(in crate::coordinator) fn count(
        &self,
        op: Op,
        result: &Result<CommandResult, RequestError>,
        options: RequestOptions,
    ) {
        self.count_ended(
            op,
            result.as_ref().map(|done| done.degraded),
            options.arrived,
        );
        if let (Op::Get, Ok(done)) = (op, result) {
            self.count_lookup(done);
        }
    }

    /// Records whether a Get was a hit or a miss.
    pub(in crate::coordinator) fn count_lookup(&self, done: &CommandResult) {
        let found = if done.found {
            Lookup::Hit
        } else {
            Lookup::Miss
        };
        self.metrics.lookups.get(found).inc();
    }
}
