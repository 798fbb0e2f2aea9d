//! G1: an acknowledged write survives the loss of any one node.
//!
//! An operation is *covered* if it succeeded at QUORUM or ALL and was not degraded (answered by fewer owners than its
//! level requires). A key has n owners, and W is the write quorum.
//!
//! **Violation**: a covered read returns a miss, although a covered set was acknowledged before the read started and
//! nothing excuses the miss (see [`super::read_verdict`]). It is also a violation if the history records what at least
//! n - W + 1 owners hold of the key at its end, and none of these owners holds the value of that set or a newer
//! version. Any n - W + 1 owners include at least one of the W owners that stored the value.
//!
//! **Excused**: a miss is legal after an expiry, an eviction, or a delete that may be newer than the set. It is also
//! legal if too many owners lost their memory (such as two of three) before all slots were settled again. In a ring of
//! fewer than three nodes, any loss is too many. A pause or a partition is not a loss.
//!
//! **Not checked**: the check ignores reads without a reply. If a read returns an older value,
//! [`super::read_your_writes`] or [`super::no_resurrection`] reports it.

use super::{
    key_log::KeyLog,
    read_verdict::{ReadVerdict, Verdicts},
    verdict_builder::VerdictBuilder,
    words::time,
};
use crate::history::Invariant::Durability;

pub(super) fn check(
    log: &KeyLog<'_, '_>,
    verdicts: &Verdicts<'_>,
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    for (read, verdict) in &verdicts.reads {
        if let ReadVerdict::Lost { set } = verdict {
            let at_ns = read.completed_ns;
            verdict_builder.add(log.key(), Durability, at_ns, &[set, read], || {
                format!(
                    "{}, though {} had been acknowledged and nothing explains its absence",
                    log.case.words(read),
                    log.case.words(set)
                )
            });
        }
    }
    if let Some((at_ns, ReadVerdict::Lost { set })) = verdicts.copies {
        verdict_builder.add(log.key(), Durability, at_ns, &[set], || {
            format!(
                "none of {} owners holds at {} the value of {} or a newer version, and nothing explains its absence",
                log.events.copies.len(),
                time(at_ns),
                log.case.words(set)
            )
        });
    }
}
