//! Seeds at which no node of the cluster answers. `/health` shows them, and the node logs them. A seed counts as
//! working if a member advertises its address. The node probes all other seeds.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use shard_cache_membership::{seed_lookups::SeedLookup, view::View};

use crate::clock::Monotonic;

/// Largest number of failing seeds that `/health` names. For the others, it only shows how many there are.
const NAMED_MAX: usize = 3;
/// A seed is logged after it has failed for this time, because the nodes of a new cluster do not start simultaneously.
const LOG_AFTER: Duration = Duration::from_secs(4);
/// Minimum time between two log lines about a seed if the reason for its failure has changed.
const LOG_CHANGE_PAUSE: Duration = Duration::from_secs(60);
/// Minimum time between two log lines about a seed if the reason for its failure is the same.
const LOG_REPEAT_PAUSE: Duration = Duration::from_mins(10);
/// Time after which a seed that has answered a probe is probed again. Such a seed leads to a node that advertises
/// another address, for example through a load balancer.
const RESPONSE_VALID: Duration = Duration::from_secs(60);

/// The seeds that failed in the last check. Clones share the same state.
#[derive(Clone, Default, Debug)]
pub(super) struct SeedFailures(Arc<ArcSwap<Vec<SeedFailure>>>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SeedFailure {
    pub(super) lookup: SeedLookup,
    pub(super) reason: String,
}

impl SeedFailure {
    /// The failure to report if the seed is this node itself and no other member has joined yet.
    pub(super) fn of_own_address(lookup: &SeedLookup) -> Self {
        Self {
            // The addresses are omitted, because `describe` skips seeds at the address of a member, and this node is a
            // member.
            lookup: SeedLookup {
                addresses: Vec::new(),
                ..lookup.clone()
            },
            reason: "it is this node itself, and no other node has joined yet".to_owned(),
        }
    }
}

impl SeedFailures {
    pub(super) fn publish(&self, failures: Vec<SeedFailure>) {
        self.0.store(Arc::new(failures));
    }

    /// Describes the seeds and the reasons, such as `seed db7:7946: connection refused`. Omits seeds whose address a
    /// member of `view` advertises.
    pub(super) fn describe(&self, view: &View) -> String {
        let failures = self.0.load();
        let lasting = failures.iter().filter(|it| !is_at_member(&it.lookup, view));
        let mut lines: Vec<String> = lasting
            .map(|SeedFailure { lookup, reason }| format!("seed {}: {reason}", lookup.seed))
            .collect();
        let more = lines.len().saturating_sub(NAMED_MAX);
        if more > 0 {
            lines.truncate(NAMED_MAX);
            lines.push(format!("{more} more seeds"));
        }
        lines.join("; ")
    }
}

/// Whether this node, or a member that is alive or suspect, has an address of the seed.
pub(super) fn is_at_member(lookup: &SeedLookup, view: &View) -> bool {
    let mut present = view.present();
    present.any(|member| lookup.addresses.contains(&member.gossip_addr))
}

/// Results of the previous checks of a seed.
#[derive(Default, Debug)]
pub(super) struct SeedHistory {
    answered_at: Option<Monotonic>,
    failing_since: Option<Monotonic>,
    /// Time and reason of the last log line.
    logged: Option<(Monotonic, String)>,
}

/// Event to log about a seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SeedEvent {
    Failing,
    Recovered,
}

impl SeedHistory {
    /// Whether to probe the seed now. False if it has answered a probe within `RESPONSE_VALID`.
    pub(super) fn is_due(&self, now: Monotonic) -> bool {
        self.answered_at
            .is_none_or(|at| now.saturating_sub(at) >= RESPONSE_VALID)
    }

    /// Records a success. `answered_at` is the time at which the seed answered, or `None` if it was not asked because a
    /// member has its address. Returns the event to log, if any.
    pub(super) fn record_success(&mut self, answered_at: Option<Monotonic>) -> Option<SeedEvent> {
        self.answered_at = answered_at;
        self.failing_since = None;
        self.logged.take().map(|_| SeedEvent::Recovered)
    }

