//! Plays one scenario: writes the resident keys, runs the clients while nodes restart, and reads keys back.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use shard_cache_client::CallOptions;
use shard_cache_launcher::until;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    arguments::{Scenario, SoakArguments},
    driver::{Driver, SharedTally},
    resources::{self, Resources},
    step::Step,
    workload::{self, Rounds},
};
use crate::{
    nodes::{ClusterSpec, Nodes, sample::sample},
    processes::{Check, LEAVE_TIME},
};

const CLIENTS: usize = 16;
/// Keys that are written before the load, by prefix. `untouched` keys keep their value. The others are overwritten or
/// deleted when the load begins, which is after the stop of the offline member.
const UNTOUCHED: (&str, usize) = ("untouched", 100_000);
const OVERWRITTEN: (&str, usize) = ("overwritten", 10_000);
const REMOVED: (&str, usize) = ("removed", 10_000);
const BATCH_KEYS: usize = 500;
const SAMPLE_PAUSE: Duration = Duration::from_secs(1);
const PROGRESS_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Cluster<'a> {
    arguments: &'a SoakArguments,
    scenario: Scenario,
    nodes: Nodes,
    tally: SharedTally,
    resources: Resources,
    next_progress: Instant,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(
        arguments: &'a SoakArguments,
        scenario: Scenario,
        logs: &Path,
    ) -> anyhow::Result<Self> {
        let spec = ClusterSpec {
            binary: std::path::absolute(&arguments.binary).context("no current directory")?,
            nodes: scenario.nodes(),
            first: scenario.nodes(),
            settings: scenario.settings(),
            logs: logs.to_path_buf(),
            has_data_dirs: scenario.has_data_dirs(),
        };
        let tally = SharedTally::default();
        tally.lock().may_evict = scenario == Scenario::Full;
        Ok(Self {
            arguments,
            scenario,
            nodes: Nodes::new(&spec, None)?,
            tally,
            resources: Resources::new(scenario),
            next_progress: Instant::now() + PROGRESS_PAUSE,
        })
    }

    /// Kills the nodes.
    pub(super) fn finish(self) -> (SharedTally, Resources) {
        (self.tally, self.resources)
    }

    pub(super) async fn play(&mut self) -> anyhow::Result<Vec<Check>> {
        let (count, settle) = (self.scenario.nodes(), self.arguments.settle);
        let is_offline = self.scenario == Scenario::DeletesOffline;
        self.nodes.start(count, settle).await?;
        let before = self.nodes.samples().await?;
        for keys in [UNTOUCHED, OVERWRITTEN, REMOVED] {
            run_all(&mut self.driver(0), keys, |key| workload::set(key, 0)).await?;
        }
        if is_offline {
            self.stop(count - 1).await?;
        }
        run_all(&mut self.driver(0), OVERWRITTEN, |key| {
            workload::set(key, 1)
        })
        .await?;
        run_all(&mut self.driver(0), REMOVED, Step::delete).await?;

        let rounds = self.load().await?;

        if is_offline {
            self.start(count - 1).await?;
            self.read_resident_keys().await?;
        }
        self.nodes.at_rest(settle).await?;
        self.sample().await?;
        let after = self.nodes.samples().await?;
        let descriptors = resources::check_descriptors(&before, &after)?;
        if is_offline {
            // Each quorum now includes the member that was offline.
            self.stop(0).await?;
        }
        self.read_resident_keys().await?;
        self.read_removed_keys(&rounds).await?;
        self.nodes.all_run()?;
        Ok(vec![descriptors])
    }

    /// Runs the clients until the workload has reached its goal.
    async fn load(&mut self) -> anyhow::Result<Vec<Rounds>> {
        let workload = self.scenario.workload();
        let goal = self.arguments.goal(workload);
        let mut clients = JoinSet::new();
        for client in 0..CLIENTS {
            let (mut driver, tally) = (self.driver(client), self.tally.clone());
            clients.spawn(async move {
                let mut rounds = Rounds::new(workload, client);
                while workload.progress(&tally.lock()) < goal {
                    for batch in rounds.next() {
                        driver.run(batch).await?;
                    }
                }
                anyhow::Ok(rounds)
            });
        }
        let mut restarts = match self.scenario {
            Scenario::Room | Scenario::Full => 0..self.scenario.nodes(),
            _ => 0..0,
        };
        let mut ended = Vec::new();
        while !clients.is_empty() {
            sleep(SAMPLE_PAUSE).await;
            self.sample().await?;
            while let Some(rounds) = clients.try_join_next() {
                ended.push(rounds??);
            }
            // Most of the load follows the restarts, so that a leak has time to show.
            if workload.progress(&self.tally.lock()) > goal / 4
                && let Some(index) = restarts.next()
            {
                self.stop(index).await?;
                self.start(index).await?;
            }
        }
        ensure!(
            restarts.is_empty(),
            "the load has ended before the rolling restart"
        );
        Ok(ended)
    }

    async fn stop(&mut self, index: usize) -> anyhow::Result<()> {
        self.nodes
            .safe_to_stop(index, self.arguments.settle)
            .await?;
        let node = self.nodes.node_mut(index);
        eprintln!("  stopping {}", node.name);
        let status = node.terminate(LEAVE_TIME).await?;
        ensure!(status.success(), "{} has ended with {status}", node.name);
        Ok(())
    }

    async fn start(&mut self, index: usize) -> anyhow::Result<()> {
        eprintln!("  starting {}", self.nodes.node(index).name);
        self.nodes.node_mut(index).spawn()?;
        self.nodes.ready(index, self.arguments.settle).await
    }

    async fn sample(&mut self) -> anyhow::Result<()> {
        self.nodes.all_run()?;
        for index in self.nodes.running() {
            let node = self.nodes.node(index);
            // A busy node may respond too late. The next sample includes it.
            if let Ok(sample) = sample(node.addresses.http).await {
                let malformed = sample.sum("shardcache_malformed_collections_total")?;
                ensure!(
                    malformed == 0.0,
                    "{} has reported {malformed} malformed collections",
                    node.name
                );
                self.resources.note(&sample, node.data_dir.as_deref())?;
            }
        }
        if Instant::now() >= self.next_progress {
            self.next_progress = Instant::now() + PROGRESS_PAUSE;
            let workload = self.scenario.workload();
            let progress = workload.progress(&self.tally.lock());
            eprintln!("  {progress} of {}", self.arguments.goal(workload));
        }
        Ok(())
    }

    /// Reads the keys that were written before the load, at each running node.
    async fn read_resident_keys(&self) -> anyhow::Result<()> {
        for node in self.running() {
            let driver = &mut Driver::new(vec![node], self.tally.clone(), 0);
            run_all(driver, UNTOUCHED, |key| workload::get(key, 0)).await?;
            run_all(driver, OVERWRITTEN, |key| workload::get(key, 1)).await?;
            run_all(driver, REMOVED, |key| Step::get(key, None)).await?;
        }
        Ok(())
    }

    /// Scans all keys, and reads those that the clients have removed. A scan may list them, but a read must miss.
    async fn read_removed_keys(&self, rounds: &[Rounds]) -> anyhow::Result<()> {
        let mut driver = self.driver(0);
        let mut scan = driver.client(0).await?.scan("", &CallOptions::default());
        loop {
            let page = until("a page of keys", self.arguments.settle, async || {
                scan.next_page().await.map_err(|error| error.to_string())
            });
            let Some(mut keys) = page.await? else {
                return Ok(());
            };
            keys.retain(|key| rounds.iter().any(|it| it.has_removed(key)));
            if !keys.is_empty() {
                let reads = keys.into_iter().map(|key| Step::get(key, None));
                driver.run(reads.collect()).await?;
            }
        }
    }

    fn running(&self) -> Vec<(usize, String)> {
        let addresses = self.nodes.addresses();
        let running = self.nodes.running().into_iter();
        running.map(|it| (it, addresses[it].clone())).collect()
    }

    fn driver(&self, client: usize) -> Driver {
        Driver::new(self.running(), self.tally.clone(), client)
    }
}

/// Runs one step for each of `count` keys with a prefix.
async fn run_all(
    driver: &mut Driver,
    (prefix, count): (&str, usize),
    step: impl Fn(String) -> Step,
) -> anyhow::Result<()> {
    for first in (0..count).step_by(BATCH_KEYS) {
        let keys = (first..count.min(first + BATCH_KEYS)).map(|it| format!("{prefix}:{it}"));
        driver.run(keys.map(&step).collect()).await?;
    }
    Ok(())
}
