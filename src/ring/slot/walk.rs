//! Decides whether the answers to a node's pulls in one configuration include all writes that were acknowledged in
//! lower configurations. A *pull* asks another node for its state of a slot. The answer counts once that node's data
//! has been copied.
//!
//! - A *cover* is enough owners of one configuration to intersect every write quorum and every other cover.
//! - An owner is *full* if its data includes every write that was acknowledged in lower configurations.
//! - A *root* identifies the origin of a slot's data.
//!
//! `docs/internals/slots.md` has the rules, which comments refer to by number.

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
}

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
pub(super) fn covers_everything(reports: &[PeerReport<'_>], quorums: Quorums) -> bool {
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
        let owners = owners_among(candidate, confirming.map(|witness| witness.member));
        if owners >= quorums.cover(candidate.owners().len()) {
            passed.push(candidate);
        }
    }
    passed.contains(&base)
}

/// Whether the answers name a configuration for which a cover can never answer again, because too many of its owners
/// have lost their memory (rule 16).
pub(super) fn is_lost(
    reports: &[PeerReport<'_>],
    quorums: Quorums,
    is_gone: &dyn Fn(RingMember) -> bool,
) -> bool {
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
    is_gone: &dyn Fn(RingMember) -> bool,
) -> bool {
    let known = mentioned(reports);
    let has_answered = |owner: RingMember| reports.iter().any(|witness| witness.member == owner);
    let owners = known.iter().flat_map(|known| known.owners());
    let mut offline: Vec<RingMember> = owners
        .copied()
        .filter(|owner| !has_answered(*owner) && !is_gone(*owner))
        .collect();
    offline.sort_unstable();
    offline.dedup();
    let covers_if_full_in = |top: Option<&Configuration>| {
        let answers = offline.iter().map(|owner| PeerReport {
            member: *owner,
            predecessors: &[],
            top: top.filter(|top| top.names(*owner)),
        });
        let possible: Vec<_> = reports.iter().copied().chain(answers).collect();
        covers_everything(&possible, quorums)
    };
    let mut tops = known.iter().copied().map(Some).chain([None]);
    !offline.is_empty() && tops.any(covers_if_full_in)
}

/// Whether the answers include every acknowledged write although the slot is lost (end of rule 16).
///
/// This requires that, for each predecessor in the answers, enough of its owners have answered to intersect each of its
/// write quorums.
pub(super) fn has_every_write(reports: &[PeerReport<'_>], quorums: Quorums) -> bool {
    let has_base = tops(reports).next().is_some()
        || predecessors(reports).any(Configuration::is_first_of_root);
    has_base
        && predecessors(reports).all(|held| {
            let members = reports.iter().map(|witness| witness.member);
            let owners = held.owners().len();
            owners_among(held, members) > owners - quorums.write(owners)
        })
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

/// Number of `members` that the configuration names as owners, with the same boot id.
fn owners_among(configuration: &Configuration, members: impl Iterator<Item = RingMember>) -> usize {
    members
        .filter(|member| configuration.names(*member))
        .count()
}
