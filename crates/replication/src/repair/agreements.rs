//! Tracks, for each other member, the time up to which that member is known to have all records of this node. Times are
//! milliseconds of the hybrid logical clock, which also provides the timestamps of records.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use shard_cache_membership::identity::BootId;

use crate::sync::{Mutex, lock};

/// For each other member, the time of the last comparison that it has completed with this node. In a comparison, the
/// member copies the records that it lacks. This node uses these times to keep each tombstone until all members have
/// received it, even if a member is offline for a long time.
///
/// Clones share the state. It has at most one entry for each member that the roster remembers.
#[derive(Clone, Default)]
pub struct Agreements {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Boot ids of the other members that may hold records.
    members: BTreeSet<BootId>,
    /// When the last completed comparison of each member with this node began.
    agreed: BTreeMap<BootId, u64>,
}

impl Agreements {
    /// Sets the other members that may hold records, by boot id.
    pub fn set_members(&self, members: impl Iterator<Item = BootId>) {
        let mut state = lock(&self.state);
        state.members = members.collect();
        let State { members, agreed } = &mut *state;
        agreed.retain(|member, _| members.contains(member));
    }

    /// Records that a member has everything that this node had at the time `millis`.
    ///
    /// Ignores a member that the last call of `set_members` did not list. This is harmless, because the member reports
    /// again after its next comparison.
    pub fn record(&self, member: BootId, millis: u64) {
        let mut state = lock(&self.state);
        if state.members.contains(&member) {
            let last = state.agreed.entry(member).or_default();
            *last = millis.max(*last);
        }
    }

    /// Returns the latest time for which all other members have reported that they have this node's records. 0 if a
    /// member has not reported yet, `u64::MAX` if there are no other members.
    pub fn oldest_millis(&self) -> u64 {
        let state = lock(&self.state);
        let agreed = |member| state.agreed.get(member).copied().unwrap_or(0);
        state.members.iter().map(agreed).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_that_is_furthest_behind_decides() {
        let agreements = Agreements::default();
        assert_eq!(
            agreements.oldest_millis(),
            u64::MAX,
            "there are no other members"
        );
        agreements.set_members([BootId(1), BootId(2)].into_iter());
        agreements.record(BootId(1), 700);
        assert_eq!(
            agreements.oldest_millis(),
            0,
            "one member has not reported yet"
        );
        agreements.record(BootId(2), 500);
        agreements.record(BootId(2), 400);
        assert_eq!(agreements.oldest_millis(), 500);
        // Member 2 has restarted, so its earlier report is void.
        agreements.record(BootId(3), 900);
        agreements.set_members([BootId(1), BootId(3)].into_iter());
        assert_eq!(agreements.oldest_millis(), 0);
        agreements.record(BootId(3), 900);
        assert_eq!(agreements.oldest_millis(), 700);
    }
}
