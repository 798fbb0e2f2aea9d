//! Rejects a client's write before it is sent if the logs of too few owners work. A write that only some owners stored would
//! have an unknown outcome, and its key could not be read until a quorum has settled it.

use crate::{
    coordinator::{RequestOptions, Unavailable, context::CoordinatorContext},
    key::Key,
    ring::{RingMember, slot::Configuration},
    transport::LinkState,
    update::NotUpdated,
};

impl CoordinatorContext {
    /// Whether the write-ahead log of this node or of a reachable peer fails or lacks room.
    #[inline]
    pub(in crate::coordinator) fn has_failed_logs(&self) -> bool {
        self.wal.has_failure() || self.transport.has_failed_logs()
    }

    /// Checks that failed logs leave enough owners for a write of this key.
    #[inline]
    pub(in crate::coordinator) fn check_logs(
        &self,
        key: &Key,
        options: RequestOptions,
    ) -> Result<(), Unavailable> {
        if !self.has_failed_logs() {
            return Ok(());
        }
        let placement = self.placement(key)?;
        let requirement = self.requirement(&placement, options, self.policy.write_quorum);
        self.check_logs_of(&placement.configuration, requirement.least)
    }

    /// Like [`Self::check_logs`], for a flush.
    pub(in crate::coordinator) fn check_logs_of_all_slots(&self) -> Result<(), Unavailable> {
        if !self.has_failed_logs() {
            return Ok(());
        }
        let snapshot = self.map.snapshot.load();
        let mut configurations = snapshot.slots().filter_map(|it| snapshot.configuration(it));
        configurations.try_for_each(|it| {
            let owners = u8::try_from(it.owners().len()).unwrap_or(u8::MAX);
            let write_quorum = self.policy.quorum_of(owners, self.policy.write_quorum);
            self.check_logs_of(it, write_quorum.max(self.policy.cover_of(owners)))
        })
    }

    #[cold]
    fn check_logs_of(&self, configuration: &Configuration, needed: u8) -> Result<(), Unavailable> {
        let has_failed = |it: &&RingMember| match it.node_id == self.own {
            true => self.wal.has_failure(),
            false => self.transport.has_failed_log(it.node_id),
        };
        let owners = configuration.owners().iter();
        let reachable = owners.filter(|it| self.transport.reach(it.node_id) != LinkState::Down);
        let failed = reachable.clone().filter(has_failed).count();
        match failed > 0 && reachable.count() < failed + usize::from(needed) {
            true => Err(NotUpdated::LogFailed.into()),
            false => Ok(()),
        }
    }
}