    /// Records a failure. Returns the event to log, if any.
    pub(super) fn record_failure(&mut self, reason: &str, now: Monotonic) -> Option<SeedEvent> {
        self.answered_at = None;
        let since = *self.failing_since.get_or_insert(now);
        let is_due = match &self.logged {
            None => now.saturating_sub(since) >= LOG_AFTER,
            Some((at, logged)) => {
                let pause = if logged == reason {
                    LOG_REPEAT_PAUSE
                } else {
                    LOG_CHANGE_PAUSE
                };
                now.saturating_sub(*at) >= pause
            }
        };
        is_due.then(|| {
            self.logged = Some((now, reason.to_owned()));
            SeedEvent::Failing
        })
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_membership::{
        identity::{BootId, NodeId},
        view::{Liveness, Member},
    };

    use super::*;

    fn view(ports: &[u16]) -> View {
        let member = |port: &u16| Member {
            node_id: NodeId(u64::from(*port)),
            boot_id: BootId(1),
            gossip_addr: ([10, 0, 0, 1], *port).into(),
            peer_addr: ([10, 0, 0, 1], *port).into(),
            protocol_max: 1,
            liveness: Liveness::Alive,
            record: None,
        };
        View {
            version: 1,
            own: NodeId(1),
            members: ports.iter().map(member).collect(),
        }
    }

    fn failure(port: u16) -> SeedFailure {
        let lookup = SeedLookup {
            seed: format!("db{port}:7946").into(),
            addresses: vec![([10, 0, 0, 1], port).into()],
            error: None,
        };
        SeedFailure {
            lookup,
            reason: "connection refused".to_owned(),
        }
    }

    #[test]
    fn failing_seeds_are_reported_until_a_member_has_their_address() {
        let failures = SeedFailures::default();
        assert_eq!(failures.describe(&view(&[])), "");
        failures.publish(vec![failure(2), failure(3)]);
        assert_eq!(
            failures.describe(&view(&[1, 3])),
            "seed db2:7946: connection refused"
        );
        assert_eq!(failures.describe(&view(&[1, 2, 3])), "");
    }

    #[test]
    fn a_seed_that_is_this_node_is_reported_while_there_is_no_other_member() {
        let failures = SeedFailures::default();
        failures.publish(vec![SeedFailure::of_own_address(&failure(1).lookup)]);
        let describe = failures.describe(&view(&[1]));
        assert!(
            describe.starts_with("seed db1:7946: it is this node"),
            "{describe}"
        );
    }

    #[test]
    fn only_some_of_many_failing_seeds_are_listed() {
        let failures = SeedFailures::default();
        failures.publish((1..=5).map(failure).collect());
        let describe = failures.describe(&view(&[]));
        assert_eq!(describe.matches("connection refused").count(), NAMED_MAX);
        assert!(describe.ends_with("; 2 more seeds"), "{describe}");
    }

    #[test]
    fn a_failing_seed_is_logged_after_a_while_and_rarely_repeated() {
        let mut history = SeedHistory::default();
        let at = Monotonic::from_secs;
        // Nodes that start at about the same time cause no log line.
        assert_eq!(history.record_failure("refused", at(1)), None);
        assert_eq!(history.record_success(None), None);
        assert_eq!(history.record_failure("refused", at(6)), None);
        assert_eq!(
            history.record_failure("refused", at(11)),
            Some(SeedEvent::Failing)
        );
        assert_eq!(history.record_failure("refused", at(16)), None);
        assert_eq!(history.record_failure("silent", at(21)), None);
        assert_eq!(
            history.record_failure("silent", at(71)),
            Some(SeedEvent::Failing)
        );
        assert_eq!(history.record_failure("silent", at(670)), None);
        assert_eq!(
            history.record_failure("silent", at(671)),
            Some(SeedEvent::Failing)
        );
        assert_eq!(history.record_success(None), Some(SeedEvent::Recovered));
        assert_eq!(history.record_success(None), None);
    }

    #[test]
    fn a_seed_that_has_answered_is_not_asked_for_a_while() {
        let mut history = SeedHistory::default();
        assert!(history.is_due(Monotonic::from_secs(1)));
        history.record_success(Some(Monotonic::from_secs(1)));
        assert!(!history.is_due(Monotonic::from_secs(60)));
        assert!(history.is_due(Monotonic::from_secs(61)));
    }
}
