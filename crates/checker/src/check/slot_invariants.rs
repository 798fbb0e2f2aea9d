//! The invariants of slot reconfiguration, flushes, scans and transactions. The simulator checks them
//! (`sim/src/invariants`, `sim/src/keyspace.rs`, `sim/src/transactions`) and records violations as [`Event::Broken`].
//!
//! **Violation**: the history contains such an event.
//!
//! **Excused**: the event is about a write that may have been lost legally. That is the case if, after the write, too
//! many owners lost their memory (such as two of three). It is also the case if two independently formed rings met
//! after the write, because the nodes of the younger ring then discard their data.
//!
//! **Not checked**: histories of real clusters never contain these events, because the chaos tool cannot inspect the
//! internal state of the nodes.

use std::collections::BTreeSet;

use super::{Case, DeviationReason, verdict_builder::VerdictBuilder};
use crate::history::Event;

pub(super) fn check(case: &Case<'_>, verdict_builder: &mut VerdictBuilder<'_>) {
    for mark in &case.history.marks {
        let Event::Broken {
            invariant,
            written_ns,
            what,
        } = &mark.event
        else {
            continue;
        };
        let disruptions = &case.cluster_events.disruptions;
        let is_lost = written_ns.is_some_and(|written_ns| {
            let lost = disruptions.between(&BTreeSet::new(), written_ns, mark.at_ns);
            lost.is_some() || disruptions.may_have_given_way(written_ns, mark.at_ns)
        });
        if is_lost {
            *verdict_builder
                .counts
                .excused
                .entry(DeviationReason::Lost)
                .or_default() += 1;
        } else {
            verdict_builder.add(None, *invariant, mark.at_ns, &[], || what.clone());
        }
    }
}
