//! The owner's side of watches: reports the changes of this node's store to the nodes that watch them.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use dashmap::DashMap;
use foldhash::fast::FixedState;
use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::{
    Flushed,
    notice::{Changed, Kind},
};
use smallvec::SmallVec;

use super::{Notifications, peer::OnReceipt, wire::encode_revision};
use crate::{
    key::{Database, Key},
    store::{ChangeSink, End, Revision},
    version::Version,
};

/// An owner reports at most this many times `server.resp.watched_keys_max` keys, and refuses further watches. On
/// average, an owner has at most `cluster.replication_factor` times that number.
const REPORTED_KEYS_FACTOR: usize = 8;

type Nodes = SmallVec<NodeId, 2>;

/// The nodes that watch keys and prefixes on this node, including this node itself. Writes look their key up here
/// without the lock of the notifications.
#[derive(Default)]
pub(super) struct Watchers {
    keys: DashMap<Bytes, Nodes, FixedState>,
    /// The length of `keys`.
    count: AtomicUsize,
    prefixes: ArcSwap<Vec<(Bytes, NodeId)>>,
}

impl Watchers {
    pub(super) fn remove(&self, key: &[u8], node: NodeId) {
        let removed = self.keys.remove_if_mut(key, |_, nodes| {
            nodes.retain(|it| *it != node);
            nodes.is_empty()
        });
        self.count.fetch_sub(removed.iter().len(), Relaxed);
    }

    pub(super) fn remove_node(&self, node: NodeId) {
        self.keys.retain(|_, nodes| {
            nodes.retain(|it| *it != node);
            !nodes.is_empty()
        });
        self.count.store(self.keys.len(), Relaxed);
        self.set_prefixes(node, &[]);
    }

    fn set_prefixes(&self, node: NodeId, prefixes: &[Bytes]) {
        let mut all = Vec::clone(&self.prefixes.load());
        all.retain(|(_, it)| *it != node);
        all.extend(prefixes.iter().map(|it| (Bytes::copy_from_slice(it), node)));
        self.prefixes.store(Arc::new(all));
    }

    fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0 && self.prefixes.load().is_empty()
    }

    /// The nodes that watch a key, which is in its stored form.
    fn of_key(&self, key: &[u8]) -> Nodes {
        let mut nodes = self.keys.get(key).map_or_else(Nodes::new, |it| it.clone());
        let (_database, name) = Database::of_stored(key);
        for (prefix, node) in self.prefixes.load().iter() {
            if name.starts_with(prefix) && !nodes.contains(node) && !Database::is_internal(key) {
                nodes.push(*node);
            }
        }
        nodes
    }
}

impl Notifications {
    /// Reports the changes of a key to a node from now on. Returns `false` if this node reports too many keys.
    pub(super) fn add_watcher(&self, key: &[u8], node: NodeId) -> bool {
        let Watchers { keys, count, .. } = &self.watchers;
        if count.load(Relaxed) >= self.settings.watched_keys_max * REPORTED_KEYS_FACTOR {
            return false;
        }
        let mut nodes = keys.entry(Bytes::copy_from_slice(key)).or_default();
        count.fetch_add(nodes.is_empty().into(), Relaxed);
        if !nodes.contains(&node) {
            nodes.push(node);
        }
        self.context.store.observer().set_active(true);
        true
    }

    pub(super) fn set_prefixes(&self, node: NodeId, prefixes: &[Bytes]) {
        self.watchers.set_prefixes(node, prefixes);
        self.update_observer();
    }

    /// Activates the store's observer if there are watchers, and deactivates it otherwise.
    pub(super) fn update_observer(&self) {
        let keys = self.watchers.count.load(Relaxed);
        self.context.metrics.reported_keys.set(keys as i64);
        self.context
            .store
            .observer()
            .set_active(!self.watchers.is_empty());
    }

    /// The revision of a key in this node's store. Call this without the lock.
    pub(super) fn revision_of(&self, key: Bytes) -> Option<Revision> {
        let context = &self.context;
        let now_millis = context.hybrid.now(context.clock.wall_millis()).millis();
        Revision::of(&context.store.peek(&Key::new(key), now_millis))
    }

    fn report(&self, notice: &Kind, nodes: &[NodeId]) {
        let state = &mut *self.state();
        for node in nodes {
            if *node == self.context.own {
                self.handle(state, *node, notice.clone());
            } else if let Some(peer) = state.peers.get_mut(node) {
                peer.send(notice.clone(), OnReceipt::Ignore);
            }
        }
        self.remove_ended(state);
    }
}

/// Receives the changes of the store. The reference is weak, because the notifications own the store.
pub(super) struct Reporter(pub(super) Weak<Notifications>);

impl ChangeSink for Reporter {
    fn changed(&self, key: &[u8], revision: Revision) {
        let Some(notifications) = self.0.upgrade() else {
            return;
        };
        let nodes = notifications.watchers.of_key(key);
        if !nodes.is_empty() {
            let notice = Kind::Changed(Changed {
                key: Bytes::copy_from_slice(key),
                revision: Some(encode_revision(revision)),
                has_readers: notifications.context.replica.grantor().has_readers(),
            });
            notifications.report(&notice, &nodes);
        }
    }

    fn ended(&self, key: &[u8], version: Version, end: End) {
        if let Some(notifications) = self.0.upgrade() {
            notifications.note_ended(key, version, end);
        }
    }

    fn flushed(&self, database: Database, version: Version) {
        let Some(notifications) = self.0.upgrade() else {
            return;
        };
        let nodes: Vec<NodeId> = {
            let state = notifications.state();
            if notifications.watchers.is_empty() {
                return;
            }
            state
                .peers
                .keys()
                .copied()
                .chain([notifications.context.own])
                .collect()
        };
        let notice = Kind::Flushed(Flushed {
            database: database.number().into(),
            stamp: version.stamp.raw(),
            writer: version.writer,
        });
        notifications.report(&notice, &nodes);
    }
}
