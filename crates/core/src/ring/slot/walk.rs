//! Decides whether the answers to a node's pulls in one configuration include all writes that were acknowledged in
//! lower configurations. A *pull* asks another node for its state of a slot. The answer counts once that node's data
//! has been copied.
//!
//! - A *cover* is enough owners of one configuration to intersect every write quorum and every other cover.
//! - An owner is *full* if its data includes every write that was acknowledged in lower configurations.
//! - A *root* identifies the origin of a slot's data.
//! - A *successor* has the data of an earlier boot id of its node, except for what that node had not synced.
//!
//! `docs/internals/slots.md` has the rules, which comments refer to by number.

use shard_cache_membership::identity::BootId;

use super::configuration::{Configuration, Quorums};
use crate::ring::RingMember;

/// The answer of one node to a pull, without its data.
#[derive(Clone, Copy)]
pub(super) struct PeerReport<'a> {
    pub(super) member: RingMember,
    /// Lower configurations whose writes the answering node may lack. Empty if it is full.
    pub(super) predecessors: &'a [Configuration],
    /// The highest configuration in which the answering node was full under its present boot id.
    pub(super) top: Option<&'a Configuration>,
    /// The highest configuration in which the answering node had every earlier write without being full.
    pub(super) complete: Option<&'a Configuration>,
    /// The boot ids whose successor the answering node is.
    pub(super) former_boots: &'a [BootId],
}

impl PeerReport<'_> {
    fn succeeds(&self, member: RingMember) -> bool {
        self.member.node_id == member.node_id && self.former_boots.contains(&member.boot_id)
    }
}

/// Whether a boot id will never answer again, because its node has a later one, or an operator has forgotten it.
pub type HasEnded<'a> = &'a dyn Fn(RingMember) -> bool;

