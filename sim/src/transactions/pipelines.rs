//! A client writes new keys in one pipeline. Readers at any node that see one of its writes must find all earlier keys, with a
//! later GET or in the same MGET.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, join3, try_join_all};
use rand::{RngExt as _, rngs::SmallRng};
use shard_cache_node::{
    key::{Database, Key},
    ring::slot::Configuration,
};

use super::{
    DATABASE, Workload,
    judge::Effect,
    requests::{PATIENCE, ask, command},
};
use crate::{
    history::Invariant,
    keyspace::is_ample,
    plant::PlantedBug,
    redis_client::RedisClient,
    redis_reply::Reply,
    world::{Nanos, nanos},
};

const KEYS: usize = 6;
/// A pipeline has this many readers, each with this many requests.
const READERS: u64 = 3;
const REQUESTS: usize = 4;
/// Longest pause before the next pipeline.
const PAUSE_MAX: Duration = Duration::from_millis(600);
/// The order does not hold for writes that their node has to repeat after a timeout. Slower pipelines are not judged.
const JUDGED_TIME_MAX: Duration = Duration::from_millis(250);
/// The value that the pipeline sets or appends, and that of a competing client.
const WRITTEN: &str = "written";
const COMPETING: &str = "other";

fn key(pipeline: u64, index: usize) -> Bytes {
    format!("pipeline-{pipeline}-{index}").into()
}

fn is_written(reply: &Reply) -> bool {
    matches!(reply, Reply::Bytes(value) if value.ends_with(WRITTEN.as_bytes()))
}

/// If `replies` have a write of the pipeline after a key without a value, returns the indexes of both.
fn gap_in(replies: &[Reply]) -> Option<(usize, usize)> {
    let missing = replies.iter().position(|it| *it == Reply::Null)?;
    let seen = replies.iter().rposition(is_written)?;
    (missing < seen).then_some((missing, seen))
}

async fn selected(mut client: RedisClient) -> Result<RedisClient, Effect> {
    let select = command("SELECT", [DATABASE.to_string().into()]);
    ask(&mut client, &select).await.map(|_| client)
}

impl Workload {
    /// Sends one pipeline after another until the virtual time `until`. An evicted key would look like a gap.
    pub(super) async fn run_pipelines(&self, until: Nanos) {
        let (world, options) = (self.cluster.world(), self.cluster.options());
        if !is_ample(&options.topology) {
            return;
        }
        let mut rng = self.rng(*b"tx_pipes", 0);
        for number in 0.. {
            let pause = nanos(PAUSE_MAX.mul_f64(rng.random()));
            world.sleep_until(until.min(world.now() + pause)).await;
            if world.now() >= until {
                return;
            }
            let (began, node) = (world.now(), rng.random_range(0..options.topology.nodes));
            let (name, owners) = (["SET", "APPEND"][number as usize % 2], self.owners(number));
            let readers = join_all((0..READERS).map(|it| self.follow_pipeline(number, it)));
            let competitor = self.compete(number, &mut rng);
            let (is_acknowledged, gaps, ()) =
                join3(self.send_pipeline(number, name, node), readers, competitor).await;
            if !is_acknowledged || self.owners(number) != owners {
                continue;
            }
            self.cluster.count_path("order of a pipeline judged", 1);
            if let Some(gap) = gaps.into_iter().flatten().next() {
                let what = format!("pipeline {number} of {name} at node-{node}: {gap}");
                self.note_broken(Invariant::Serializable, began, what);
            }
        }
    }

    /// The configurations of the keys at each running node. The order does not hold while they change.
    fn owners(&self, pipeline: u64) -> Vec<Option<Configuration>> {
        let database = Database::new(DATABASE).unwrap_or(Database::DEFAULT);
        let mut all = Vec::new();
        for (_, node) in self.cluster.running_nodes() {
            let snapshot = node.snapshot();
            let keys = (0..KEYS).map(|it| Key::new(database.stored(key(pipeline, it))));
            all.extend(keys.map(|it| snapshot.configuration(snapshot.slot(&it)).cloned()));
        }
        all
    }

