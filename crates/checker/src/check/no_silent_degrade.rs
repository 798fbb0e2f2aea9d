//! G8: a quorum is never silently reduced. A reply from fewer owners than its consistency level requires must be marked
//! as *degraded*.
//!
//! **Violation**: a reply is not marked as degraded, although fewer owners took part than its consistency level
//! requires. It is also a violation if a reply is marked as degraded, although neither the request nor the node's
//! settings accept degraded replies.
//!
//! **Not checked**: whether enough owners took part, if the reply does not say how many did. The check also skips this
//! test if the reply may come from a separately formed ring, whose nodes later discarded their data to join an older
//! ring. Such a separate ring may have had fewer members, and therefore smaller quorums.
//!
//! The required quorum depends on how many owners the key has. If the reply does not include this number, the check
//! derives it from the smallest size that the ring had before the reply. The derived number is exact if all nodes have
//! been members since the start. Otherwise it may be too low, and the check may miss a violation.

use super::{Case, key_log::KeyLog, verdict_builder::VerdictBuilder};
use crate::history::{
    Consistency, Degrade, Invariant::NoSilentDegrade, Operation, RecordedResponse,
};

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    for operation in &log.events.operations {
        let Some(answered) = operation.answered() else {
            continue;
        };
        let needed = needed(log.case, operation, answered);
        let problem = match (answered.degraded, answered.took_part) {
            (true, _) if operation.degrade == Degrade::Refuse => {
                "is degraded, although neither the request nor the configuration accepts that"
                    .to_owned()
            }
            (false, Some(took_part))
                if took_part < needed && !is_of_ring_that_gave_way(log.case, operation) =>
            {
                format!(
                    "was answered by {took_part} owners instead of {needed} and does not say so"
                )
            }
            (true, _) | (false, Some(_) | None) => continue,
        };
        let at_ns = operation.completed_ns;
        verdict_builder.add(log.key(), NoSilentDegrade, at_ns, &[operation], || {
            format!("{} {problem}", log.case.words(operation))
        });
    }
}

fn is_of_ring_that_gave_way(case: &Case<'_>, operation: &Operation) -> bool {
    let (disruptions, at_ns) = (&case.cluster_events.disruptions, operation.completed_ns);
    disruptions.may_have_given_way(at_ns, at_ns) || disruptions.may_give_way(operation.node, at_ns)
}

/// Number of owners that must take part.
fn needed(case: &Case<'_>, operation: &Operation, answered: &RecordedResponse) -> u8 {
    let cluster = &case.history.header.cluster;
    let disruptions = &case.cluster_events.disruptions;
    let fewest = || disruptions.owners_min(operation.completed_ns);
    let owners = answered.owners.unwrap_or_else(fewest);
    match operation.consistency {
        Consistency::One => 1,
        Consistency::All => owners,
        Consistency::Quorum if operation.request.is_write() => cluster.write_quorum_of(owners),
        Consistency::Quorum => cluster.read_quorum_of(owners),
    }
}
