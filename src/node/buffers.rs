//! Counts the memory that a node uses besides its entries, and makes it give way to them.
//!
//! The budgets here are shares of the *spare* memory: the headroom of the memory guard, plus what the entries leave unused.
//! Requests, replies, connections, scripts, links and the log enforce their own limits.

use std::{sync::Arc, time::Duration};

use crate::{
    context::NodeContext,
    frontend::{Transit, idle::CONNECTION_BYTES},
    hints::PendingHints,
    overload::{memory::headroom_bytes, scratch},
    telemetry::BufferPart,
    tree::{Snapshot, UnsharedBytes},
};

/// The spare memory divided by these numbers is the budget of hints, of patches, and of idle staged values.
const HINTS_SHARE: usize = 2;
const BACKLOG_SHARE: usize = 8;
const STAGED_SHARE: usize = 4;
/// The snapshots of replies may use the spare memory, plus `max_memory` divided by this number. This allows for one value of
/// the largest default size.
const SNAPSHOTS_SHARE: usize = 4;
/// A client has this long to read a reply before its snapshot can be cancelled.
const SNAPSHOT_GRACE: Duration = Duration::from_secs(2);

/// Whether buffers are about to displace entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Shortage {
    No,
    Yes,
}

pub(super) struct Buffers {
    pub(super) context: NodeContext,
    pub(super) hints: Arc<PendingHints>,
    pub(super) transit: Transit,
}

impl Buffers {
    /// Drops what exceeds its budget, and publishes the size of each part. Returns their sum.
    pub(super) fn trim(&self, shortage: Shortage) -> u64 {
        let NodeContext {
            store,
            metrics,
            replica,
            transport,
            wal,
            ..
        } = &self.context;
        let (limit, staging) = (store.memory_limit_bytes(), replica.staging());
        let unused = store
            .allowed_bytes()
            .saturating_sub(store.stats().memory_bytes);
        let spare = match shortage {
            Shortage::No => unused.saturating_add(headroom_bytes(limit) as usize),
            Shortage::Yes => 0,
        };
        // Owners need the latest patches to follow a large value without fetching it.
        staging.shrink_backlog(spare.max(headroom_bytes(limit) as usize) / BACKLOG_SHARE);
        if staging.bytes(&mut UnsharedBytes::default()).values > spare / STAGED_SHARE {
            staging.drop_idle_values();
        }
        let mut unshared = UnsharedBytes::default();
        let staged = staging.bytes(&mut unshared);
        let snapshots = self.trim_snapshots(
            unshared,
            spare.saturating_add(limit as usize / SNAPSHOTS_SHARE),
        );
        let requests = self.transit.request_bytes();
        let responses = self.transit.in_transit_bytes().saturating_sub(requests) as i64;
        let unread = metrics.unread_bytes.get() + metrics.push_backlog_bytes.get();
        let parts = [
            (BufferPart::Requests, requests as i64),
            (BufferPart::Replies, responses + unread + snapshots as i64),
            (
                BufferPart::Connections,
                metrics.connections.get() * CONNECTION_BYTES as i64,
            ),
            (
                BufferPart::Hints,
                self.hints.set_budget(spare / HINTS_SHARE) as i64,
            ),
            (BufferPart::Scripts, scratch::reserved_bytes() as i64),
            (
                BufferPart::Staged,
                (staged.values + staged.backlog) as i64 + metrics.garbage_bytes.get(),
            ),
            (BufferPart::Log, wal.buffer_bytes() as i64),
            (
                BufferPart::Links,
                transport.queued_bytes() as i64 + metrics.notice_queue_bytes.get(),
            ),
        ];
        for (part, bytes) in parts {
            metrics.buffer_bytes.get(part).set(bytes);
        }
        parts
            .iter()
            .map(|it| it.1)
            .sum::<i64>()
            .try_into()
            .unwrap_or_default()
    }

    /// Cancels the oldest snapshots above the budget, but not the only one. Returns the memory of all snapshots.
    fn trim_snapshots(&self, mut unshared: UnsharedBytes, budget: usize) -> usize {
        let (now, mut total) = (self.context.clock.monotonic(), 0);
        for snapshot in Snapshot::all().iter().rev() {
            let (bytes, age) = (unshared.add_snapshot(snapshot), snapshot.age(now));
            if bytes > 0 && total > 0 && total + bytes > budget && age >= SNAPSHOT_GRACE {
                snapshot.cancel();
            }
            total += bytes;
        }
        total
    }
}