    /// Runs `work` at a node, with some clients that have selected the database.
    async fn with_clients<T, F>(
        &self,
        node: u16,
        count: usize,
        work: impl FnOnce(Vec<RedisClient>) -> F + Send + 'static,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Effect>> + Send,
    {
        let port = self.cluster.redis(node)?;
        let clients = (0..count).map(|_| selected(RedisClient::new(&self.cluster, node, &port)));
        let clients = Vec::from_iter(clients);
        let execution = async move { work(try_join_all(clients).await?).await };
        self.cluster
            .request(node, PATIENCE, execution)
            .await
            .ok()?
            .ok()
    }

    /// Returns whether all writes were acknowledged in time.
    async fn send_pipeline(&self, number: u64, name: &'static str, node: u16) -> bool {
        let is_unordered = self.cluster.options().plant == Some(PlantedBug::WritesUnordered);
        let commands = (0..KEYS).map(|it| command(name, [key(number, it), WRITTEN.into()]));
        let (commands, began) = (Vec::from_iter(commands), self.cluster.world().now());
        let count = if is_unordered { KEYS } else { 1 };
        let work = move |mut clients: Vec<RedisClient>| async move {
            if is_unordered {
                let writes = clients.iter_mut().zip(&commands);
                let writes = Vec::from_iter(writes.map(|(client, command)| ask(client, command)));
                return try_join_all(writes).await.map(|_| true);
            }
            let reply = Reply::decode(&mut clients[0].execute_pipeline(&commands).await);
            Ok(reply.is_some_and(|it| it.error().is_none()))
        };
        self.with_clients(node, count, work).await == Some(true)
            && self.cluster.world().now() - began <= nanos(JUDGED_TIME_MAX)
    }

    /// Sometimes sets one of the keys at the same time, so that owners refuse a write of the pipeline.
    async fn compete(&self, number: u64, rng: &mut SmallRng) {
        if rng.random_bool(0.3) {
            let node = rng.random_range(0..self.cluster.options().topology.nodes);
            let set = command(
                "SET",
                [key(number, rng.random_range(0..KEYS)), COMPETING.into()],
            );
            let work =
                |mut clients: Vec<RedisClient>| async move { ask(&mut clients[0], &set).await };
            self.with_clients(node, 1, work).await;
        }
    }

    /// Reads the keys of a pipeline. Describes the first gap that it finds.
    async fn follow_pipeline(&self, number: u64, reader: u64) -> Option<String> {
        let (world, options) = (self.cluster.world(), self.cluster.options());
        let mut rng = self.rng(*b"tx_order", number * READERS + reader);
        let pause_max = 2 * (options.network.delay.0 + options.network.jitter.0);
        for _ in 0..REQUESTS {
            world.sleep(pause_max.mul_f64(rng.random())).await;
            let nodes = [(); 2].map(|()| rng.random_range(0..options.topology.nodes));
            let later = rng.random_range(1..KEYS);
            let earlier = rng.random_range(0..later);
            if rng.random_bool(0.5) {
                let replies = self.get_all(number, nodes[0]).await.unwrap_or_default();
                if let Some((missing, seen)) = gap_in(&replies) {
                    return Some(format!("an MGET has key {seen}, but not key {missing}"));
                }
            } else if (self.get(number, later, nodes[0]).await).is_some_and(|it| is_written(&it))
                && self.get(number, earlier, nodes[1]).await == Some(Reply::Null)
            {
                return Some(format!(
                    "a GET finds key {later}, and the next misses key {earlier}"
                ));
            }
        }
        None
    }

    async fn get(&self, number: u64, index: usize, node: u16) -> Option<Reply> {
        let get = command("GET", [key(number, index)]);
        let work = |mut clients: Vec<RedisClient>| async move { ask(&mut clients[0], &get).await };
        self.with_clients(node, 1, work).await
    }

    async fn get_all(&self, number: u64, node: u16) -> Option<Vec<Reply>> {
        if self.cluster.options().plant == Some(PlantedBug::MgetUnchecked) {
            let replies = join_all((0..KEYS).map(|it| self.get(number, it, node))).await;
            return replies.into_iter().collect();
        }
        let get = command("MGET", (0..KEYS).map(|it| key(number, it)));
        let work = |mut clients: Vec<RedisClient>| async move { ask(&mut clients[0], &get).await };
        match self.with_clients(node, 1, work).await? {
            Reply::Array(replies) => Some(replies),
            _ => None,
        }
    }
}
