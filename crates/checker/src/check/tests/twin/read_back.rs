//! The end of a history: repairs the nodes, reads all keys, and records what each node holds.

use super::{super::story::MILLI, Bug, NODES, Record, Twin};
use crate::history::{Consistency, Degrade, Event, History, OwnerCopy, Request, StoredRecord};

impl Twin {
    /// Repairs everything, reads every key at every node, and records the copies.
    pub(super) fn finish(mut self) -> History {
        for node in 0..NODES {
            if !self.has(Bug::NoRepair) {
                self.merge_from_others(node);
            }
        }
        let nodes = (0..NODES as u32).collect();
        self.mark(Event::Healed { nodes });
        self.now += 61_000 * MILLI;
        self.plan.loss = 0;
        let mut id = self.plan.operations;
        // With `Bug::NoRepair` there are no final reads, because their write-backs would repair the copies and hide the
        // bug.
        let read_back = if self.has(Bug::NoRepair) {
            0
        } else {
            self.plan.keys
        };
        for key in 0..read_back {
            for node in 0..NODES as u32 {
                let call = super::Call {
                    request: Request::Get,
                    consistency: Consistency::Quorum,
                    degrade: Degrade::Refuse,
                };
                self.start(self.now + id * MILLI, id, node, key, call);
                id += 1;
            }
        }
        self.run();
        for key in 0..self.plan.keys {
            for node in 0..NODES {
                let held = match self.nodes[node].records.get(&key) {
                    None => StoredRecord::Nothing,
                    Some(Record {
                        version,
                        value: Some(value),
                        ..
                    }) => StoredRecord::Value {
                        value: *value,
                        version: *version,
                    },
                    Some(Record { version, .. }) => StoredRecord::Removed { version: *version },
                };
                self.history.copies.push(OwnerCopy {
                    at_ns: self.now,
                    node: node as u32,
                    key: format!("key{key}"),
                    held,
                });
            }
        }
        let off = self.plan.uncertainty_ns;
        for running in self.running {
            let mut operation = running.operation;
            // Shifts each recorded time by a random error of up to `uncertainty_ns`, in either direction.
            let mut blur = |at: u64| (at + self.dice.below(2 * off + 1)).saturating_sub(off);
            operation.invoked_ns = blur(operation.invoked_ns);
            operation.completed_ns = blur(operation.completed_ns).max(operation.invoked_ns);
            self.history.operations.push(operation);
        }
        self.history
    }
}
