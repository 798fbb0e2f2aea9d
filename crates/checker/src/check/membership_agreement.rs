//! After a heal, nodes that reach each other see the same members within 6 s, and have the same ring within 10 s. No
//! ring contains a node that left gracefully. A *heal* is the moment from which a set of nodes is up and connected
//! again.
//!
//! A *sample* records the members and the ring that one node sees at one time. The check uses the samples that were
//! taken after these time limits, and before the next fault, start, crash, join or leave.
//!
//! **Violations**:
//! - The latest samples of two connected nodes differ.
//! - A ring contains a node that has reported a clean graceful shutdown, and has not started since.
//! - The history records that the nodes did not recover from a fault in time (`Event::Unsettled`). The chaos tool,
//!   which tests real clusters, sets this time with its option `--settle`.
//!
//! **Not checked**: the check ignores samples from other times, and nodes without a sample. After any crash, it ignores
//! earlier graceful shutdowns, because the crashed node may have been the only one that knew of them. For each heal, it
//! reports at most one violation of each kind: different members, different rings, and a departed node in a ring.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Case, convergence::ends_or_begins_peace, verdict_builder::VerdictBuilder, words::time,
};
use crate::history::{Event, Invariant::MembershipAgreement};

/// An interval without faults, in which nodes must agree.
struct QuietPeriod<'a> {
    healed_ns: u64,
    nodes: &'a [u32],
    members: Views,
    rings: Views,
    is_leaver_reported: bool,
}

/// The latest hash that each node reported, either of its members or of its ring.
struct Views {
    name: &'static str,
    from_ns: u64,
    latest: BTreeMap<u32, u64>,
    is_reported: bool,
}

pub(super) fn check(case: &Case<'_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let mut period: Option<QuietPeriod<'_>> = None;
    let mut left = BTreeSet::new();
    for mark in &case.marks {
        if ends_or_begins_peace(&mark.event) {
            period = None;
        }
        match &mark.event {
            Event::Healed { nodes } => period = Some(QuietPeriod::new(case, mark.at_ns, nodes)),
            Event::Membership {
                node,
                members,
                ring,
                ring_members,
            } => {
                if let Some(period) = &mut period
                    && period.nodes.contains(node)
                {
                    let healed_ns = period.healed_ns;
                    for (views, hash) in
                        [(&mut period.members, *members), (&mut period.rings, *ring)]
                    {
                        views.sample(case, healed_ns, mark.at_ns, *node, hash, verdict_builder);
                    }
                    let named = ring_members.iter().find(|named| left.contains(*named));
                    if let Some(leaver) = named {
                        period.kept(case, mark.at_ns, *leaver, *node, verdict_builder);
                    }
                }
            }
            Event::Drained {
                node,
                is_clean: true,
            } => {
                left.insert(*node);
            }
            Event::Boot { node, .. } => {
                left.remove(node);
            }
            Event::Crash { .. } => left.clear(),
            Event::Unsettled { fault } => {
                verdict_builder.add(None, MembershipAgreement, mark.at_ns, &[], || {
                    format!("the nodes did not settle after {fault} within the time allowed")
                });
            }
            _ => {}
        }
    }
}

impl<'a> QuietPeriod<'a> {
    fn new(case: &Case<'_>, healed_ns: u64, nodes: &'a [u32]) -> Self {
        let views = |name, within_ns| Views {
            name,
            from_ns: healed_ns.saturating_add(within_ns),
            latest: BTreeMap::new(),
            is_reported: false,
        };
        Self {
            healed_ns,
            nodes,
            members: views("members", case.promises.members_agree_within_ns),
            rings: views("ring", case.promises.ring_agrees_within_ns),
            is_leaver_reported: false,
        }
    }

    /// Reports a node whose ring still contains a member that left gracefully.
    fn kept(
        &mut self,
        case: &Case<'_>,
        at_ns: u64,
        leaver: u32,
        node: u32,
        verdict_builder: &mut VerdictBuilder<'_>,
    ) {
        if at_ns <= self.rings.from_ns || self.is_leaver_reported {
            return;
        }
        verdict_builder.add(None, MembershipAgreement, at_ns, &[], || {
            format!(
                "{} after the heal the ring of {} still contains {}, which left with a clean shutdown",
                time(at_ns - self.healed_ns),
                case.node(node),
                case.node(leaver)
            )
        });
        self.is_leaver_reported = true;
    }
}

impl Views {
    fn sample(
        &mut self,
        case: &Case<'_>,
        healed_ns: u64,
        at_ns: u64,
        node: u32,
        hash: u64,
        verdict_builder: &mut VerdictBuilder<'_>,
    ) {
        if at_ns <= self.from_ns {
            return;
        }
        self.latest.insert(node, hash);
        let other = self.latest.iter().find(|(_, other)| **other != hash);
        if let Some((other, _)) = other
            && !self.is_reported
        {
            verdict_builder.add(None, MembershipAgreement, at_ns, &[], || {
                format!(
                    "{} after the heal {} and {} differ in their {}",
                    time(at_ns - healed_ns),
                    case.node(*other),
                    case.node(node),
                    self.name
                )
            });
            self.is_reported = true;
        }
    }
}
