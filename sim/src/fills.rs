//! Services that cache the rows of a database with fill tokens, and writers that change the rows and then invalidate their keys.
//!
//! The value of a key is the *revision* of its row. Once the invalidation of a revision is acknowledged, no read may return an
//! older one, unless the response is labelled as stale. Loads are slow, so many of them overlap with an invalidation.

use std::{sync::Mutex, time::Duration};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use rand::{RngExt as _, rngs::SmallRng};
use shard_cache_node::grpc::cache::CacheApi;
use shard_cache_proto::cache::{self as pb, delete_request::Mode};
use tonic::{Status, metadata::MetadataMap};

use crate::{
    cluster::{Cluster, lock},
    history::{Event, Invariant},
    masking::PATIENCE,
    options::option_rng,
    plan::millis,
    plant::PlantedBug,
    redis_client::RedisClient,
    redis_reply::Reply,
    world::Nanos,
};

const ROWS: usize = 4;
const READERS: u32 = 8;
/// There is one write for this many reads.
const READS_PER_WRITE: u32 = 8;
const TOKEN_TTL_MILLIS: i32 = 200;
/// Some loads outlast their grants.
const LOAD_MILLIS_MAX: u64 = 250;
const WAIT_MILLIS: i32 = 500;
/// The Redis commands that invalidate the key `KEY`, even if it has no value.
const COMMANDS: [&[&str]; 5] = [
    &["DEL KEY"],
    &["GETDEL KEY"],
    &["DEL KEY fill:other"],
    &["MULTI", "EXISTS fill:other", "UNLINK KEY", "EXEC"],
    &["EVAL return(redis.call('DEL',KEYS[1])) 1 KEY"],
];

#[derive(Clone, Copy, Default)]
struct Row {
    revision: u64,
    /// The highest revision whose invalidation is acknowledged, and when that invalidation began.
    invalidated: (u64, Nanos),
}

struct Workload {
    cluster: Cluster,
    rows: Mutex<[Row; ROWS]>,
    until: Nanos,
}

/// Runs the clients until the virtual time `until`, and judges their reads.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let seed = cluster.options().seed;
    let rng = |client: u32| option_rng(seed ^ u64::from(client) << 32, *b"fillload");
    let workload = Workload {
        cluster,
        rows: Mutex::default(),
        until,
    };
    let readers = (0..READERS).map(|client| workload.read_rows(rng(client)));
    join(join_all(readers), workload.write_rows(rng(READERS))).await;
}

fn key(row: usize) -> String {
    format!("fill:{row}")
}

const fn time(millis: i32) -> pb::Ttl {
    pb::Ttl {
        seconds: 0,
        nanos: millis * 1_000_000,
    }
}

impl Workload {
    /// Waits for the next of a client's requests, of which it makes one for each `reads` of all readers. Returns `false` at
    /// the end of the run.
    async fn pause(&self, rng: &mut SmallRng, reads: u32) -> bool {
        let mean = Duration::from_secs(1) * reads / self.cluster.options().load.fills;
        let world = self.cluster.world();
        world.sleep(mean.mul_f64(rng.random_range(0.0..2.0))).await;
        world.now() < self.until
    }

    fn any_node(&self, rng: &mut SmallRng) -> u16 {
        rng.random_range(0..self.cluster.options().topology.nodes)
    }

