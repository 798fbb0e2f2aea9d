//! Restarts of nodes with data directories. The history records only those in which a node loses its memory, so the
//! checker demands that all other restarts lose nothing.

use std::{sync::Arc, time::Duration};

use shard_cache_node::{config::SyncPolicy, node::Node, telemetry::StartOutcome};

use super::{Cluster, lock, ring_member};
use crate::{
    disk::SimDisk,
    history::Event,
    power_losses::Unsynced,
    world::{HostId, HostState, Nanos, nanos},
};

/// What the simulator knows of a node's directory.
#[derive(Clone)]
pub(super) struct Directory {
    pub(super) disk: SimDisk,
    /// Whether the directory has all data of a member, so that the node must continue with it.
    is_intact: bool,
    is_damaged: bool,
    /// Whether the history still lacks the start of the running process, because its boot id is not certain yet.
    pub(super) is_starting: bool,
    /// The evictions of the earlier processes.
    pub(super) evictions: u64,
    /// The last known boot id of the node, and what stands for it in the history.
    boot_id: u64,
    recorded_boot: u64,
    /// When the last process on this directory has ended.
    ended_at: Option<Nanos>,
    /// If an old copy has replaced the directory, the time whose changes it lacks.
    lacking: Option<Unsynced>,
}

impl Directory {
    pub(super) const fn new(disk: SimDisk) -> Self {
        Self {
            disk,
            is_intact: false,
            is_damaged: false,
            is_starting: false,
            evictions: 0,
            boot_id: 0,
            recorded_boot: 0,
            ended_at: None,
            lacking: None,
        }
    }
}

impl Cluster {
    pub(super) fn directory<T>(
        &self,
        index: u16,
        access: impl FnOnce(&mut Directory) -> T,
    ) -> Option<T> {
        lock(&self.shared.directories)
            .get_mut(usize::from(index))
            .map(access)
    }

    pub fn disk(&self, index: u16) -> Option<SimDisk> {
        self.directory(index, |it| it.disk.clone())
    }

    /// Declares that a stopped node will not continue with its data, and records the loss.
    pub fn spoil(&self, index: u16) {
        if self.directory(index, |it| std::mem::take(&mut it.is_intact)) == Some(true) {
            self.recorder().mark(Event::Crash { node: index.into() });
        }
    }

    /// Declares that the directory of a stopped node is now a copy from `copied_at`.
    pub fn note_old_copy(&self, index: u16, copied_at: Nanos) {
        self.spoil(index);
        let lacking = copied_at..=self.world().now();
        self.directory(index, |it| it.lacking = Some(lacking));
    }

    /// A node has continued with an old copy. With a write quorum of 1, that is the documented restore from backups, if
    /// all nodes have restarted since the copy. It undoes the changes that the copy lacks.
    fn note_restore(&self, index: u16) {
        let Some(Some(lacking)) = self.directory(index, |it| it.lacking.take()) else {
            return;
        };
        let has_restarted =
            |node| self.directory(node, |it| it.ended_at >= Some(*lacking.start())) == Some(true);
        if self.options().topology.write_quorum() == 1
            && self.running_nodes().iter().all(|it| has_restarted(it.0))
        {
            let mut losses = self.recorder().power_losses();
            losses.begin_blackout();
            losses.add(lacking);
        }
    }

    /// While a directory is damaged, a node that restarts may lose its data. A disk that only fails is no excuse.
    pub fn note_damage(&self, index: u16, is_damaged: bool) {
        self.directory(index, |it| it.is_damaged = is_damaged);
        if (self.node(index)).is_none_or(|node| node.wal().is_recovering()) {
            self.spoil(index);
        }
    }

    /// Whether all other nodes run, and know that a node has synced its log beyond a position. Otherwise they may accept a
    /// stale copy, which the guarantees exclude.
    pub fn is_mark_known(&self, index: u16, position: u64) -> bool {
        let Some(boot_id) = self.node(index).map(|it| it.boot_id()) else {
            return false;
        };
        let knows = |node: Arc<Node>| node.wal().marks().get(&boot_id) > Some(&position);
        let mut others =
            (0..self.options().topology.nodes).filter(|it| *it != index && self.is_member(*it));
        others.all(|other| self.node(other).is_some_and(knows))
    }

    /// Call this before the process of a node ends. Returns whether the node will continue with its data.
    pub(super) fn keeps_data(&self, index: u16) -> bool {
        let (Some(node), Some(_)) = (self.node(index), self.disk(index)) else {
            return false;
        };
        self.finish_start(index, &node);
        let is_member =
            (node.ring()).is_some_and(|it| it.members().contains(&ring_member(index, &node)));
        let (evictions, now) = (super::notes::evictions(&node), self.world().now());
        let keeps = |it: &mut Directory| {
            it.ended_at = Some(now);
            let is_undecided = it.is_intact && node.wal().is_recovering();
            it.is_intact =
                node.wal().is_complete() && !it.is_damaged && (is_member || is_undecided);
            it.evictions = if it.is_intact {
                it.evictions + evictions
            } else {
                0
            };
            it.is_intact
        };
        self.directory(index, keeps) == Some(true)
    }

