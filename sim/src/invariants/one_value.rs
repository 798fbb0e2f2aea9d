//! A version of a key identifies exactly one value. Patches and fetches rely on this.
//!
//! **Violation**: a node has stored or staged a value that differs from the one that a node had for the same version, in
//! this sample or an earlier one.
//!
//! **Not checked**: keys without atomic updates, and versions that exist only between two samples.

use std::collections::BTreeMap;

use shard_cache_node::{key::Key, version::Version};
use xxhash_rust::xxh3::xxh3_64;

use super::NodeSample;
use crate::{client_request::key_name, options::Options};

pub(super) struct OneValue {
    /// Each key with its name, and the hash of the value of each version.
    keys: Vec<(String, Key, BTreeMap<Version, u64>)>,
}

impl OneValue {
    pub(super) fn new(options: &Options) -> Self {
        let names = options.load.updated_keys().map(key_name);
        let keys = names.map(|name| (name.clone(), Key::new(name.into()), BTreeMap::new()));
        Self {
            keys: keys.collect(),
        }
    }

    pub(super) fn sample(&mut self, samples: &[NodeSample]) -> Vec<String> {
        let mut found = Vec::new();
        for NodeSample { index, node, .. } in samples {
            for (name, key, hashes) in &mut self.keys {
                for record in node.staging().held(key) {
                    let Some(value) = record.value() else {
                        continue;
                    };
                    let (version, hash) = (record.version, xxh3_64(&value.slice(0..usize::MAX)));
                    if *hashes.entry(version).or_insert(hash) != hash {
                        found.push(format!(
                            "node-{index} has a second value for the version {version:?} of {name}"
                        ));
                    }
                }
            }
        }
        found
    }
}
