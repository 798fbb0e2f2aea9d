//! The permits that a node has given.

use std::{collections::BTreeMap, time::Duration};

use shard_cache_membership::identity::NodeId;

use super::{GRANT_TIME, REFUSAL_TIME, Slowness, Term};
use crate::time::Monotonic;

#[derive(Clone, Copy, Debug)]
struct Grant {
    term: Term,
    until: Monotonic,
    slowness: Slowness,
}

/// The node must name each of the [readers](Self::readers) in its answers.
#[derive(Default, Debug)]
pub struct Grants {
    running: BTreeMap<NodeId, Grant>,
    /// Until when each revoked reader gets no permit.
    refused: BTreeMap<NodeId, Monotonic>,
    /// Until when no reader gets a permit.
    closed_until: Monotonic,
    /// Whether the node is changing the configuration of a slot.
    is_moving: bool,
}

impl Grants {
    /// Gives or renews a permit. A permit that has expired continues in a term with the number `unused`.
    pub fn grant(
        &mut self,
        reader: NodeId,
        is_slow: bool,
        unused: Term,
        now: Monotonic,
    ) -> Option<Term> {
        let refused_until = self.refused.get(&reader).copied().unwrap_or_default();
        if self.is_moving || now < refused_until.max(self.closed_until) {
            return None;
        }
        let until = now + GRANT_TIME;
        if let Some(grant) = self.running.get_mut(&reader).filter(|it| now < it.until) {
            if grant.slowness.is_lasting(is_slow, now) {
                return None;
            }
            grant.until = grant.until.max(until);
            return Some(grant.term);
        }
        (!is_slow).then(|| {
            let slowness = Slowness::default();
            self.running.insert(
                reader,
                Grant {
                    term: unused,
                    until,
                    slowness,
                },
            );
            unused
        })
    }

    /// Refuses the reader's next requests. Returns the time until its permit expires.
    pub fn revoke(&mut self, reader: NodeId, now: Monotonic) -> Duration {
        self.refused.retain(|_, until| now < *until);
        self.refused.insert(reader, now + REFUSAL_TIME);
        (self.running.get(&reader)).map_or(Duration::ZERO, |it| it.until.saturating_sub(now))
    }

    /// Like [`Self::revoke`], for all readers.
    pub fn revoke_all(&mut self, now: Monotonic) -> Duration {
        self.closed_until = self.closed_until.max(now + REFUSAL_TIME);
        let last = self.running.values().map(|it| it.until).max();
        last.map_or(Duration::ZERO, |it| it.saturating_sub(now))
    }

    /// Ends the permit of a reader that no longer relies on it.
    pub fn release(&mut self, reader: NodeId, now: Monotonic) {
        self.running.remove(&reader);
        self.revoke(reader, now);
    }

    /// Revokes all permits. Returns whether none is left, so that the node may leave configurations until [`Self::end_move`].
    pub fn begin_move(&mut self, now: Monotonic) -> bool {
        self.revoke_all(now);
        self.is_moving = self.running.is_empty();
        self.is_moving
    }

    pub fn end_move(&mut self, now: Monotonic) {
        self.is_moving = false;
        self.revoke_all(now);
    }

    /// Removes the permits that have expired. Returns whether there was one.
    pub fn expire(&mut self, now: Monotonic) -> bool {
        let before = self.running.len();
        self.running.retain(|_, it| now < it.until);
        self.running.len() < before
    }

    pub fn next_expiry(&self) -> Option<Monotonic> {
        self.running.values().map(|it| it.until).min()
    }

    pub fn readers(&self) -> impl Iterator<Item = NodeId> {
        self.running.keys().copied()
    }
}
