//! G3: an acknowledged delete is never undone. Only a later set replaces it.
//!
//! An operation is *covered* if it succeeded at QUORUM or ALL and was not degraded (answered by fewer owners than its
//! level requires).
//!
//! **Violations**:
//! - A covered read returns a value with a lower version than a covered delete that was acknowledged before the read
//!   started.
//! - The history ends with the owners' final records of the key, and the newest of them is a value older than such a
//!   delete. This counts only if the history has records from enough owners to intersect every write quorum.
//! - A covered read returns a value that was acknowledged before all nodes lost their memory together.
//!
//! **Excused**: by default, neither an eviction nor the loss of owners allows a deleted value to return. But if too
//! many owners of a slot lose their memory (such as two of three), the slot starts empty, so a value that is written
//! afterwards may have a lower version than the delete. After such a loss, a value from before the delete is also legal
//! if two independently formed rings have met: the nodes of the younger ring discard their data, and the older ring may
//! still have the value. If owners keep no ghosts (`Promises::gone_leaves_a_trace` is false), a deleted value may also
//! return after an eviction or expiry. If `Promises::owners_change_safely` is false, it may return after a change of
//! owners.
//!
//! **Allowed**: a set that started before the delete was acknowledged may have a higher version, so reads may return
//! its value. A value may also return after a delete that is not covered.

use super::{
    key_log::KeyLog,
    read_verdict::{ReadVerdict, Verdicts},
    verdict_builder::VerdictBuilder,
    words::time,
};
use crate::history::Invariant::NoResurrection;

pub(super) fn check(
    log: &KeyLog<'_, '_>,
    verdicts: &Verdicts<'_>,
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    for (read, verdict) in &verdicts.reads {
        let at_ns = read.completed_ns;
        if let ReadVerdict::Survived = verdict {
            verdict_builder.add(log.key(), NoResurrection, at_ns, &[read], || {
                let read = log.case.words(read);
                format!("{read} shows a value from before all nodes lost their memory")
            });
        }
        if let ReadVerdict::Resurrected { delete } = verdict {
            let operations = &[*delete, *read];
            verdict_builder.add(log.key(), NoResurrection, at_ns, operations, || {
                format!(
                    "{} shows a value older than {}, which had been acknowledged before",
                    log.case.words(read),
                    log.case.words(delete)
                )
            });
        }
    }
    if let Some((at_ns, ReadVerdict::Resurrected { delete })) = verdicts.copies {
        verdict_builder.add(log.key(), NoResurrection, at_ns, &[delete], || {
            format!(
                "the newest copy that any owner holds at {} is a value older than {}",
                time(at_ns),
                log.case.words(delete)
            )
        });
    }
}
