//! G4: read your writes and monotonic reads, in real-time order across clients.
//!
//! An operation is *covered* if it succeeded at QUORUM or ALL and was not degraded (answered by fewer owners than its
//! level requires).
//!
//! **Violation**: a covered read returns a value with a lower version than a covered operation of any client that was
//! acknowledged before the read started. It is also a violation if a covered read returns a miss for none of the
//! reasons below, although an earlier covered read returned a value from a set that was not acknowledged (see
//! [`super::read_verdict`]).
//!
//! **Excused**: a miss is legal after a delete, an expiry, an eviction, or the loss of too many owners' memory (such as
//! two of three). By default, a *value* with a lower version is legal only after its slot has lost too many owners and
//! started empty. The value must then have been written after this loss. A value from before the loss is legal only if
//! two independently formed rings have met: the nodes of the younger ring discard their data, and the older ring may
//! still have the value.
//!
//! **Allowed**: reads at ONE and degraded reads may return any older value. Operations that overlap in time may take
//! effect in either order. [`super::durability`] reports a miss after an acknowledged set, and
//! [`super::no_resurrection`] an undone delete.

use super::{
    key_log::KeyLog,
    read_verdict::{ReadVerdict, Verdicts},
    verdict_builder::VerdictBuilder,
};
use crate::history::Invariant::ReadYourWrites;

pub(super) fn check(
    log: &KeyLog<'_, '_>,
    verdicts: &Verdicts<'_>,
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    for (read, verdict) in &verdicts.reads {
        let (ReadVerdict::Stale { newer: known } | ReadVerdict::WentBack { known }) = verdict
        else {
            continue;
        };
        let (at_ns, operations) = (read.completed_ns, &[known.by, *read]);
        verdict_builder.add(log.key(), ReadYourWrites, at_ns, operations, || {
            let was = if known.by.request.is_write() {
                "had been acknowledged"
            } else {
                "had seen something newer"
            };
            let (read, by) = (log.case.words(read), log.case.words(known.by));
            format!("{read} returned an older version than {by}, which {was} before it started")
        });
    }
}
