//! Calls the production state machine, and applies planted bugs. The production code itself is unchanged: a bug
//! modifies its input, or how its output is used.

use shard_cache_core::ring::{
    RingMember,
    slot::{Carry, Configuration, PullReply, SlotConfiguration, SlotState, Vote},
};

use super::{Data, Node, QUORUMS};
use crate::bug::Bug;

/// The configuration in which a node handles a request.
///
/// This is normally `asked`, which the request names. With the bug `Unnumbered`, the node uses its own configuration if
/// that has the same root and owners.
pub(super) fn understood(
    bug: Option<Bug>,
    state: &SlotState,
    asked: SlotConfiguration,
) -> SlotConfiguration {
    let own = state.configuration().id();
    let has_same_owners = (own.root, own.owners) == (asked.root, asked.owners);
    if bug == Some(Bug::Unnumbered) && has_same_owners {
        own
    } else {
        asked
    }
}

pub(super) fn adopt(
    bug: Option<Bug>,
    state: &mut SlotState,
    to: &Configuration,
    mut own: RingMember,
) -> bool {
    if bug == Some(Bug::UnseenStaysCount) {
        state.saw();
    }
    if bug == Some(Bug::OlderBootAdopted) {
        let mut owners = to.owners().iter();
        let former = owners.find(|owner| owner.node_id == own.node_id);
        own = former.copied().unwrap_or(own);
    }
    let left = (bug == Some(Bug::OlderPredsForgotten)).then(|| state.configuration().clone());
    let adopts = state.adopt(to.clone(), own, QUORUMS);
    if let Some(left) = left.filter(|_| adopts) {
        state.settle(&left, own);
    }
    if bug == Some(Bug::SmallCover) && adopts {
        report_for_two(state, own);
    }
    adopts
}

/// Implements the bug `SmallCover`: if a configuration has two owners and only one has answered, counts that answer for
/// both owners.
fn report_for_two(state: &mut SlotState, own: RingMember) {
    let asked = state.configuration().id();
    let reports = reports(state, own);
    let mentioned = reports.iter().flat_map(mentions);
    for pair in mentioned.filter(|mentioned| mentioned.owners().len() == 2) {
        for silent in pair.owners() {
            let is_reported = |owner: &RingMember| reports.iter().any(|report| report.by == *owner);
            let other = reports.iter().find(|report| pair.names(report.by));
            if let Some(other) = other.filter(|_| !is_reported(silent)) {
                let report = PullReply {
                    by: *silent,
                    ..other.clone()
                };
                state.take_reply(asked, report, own, QUORUMS);
            }
        }
    }
}

/// The answers to a node's pulls in its configuration, and its own state as a further answer.
fn reports(state: &SlotState, own: RingMember) -> Vec<PullReply> {
    let itself = PullReply {
        by: own,
        predecessors: state.predecessors().to_vec(),
        is_full: false,
        top: state.top().cloned(),
        complete: state.complete().cloned(),
        former_boots: Vec::new(),
    };
    state.answers().iter().cloned().chain([itself]).collect()
}

fn mentions(report: &PullReply) -> impl Iterator<Item = &Configuration> {
    report.predecessors.iter().chain(&report.top)
}

/// The answer of the node `source` to a pull. Some bugs change the answer, and some change `data`, which is sent with
/// the answer.
pub(super) fn answer_pull(
    bug: Option<Bug>,
    state: &mut SlotState,
    asked: SlotConfiguration,
    source: RingMember,
    data: &mut Data,
) -> Option<PullReply> {
    let present = state.configuration().id();
    let mut answered = match bug {
        Some(Bug::Unsealed) if present.root == asked.root => {
            let answered = state.answer_pull(present, source)?;
            PullReply {
                is_full: answered.is_full && present == asked,
                ..answered
            }
        }
        Some(Bug::TraceForgotten) => state.clone().answer_pull(asked, source)?,
        _ => state.answer_pull(understood(bug, state, asked), source)?,
    };
    match bug {
        Some(Bug::PredsOfAnswerersIgnored) => answered.predecessors.clear(),
        Some(Bug::NoTombstones) => {
            for entry in data {
                *entry = entry.filter(|entry| !entry.tombstone);
            }
        }
        Some(Bug::BlindDischarge) if !answered.is_full && answered.top.is_some() => {
            *data = Data::default();
        }
        Some(Bug::OnlyFullSources) if !was_full_last(&answered) => return None,
        _ => {}
    }
    Some(answered)
}

