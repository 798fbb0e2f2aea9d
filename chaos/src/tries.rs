//! Counts how many requests of the background writers (the *load*) succeeded at the first try, and how many with one
//! retry at another node.

use std::collections::HashMap;

use crate::history::{History, Operation};

/// Requests of the load, by result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RetryCounts {
    pub(crate) requests: usize,
    /// Requests that failed at the first try.
    pub(crate) failed_first: usize,
    /// Requests whose retry failed.
    pub(crate) failed_twice: usize,
    /// Longest time from a failure to the retry, in microseconds.
    pub(crate) retried_after_us: u64,
}

impl RetryCounts {
    /// Counts the requests in a history in which each failed request was retried once.
    pub(crate) fn of(history: &History) -> Self {
        let mut tries = Self::default();
        let mut failures: HashMap<&str, u64> = HashMap::new();
        let mut load: Vec<&Operation> = history.load().collect();
        load.sort_by_key(|operation| operation.invoked_ns);
        for operation in load {
            let failed = operation.answered().is_none();
            if operation.attempt == Some(1) {
                tries.requests += 1;
                tries.failed_first += usize::from(failed);
                if failed {
                    // The key identifies the request, because each key belongs to one writer, which sends one request
                    // at a time.
                    failures.insert(&operation.key, operation.ended_us());
                }
            } else {
                tries.failed_twice += usize::from(failed);
                if let Some(failed_at) = failures.remove(&*operation.key) {
                    let after = operation.begun_us().saturating_sub(failed_at);
                    tries.retried_after_us = tries.retried_after_us.max(after);
                }
            }
        }
        tries
    }

    /// Share of the requests that succeeded at the first try.
    pub(crate) fn first_try(&self) -> f64 {
        self.share_without(self.failed_first)
    }

    /// Share of the requests that succeeded at the first try or at the retry.
    pub(crate) fn with_retry(&self) -> f64 {
        self.share_without(self.failed_twice)
    }

    fn share_without(&self, failed: usize) -> f64 {
        if self.requests == 0 {
            return 0.0;
        }
        1.0 - failed as f64 / self.requests as f64
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_checker::history::{History as Recorded, Request, Version};

    use super::*;
    use crate::history::{
        Outcome, Purpose,
        tests::{failed, operation, written},
    };

    fn tried(key: &str, attempt: u32, at: u64, outcome: Outcome) -> Operation {
        Operation {
            key: key.to_owned(),
            attempt: Some(attempt),
            ..operation(Request::Delete, outcome, (at, at + 10))
        }
    }

    #[test]
    fn a_request_counts_once_however_often_it_was_tried() {
        let ok = || written(Version::default());
        let mut probe = tried("p", 1, 0, failed());
        probe.purpose = Some(Purpose::Probe);
        let operations = vec![
            tried("a", 1, 0, ok()),
            tried("b", 1, 0, failed()),
            tried("b", 2, 40, ok()),
            tried("c", 1, 0, failed()),
            tried("c", 2, 12, failed()),
            tried("d", 1, 0, ok()),
            probe,
        ];
        let history = History {
            recorded: Recorded {
                operations,
                ..Recorded::default()
            },
            ..History::default()
        };
        let tries = RetryCounts::of(&history);
        assert_eq!(
            tries,
            RetryCounts {
                requests: 4,
                failed_first: 2,
                failed_twice: 1,
                retried_after_us: 30,
            }
        );
        assert_eq!((tries.first_try(), tries.with_retry()), (0.5, 0.75));
    }
}
