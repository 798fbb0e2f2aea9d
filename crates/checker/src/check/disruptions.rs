//! Finds the losses of memory and changes of owners that may have destroyed acknowledged writes.
//!
//! A *cover* is enough owners of a configuration to intersect every write quorum and every other cover. An acknowledged
//! write survives if a cover of each configuration keeps its memory until the slot is settled in a later configuration.
//! A *loss* is a crash or restart, which erases a node's memory. Losses are counted per *period*, from one
//! [`Event::Settled`] (all slots are settled) to the next.
//!
//! With three owners, the first loss in a period is harmless, but the loss of a second node is not. If one node is lost
//! twice in a period, this counts as one loss, because the other owners remain a cover of every configuration in the
//! period. If the owners of a key are not recorded, every node counts as a possible owner.
//!
//! If two rings that formed independently meet, the nodes of the younger ring discard their data and join the older
//! ring. ([`Event::Evictions`] then shows a new boot id of the node, although the node has not restarted.) Writes that
//! only the younger ring acknowledged are lost. The older ring keeps its data.

use std::collections::{BTreeMap, BTreeSet};

use super::{Promises, verdict::DeviationReason};
use crate::history::{Cluster, Event, Mark};

/// All periods with losses or changes of owners.
pub(super) struct Disruptions {
    cluster: Cluster,
    owners_change_safely: bool,
    periods: Vec<Period>,
    /// Size of the ring after each change, with the time of the change. Sorted by time.
    members: Vec<(u64, usize)>,
    discards: Vec<Discard>,
}

/// A node discarded its data to join an older ring.
struct Discard {
    node: u32,
    /// Time of the first event that shows the boot id that the node had before it discarded its data.
    begun_ns: u64,
    /// The node discarded its data at some time between `since_ns`, the last event with the old boot id, and
    /// `until_ns`, the first event with the new one.
    since_ns: u64,
    until_ns: u64,
}

#[derive(Default)]
struct Period {
    until_ns: u64,
    losses: Vec<(u64, u32)>,
    members_min: usize,
    joins: usize,
    owners_changed_ns: Option<u64>,
}

/// A loss or a change of owners that may have affected a write.
#[derive(Clone, Copy)]
pub(super) struct Disruption {
    pub(super) reason: DeviationReason,
    /// Earliest time of its effect.
    pub(super) from_ns: u64,
}

impl Disruptions {
    /// Derives the disruptions from the recorded events (`marks`), which are sorted by time.
    pub(super) fn of(cluster: &Cluster, promises: &Promises, marks: &[&Mark]) -> Self {
        let mut members = cluster.nodes.len().saturating_sub(newcomers(marks));
        let mut sizes = vec![(0, members)];
        let factor = usize::from(cluster.replication_factor);
        let mut down = BTreeSet::new();
        let mut booted = BTreeSet::new();
        let mut drained = BTreeSet::new();
        let mut periods = Vec::new();
        let mut period = Period::new(members);
        let mut is_disturbed = false;
        for mark in marks {
            is_disturbed |= matches!(mark.event, Event::Crash { .. } | Event::FaultBegin { .. });
            match mark.event {
                Event::Crash { node } => {
                    down.insert(node);
                    period.lose(mark.at_ns, node, members > factor);
                }
                Event::Boot { node, .. } => {
                    drained.remove(&node);
                    let is_first = booted.insert(node);
                    if !down.remove(&node) && !is_first {
                        period.lose(mark.at_ns, node, members > factor);
                    }
                }
                Event::Join { .. } => {
                    members += 1;
                    period.joins += 1;
                    if members > factor || period.joins > 1 {
                        period.change_owners(mark.at_ns);
                    }
                }
                Event::Leave { .. } => {
                    if members > factor {
                        period.change_owners(mark.at_ns);
                    }
                    // After a fault, nodes that were down may have been removed from the ring without a recorded leave.
                    // Such removals may have shrunk the ring to N (`replication_factor`) nodes before this leave.
                    let most = if is_disturbed { factor } else { members };
                    let fewest = members.min(most).saturating_sub(1);
                    sizes.push((mark.at_ns, fewest));
                    members = members.saturating_sub(1);
                    period.members_min = period.members_min.min(fewest);
                }
                Event::Drained {
                    node,
                    is_clean: true,
                } => {
                    drained.insert(node);
                }
                Event::Settled => {
                    // These nodes own nothing any more, so their next start is no loss.
                    booted.retain(|node| !drained.contains(node));
                    period.until_ns = mark.at_ns;
                    periods.push(std::mem::replace(&mut period, Period::new(members)));
                }
                _ => {}
            }
            if sizes.last().is_none_or(|(_, size)| *size != members) {
                sizes.push((mark.at_ns, members));
            }
        }
        periods.push(period);
        periods.retain(|period| !period.losses.is_empty() || period.owners_changed_ns.is_some());
        Self {
            cluster: cluster.clone(),
            owners_change_safely: promises.owners_change_safely,
            periods,
            members: sizes,
            discards: discards(marks),
        }
    }

    /// Whether a node may have discarded its data in this interval, to join an older ring.
    pub(super) fn may_have_given_way(&self, from_ns: u64, to_ns: u64) -> bool {
        let mut discards = self.discards.iter();
        discards.any(|discard| discard.since_ns <= to_ns && from_ns <= discard.until_ns)
    }

    /// Whether, at this time, the node may have been in a younger ring whose data it discarded later.
    pub(super) fn may_give_way(&self, node: u32, at_ns: u64) -> bool {
        let mut of_node = self.discards.iter().filter(|discard| discard.node == node);
        of_node.any(|discard| discard.begun_ns <= at_ns && at_ns <= discard.until_ns)
    }

