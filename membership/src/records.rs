//! The table of node records: the descriptions that nodes gossip about themselves.
//!
//! Invariants:
//! - The table has one record for each node, and a limited size.
//! - A record is replaced only by one that supersedes it.
//! - Only this node changes its own record (`change_own`), whatever other nodes send.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    identity::NodeId,
    record::{BorrowedRecord, NodeRecord},
};

/// Maximum number of records, including this node's own.
pub(crate) const RECORDS_MAX: usize = 4096;
/// How long a record of an unknown node is kept, because a record may arrive before gossip reports its node as a
/// member.
const ORPHAN_KEEP: Duration = Duration::from_secs(60);

/// All known records.
#[derive(Debug)]
pub(crate) struct RecordTable {
    own: Arc<NodeRecord>,
    others: BTreeMap<NodeId, Entry>,
    /// Set if this node receives a record of itself that supersedes its current record, such as one from an earlier
    /// run. Contains the highest bump (process start time) of these records, which this node then has to exceed.
    outbid: Option<u64>,
    changed: bool,
}

#[derive(Debug)]
struct Entry {
    record: Arc<NodeRecord>,
    orphan_since: Option<Duration>,
}

/// The result of merging a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MergeOutcome {
    /// The record is new, and this node should gossip it to other members.
    Newer,
    /// The table already has it, or a newer one.
    Known,
    /// The table is full.
    Full,
}

impl RecordTable {
    pub(crate) fn new(own: NodeRecord) -> Self {
        Self {
            own: Arc::new(own),
            others: BTreeMap::new(),
            outbid: None,
            changed: false,
        }
    }

    pub(crate) const fn own(&self) -> &Arc<NodeRecord> {
        &self.own
    }

    /// Changes this node's record, and raises its sequence number.
    pub(crate) fn change_own(&mut self, change: impl FnOnce(&mut NodeRecord)) {
        let own = Arc::make_mut(&mut self.own);
        own.sequence += 1;
        change(own);
        self.changed = true;
    }

    /// Merges a record that has been validated.
    pub(crate) fn merge(&mut self, record: &BorrowedRecord<'_>) -> MergeOutcome {
        if record.node_id == self.own.node_id {
            if record.supersedes(&self.own) {
                self.outbid = self.outbid.max(Some(record.bump));
            }
            return MergeOutcome::Known;
        }
        let full = self.others.len() + 1 >= RECORDS_MAX;
        match self.others.get_mut(&record.node_id) {
            Some(entry) if record.supersedes(&entry.record) => {
                entry.record = Arc::new(record.to_record());
            }
            Some(_) => return MergeOutcome::Known,
            None if full => return MergeOutcome::Full,
            None => {
                let entry = Entry {
                    record: Arc::new(record.to_record()),
                    orphan_since: None,
                };
                self.others.insert(record.node_id, entry);
            }
        }
        self.changed = true;
        MergeOutcome::Newer
    }

    /// Returns and clears `outbid`: the bump that this node's record must exceed to supersede the records of this node
    /// that peers still have.
    pub(crate) const fn take_outbid(&mut self) -> Option<u64> {
        self.outbid.take()
    }

    /// Whether any record changed since the last call.
    pub(crate) const fn take_changed(&mut self) -> bool {
        std::mem::replace(&mut self.changed, false)
    }

    /// Removes records whose nodes have not been members for [`ORPHAN_KEEP`].
    pub(crate) fn prune(&mut self, now: Duration, is_member: impl Fn(NodeId) -> bool) {
        self.others.retain(|node_id, entry| {
            if is_member(*node_id) {
                entry.orphan_since = None;
                return true;
            }
            now.saturating_sub(*entry.orphan_since.get_or_insert(now)) < ORPHAN_KEEP
        });
    }

    pub(crate) fn clear_others(&mut self) {
        self.others.clear();
    }

    /// All records: this node's own first, then the others by node id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<NodeRecord>> {
        std::iter::once(&self.own).chain(self.others())
    }

    /// The records of other nodes, by node id.
    pub(crate) fn others(&self) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.others.values().map(|entry| &entry.record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(name: &str, bump: u64, sequence: u64) -> NodeRecord {
        NodeRecord {
            bump,
            sequence,
            ..NodeRecord::of_name(name)
        }
    }

    fn merge(table: &mut RecordTable, name: &str, bump: u64, sequence: u64) -> MergeOutcome {
        table.merge(&record(name, bump, sequence).borrowed())
    }

    #[test]
    fn only_newer_records_replace() {
        let mut table = RecordTable::new(record("own", 1, 1));
        for (bump, sequence, outcome) in [
            (1, 5, MergeOutcome::Newer),
            (1, 5, MergeOutcome::Known),
            (1, 4, MergeOutcome::Known),
            (2, 0, MergeOutcome::Newer),
        ] {
            assert_eq!(merge(&mut table, "a", bump, sequence), outcome);
        }
        let bumps: Vec<_> = table.others().map(|record| record.bump).collect();
        assert_eq!(bumps, [2]);
    }

    #[test]
    fn a_received_record_of_this_node_is_not_stored_but_reported_once() {
        let mut table = RecordTable::new(record("own", 5, 1));
        assert_eq!(merge(&mut table, "own", 4, 9), MergeOutcome::Known);
        assert_eq!(table.take_outbid(), None);
        assert_eq!(merge(&mut table, "own", 9, 0), MergeOutcome::Known);
        assert_eq!(table.own().bump, 5);
        assert_eq!((table.take_outbid(), table.take_outbid()), (Some(9), None));
    }

    #[test]
    fn the_table_is_limited_and_orphans_are_removed() {
        let mut table = RecordTable::new(record("own", 1, 1));
        for index in 0..RECORDS_MAX - 1 {
            let outcome = merge(&mut table, &index.to_string(), 1, 1);
            assert_eq!(outcome, MergeOutcome::Newer);
        }
        assert_eq!(merge(&mut table, "late", 1, 1), MergeOutcome::Full);
        assert_eq!(table.iter().count(), RECORDS_MAX);
        table.prune(Duration::ZERO, |_| false);
        table.prune(ORPHAN_KEEP, |node_id| node_id == NodeId::of_name("7"));
        assert_eq!(table.iter().count(), 2);
    }
}