/// Whether the answers include all acknowledged writes (rule 11).
///
/// The *base* is the highest configuration in which one of the answering nodes was full. Lower configurations need no
/// check, because the data of that node includes all their writes. If no answering node was ever full, the base is the
/// first configuration of the root.
///
/// The function checks the configurations from the highest down to the base, and returns whether the base passes. A
/// configuration *passes* if a cover of its owners confirms it. An owner *confirms* a configuration if all of the
/// owner's predecessors above that configuration have passed.
///
/// An owner can confirm a configuration that it has skipped, because it has acknowledged no writes there. Failed owners
/// do not keep a configuration from passing, as long as its other owners form a cover.
pub(super) fn covers_everything(
    reports: &[PeerReport<'_>],
    quorums: Quorums,
    has_ended: HasEnded<'_>,
) -> bool {
    let known = mentioned(reports);
    let base = match tops(reports).max() {
        Some(top) => top,
        None => match known.iter().find(|known| known.is_first_of_root()) {
            Some(first) => first,
            None => return false,
        },
    };
    let mut passed: Vec<&Configuration> = Vec::new();
    for candidate in known.iter().rev().filter(|known| **known >= base) {
        let confirming = reports.iter().filter(|witness| {
            let above = witness.predecessors.iter().filter(|held| held > candidate);
            above.into_iter().all(|held| passed.contains(&held))
        });
        let cover = quorums.cover(candidate.owners().len());
        if has_owners(candidate, cover, confirming, has_ended) {
            passed.push(candidate);
        }
    }
    passed.contains(&base)
}

/// Whether the answers name a configuration for which a cover can never answer again, because too many of its owners
/// have ended without a successor (rule 16).
pub(super) fn is_lost(
    reports: &[PeerReport<'_>],
    quorums: Quorums,
    has_ended: HasEnded<'_>,
) -> bool {
    let is_gone = |owner| has_ended(owner) && !reports.iter().any(|it| it.succeeds(owner));
    mentioned(reports).into_iter().any(|mentioned| {
        let owners = mentioned.owners();
        let left = owners.iter().filter(|owner| !is_gone(**owner)).count();
        left < quorums.cover(owners.len())
    })
}

/// Whether the answers could include all acknowledged writes if the offline owners answered as well (rule 16). Assumes
/// the most favourable answers, in which the offline owners have no predecessors. If the result is `true`, the slot is
/// not lost, because an offline owner may be serving it on the other side of a partition.
pub(super) fn may_still_cover(
    reports: &[PeerReport<'_>],
    quorums: Quorums,
    has_ended: HasEnded<'_>,
) -> bool {
    let known = mentioned(reports);
    let has_answered = |owner: RingMember| reports.iter().any(|witness| witness.member == owner);
    let owners = known.iter().flat_map(|known| known.owners());
    let mut offline: Vec<RingMember> = owners
        .copied()
        .filter(|owner| !has_answered(*owner) && !has_ended(*owner))
        .collect();
    offline.sort_unstable();
    offline.dedup();
    let covers_if_full_in = |top: Option<&Configuration>| {
        let answers = offline.iter().map(|owner| PeerReport {
            member: *owner,
            predecessors: &[],
            top: top.filter(|top| top.names(*owner)),
            complete: None,
            former_boots: &[],
        });
        let possible: Vec<_> = reports.iter().copied().chain(answers).collect();
        covers_everything(&possible, quorums, has_ended)
    };
    let mut tops = known.iter().copied().map(Some).chain([None]);
    !offline.is_empty() && tops.any(covers_if_full_in)
}

/// Whether the answers include every acknowledged write, although they may contain no cover (end of rule 16). `needed`
/// returns how many owners of a configuration with this number of owners must have answered.
///
/// The writes below a node's `top` or `complete` are in that node's data, so lower configurations need no answers. Their
/// owners may have handed the slot over and exited.
pub(super) fn has_every_write(
    reports: &[PeerReport<'_>],
    needed: impl Fn(usize) -> usize,
    has_ended: HasEnded<'_>,
) -> bool {
    let is_answered =
        |it: &Configuration| has_owners(it, needed(it.owners().len()), reports.iter(), has_ended);
    let are_answered_from = |base: &Configuration| {
        let mut above = predecessors(reports).filter(|it| *it >= base);
        above.all(is_answered)
    };
    let first = || predecessors(reports).find(|it| it.is_first_of_root());
    // A node that leaves `complete` does not always list it as a predecessor.
    let complete = reports.iter().filter_map(|it| it.complete).max();
    (tops(reports).max().or_else(first)).is_some_and(are_answered_from)
        || complete.is_some_and(|it| is_answered(it) && are_answered_from(it))
}

/// All configurations in the answers, sorted and without duplicates.
fn mentioned<'a>(reports: &[PeerReport<'a>]) -> Vec<&'a Configuration> {
    let mut known: Vec<_> = predecessors(reports).chain(tops(reports)).collect();
    known.sort_unstable();
    known.dedup();
    known
}

fn predecessors<'a>(reports: &[PeerReport<'a>]) -> impl Iterator<Item = &'a Configuration> {
    reports.iter().flat_map(|witness| witness.predecessors)
}

fn tops<'a>(reports: &[PeerReport<'a>]) -> impl Iterator<Item = &'a Configuration> {
    reports.iter().filter_map(|witness| witness.top)
}

/// Whether `needed` owners of a configuration are among the nodes that have answered.
///
/// A successor stands for its owner only if fewer than `needed` owners can still answer themselves (rule 19). Such an
/// owner may have acknowledged writes that the successor lacks.
fn has_owners<'a>(
    configuration: &Configuration,
    needed: usize,
    reports: impl Iterator<Item = &'a PeerReport<'a>>,
    has_ended: HasEnded<'_>,
) -> bool {
    let owners = || configuration.owners().iter().copied();
    let counts_successors = owners().filter(|owner| !has_ended(*owner)).count() < needed;
    let counts = |report: &&PeerReport<'_>| {
        owners()
            .any(|owner| owner == report.member || (counts_successors && report.succeeds(owner)))
    };
    reports.filter(counts).count() >= needed
}
