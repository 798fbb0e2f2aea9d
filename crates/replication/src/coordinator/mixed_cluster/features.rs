//! Whether all members support a feature. If one does not, requests take an older path, or fail.

use crate::{coordinator::Coordinator, protocol::Feature};

impl Coordinator {
    pub(in crate::coordinator) fn supports_updates(&self) -> bool {
        Feature::Updates.is_supported_by_all(&self.view.borrow())
    }

    /// Whether all members support updates by a [`Function`](crate::update::Function), and the types of values that
    /// functions create, such as lists and sets.
    #[must_use]
    pub fn supports_functions(&self) -> bool {
        Feature::Functions.is_supported_by_all(&self.view.borrow())
    }

    #[cold]
    pub(super) fn supports_out_of_memory(&self) -> bool {
        Feature::Notifications.is_supported_by_all(&self.view.borrow())
    }

    /// Whether all members support intents, including those that are offline.
    #[must_use]
    pub fn supports_transactions(&self) -> bool {
        Feature::Transactions.is_supported_by_offline_members_too(&self.view.borrow())
    }

    /// Whether all members, including offline ones, support streams, expiring fields and keyspace notifications.
    #[must_use]
    pub fn supports_streams(&self) -> bool {
        Feature::Streams.is_supported_by_offline_members_too(&self.view.borrow())
    }

    /// Whether all members support protocol version 16, including those that are offline.
    #[must_use]
    pub fn supports_large_elements(&self) -> bool {
        Feature::FullCaches.is_supported_by_offline_members_too(&self.view.borrow())
    }

    /// Whether all members support receipts, including those that are offline.
    #[must_use]
    pub fn supports_receipts(&self) -> bool {
        Feature::Receipts.is_supported_by_offline_members_too(&self.view.borrow())
    }

    /// Whether all members support proposals, locks and the sequencer, including those that are offline.
    #[must_use]
    pub fn supports_proposals(&self) -> bool {
        Feature::Proposals.is_supported_by_offline_members_too(&self.view.borrow())
    }

    /// Whether one operation may read several keys.
    pub(in crate::coordinator) fn supports_grouped_reads(&self) -> bool {
        Feature::Reads.is_supported_by_offline_members_too(&self.view.borrow())
    }

    /// Whether all members report the hints that they keep.
    pub(in crate::coordinator) fn supports_local_reads(&self) -> bool {
        Feature::ReplicaSets.is_supported_by_all(&self.view.borrow())
    }

    /// Whether owners support reads that do not count as an access.
    pub(in crate::coordinator) fn supports_peeks(&self) -> bool {
        Feature::Console.is_supported_by_all(&self.view.borrow())
    }

    pub(super) fn supports_tombstone_limit(&self) -> bool {
        Feature::Seals.is_supported_by_offline_members_too(&self.view.borrow())
    }
}
