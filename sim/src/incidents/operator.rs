//! An operator who knows only what `cluster health` advises. The operator takes the first step that is possible, even if
//! it loses data.

use std::time::Duration;

use shard_cache_proto::cluster::{ForgetRequest, NextStep};

use super::deployment::{Deployment, Machine};
use crate::plant::PlantedBug;

/// How long the operator waits for the cluster to settle before each step.
const STEP_INTERVAL: Duration = Duration::from_secs(8);
/// If the cluster has not settled after this many steps, the advice names no way out.
const STEPS_MAX: usize = 12;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

impl Deployment {
    /// Asks the running nodes in turn for advice, until the cluster has settled.
    pub(super) async fn follow_advice(&self) -> Result<(), String> {
        let first = self.site.below(STEPS_MAX);
        for turn in first..first + STEPS_MAX {
            if (self.site.wait_until(STEP_INTERVAL, || self.is_settled())).await {
                return Ok(());
            }
            let running = self.running();
            if let Some(index) = running.get(turn % running.len().max(1)) {
                self.take_advice(*index).await;
            }
        }
        Err(self.unsettled("although the operator follows its advice"))
    }

    /// Asks one node, and takes one step.
    pub(super) async fn take_advice(&self, index: usize) {
        let Some(status) = self.node(index).map(|it| it.queries()) else {
            return;
        };
        let status = async move { status.status().await };
        let status = self.request(index, COMMAND_TIMEOUT, status).await;
        for step in status.into_iter().flat_map(|it| it.next_steps) {
            if self.try_step(index, &step).await {
                self.step(&format!("advice_{}", step.action), index);
                return self.site.count(match step.loses_data {
                    true => "advice that loses data",
                    false => "advice that loses nothing",
                });
            }
        }
    }

    /// Returns whether the step was possible.
    async fn try_step(&self, asked: usize, step: &NextStep) -> bool {
        let is_named = |it: &Machine| {
            (it.config.node.name.as_ref()).is_some_and(|name| step.targets.contains(name))
        };
        let selected = match step.action.as_str() {
            "check_network" => self.select(|it| it.is_cut_off),
            "start" => self.select(|it| is_named(it) && !it.is_retired && !it.is_running()),
            "log_failed" => self.select(|it| is_named(it) && it.has_failing_disk),
            "awaits_log" => self.select(|it| is_named(it) && it.unmounted.is_some()),
            "awaits_acceptance" => self.select(|it| it.unmounted.is_some()),
            "forget" => self.select(|it| is_named(it) && it.is_retired),
            "accept_losses" => return self.accept_losses(asked).await,
            "discard_ring" => return self.discard_ring(asked, step.targets.concat()).await,
            _ => return false,
        };
        if selected.is_empty() {
            return false;
        }
        match step.action.as_str() {
            "check_network" => selected.iter().for_each(|it| self.set_cut(*it, false)),
            "start" => self.start_all(&selected),
            "log_failed" => selected
                .iter()
                .for_each(|it| self.set_disk_fault(*it, None)),
            "forget" => return self.forget(asked, &selected, step.loses_data).await,
            _ => self.mount(&selected).await,
        }
        true
    }

    /// Executes `cluster forget` at a node. Returns whether it has succeeded.
    pub(super) async fn forget(&self, at: usize, indexes: &[usize], accepts_losses: bool) -> bool {
        let Some(admin) = self.node(at).map(|it| it.admin()) else {
            return false;
        };
        let names = Vec::from_iter(indexes.iter().map(|it| self.node_name(*it)));
        let accepts_losses =
            accepts_losses || self.site.options.plant == Some(PlantedBug::ForgetUnchecked);
        for &index in indexes {
            self.step("forget", index);
        }
        let request = ForgetRequest {
            nodes: names,
            accept_losses: accepts_losses,
            ..Default::default()
        };
        let forgotten = async move { admin.forget(request).await.is_ok() };
        let is_done = self.request(at, COMMAND_TIMEOUT, forgotten).await == Some(true);
        self.site.count(if is_done {
            "forget executed"
        } else {
            "forget refused"
        });
        is_done
    }

    /// The advice leaves the choice of the ring to the operator, who keeps the cluster's first ring.
    async fn discard_ring(&self, at: usize, ring: String) -> bool {
        let root = self.state().root;
        let node = self
            .node(at)
            .filter(|it| it.ring().map(|it| it.root()) != root);
        let Some(admin) = node.map(|it| it.admin()) else {
            return false;
        };
        let discarded = async move { admin.discard_ring(&ring).await.is_ok() };
        self.request(at, COMMAND_TIMEOUT, discarded).await == Some(true)
    }

    async fn accept_losses(&self, at: usize) -> bool {
        let Some(admin) = self.node(at).map(|it| it.admin()) else {
            return false;
        };
        let accepted = async move { admin.accept_losses().await };
        self.request(at, COMMAND_TIMEOUT, accepted).await.is_some()
    }
}
