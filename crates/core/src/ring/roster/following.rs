//! The roster of a node with a ring: adds and removes members as the views change.
//!
//! A member is *present* if it is alive or suspect under the boot id that the ring names. Otherwise it is *absent*. An
//! absent member stays in the ring for the *grace period*, `cluster.ring_down_grace`. A *bootstrap* says when and by
//! which node the cluster's first ring was formed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use shard_cache_membership::{
    identity::{BootId, NodeId},
    record::Phase,
    view::{Member, View},
};

use super::{RECOVERING, RosterConfig, RosterState, current_record, state::StateMember, zoned};
use crate::{
    ring::{
        Bootstrap, MEMBERS_MAX, Ring, RingMember, Shape,
        attachment::Attachment,
        zone::{ReplicaSetId, ZoneId, ZonedMember},
    },
    time::Monotonic,
};

/// Maximum time that a leaving member stays in the ring to wait for a joining node that replaces it.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(1);

/// State of a node with a ring.
#[derive(Debug)]
pub(super) struct Following {
    pub(super) bootstrap: Bootstrap,
    /// No member has been added or removed since the ring was formed.
    pub(super) is_first: bool,
    /// Members of the ring, and absent former members.
    entries: BTreeMap<NodeId, Entry>,
    /// The earliest time at which a leaving member is removed even if its replacement has not joined yet. `None` if no
    /// leaving member waits for a replacement.
    succession_due: Option<Monotonic>,
    pub(super) ring: Arc<Ring>,
}

#[derive(Debug)]
struct Entry {
    boot_id: BootId,
    zone: Option<ZoneId>,
    replica_set: Option<ReplicaSetId>,
    /// When the member became absent, in nanoseconds of this node's monotonic clock. Negative if another node has
    /// reported an absence that began before this clock started.
    absent_since: Option<i64>,
    /// Since when the member announces that it is leaving.
    leaves_since: Option<Monotonic>,
    /// Whether this node or another node has dropped the member from the ring after its grace period. The member
    /// returns to the ring when it is active again, or while the ring would otherwise have fewer members than the
    /// replication factor.
    is_dismissed: bool,
}

impl Following {
    /// A first ring of these members, which are all present.
    pub(super) fn form(
        config: &RosterConfig,
        bootstrap: Bootstrap,
        members: impl Iterator<Item = ZonedMember>,
    ) -> Self {
        let entries = members
            .take(MEMBERS_MAX)
            .map(|zoned| (zoned.member.node_id, Entry::present(zoned)))
            .collect();
        Self::start(config, bootstrap, true, entries, 0)
    }

    /// The ring of another node, whose state was received at `now`.
    pub(super) fn adopt(config: &RosterConfig, state: &RosterState, now: Monotonic) -> Self {
        let entries = state
            .members
            .iter()
            .map(|theirs| (theirs.member.node_id, Entry::adopted(theirs, now)))
            .collect();
        Self::start(config, state.bootstrap, state.is_first, entries, nanos(now))
    }

    fn start(
        config: &RosterConfig,
        bootstrap: Bootstrap,
        is_first: bool,
        entries: BTreeMap<NodeId, Entry>,
        now_nanos: i64,
    ) -> Self {
        let chosen = choose(config, &entries, now_nanos);
        let ring = build(config.shape, bootstrap, &entries, &chosen);
        Self {
            bootstrap,
            is_first,
            entries,
            succession_due: None,
            ring,
        }
    }

    pub(super) fn update(
        &mut self,
        config: &RosterConfig,
        own: RingMember,
        forgotten: &BTreeSet<RingMember>,
        view: &View,
        now: Monotonic,
    ) {
        // New members are added before others are removed. The last member of a ring is never removed, so it can leave
        // only after a new member has been added.
        let is_forgotten = |member: &&Member| forgotten.contains(&RingMember::of(member));
        for member in view.present().filter(|member| !is_forgotten(member)) {
            self.admit(member);
        }
        for member in forgotten {
            self.remove_forgotten(*member);
        }
        self.note_places(view);
        self.note_absences(own, view, now);
        self.succession_due = None;
        for member in &view.members {
            self.release(config, view, member, now);
        }
        let chosen = choose(config, &self.entries, nanos(now));
        self.dismiss(config, &chosen, now);
        let members = self
            .entries
            .iter()
            .filter(|(node_id, _)| chosen.contains(node_id))
            .map(|(&node_id, entry)| entry.zoned(node_id));
        if !members.eq(self.ring.zoned_members()) {
            self.is_first = false;
            self.ring = build(config.shape, self.bootstrap, &self.entries, &chosen);
        }
    }

