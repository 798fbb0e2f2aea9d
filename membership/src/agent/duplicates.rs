//! Detects other nodes with the name or address of this node. Gossip is not sufficient evidence, because it may
//! describe an earlier run of this node. The agent therefore reports an address, and the caller asks the process at
//! this address for its identity.
//!
//! If two running processes have the same name, the process with the higher-ranking identity (`NodeIdentity::outranks`,
//! normally the one that started later) keeps the name, and the other process exits. If two nodes advertise the same
//! address, the node that answers at this address keeps it.

use std::{net::SocketAddr, time::Duration};

use super::Agent;
use crate::identity::NodeIdentity;

/// Shortest time between two checks. In a check, the caller asks the process at an address for its identity.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// The address of the pending check, and the earliest time of the next check.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct DuplicateCheck {
    due: Option<SocketAddr>,
    not_before: Duration,
}

impl Agent {
    /// A TCP address at which another process may be using the name or the address of this node.
    ///
    /// The caller asks the process there for its identity. As long as gossip suggests such a duplicate, this method
    /// returns an address at most once every five seconds.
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

    /// Requests a check if a peer knows this node's address under another boot id. That boot id may belong to an
    /// earlier run of this node, or to another node.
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
