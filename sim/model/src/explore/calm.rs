//! The last phase of a random schedule (sequence of steps): no further faults happen, and the cluster must recover.

use super::{Explorer, letters};
use shard_cache_core::ring::slot::Configuration;

use crate::{
    names::NodeId,
    world::{KEYS, OWNERS_MAX, Request, Violation, World},
};

/// Maximum number of messages that one call of [`drain`] delivers.
const DRAINED_MAX: usize = 5001;
/// Number of calls of [`Explorer::calm_round`] within which every owner must become full.
const CALM_ROUNDS: usize = 8;

impl Explorer {
    /// Runs the last phase: all nodes adopt the same configuration, and no further message is lost. Every owner must
    /// become full, and then reads must succeed.
    pub(super) fn calm(&mut self) {
        if self.world.violation.is_some() {
            return;
        }
        // Messages that are still in flight are held back, and arrive after all owners have become full.
        let late = std::mem::take(&mut self.world.network);
        let at = self.random.below(self.rings.len());
        let mut ring = self.rings[at].clone();
        if ring.len() < OWNERS_MAX {
            ring = self.world.ids().take(OWNERS_MAX).collect();
        }
        self.world
            .note(|_| format!("-- calm, ring {}", letters(&ring)));
        if !self.become_full(&ring) {
            return;
        }
        if self.mode.must_not_lose() && self.world.losses > 0 {
            self.world.violation.get_or_insert(Violation::FalseLoss);
        }
        for message in late {
            self.world.deliver(message);
            self.world.network.clear();
        }
        self.read_all();
    }

    /// Repeats [`calm_round`](Self::calm_round) until all owners are full.
    ///
    /// Between rounds, an owner may declare the slot lost. Returns false if an owner is still not full after
    /// `CALM_ROUNDS` rounds, or no node has a configuration.
    fn become_full(&mut self, ring: &[NodeId]) -> bool {
        for _ in 1..CALM_ROUNDS {
            let Some(done) = self.calm_round(ring) else {
                return false;
            };
            if done {
                return true;
            }
            let nodes = self.nodes();
            for id in self.world.ids() {
                if self.world.declare(id, nodes) {
                    break;
                }
            }
        }
        let done = self.calm_round(ring);
        if done == Some(false) {
            self.world.violation.get_or_insert(Violation::NotFull);
        }
        done == Some(true)
    }

    /// All nodes adopt the same configuration, with the owners `ring`, and pull from each other. Returns whether all
    /// owners are full then, or `None` if no node has a configuration.
    fn calm_round(&mut self, ring: &[NodeId]) -> Option<bool> {
        let world = &mut self.world;
        let states = world.ids().filter(|id| world.node(*id).state.is_some());
        let highest = states.max_by_key(|id| world.configuration(*id).cloned())?;
        for id in world.ids() {
            world.join(id, highest);
        }
        drain(world);
        for id in world.ids() {
            world.follow(id, highest);
        }
        let above = world.configuration(highest)?.clone();
        let owners = world.members(ring);
        let wanted = if above.owners() == owners {
            above
        } else {
            Configuration::new(above.root(), above.number() + 1, owners)
        };
        for id in world.ids() {
            world.adopt(id, &wanted);
        }
        for id in world.ids() {
            for from in world.ids() {
                world.pull(id, from);
            }
        }
        drain(world);
        for id in world.ids() {
            world.recover(id);
        }
        Some(ring.iter().all(|id| {
            let state = world.node(*id).state.as_ref();
            state.is_some_and(|state| state.is_full() && *state.configuration() == wanted)
        }))
    }

    fn read_all(&mut self) {
        let coordinator = self.any_node();
        for key in 0..KEYS as u8 {
            let read = self.world.start(coordinator, key, Request::Read);
            drain(&mut self.world);
            if read.is_some_and(|read| self.world.operation(read).done_at.is_none()) {
                self.world.violation.get_or_insert(Violation::NoQuorum);
            }
        }
    }
}

/// Delivers the messages in flight, the newest first.
fn drain(world: &mut World) {
    for _ in 0..DRAINED_MAX {
        let Some(message) = world.network.pop() else {
            return;
        };
        world.deliver(message);
    }
}