    /// Merges what another node with the same bootstrap knows of absent members: which members are absent, and which of
    /// them a ring has dropped. Two nodes that see the same members and have exchanged states choose the same ring.
    ///
    /// This is also how a node that was cut off learns of a new member that has crashed since. That member gives up its
    /// data if the roster that it gets after its restart does not list it.
    pub(super) fn reconcile(
        &mut self,
        config: &RosterConfig,
        forgotten: &BTreeSet<RingMember>,
        view: &View,
        state: &RosterState,
        now: Monotonic,
    ) {
        let grace = nanos(config.ring_down_grace);
        let is_overdue = |entry: &Entry| entry.is_overdue(grace, nanos(now));
        for member_state in &state.members {
            let theirs = Entry::adopted(member_state, now);
            let member = member_state.member;
            let seen = view.member(member.node_id);
            let is_gone = is_overdue(&theirs) && !seen.is_some_and(|it| it.liveness.is_present());
            let is_missed = !self.entries.contains_key(&member.node_id) && theirs.may_return(seen);
            if !(is_gone || is_missed) || seen.is_some_and(leaves) || forgotten.contains(&member) {
                continue;
            }
            let rank = |it: &Entry| {
                (
                    seen.is_some_and(|seen| seen.boot_id == it.boot_id),
                    it.boot_id,
                )
            };
            let has_room = self.entries.len() < MEMBERS_MAX;
            match self.entries.get_mut(&member.node_id) {
                None if has_room => {
                    self.entries.insert(member.node_id, theirs);
                }
                Some(ours) if is_overdue(ours) && ours.boot_id == member.boot_id => {
                    ours.is_dismissed |= theirs.is_dismissed;
                }
                // The two nodes know this member under different boot ids. The one that gossip reports is the newer one.
                // If it reports neither, all nodes take the higher one, so that they agree.
                Some(ours) if is_overdue(ours) && rank(ours) < rank(&theirs) => *ours = theirs,
                Some(_) | None => {}
            }
        }
    }

    /// Whether the ring includes some absent members and excludes other absent members.
    pub(super) fn needs_agreement(&self) -> bool {
        let (chosen, others) = (self.ring.members().len(), self.entries.len());
        let present = |entry: &&Entry| entry.absent_since.is_none();
        chosen > self.entries.values().filter(present).count() && others > chosen
    }

    /// The members in the form in which this node sends them to nodes that adopt its ring.
    pub(super) fn state_members(&self, now: Monotonic) -> Vec<StateMember> {
        let state_of = |(&node_id, entry): (&NodeId, &Entry)| StateMember {
            member: entry.zoned(node_id).member,
            absent_for_nanos: entry
                .absent_since
                .map(|since| unsigned(nanos(now).saturating_sub(since))),
            zone: entry.zone,
            replica_set: entry.replica_set,
            is_dismissed: entry.is_dismissed,
        };
        self.entries.iter().map(state_of).collect()
    }

    /// Adds an active member to the ring, or updates its boot id.
    ///
    /// The member must announce the same bootstrap as this node. Otherwise its data belongs to another cluster.
    fn admit(&mut self, member: &Member) {
        let Some(zoned) = active_in(self.bootstrap, member) else {
            return;
        };
        let known = self.entries.get(&member.node_id);
        if known.is_some_and(|entry| entry.boot_id == member.boot_id && !entry.is_dismissed) {
            return;
        }
        if known.is_none() && self.entries.len() >= MEMBERS_MAX && !self.make_room() {
            return;
        }
        self.entries.insert(member.node_id, Entry::present(zoned));
    }

    /// Follows changes of zones and replica sets under the same boot id. A node with a data directory keeps its boot id when
    /// it restarts with other settings.
    fn note_places(&mut self, view: &View) {
        for (&node_id, entry) in &mut self.entries {
            let member = view
                .member(node_id)
                .filter(|it| it.boot_id == entry.boot_id);
            if let Some(zoned) = member.and_then(|it| active_in(self.bootstrap, it)) {
                (entry.zone, entry.replica_set) = (zoned.zone, zoned.replica_set);
            }
        }
    }

