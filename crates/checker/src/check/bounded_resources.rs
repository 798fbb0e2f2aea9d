//! Resource usage is bounded: memory, entries, tombstones, hints, pending requests to owners, queues, tasks, gossip.
//!
//! **Violation**: a sample (a recorded measurement of one resource on one node) exceeds the limit recorded with it. It
//! is also a violation if a resource without a limit, such as tasks, grows without end. To detect this growth, the
//! check divides a node's samples between two restarts into four quarters, and takes the minimum of each quarter. It
//! reports a violation if there are at least 20 samples, the minimum rises from each quarter to the next, and the last
//! minimum is greater than 2 * (first minimum) + 64.
//!
//! **Not checked**: the check does not see the usage between two samples. The check adds no tolerance, so the recorded
//! limit must already allow for overhead such as the allocator's. At most one violation is reported per node and
//! resource. The number of hints may grow if one fault lasts throughout the last quarter, because a node must keep its
//! hints for an owner that it cannot reach.

use std::collections::{BTreeMap, BTreeSet};

use super::{Case, verdict_builder::VerdictBuilder};
use crate::history::{Event, Invariant::BoundedResources, Resource};

/// Minimum number of samples for the check of growth.
const SAMPLES_MIN: usize = 20;
/// The minimum usage in the last quarter of the samples may be twice that in the first quarter plus this amount, in the
/// unit of the resource.
const GROWTH_MIN: u64 = 64;

pub(super) fn check(case: &Case<'_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let mut unlimited: BTreeMap<(u32, Resource), Vec<(u64, u64)>> = BTreeMap::new();
    let mut reported = BTreeSet::new();
    for mark in &case.marks {
        if let Event::Boot { node, .. } = mark.event {
            let (of_node, others) = unlimited
                .into_iter()
                .partition::<BTreeMap<_, _>, _>(|((other, _), _)| *other == node);
            unlimited = others;
            for ((_, resource), samples) in of_node {
                check_growth(case, node, resource, &samples, verdict_builder);
            }
        }
        let Event::Usage {
            node,
            resource,
            used,
            limit,
        } = mark.event
        else {
            continue;
        };
        match limit {
            None => unlimited
                .entry((node, resource))
                .or_default()
                .push((mark.at_ns, used)),
            Some(limit) if used > limit && reported.insert((node, resource)) => {
                verdict_builder.add(None, BoundedResources, mark.at_ns, &[], || {
                    let (node, name) = (case.node(node), resource.name());
                    format!("{node} uses {used} {name}, the limit is {limit}")
                });
            }
            Some(_) => {}
        }
    }
    for ((node, resource), samples) in unlimited {
        check_growth(case, node, resource, &samples, verdict_builder);
    }
}

fn check_growth(
    case: &Case<'_>,
    node: u32,
    resource: Resource,
    samples: &[(u64, u64)],
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    if samples.len() < SAMPLES_MIN {
        return;
    }
    let quarters = samples.chunks(samples.len().div_ceil(4));
    if resource == Resource::Hints
        && let Some([(first_ns, _), .., (last_ns, _)]) = quarters.clone().next_back()
        && has_fault_throughout(case, *first_ns, *last_ns)
    {
        return;
    }
    let lowest: Vec<u64> = quarters
        .filter_map(|quarter| quarter.iter().map(|(_, used)| *used).min())
        .collect();
    let (Some(first), Some(last), Some((at_ns, _))) =
        (lowest.first(), lowest.last(), samples.last())
    else {
        return;
    };
    let is_endless = lowest.is_sorted_by(|a, b| a < b)
        && *last > first.saturating_mul(2).saturating_add(GROWTH_MIN);
    if is_endless {
        verdict_builder.add(None, BoundedResources, *at_ns, &[], || {
            let (node, name) = (case.node(node), resource.name());
            format!("{node}: {name} grow without end, from a minimum of {first} in the first quarter to {last} in the last")
        });
    }
}

/// Whether a single fault is in effect at both times.
fn has_fault_throughout(case: &Case<'_>, first_ns: u64, last_ns: u64) -> bool {
    let mut lasting = BTreeSet::new();
    for mark in &case.marks {
        match &mark.event {
            Event::FaultBegin { fault, .. } if mark.at_ns <= first_ns => lasting.insert(fault),
            Event::FaultEnd { fault } if mark.at_ns < last_ns => lasting.remove(fault),
            _ => continue,
        };
    }
    !lasting.is_empty()
}
