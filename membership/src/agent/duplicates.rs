//! Detects other nodes with the name or address of this node. Gossip is not sufficient evidence, because it may
//! describe an earlier run of this node. The agent therefore reports an address, and the caller asks the process at
//! this address for its identity.
//!
//! If two running processes have the same name, the one whose identity outranks the other (`NodeIdentity::outranks`)
//! keeps it, so exactly one exits. If two nodes advertise the same address, the one that is reached there keeps it.

use std::{net::SocketAddr, time::Duration};

use super::Agent;
use crate::identity::NodeIdentity;

/// Shortest time between two checks.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// The address of a pending check, and when the next one may follow.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct DuplicateCheck {
    due: Option<SocketAddr>,
    not_before: Duration,
}

impl Agent {
    /// The peer address to ask whether another process uses the name or the address of this node. Returned at most
    /// every five seconds while the evidence persists.
    pub const fn duplicate_due(&mut self) -> Option<SocketAddr> {
        self.duplicate_check.due.take()
    }

    /// Requests a check if an alive or suspect member has the name of this node at another address, and its identity
    /// outranks that of this node.
    pub(super) fn check_duplicate_name(&mut self, at: Duration) {
        let own = *self.swim.identity();
        let has_own_name = |other: &&NodeIdentity| {
            other.node_id == own.node_id && other.addr != own.addr && other.outranks(&own)
        };
        let duplicate = {
            let mut present = self.swim.iter_members().map(foca::Member::id);
            present.find(has_own_name).map(NodeIdentity::peer_addr)
        };
        if let Some(address) = duplicate {
            self.request_duplicate_check(at, address);
        }
    }

    /// Requests a check if a peer knows this node's address under another boot id. That may be an earlier run of this
    /// node, or another node.
    pub(super) fn note_address_claim(&mut self, at: Duration, claim: &NodeIdentity) {
        let own = *self.swim.identity();
        if claim.boot_id != own.boot_id {
            self.request_duplicate_check(at, own.peer_addr());
        }
    }

    fn request_duplicate_check(&mut self, at: Duration, address: SocketAddr) {
        if at >= self.duplicate_check.not_before {
            self.duplicate_check = DuplicateCheck {
                due: Some(address),
                not_before: at + ASK_INTERVAL,
            };
        }
    }
}