    /// Removes the entry of the dropped member that has been absent longest. Returns false if there is none.
    fn make_room(&mut self) -> bool {
        let dismissed = self.entries.iter().filter(|(_, entry)| entry.is_dismissed);
        let longest = dismissed
            .min_by_key(|(_, entry)| entry.absent_since)
            .map(|(&node_id, _)| node_id);
        longest.is_some_and(|node_id| self.entries.remove(&node_id).is_some())
    }

    /// Removes a member that announces that it is leaving, unless it is the last member. The removal is delayed by up
    /// to [`SUCCESSOR_WAIT`] if another node is joining and the remaining members are fewer than the replication
    /// factor. The owners of the leaving member's slots then change once instead of twice.
    fn release(&mut self, config: &RosterConfig, view: &View, member: &Member, now: Monotonic) {
        if !leaves(member) {
            return;
        }
        // Uses the view to find the leaving members, because `leaves_since` is not set on a node that has just adopted
        // the ring.
        let stays = |&(&node_id, entry): &(&NodeId, &Entry)| {
            entry.absent_since.is_none() && !view.member(node_id).is_some_and(leaves)
        };
        let is_short = self.entries.iter().filter(stays).count() < owners_max(config);
        if let Some(entry) = self.entries.get_mut(&member.node_id) {
            let due = *entry.leaves_since.get_or_insert(now) + SUCCESSOR_WAIT;
            let is_replacement_joining = || view.present().any(|it| is_in(Phase::Joining, it));
            if is_short && now < due && member.liveness.is_present() && is_replacement_joining() {
                self.succession_due = Some(self.succession_due.map_or(due, |it| it.min(due)));
            } else {
                self.remove(member.node_id);
            }
        }
    }

    /// Removes a member that operators have declared permanently lost, unless it is the last one.
    fn remove_forgotten(&mut self, member: RingMember) {
        let is_entry = |entry: &Entry| entry.boot_id == member.boot_id;
        if self.entries.get(&member.node_id).is_some_and(is_entry) {
            self.remove(member.node_id);
        }
    }

    fn remove(&mut self, node_id: NodeId) {
        let kept = |entry: &&Entry| !entry.is_dismissed;
        let is_last = self
            .entries
            .get(&node_id)
            .is_some_and(|it| !it.is_dismissed)
            && self.entries.values().filter(kept).count() == 1;
        if !is_last {
            self.entries.remove(&node_id);
        }
    }

    /// Updates `absent_since` of all members. A member is absent unless the view shows it as present under the same
    /// boot id. This node itself is never absent. A member that was dropped from the ring stays absent until it is
    /// active again.
    fn note_absences(&mut self, own: RingMember, view: &View, now: Monotonic) {
        for (&node_id, entry) in &mut self.entries {
            let own_entry = RingMember {
                node_id,
                boot_id: entry.boot_id,
            } == own;
            let present = own_entry
                || view.member(node_id).is_some_and(|member| {
                    member.liveness.is_present() && member.boot_id == entry.boot_id
                });
            if present && !entry.is_dismissed {
                entry.absent_since = None;
            } else {
                entry.absent_since.get_or_insert(nanos(now));
            }
            // Clears `leaves_since` if the member no longer announces that it is leaving. A node that adopts the ring
            // later does not receive this time, so a leftover value could make the two nodes choose different rings.
            if !view.member(node_id).is_some_and(leaves) {
                entry.leaves_since = None;
            }
        }
    }

    /// Marks a member as dropped if it has been absent for the grace period and is not in the ring.
    fn dismiss(&mut self, config: &RosterConfig, chosen: &BTreeSet<NodeId>, now: Monotonic) {
        let grace = nanos(config.ring_down_grace);
        for (node_id, entry) in &mut self.entries {
            let is_dropped = entry.is_overdue(grace, nanos(now)) && !chosen.contains(node_id);
            entry.is_dismissed |= is_dropped;
        }
    }

    pub(super) fn next_deadline(&self, config: &RosterConfig) -> Option<Monotonic> {
        let kept = || self.entries.values().filter(|entry| !entry.is_dismissed);
        let oldest = kept().filter_map(|entry| entry.absent_since).min();
        let oldest = oldest.filter(|_| kept().count() > owners_max(config));
        let overdue =
            oldest.map(|since| unsigned(since.saturating_add(nanos(config.ring_down_grace))));
        let overdue = overdue.map(Duration::from_nanos);
        [overdue, self.succession_due].into_iter().flatten().min()
    }
}

