//! Renews and ends leases and reservations, without waiting for the owners.

use crate::{
    coordinator::{exchange::pending::Token, update::UpdateCoordinator},
    key::Key,
    operation::{Kind, Lease, Operation, Projection},
    store::{Holder, lease_times::LEASE_MESSAGE_TIMEOUT},
};

impl UpdateCoordinator {
    /// Ends the reservations of an update that gives up. Otherwise, while one owner is unavailable, they would block the key
    /// until they expire. Owners end a reservation when its node releases a lease, even one that it does not hold.
    pub(super) fn end_reservations(&self, key: &Key) {
        let holder = Holder {
            id: self.context.next_version(),
            millis: 0,
            waiting_since: 0,
        };
        let unused = Lease {
            holder,
            is_released: true,
            locks: false,
        };
        self.send_lease(key, unused);
    }

    /// Releases a lease without waiting for the owners. An owner that misses the message keeps the lease until it
    /// expires.
    pub(in crate::coordinator) fn release(&self, key: &Key, lease: Lease) {
        self.send_lease(
            key,
            Lease {
                is_released: true,
                ..lease
            },
        );
    }

    /// Acquires, renews or releases a lease without waiting for the owners.
    pub(in crate::coordinator) fn send_lease(&self, key: &Key, lease: Lease) {
        let Ok(placement) = self.context.placement(key) else {
            return;
        };
        let now = self.context.clock.now();
        let operation = Operation {
            token: Token::NONE.raw(),
            slot: placement.slot,
            configuration: placement.configuration.id(),
            deadline: now.monotonic + LEASE_MESSAGE_TIMEOUT,
            trace: None,
            kind: Kind::Read {
                key: key.clone(),
                projection: Projection::Version,
                is_explained: false,
                is_peek: false,
                accepts_local: false,
                avoids_transactions: false,
                ballot: None,
                wants_receipts: false,
                function: None,
                lease: Some(Box::new(lease)),
            },
        };
        for owner in placement.configuration.owners() {
            let _expires_if_not_sent =
                self.context
                    .transport
                    .submit(owner.node_id, operation.clone(), now, true);
        }
    }
}
