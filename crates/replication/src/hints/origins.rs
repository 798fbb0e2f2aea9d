//! Remembers the *origin* of a hint, which is the span of the sampled request that caused it. The span of the hint's
//! delivery links to this origin. A *hint* is a record that this node keeps for an owner that missed it.

use std::collections::{HashMap, VecDeque};

use shard_cache_membership::identity::NodeId;

use crate::{
    key::Key,
    sync::{Mutex, lock},
    trace::TraceParent,
};

/// Maximum number of origins. Beyond it, the oldest origins are dropped, and their hints are delivered without a link.
const ORIGINS_MAX: usize = 1024;
const LINKS_MAX: usize = 32;

/// The spans of sampled writes that led to a hint.
#[derive(Debug, Default)]
pub struct HintOrigins(Mutex<OriginQueue>);

#[derive(Debug, Default)]
struct OriginQueue {
    // Never iterated, because the order would be random.
    origins: HashMap<(NodeId, u64), TraceParent>,
    order: VecDeque<(NodeId, u64)>,
}

impl HintOrigins {
    /// Records that a sampled write led to a hint for this key and target.
    pub fn note(&self, target: NodeId, key: &Key, origin: TraceParent) {
        let mut queue = lock(&self.0);
        let position = (target, key.hash());
        if queue.origins.insert(position, origin).is_none() {
            queue.order.push_back(position);
        }
        // `order` may also contain origins that were already taken.
        while queue.order.len() > ORIGINS_MAX {
            if let Some(oldest) = queue.order.pop_front() {
                queue.origins.remove(&oldest);
            }
        }
    }

    /// Takes the known origins of the hints for these keys, at most 32.
    pub fn take<'a>(
        &self,
        target: NodeId,
        keys: impl IntoIterator<Item = &'a Key>,
    ) -> Vec<TraceParent> {
        let mut queue = lock(&self.0);
        if queue.origins.is_empty() {
            queue.order.clear();
            return Vec::new();
        }
        let keys = keys.into_iter();
        let taken = keys.filter_map(|key| queue.origins.remove(&(target, key.hash())));
        let mut origins: Vec<TraceParent> = taken.collect();
        origins.truncate(LINKS_MAX);
        origins
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const TARGET: NodeId = NodeId(7);

    fn key(number: usize) -> Key {
        Key::new(Bytes::from(number.to_string()))
    }

    fn origin(span_id: u64) -> TraceParent {
        TraceParent {
            trace_id: 1,
            span_id,
            sampled: true,
            state: None,
        }
    }

    #[test]
    fn an_origin_is_taken_once_and_only_for_its_target() {
        let origins = HintOrigins::default();
        origins.note(TARGET, &key(1), origin(5));
        assert_eq!(origins.take(NodeId(8), [&key(1)]), []);
        assert_eq!(origins.take(TARGET, [&key(0), &key(1)]), [origin(5)]);
        assert_eq!(origins.take(TARGET, [&key(1)]), []);
    }

    #[test]
    fn the_oldest_origins_are_dropped_and_links_are_limited() {
        let origins = HintOrigins::default();
        let keys: Vec<Key> = (0..ORIGINS_MAX + 10).map(key).collect();
        for (number, key) in keys.iter().enumerate() {
            origins.note(TARGET, key, origin(number as u64 + 1));
        }
        assert_eq!(origins.take(TARGET, [&keys[9]]), []);
        assert_eq!(origins.take(TARGET, [&keys[10]]), [origin(11)]);
        assert_eq!(origins.take(TARGET, &keys).len(), LINKS_MAX);
        assert!(lock(&origins.0).order.len() <= ORIGINS_MAX);
    }
}
