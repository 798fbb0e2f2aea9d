//! A *rewrite* stores the unchanged value of a key under a new version, for example to settle the key. The node that chooses the
//! version remembers the base, so that WATCH and `if_version` can tell a rewrite from a change. No I/O.

use std::collections::BTreeMap;

use crate::{
    sync::{Mutex, lock},
    version::Version,
};

/// A node remembers this many rewrites. An older one counts as a change.
const REWRITES_MAX: usize = 16_384;

/// The state of a key before one or more rewrites.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RewriteBase {
    /// The default if the key had no version.
    pub version: Version,
    /// The time of a mark that can have replaced a later version, or 0.
    pub mark_millis: u64,
}

/// The latest rewrites of this node, by their version and the hash of their key.
#[derive(Default)]
pub struct Rewrites(Mutex<BTreeMap<(Version, u64), RewriteBase>>);

impl Rewrites {
    /// Records a rewrite. It may still fail, because callers of [`Self::base_of`] ask only for versions that have taken effect.
    pub fn record(&self, key_hash: u64, new: Version, base: Option<Version>, mark_millis: u64) {
        let version = base.unwrap_or_default();
        if version < new {
            let mut rewrites = lock(&self.0);
            let base = RewriteBase {
                version,
                mark_millis,
            };
            rewrites.insert((new, key_hash), base);
            if rewrites.len() > REWRITES_MAX {
                rewrites.pop_first();
            }
        }
    }

    /// Follows the rewrites back from `newest`, until it reaches `oldest` or a version that is no rewrite of this node.
    pub fn base_of(&self, key_hash: u64, newest: Version, oldest: Version) -> RewriteBase {
        let rewrites = lock(&self.0);
        let mut base = RewriteBase {
            version: newest,
            mark_millis: 0,
        };
        while base.version > oldest
            && let Some(earlier) = rewrites.get(&(base.version, key_hash))
        {
            base.version = earlier.version;
            base.mark_millis = base.mark_millis.max(earlier.mark_millis);
        }
        base
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Stamp;

    #[test]
    fn the_search_ends_at_a_change_or_at_the_oldest_version() {
        let (rewrites, version) = (Rewrites::default(), |it| {
            Version::new(Stamp::from_raw(it), 1)
        });
        for (new, base, mark_millis) in [(2, 1, 0), (4, 3, 7), (5, 4, 0)] {
            rewrites.record(9, version(new), Some(version(base)), mark_millis);
        }
        let base_of = |key, oldest| {
            let base = rewrites.base_of(key, version(5), version(oldest));
            (base.version.stamp.raw(), base.mark_millis)
        };
        assert_eq!(
            [base_of(9, 1), base_of(9, 4), base_of(8, 1)],
            [(3, 7), (4, 0), (5, 0)]
        );
    }
}
