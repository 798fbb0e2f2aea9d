//! Records samples of the nodes' state, for the history that the checker reads and for the report of the run.

use std::collections::BTreeMap;

use shard_cache_membership::identity::NodeId;
use shard_cache_node::{
    key::Key,
    node::Node,
    store::{Body, Lookup},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{Cluster, lock, names};
use crate::{
    client_request::{self, Content},
    history::{Event, OwnerCopy, Resource, StoredRecord},
    node, paths,
    world::clock::EPOCH_MILLIS,
};

impl Cluster {
    /// Records for every node its resource usage, its evictions, and how often it has resent the same hint or page
    /// request.
    pub fn note_usage(&self) {
        let note = |node: u16, resource, used, limit| {
            self.recorder().mark(Event::Usage {
                node: node.into(),
                resource,
                used,
                limit,
            });
        };
        for left in self.left_over() {
            note(left.index, Resource::Pending, left.exchanges as u64, None);
            note(left.index, Resource::Hints, left.hints as u64, None);
            note(left.index, Resource::Tasks, left.tasks as u64, None);
        }
        for (index, node) in self.running_nodes() {
            self.note_evictions(index, &node);
        }
        for most in self.shared.repeats.take(self.world().now()) {
            note(most.host.0, most.resource, most.sends, Some(most.limit));
        }
    }

    /// Records which members and which ring every node sees.
    pub fn note_membership(&self) {
        for (index, node) in self.running_nodes() {
            let view = node.view();
            let seen: Vec<u8> = view
                .present()
                .flat_map(|it| [it.node_id.0, it.boot_id.0])
                .flat_map(u64::to_le_bytes)
                .collect();
            let ring = node.ring();
            let is_named =
                |index: &u16| names(ring.as_deref(), NodeId::of_name(&node::name(*index)));
            let named = (0..self.options().topology.nodes).filter(is_named);
            self.recorder().mark(Event::Membership {
                node: index.into(),
                members: xxh3_64(&seen),
                ring: ring.as_ref().map_or(0, |ring| ring.hash()),
                ring_members: named.map(u32::from).collect(),
            });
        }
    }

    /// Records a node's evictions, and how often it took the rare code paths that `paths` lists. Call it before the
    /// node's process ends.
    pub fn note_end(&self, index: u16) {
        let Some(node) = self.node(index) else {
            return;
        };
        self.note_evictions(index, &node);
        for (name, count) in paths::of(node.metrics()) {
            self.count_path(name, count);
        }
    }

    /// Records how often a node has evicted values.
    fn note_evictions(&self, index: u16, node: &Node) {
        let directory = self.directory(index, |it| (it.is_starting, it.evictions));
        let (false, earlier) = directory.unwrap_or_default() else {
            return;
        };
        self.recorder().mark(Event::Evictions {
            node: index.into(),
            boot_id: self.recorded_boot(index, node),
            total: earlier + evictions(node),
        });
    }

    /// Records what every owner holds of every key.
    pub fn note_copies(&self) {
        let at_ns = self.world().now();
        let now_millis = EPOCH_MILLIS + at_ns / 1_000_000;
        for number in self.options().load.all_keys() {
            let (name, content) = (client_request::key_name(number), Content::of(number));
            let key = Key::new(name.clone().into());
            for (index, node) in self.running_nodes() {
                let own = NodeId::of_name(&node::name(index));
                let ring = node.ring();
                if ring.is_some_and(|ring| {
                    ring.owners(key.slot(self.options().topology.partitioner()))
                        .position(own)
                        .is_some()
                }) {
                    self.recorder().copy(OwnerCopy {
                        at_ns,
                        node: index.into(),
                        key: name.clone(),
                        held: held(content, &node.store().peek(&key, now_millis)),
                    });
                }
            }
        }
    }

    /// How often nodes took each rare path, as recorded by [`note_end`](Self::note_end).
    pub fn rare_paths(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.shared.rare_paths).clone()
    }

    pub(crate) fn count_path(&self, name: &'static str, count: u64) {
        *lock(&self.shared.rare_paths).entry(name).or_default() += count;
    }

    /// Records a failed liveness check: the cluster did not form, recover from faults, or serve requests in time.
    pub(crate) fn fail(&self, failure: String) {
        lock(&self.shared.failures).push(failure);
    }

    pub(crate) fn failures(&self) -> Vec<String> {
        lock(&self.shared.failures).clone()
    }
}

pub(super) fn evictions(node: &Node) -> u64 {
    let stats = node.store().stats();
    stats.evictions_capacity + stats.evictions_memory
}

fn held(content: Content, found: &Lookup) -> StoredRecord {
    let (value, version) = match found {
        Lookup::Hit(record) => match &record.body {
            Body::Value(value) => (Some(content.first_id(value)), Some(record.version)),
            Body::Tombstone => (None, Some(record.version)),
        },
        // A ghost with the version of a mark, which has no writer, stands for no write of this key.
        Lookup::Miss(absence) => (None, absence.known().filter(|it| it.writer != 0)),
        // The owner does not serve a key in doubt (an unfinished update may have stored a newer value elsewhere), so
        // the key counts as absent.
        Lookup::InDoubt => (None, None),
        // The run fails anyway if an intent is left.
        Lookup::Intent(_) => (None, None),
    };
    match (value, version.map(client_request::version_of)) {
        (Some(value), Some(version)) => StoredRecord::Value { value, version },
        (None, Some(version)) => StoredRecord::Removed { version },
        (_, None) => StoredRecord::Nothing,
    }
}