    /// Call this before a node leaves the ring, which deletes its data.
    pub(super) fn forget_data(&self, index: u16) {
        self.keeps_data(index);
        self.directory(index, |it| (it.is_intact, it.evictions) = (false, 0));
    }

    /// Stops a node gracefully, so that it keeps its place in the ring. Then its machine reboots.
    pub async fn stop(&self, index: u16) {
        self.note_end(index);
        let keeps_data = self.keeps_data(index);
        let stopping = self.take_process(index).and_then(Arc::into_inner);
        if !keeps_data {
            self.recorder().mark(Event::Crash { node: index.into() });
        }
        let stopped = async move { Some(stopping?.stop().await) };
        let stopped = self.request(index, Duration::from_mins(10), stopped).await;
        self.world().crash(HostId(index), HostState::Ended);
        self.disturbance().lose(self.world().now());
        self.lose_power(index);
        if stopped != Ok(Some(shard_cache_node::node::Drained::Clean)) {
            self.spoil(index);
        }
    }

    /// The machine of a running node loses power in a blackout.
    pub fn black_out(&self, index: u16) {
        self.note_end(index);
        if !self.keeps_data(index) {
            self.recorder().mark(Event::Crash { node: index.into() });
        }
        self.world().crash(HostId(index), HostState::Gone);
        self.disturbance().lose(self.world().now());
        self.lose_power(index);
        drop(self.take_process(index));
    }

    /// Removes unsynced changes from the directory of a node, and records which operations that may undo.
    pub(super) fn lose_power(&self, index: u16) {
        let since = self.disk(index).and_then(|it| it.lose_power());
        if let Some(since) =
            since.filter(|_| self.options().topology.sync != Some(SyncPolicy::Batch))
        {
            self.recorder()
                .power_losses()
                .add(since..=self.world().now());
        }
    }

    /// The boot id of a running node in the history. A successor keeps that of its predecessor, because the checker takes
    /// a new one for a loss of memory.
    pub(super) fn recorded_boot(&self, index: u16, node: &Node) -> u64 {
        let boot_id = node.boot_id().0;
        let record = |it: &mut Directory| {
            if it.boot_id != boot_id {
                (it.boot_id, it.recorded_boot) = (boot_id, boot_id);
            }
            it.recorded_boot
        };
        self.directory(index, record).unwrap_or(boot_id)
    }

    /// Waits until a node that has just started has decided what becomes of its data, and checks the decision. If its
    /// disk stops the start, restarts it as a supervisor would.
    pub(super) async fn watch_start(self, index: u16) {
        let life = self.world().life(HostId(index));
        let restart_at = self.world().now() + nanos(Duration::from_secs(1));
        while let Some(node) = self
            .node(index)
            .filter(|_| self.world().life(HostId(index)) == life)
        {
            if !node.wal().is_recovering() {
                return self.finish_start(index, &node);
            }
            let has_failed = node.has_failed_to_start();
            drop(node);
            if has_failed && self.world().now() >= restart_at {
                self.crash(index, HostState::Ended);
                if let Err(error) = self.start(index) {
                    self.fail(format!("node-{index} does not start: {error}"));
                }
                return;
            }
            self.world().sleep(Duration::from_millis(20)).await;
        }
    }

    fn finish_start(&self, index: u16, node: &Node) {
        let state = |it: &mut Directory| (std::mem::take(&mut it.is_starting), it.is_intact);
        let Some((true, is_intact)) = self.directory(index, state) else {
            return;
        };
        let mut outcomes = node.metrics().persistence_start.each();
        let outcome = outcomes.find(|(_, it)| it.get() == 1).map(|it| it.0);
        if outcome == Some(StartOutcome::Backup) {
            self.note_restore(index);
        }
        match outcome {
            _ if !is_intact => self.recorder().mark(Event::Boot {
                node: index.into(),
                boot_id: self.recorded_boot(index, node),
            }),
            None
            | Some(StartOutcome::Stopped | StartOutcome::Crashed | StartOutcome::Successor) => {
                self.directory(index, |it| it.boot_id = node.boot_id().0);
            }
            // Nodes that have lost their memory may form a ring while the others are offline. The checker sees the new
            // boot id, as after any merge of two rings.
            Some(StartOutcome::OtherRing)
                if self.options().min_members() < self.options().first_nodes() => {}
            Some(outcome) => self.fail(format!(
                "node-{index} did not continue with its data: {outcome:?}"
            )),
        }
    }
}
