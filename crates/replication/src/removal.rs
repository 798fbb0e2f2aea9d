//! The one way in which a node removes slots, its store or its log. `docs/consistency.md` lists the events that may remove
//! the last copy of an acknowledged write.

use crate::telemetry::{Metrics, RemovalReason, labels::Label as _};

#[derive(Clone, Copy, Debug)]
pub enum Removed {
    /// The data of this many slots.
    Slots(usize),
    /// The store with this many entries, and its log.
    Store {
        entries: usize,
    },
    Log,
}

/// Logs and counts a removal, and executes it. A removal of nothing is neither logged nor counted.
pub fn remove<T>(
    metrics: &Metrics,
    what: Removed,
    reason: RemovalReason,
    action: impl FnOnce() -> T,
) -> T {
    let count = match what {
        Removed::Slots(slots) => slots as u64,
        Removed::Store { entries } => u64::from(entries > 0),
        Removed::Log => 1,
    };
    metrics.removals.get(reason).inc_by(count);
    let is_routine = matches!(reason, RemovalReason::HandedOver | RemovalReason::Replaced);
    let reason = reason.as_str();
    match what {
        _ if count == 0 => {}
        // One change of the ring hands slots over in hundreds of steps.
        Removed::Slots(_) if is_routine => tracing::debug!(?what, reason, "removing data"),
        _ if is_routine => tracing::info!(?what, reason, "removing data"),
        _ => tracing::warn!(?what, reason, "removing data"),
    }
    action()
}
