//! Data directories: syncs, crashes of processes, power losses and stale copies. `docs/internals/wal.md` has the rules.
//!
//! A node writes its log in the step in which it changes its memory, so only the synced state needs a copy. A restart
//! takes no time. To the other nodes, a long outage looks like delayed messages.

use shard_cache_core::ring::{
    RingMember,
    slot::{SlotState, state::SavedState},
};
use shard_cache_membership::identity::BootId;

use super::{Data, Phase, QUORUMS, World};
use crate::{bug::Bug, names::NodeId};

/// What a node has synced.
#[derive(Clone, Default, Debug)]
struct Synced {
    state: Option<SavedState>,
    data: Data,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Disk {
    synced: Synced,
    /// A copy of the directory under the present boot id.
    backup: Option<Synced>,
    /// The boot ids whose successor the node is.
    former_boots: Vec<BootId>,
    /// The number of processes that have crashed.
    crashes: u64,
}

impl World {
    /// Gives each node a data directory. With `loses_unsynced`, the guarantees apply only to synced operations.
    pub fn add_disks(&mut self, loses_unsynced: bool) {
        self.disks = vec![Disk::default(); self.nodes.len()];
        self.loses_unsynced = loses_unsynced;
        self.ids().for_each(|id| self.sync(id));
    }

    pub(super) fn former_boots(&self, id: NodeId) -> &[BootId] {
        let disk = self
            .disks
            .get(id.index())
            .filter(|_| self.bug != Some(Bug::NoSuccessors));
        disk.map_or(&[], |it| &it.former_boots)
    }

    /// The part of a version that identifies its writer.
    pub(super) fn process_id(&self, id: NodeId) -> u64 {
        let disk = self
            .disks
            .get(id.index())
            .filter(|_| self.bug != Some(Bug::ProcessIdReused));
        self.member(id).boot_id.0 | disk.map_or(0, |it| it.crashes << 16)
    }

    fn written(&self, id: NodeId) -> Synced {
        let node = self.node(id);
        Synced {
            state: node.state.as_ref().map(SlotState::saved),
            data: node.data,
        }
    }

    pub fn sync(&mut self, id: NodeId) {
        self.disks[id.index()].synced = self.written(id);
        self.note(|_| format!("{id} syncs"));
        self.note_synced(self.member(id));
        self.announce_full(id);
    }

    /// A node is about to send its slot state to another node, and syncs first if the state has changed. Answers to
    /// operations do not wait for this.
    pub fn publish(&mut self, id: NodeId) {
        let Some(disk) = self.disks.get(id.index()) else {
            return;
        };
        let state = self.written(id).state;
        let relevant = |state: &Option<SavedState>| {
            state.clone().map(|it| SavedState {
                is_seen: true,
                ..it
            })
        };
        match self.bug {
            _ if relevant(&state) == relevant(&disk.synced.state) => {}
            Some(Bug::StateBeforeSync) => {}
            Some(Bug::StateSyncedAlone) => self.disks[id.index()].synced.state = state,
            _ => self.sync(id),
        }
        self.announce_full(id);
    }

    /// The process of a node is killed, and restarts with all that it has written.
    pub fn kill(&mut self, id: NodeId) {
        self.note(|_| format!("{id} is killed"));
        let mut found = self.written(id);
        if self.bug == Some(Bug::ReplyBeforeWrite) {
            found.data = self.disks[id.index()].synced.data;
        }
        self.restart(id, found);
    }

    /// The machine of a node loses power. The node restarts as a successor.
    pub fn lose_power(&mut self, id: NodeId) {
        let (own, bug) = (self.member(id), self.bug);
        self.note(|_| format!("{id} loses power"));
        self.end_operations_of(own);
        let disk = &mut self.disks[id.index()];
        let mut found = disk.synced.clone();
        if bug != Some(Bug::PowerLossIgnored) {
            disk.former_boots.push(own.boot_id);
            disk.backup = None;
            found.state = found.state.map(|state| match bug {
                Some(Bug::SuccessorIsFull) if state.is_full => state,
                _ => state.for_successor(),
            });
            self.node_mut(id).boot += 1;
        }
        self.restart(id, found);
        if self.loses_unsynced && bug != Some(Bug::ClockRestarts) {
            // The successor waits until the time is past the lost versions.
            self.clock_floor = self.highest_stamp;
        }
    }

    pub fn back_up(&mut self, id: NodeId) {
        self.disks[id.index()].backup = Some(self.written(id));
    }

    /// A node restarts with an old copy of its directory. Its peers know that it is stale, so the node starts empty.
    pub fn restore_backup(&mut self, id: NodeId) {
        match self.disks[id.index()].backup.take() {
            Some(backup) if self.bug == Some(Bug::StaleCopyUsed) => {
                self.note(|_| format!("{id} restarts with a backup"));
                self.restart(id, backup);
            }
            Some(_) | None => self.crash(id),
        }
    }

    /// An operator forgets a node, which starts empty if it returns.
    pub fn forget(&mut self, id: NodeId) {
        let own = self.member(id);
        self.note(|_| format!("{id} is forgotten"));
        self.forgotten.push(own);
        self.crash(id);
    }

    fn restart(&mut self, id: NodeId, mut found: Synced) {
        self.now += 1;
        self.end_operations_of(self.member(id));
        self.disks[id.index()].crashes += 1;
        if let Some(state) = found
            .state
            .as_mut()
            .filter(|_| self.bug == Some(Bug::SeenForgotten))
        {
            state.is_seen = false;
        }
        let stamps = found.data.iter().flatten().map(|it| it.version.stamp.raw());
        let node = self.node_mut(id);
        node.clock = stamps.max().unwrap_or(0);
        (node.state, node.data) = (found.state.map(SlotState::restore), found.data);
        self.sync(id);
    }

    pub(super) fn end_operations_of(&mut self, coordinator: RingMember) {
        for operation in &mut self.operations {
            if operation.coordinator == coordinator && operation.is_open() {
                operation.phase = Phase::Dead;
            }
        }
    }

    /// Whether a node knows that a boot id has ended. Without data directories, the model lets it know at once.
    pub(super) fn has_ended(&self, id: NodeId, member: RingMember) -> bool {
        let state = self.node(id).state.as_ref();
        match self.disks.is_empty() {
            true => !self.is_alive(member),
            false => {
                self.forgotten.contains(&member)
                    || state.is_some_and(|it| it.has_restarted(member, self.member(id)))
            }
        }
    }

    /// Rule 19: an owner becomes full if successors complete a cover.
    pub fn recover(&mut self, id: NodeId) -> bool {
        let (own, former_boots) = (self.member(id), self.former_boots(id));
        let has_ended =
            |member| self.bug == Some(Bug::SuccessorsCountEarly) || self.has_ended(id, member);
        let state = self.node(id).state.as_ref();
        if !state.is_some_and(|it| it.is_recoverable(own, former_boots, QUORUMS, &has_ended)) {
            return false;
        }
        self.node_mut(id)
            .state
            .iter_mut()
            .for_each(SlotState::become_full);
        self.note(|_| format!("{id} recovers the slot from successors"));
        true
    }
}