/// Whether the source is full, or was full in the last configuration that it left.
fn was_full_last(answered: &PullReply) -> bool {
    let left = answered.predecessors.last();
    answered.is_full || left.is_none_or(|left| answered.top.as_ref() >= Some(left))
}

pub(super) fn take_reply(
    bug: Option<Bug>,
    state: &mut SlotState,
    answered: PullReply,
    own: RingMember,
) {
    let asked = state.configuration().id();
    let demands_more = matches!(bug, Some(Bug::EveryMentionCovered | Bug::NoBaseInNewRoot));
    let before = (demands_more && !answered.is_full).then(|| state.clone());
    let mut reports = before
        .iter()
        .flat_map(|before| reports(before, own))
        .collect::<Vec<_>>();
    reports.push(answered.clone());
    let is_full = state.take_reply(asked, answered, own, QUORUMS);
    if bug == Some(Bug::SmallCover) && !is_full {
        report_for_two(state, own);
    }
    // With `EveryMentionCovered` or `NoBaseInNewRoot`, the node may become full only if `is_enough` holds too. If it
    // does not hold, restore the node's state from before this answer.
    if let Some(before) = before.filter(|_| is_full && !is_enough(bug, &reports)) {
        *state = before;
    }
}

/// Whether the answers to a pull meet a needless condition that a planted bug adds.
///
/// `NoBaseInNewRoot` requires that at least one answer reports a top. `EveryMentionCovered` requires answers from a
/// cover of each configuration that an answer names, unless that configuration is older than the highest top.
fn is_enough(bug: Option<Bug>, reports: &[PullReply]) -> bool {
    let base = reports
        .iter()
        .filter_map(|report| report.top.as_ref())
        .max();
    if bug == Some(Bug::NoBaseInNewRoot) {
        return base.is_some();
    }
    let mut mentioned = reports.iter().flat_map(mentions);
    mentioned.all(|mentioned| {
        let owners = reports
            .iter()
            .filter(|report| mentioned.names(report.by))
            .count();
        Some(mentioned) < base || owners >= QUORUMS.cover(mentioned.owners().len())
    })
}

/// Whether a planted bug makes the node that declares the slot lost keep its data, although it may have missed a
/// delete.
pub(super) fn keeps_lost(bug: Option<Bug>, node: &Node, own: RingMember) -> bool {
    let Some(state) = &node.state else {
        return false;
    };
    match bug {
        Some(Bug::RootKeepsData) => true,
        Some(Bug::OwnPredsSalvage) => {
            let reports = reports(state, own);
            let mut own_predecessors = state.predecessors().iter();
            own_predecessors.all(|held| {
                let owners = reports
                    .iter()
                    .filter(|report| held.names(report.by))
                    .count();
                owners + QUORUMS.write(held.owners().len()) > held.owners().len()
            })
        }
        _ => false,
    }
}

/// How the answer of an owner to an operation counts towards the quorum.
pub(super) fn vote(
    bug: Option<Bug>,
    state: &mut SlotState,
    asked: SlotConfiguration,
    own: RingMember,
) -> Option<Vote> {
    let vote = state.vote(understood(bug, state, asked), own, QUORUMS)?;
    // Rule 2 in `docs/internals/slots.md`: a node records that it has answered while it carried an earlier
    // configuration. Its answer may help to acknowledge a write, so the current configuration must later become a
    // predecessor.
    if vote.carry.is_some() && bug != Some(Bug::TraceForgotten) {
        state.saw();
    }
    Some(match bug {
        Some(Bug::NoFullNeeded) => Vote {
            is_full: true,
            ..vote
        },
        Some(Bug::CarryIsFull) => Vote {
            is_full: vote.is_full || vote.carry.is_some(),
            ..vote
        },
        Some(Bug::CarryMixed) => Vote {
            carry: vote.carry.map(|carry| Carry {
                of: SlotConfiguration {
                    root: 0,
                    number: 0,
                    owners: 0,
                },
                ..carry
            }),
            ..vote
        },
        _ => vote,
    })
}
