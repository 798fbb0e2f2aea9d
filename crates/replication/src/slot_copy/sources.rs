//! Keeps the evictions of one node from removing values on nodes that have room for them.
//!
//! A copy removes the values that its source lacks below its mark, because the source may have dropped their tombstones. A
//! source that evicts also lacks current values there, and its ghosts remove values too. A node therefore relies on it only if no better source makes it full.

use std::cmp::Reverse;

use crate::{
    context::NodeContext,
    key::Slot,
    ring::{
        RingMember,
        slot::{Configuration, SlotState},
        table::SlotTable,
    },
    transport::LinkState,
};

/// A peer that evicts too is a better source if it has more entries by this fraction.
const MARGIN_DIVISOR: u64 = 4;

/// The reachable peers that evict less than `source`, the best first. Each comes with those of `slots` that it owns or has
/// owned.
pub(super) fn better_sources(
    context: &NodeContext,
    table: &SlotTable,
    source: RingMember,
    slots: &[Slot],
) -> Vec<(RingMember, Vec<Slot>)> {
    let Some(entries) = context.transport.evicts_at_entries(source.node_id) else {
        return Vec::new();
    };
    let room = |peer: RingMember| {
        context
            .transport
            .evicts_at_entries(peer.node_id)
            .unwrap_or(u64::MAX)
    };
    let is_better = |peer: &RingMember| {
        room(*peer) > entries.saturating_add(entries / MARGIN_DIVISOR)
            && peer.node_id != context.own
            && peer.node_id != source.node_id
            && context.transport.reach(peer.node_id) == LinkState::Up
    };
    let present = Vec::from_iter(context.view.borrow().present().map(RingMember::of));
    let with_slots = |peer: RingMember| {
        let names = |it: &Configuration| it.owners().iter().any(|it| it.node_id == peer.node_id);
        let is_named =
            |it: &SlotState| names(it.configuration()) || it.predecessors().iter().any(names);
        let owned = Vec::from_iter(
            slots
                .iter()
                .copied()
                .filter(|it| table.state(*it).is_some_and(is_named)),
        );
        (!owned.is_empty()).then_some((peer, owned))
    };
    let mut better = Vec::from_iter(present.into_iter().filter(is_better).filter_map(with_slots));
    better.sort_by_cached_key(|(peer, _)| Reverse(room(*peer)));
    better
}

/// Whether this node has every acknowledged write of a slot's earlier configurations, although it is not full yet. This holds
/// if it has the data of a node that carries a configuration in which each write and each cover needed all owners.
pub(super) fn has_all_writes(table: &SlotTable, slot: Slot) -> bool {
    let (Some(state), quorums) = (table.state(slot), table.quorums()) else {
        return false;
    };
    let answers = state
        .answers()
        .iter()
        .filter(|it| it.former_boots.is_empty());
    let carried = answers.filter_map(|it| {
        it.top
            .as_ref()
            .filter(|_| it.predecessors == it.top.as_slice())
    });
    carried.chain(state.carried()).any(|it| {
        let owners = it.owners().len();
        quorums.write(owners) == owners && quorums.cover(owners) == owners
    })
}
