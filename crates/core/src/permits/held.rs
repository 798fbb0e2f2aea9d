//! The permits that a node has received.

use std::collections::BTreeMap;

use shard_cache_membership::identity::NodeId;

use super::{PERMIT_TIME, Slowness, Term};
use crate::time::Monotonic;

#[derive(Clone, Copy, Debug)]
struct Permit {
    term: Term,
    until: Monotonic,
    slowness: Slowness,
}

/// The terms on which a reader relies, by their grantors.
#[derive(Default, Debug)]
pub struct Permits(BTreeMap<NodeId, Permit>);

impl Permits {
    /// Whether to ask a peer for a permit.
    pub fn should_ask(&mut self, grantor: NodeId, is_slow: bool, now: Monotonic) -> bool {
        let permit = self.0.get_mut(&grantor);
        permit.map_or(!is_slow, |it| !it.slowness.is_lasting(is_slow, now))
    }

    /// Takes the permit for a request that was sent at `asked`. Returns whether a term begins. The reader must then reset the slots
    /// that it shares with the grantor, before it relies on the permit.
    pub fn renew(&mut self, grantor: NodeId, term: Term, asked: Monotonic, now: Monotonic) -> bool {
        let until = asked + PERMIT_TIME;
        match self.0.get_mut(&grantor) {
            // A late answer may belong to an earlier term.
            Some(permit) if until <= permit.until => false,
            Some(permit) if permit.term == term => {
                permit.until = until;
                false
            }
            _ if until <= now => false,
            _ => {
                let slowness = Slowness::default();
                self.0.insert(
                    grantor,
                    Permit {
                        term,
                        until,
                        slowness,
                    },
                );
                true
            }
        }
    }

    /// Forgets the terms whose permits have expired. Returns whether there was one.
    pub fn expire(&mut self, now: Monotonic) -> bool {
        let before = self.0.len();
        self.0.retain(|_, it| now < it.until);
        self.0.len() < before
    }

    pub fn next_expiry(&self) -> Option<Monotonic> {
        self.0.values().map(|it| it.until).min()
    }

    pub fn grantors(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    pub fn has(&self, grantor: NodeId) -> bool {
        self.0.contains_key(&grantor)
    }
}