    /// The first loss or change of owners that may have destroyed a write between its start (`invoked_ns`) and `by_ns`.
    ///
    /// Losses count only if, by `by_ns`, the owners without a loss in one period were no longer a cover. Periods that
    /// ended before the write started are ignored. `owners` is empty if the owners are unknown.
    pub(super) fn between(
        &self,
        owners: &BTreeSet<u32>,
        invoked_ns: u64,
        by_ns: u64,
    ) -> Option<Disruption> {
        let concerned = self.periods.iter().filter(|p| invoked_ns < p.until_ns);
        concerned
            .filter_map(|period| self.fatal(period, owners))
            .find(|disruption| disruption.from_ns <= by_ns)
    }

    /// Intervals in which writes may be lost or may have gone to a younger ring whose data was discarded later.
    pub(super) fn times(&self, owners: &BTreeSet<u32>) -> Vec<(u64, u64)> {
        let periods = self.periods.iter();
        let lost = periods.filter_map(|it| Some((self.fatal(it, owners)?.from_ns, it.until_ns)));
        let discards = self.discards.iter();
        let gave_way = discards.map(|discard| (discard.begun_ns, discard.until_ns));
        lost.chain(gave_way).collect()
    }

    /// Minimum number of owners that a key may have had up to a time.
    pub(super) fn owners_min(&self, by_ns: u64) -> u8 {
        let past = self.members.iter().take_while(|(from, _)| *from <= by_ns);
        let fewest = past.map(|(_, size)| *size).min().unwrap_or_default();
        self.cluster.owners_in(fewest)
    }

    fn fatal(&self, period: &Period, owners: &BTreeSet<u32>) -> Option<Disruption> {
        let count = if owners.is_empty() {
            self.cluster.owners_in(period.members_min)
        } else {
            self.cluster.owners_in(owners.len())
        };
        let tolerated = usize::from(self.cluster.losses_tolerated(count));
        let mut lost = BTreeSet::new();
        let fatal = period.losses.iter().find(|(_, node)| {
            if owners.is_empty() || owners.contains(node) {
                lost.insert(*node);
            }
            lost.len() > tolerated
        });
        let loss = fatal.map(|(from_ns, _)| Disruption {
            reason: DeviationReason::Lost,
            from_ns: *from_ns,
        });
        let changed = period
            .owners_changed_ns
            .filter(|_| !self.owners_change_safely);
        let change = changed.map(|from_ns| Disruption {
            reason: DeviationReason::OwnersChanged,
            from_ns,
        });
        [change, loss]
            .into_iter()
            .flatten()
            .min_by_key(|disruption| disruption.from_ns)
    }
}

impl Period {
    fn new(members: usize) -> Self {
        Self {
            until_ns: u64::MAX,
            members_min: members,
            ..Self::default()
        }
    }

    fn lose(&mut self, at_ns: u64, node: u32, changes_owners: bool) {
        self.losses.push((at_ns, node));
        // If the ring has at most N (`replication_factor`) nodes, a crashed node stays an owner. In a larger ring,
        // another node replaces it.
        if changes_owners {
            self.change_owners(at_ns);
        }
    }

    fn change_owners(&mut self, at_ns: u64) {
        self.owners_changed_ns.get_or_insert(at_ns);
    }
}

/// A node's boot id and its number of evictions at one time.
pub(super) struct LifeSample {
    pub(super) at_ns: u64,
    pub(super) node: u32,
    pub(super) boot_id: u64,
    /// Whether the sample comes from the start of the node (`Event::Boot`).
    pub(super) is_start: bool,
    pub(super) evicted: u64,
}

pub(super) fn life_samples(marks: &[&Mark]) -> impl Iterator<Item = LifeSample> {
    marks.iter().filter_map(|mark| {
        let (node, boot_id, total) = match mark.event {
            Event::Boot { node, boot_id } => (node, boot_id, None),
            Event::Evictions {
                node,
                boot_id,
                total,
            } => (node, boot_id, Some(total)),
            _ => return None,
        };
        Some(LifeSample {
            at_ns: mark.at_ns,
            node,
            boot_id,
            is_start: total.is_none(),
            evicted: total.unwrap_or_default(),
        })
    })
}

/// Finds where a node's boot id changed between two recorded events without a restart, which means that it discarded
/// its data.
fn discards(marks: &[&Mark]) -> Vec<Discard> {
    // For each node: its boot id, and the times of its first and last samples with this boot id.
    let mut seen: BTreeMap<u32, (u64, u64, u64)> = BTreeMap::new();
    let mut discards = Vec::new();
    for sample in life_samples(marks) {
        let (node, at_ns) = (sample.node, sample.at_ns);
        let before = seen.get(&node).copied();
        let begun_ns = match before {
            Some((life, begun_ns, _)) if life == sample.boot_id => begun_ns,
            Some(_) | None => at_ns,
        };
        seen.insert(node, (sample.boot_id, begun_ns, at_ns));
        if let Some((life, begun_ns, since_ns)) = before
            && life != sample.boot_id
            && !sample.is_start
        {
            discards.push(Discard {
                node,
                begun_ns,
                since_ns,
                until_ns: at_ns,
            });
        }
    }
    discards
}

/// Number of nodes that were not initial members. For such a node, a join is recorded before any leave.
fn newcomers(marks: &[&Mark]) -> usize {
    let mut moved = BTreeSet::new();
    let joins_first = |mark: &&&Mark| match mark.event {
        Event::Join { node } => moved.insert(node),
        Event::Leave { node } => {
            moved.insert(node);
            false
        }
        _ => false,
    };
    marks.iter().filter(joins_first).count()
}
