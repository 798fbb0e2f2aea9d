//! The roster of a node without a ring.
//!
//! The roster decides which members are in the ring. This part selects the member whose ring this node adopts, or
//! decides when to form the first ring. A node obtains a member's ring with a push-pull, an exchange of the complete
//! member lists.

use shard_cache_membership::{identity::NodeId, record::Phase, view::View};

use super::{ADOPT_INTERVAL, RECOVERING, RosterConfig, current_record, holders, zoned};
use crate::{
    ring::{RingMember, attachment::Attachment, zone::ZonedMember},
    time::Monotonic,
};

/// State of a node without a ring.
#[derive(Debug, Default)]
pub(super) struct Seeking {
    /// The members that a first ring would have, and since when this list is unchanged.
    candidates: Option<(Vec<ZonedMember>, Monotonic)>,
    /// Number of push-pulls requested so far.
    attempts: usize,
    /// When the next push-pull may be requested.
    not_before: Monotonic,
    /// When the next update is due.
    due: Option<Monotonic>,
}

/// What a node without a ring should do.
pub(super) enum RingSearch {
    /// Adopt the ring of this member.
    Holder(NodeId),
    /// Form the first ring of these members.
    FormFirst(Vec<ZonedMember>),
}

impl Seeking {
    pub(super) const fn next_deadline(&self) -> Option<Monotonic> {
        self.due
    }

    pub(super) fn update(
        &mut self,
        config: &RosterConfig,
        own: RingMember,
        view: &View,
        now: Monotonic,
    ) -> Option<RingSearch> {
        let holders = oldest_holders(view, own.node_id);
        if holders.is_empty() {
            return self.form(config, own, view, now).map(RingSearch::FormFirst);
        }
        self.candidates = None;
        if now < self.not_before {
            self.due = Some(self.not_before);
            return None;
        }
        // Asks the members that have the ring in turn, so that an unreachable member does not prevent this node from
        // joining.
        let from = holders[self.attempts % holders.len()];
        self.attempts += 1;
        self.not_before = now.saturating_add(ADOPT_INTERVAL);
        self.due = Some(self.not_before);
        Some(RingSearch::Holder(from))
    }

    fn form(
        &mut self,
        config: &RosterConfig,
        own: RingMember,
        view: &View,
        now: Monotonic,
    ) -> Option<Vec<ZonedMember>> {
        self.due = None;
        let Some(found) = candidates(view, own).filter(|found| found.len() >= config.min_members)
        else {
            self.candidates = None;
            return None;
        };
        let since = match &self.candidates {
            Some((known, since)) if *known == found => *since,
            Some(_) | None => now,
        };
        let is_lowest = found.first().is_some_and(|first| first.member == own);
        let due = since.saturating_add(config.formation_wait);
        if is_lowest && now >= due {
            return Some(found);
        }
        self.due = is_lowest.then_some(due);
        self.candidates = Some((found, since));
        None
    }
}

/// The members that hold the oldest ring.
fn oldest_holders(view: &View, own: NodeId) -> Vec<NodeId> {
    let Some((oldest, _)) = holders(view, own).min() else {
        return Vec::new();
    };
    holders(view, own)
        .filter(|&(bootstrap, _)| bootstrap == oldest)
        .map(|(_, node_id)| node_id)
        .collect()
}

/// The members that a first ring would have: all that are present and not leaving. `None` if no ring may be formed yet:
/// - This node would not be a member of the ring, for example because it is leaving.
/// - A present member has not announced its gossip record yet, so this node cannot tell whether it has a ring.
/// - Another member is joining an existing ring, or recovers one from its data directory. That ring may still have members
///   with data, which this node has not seen yet.
fn candidates(view: &View, own: RingMember) -> Option<Vec<ZonedMember>> {
    let mut found = Vec::new();
    for member in view.present() {
        let record = current_record(member)?;
        let knows_a_ring = Attachment::decode(&record.attachment).bootstrap.is_some()
            || record.attachment == RECOVERING;
        if record.phase == Phase::Joining && knows_a_ring && member.node_id != own.node_id {
            return None;
        }
        match record.phase {
            Phase::Joining | Phase::Active => {
                found.push(zoned(member)?);
            }
            Phase::Leaving => {}
        }
    }
    let is_own_included = found.iter().any(|zoned| zoned.member == own);
    is_own_included.then_some(found)
}
