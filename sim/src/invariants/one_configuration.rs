//! Among the configurations of a slot that have the same root, at most one can acknowledge writes. While a
//! configuration can acknowledge writes, no other configuration of that root can serve reads.
//!
//! **Violation**: in one sample (the state of all nodes at one instant), two configurations can both serve requests. In
//! the first, a write quorum of the owners would accept operations. In the second, a read or write quorum would accept
//! them. As in production, each quorum must include a full owner, or a cover that carries the same configuration
//! (`docs/internals/slots.md` explains these terms).
//!
//! **Not checked**: the time between two samples.

use std::collections::BTreeMap;

use shard_cache_node::{
    key::Slot,
    ring::slot::{Carry, Configuration, Vote},
};

use super::NodeSample;
use crate::{history, options::Options};

/// The parameters of this check.
pub(super) struct OneConfiguration {
    slots: u16,
    cluster: history::Cluster,
}

impl OneConfiguration {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            slots: options.topology.slots,
            cluster: history::Cluster {
                nodes: Vec::new(),
                replication_factor: options.topology.replication_factor,
                read_quorum: options.topology.read_quorum(),
                write_quorum: options.topology.write_quorum(),
            },
        }
    }

    pub(super) fn sample(&self, samples: &[NodeSample]) -> Vec<String> {
        let slots = (0..self.slots).map(Slot);
        slots
            .filter_map(|slot| self.sample_node(slot, samples))
            .collect()
    }

    fn sample_node(&self, slot: Slot, samples: &[NodeSample]) -> Option<String> {
        let mut present = samples.iter().map(|it| it.snapshot.configuration(slot));
        let first = present.next()?;
        if present.all(|other| other == first) {
            return None;
        }
        let mut votes: BTreeMap<&Configuration, Vec<Vote>> = BTreeMap::new();
        for sample in samples {
            if let Some(configuration) = sample.snapshot.configuration(slot) {
                let vote = sample.snapshot.vote(slot, configuration.id());
                votes.entry(configuration).or_default().extend(vote);
            }
        }
        let quorums = |configuration: &Configuration| {
            let owners = u8::try_from(configuration.owners().len()).unwrap_or(u8::MAX);
            let (read, write) = (
                self.cluster.read_quorum_of(owners),
                self.cluster.write_quorum_of(owners),
            );
            (usize::from(read.min(write)), usize::from(write))
        };
        let able = |least: fn((usize, usize)) -> usize| {
            votes.iter().filter(move |(configuration, votes)| {
                votes.len() >= least(quorums(configuration)) && stand_for_all(votes)
            })
        };
        for (writing, _) in able(|(_, write)| write) {
            let mut others = able(|(any, _)| any)
                .filter(|(other, _)| other.root() == writing.root() && *other != writing);
            if let Some((other, _)) = others.next() {
                return Some(format!(
                    "slot {slot} can acknowledge writes in {writing:?} and serve requests in {other:?} at the same time"
                ));
            }
        }
        None
    }
}

/// Whether these owners know every earlier acknowledged write: one of them is full, or a cover carries the same
/// configuration.
fn stand_for_all(votes: &[Vote]) -> bool {
    let carries: Vec<Carry> = votes.iter().filter_map(|vote| vote.carry).collect();
    let is_enough = |carry: &Carry| {
        let same = carries.iter().filter(|other| *other == carry).count();
        same >= usize::from(carry.cover)
    };
    votes.iter().any(|vote| vote.is_full) || carries.iter().any(is_enough)
}