    /// Sends a call to a random node. `None` if it fails.
    async fn call<T: Send + 'static, F>(
        &self,
        rng: &mut SmallRng,
        call: impl FnOnce(CacheApi) -> F,
    ) -> Option<T>
    where
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let node = self.any_node(rng);
        let request = call(self.cluster.api(node)?);
        self.cluster
            .request(node, PATIENCE, request)
            .await
            .ok()?
            .ok()
    }

    async fn read_rows(&self, mut rng: SmallRng) {
        while self.pause(&mut rng, READERS).await {
            let row = rng.random_range(0..ROWS);
            if let Some(token) = self.read(&mut rng, row).await.filter(|it| *it != 0) {
                self.load(&mut rng, row, token).await;
            }
        }
    }

    /// Reads a key and judges its value. Returns the token of the response.
    async fn read(&self, rng: &mut SmallRng, row: usize) -> Option<u64> {
        let fill = rng.random_ratio(3, 4).then(|| pb::Fill {
            token_ttl: Some(time(TOKEN_TTL_MILLIS)),
            wait: Some(time(WAIT_MILLIS)),
            accept_stale: rng.random(),
        });
        let request = pb::GetRequest {
            key: key(row),
            fill,
            ..pb::GetRequest::default()
        };
        let (oldest, invalidated_at) = lock(&self.rows)[row].invalidated;
        let get = async move |api: CacheApi| api.get(&MetadataMap::new(), request).await;
        let response = pb::GetResponse::from(self.call(rng, get).await?);
        let (is_wrong, path) = match &response.data {
            None => return Some(response.fill_token),
            Some(_) if response.stale => (
                !fill.is_some_and(|it| it.accept_stale),
                "stale value served",
            ),
            Some(pb::get_response::Data::Value(text)) => {
                (text.parse().ok() < Some(oldest), "filled value judged")
            }
            Some(pb::get_response::Data::ValueBytes(_)) => (true, "envelope served"),
        };
        self.cluster.count_path(path, 1);
        if is_wrong {
            self.cluster.recorder().mark(Event::Broken {
                invariant: Invariant::NoStaleFill,
                written_ns: Some(invalidated_at),
                what: format!("after the invalidation of revision {oldest} of {}, a read has returned {response:?}", key(row)),
            });
        }
        Some(response.fill_token)
    }

    /// Reads a row and stores it. Some holders of a token give up, or crash.
    async fn load(&self, rng: &mut SmallRng, row: usize, token: u64) {
        let revision = lock(&self.rows)[row].revision;
        self.cluster
            .world()
            .sleep(millis(rng, 1, LOAD_MILLIS_MAX))
            .await;
        match rng.random_range(0..10) {
            0 => {}
            1 => drop(self.delete(rng, row, Some(Mode::FillToken(token))).await),
            _ => {
                let is_ignored = self.cluster.options().plant == Some(PlantedBug::TokenIgnored);
                let request = pb::SetRequest {
                    key: key(row),
                    data: Some(pb::set_request::Data::Value(revision.to_string())),
                    fill_token: (!is_ignored).then_some(token),
                    stale_after: rng.random::<bool>().then(|| time(rng.random_range(1..500))),
                    ..pb::SetRequest::default()
                };
                let set =
                    async move |api: CacheApi| api.execute(&MetadataMap::new(), request).await;
                let applied = self.call(rng, set).await.and_then(|it| it.applied);
                self.cluster
                    .count_path("fill refused", u64::from(applied == Some(false)));
            }
        }
    }

    async fn delete(&self, rng: &mut SmallRng, row: usize, mode: Option<Mode>) -> Option<()> {
        let request = pb::DeleteRequest {
            key: key(row),
            mode,
            ..pb::DeleteRequest::default()
        };
        let delete = async move |api: CacheApi| api.execute(&MetadataMap::new(), request).await;
        self.call(rng, delete).await.map(drop)
    }

    async fn write_rows(&self, mut rng: SmallRng) {
        while self.pause(&mut rng, READS_PER_WRITE).await {
            let (row, began) = (rng.random_range(0..ROWS), self.cluster.world().now());
            let revision = {
                let rows = &mut *lock(&self.rows);
                rows[row].revision += 1;
                rows[row].revision
            };
            let acknowledged = match rng.random_range(0..3) {
                0 => self.delete(&mut rng, row, None).await,
                1 => {
                    self.delete(&mut rng, row, Some(Mode::KeepStale(time(900))))
                        .await
                }
                _ => self.delete_by_command(&mut rng, row).await,
            };
            if acknowledged.is_some() {
                lock(&self.rows)[row].invalidated = (revision, began);
            }
        }
    }

    async fn delete_by_command(&self, rng: &mut SmallRng, row: usize) -> Option<()> {
        let (node, commands) = (
            self.any_node(rng),
            COMMANDS[rng.random_range(0..COMMANDS.len())],
        );
        let mut client = RedisClient::new(&self.cluster, node, &self.cluster.redis(node)?);
        let execution = async move {
            for command in commands {
                let words = command.split(' ').map(|word| match word {
                    "KEY" => Bytes::from(key(row)),
                    word => Bytes::from(word),
                });
                let reply = Reply::decode(&mut client.execute(&Vec::from_iter(words)).await);
                reply.filter(|it| it.error().is_none())?;
            }
            Some(())
        };
        self.cluster.request(node, PATIENCE, execution).await.ok()?
    }
}