impl Entry {
    const fn present(zoned: ZonedMember) -> Self {
        Self {
            boot_id: zoned.member.boot_id,
            zone: zoned.zone,
            replica_set: zoned.replica_set,
            absent_since: None,
            leaves_since: None,
            is_dismissed: false,
        }
    }

    fn adopted(theirs: &StateMember, now: Monotonic) -> Self {
        let since = theirs.absent_for_nanos.map(|age| {
            let age = i64::try_from(age).unwrap_or(i64::MAX);
            nanos(now).saturating_sub(age)
        });
        Self {
            boot_id: theirs.member.boot_id,
            zone: theirs.zone,
            replica_set: theirs.replica_set,
            absent_since: since,
            leaves_since: None,
            is_dismissed: theirs.is_dismissed,
        }
    }

    /// Whether the member has been absent for the whole grace period.
    const fn is_overdue(&self, grace_nanos: i64, now_nanos: i64) -> bool {
        match self.absent_since {
            Some(since) => now_nanos.saturating_sub(since) >= grace_nanos,
            None => false,
        }
    }

    /// Whether the member loads its data directory, or is absent and has not restarted under another boot id.
    fn may_return(&self, seen: Option<&Member>) -> bool {
        let record = seen.and_then(current_record);
        let is_recovering = record.is_some_and(|it| it.attachment == RECOVERING);
        is_recovering
            || (self.absent_since.is_some() && seen.is_none_or(|it| it.boot_id == self.boot_id))
    }

    const fn zoned(&self, node_id: NodeId) -> ZonedMember {
        ZonedMember {
            member: RingMember {
                node_id,
                boot_id: self.boot_id,
            },
            zone: self.zone,
            replica_set: self.replica_set,
        }
    }
}

/// The member, if it announces that it is active in the ring with this bootstrap.
fn active_in(bootstrap: Bootstrap, member: &Member) -> Option<ZonedMember> {
    let record = current_record(member).filter(|it| it.phase == Phase::Active)?;
    let is_in_ring = Attachment::decode(&record.attachment).bootstrap == Some(bootstrap);
    zoned(member).filter(|_| is_in_ring)
}

fn is_in(phase: Phase, member: &Member) -> bool {
    current_record(member).is_some_and(|record| record.phase == phase)
}

fn leaves(member: &Member) -> bool {
    is_in(Phase::Leaving, member)
}

/// Chooses the members of the ring: all that are present or have been absent for less than the grace period. If these
/// are fewer than the replication factor, the remaining absent members fill the gap. Members that have never been
/// dropped from a ring are taken before dropped ones, and each group is taken by ascending node id. All nodes that know
/// the same members therefore make the same choice.
fn choose(
    config: &RosterConfig,
    entries: &BTreeMap<NodeId, Entry>,
    now_nanos: i64,
) -> BTreeSet<NodeId> {
    let grace = nanos(config.ring_down_grace);
    let is_absent = |entry: &Entry| entry.is_dismissed || entry.is_overdue(grace, now_nanos);
    let (absent, kept): (Vec<_>, Vec<_>) = entries.iter().partition(|(_, entry)| is_absent(entry));
    let missing = owners_max(config).saturating_sub(kept.len());
    let (dismissed, others): (Vec<_>, Vec<_>) = absent
        .into_iter()
        .partition(|(_, entry)| entry.is_dismissed);
    let fill = others.into_iter().chain(dismissed).take(missing);
    kept.into_iter()
        .chain(fill)
        .map(|(&node_id, _)| node_id)
        .collect()
}

fn build(
    shape: Shape,
    bootstrap: Bootstrap,
    entries: &BTreeMap<NodeId, Entry>,
    chosen: &BTreeSet<NodeId>,
) -> Arc<Ring> {
    let members = entries
        .iter()
        .filter(|(node_id, _)| chosen.contains(node_id))
        .map(|(&node_id, entry)| entry.zoned(node_id))
        .collect();
    Arc::new(Ring::build(shape, bootstrap, members))
}

fn owners_max(config: &RosterConfig) -> usize {
    usize::from(config.shape.replication_factor)
}

/// Nanoseconds as a signed number, because an absence can be older than the clock.
fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

/// Converts a time to `u64`. Negative values become 0.
fn unsigned(nanos: i64) -> u64 {
    u64::try_from(nanos).unwrap_or(0)
}
