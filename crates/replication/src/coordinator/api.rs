//! The methods of [`Coordinator`] that only pass a call on to one of its parts.

use crate::{
    coordinator::{Coordinator, HotKey, settings::Policy},
    key::Key,
    update::ValueLimits,
    workers::Workers,
};

impl Coordinator {
    /// The ids of the nodes for which this one has a backlog of hints.
    #[must_use]
    pub fn hint_targets(&self) -> Vec<u64> {
        self.in_flight.hints().lagging_targets()
    }

    /// Whether [`Self::note_forwarded`] needs the changed keys.
    #[must_use]
    pub fn keeps_backlog(&self) -> bool {
        self.map.backlog.is_kept()
    }

    /// Orders this node's later requests on a key after a forward with an unknown outcome.
    pub fn fence_key(&self, key: &Key) {
        self.fences.add(key);
    }

    #[must_use]
    pub const fn value_limits(&self) -> ValueLimits {
        self.updates.values
    }

    /// Number of keys whose fences are not complete.
    #[must_use]
    pub fn fences(&self) -> usize {
        self.fences.len()
    }

    /// The most frequently requested keys at this node, in descending order. Omits keys with too few sampled requests,
    /// so the result can be empty.
    #[must_use]
    pub fn hot_keys(&self, count: usize) -> Vec<HotKey> {
        self.hot_keys.top(count, self.clock.monotonic())
    }

    #[must_use]
    pub fn workers(&self) -> &dyn Workers {
        &*self.workers
    }

    /// The quorum settings.
    #[must_use]
    pub const fn policy(&self) -> Policy {
        self.policy
    }
}
