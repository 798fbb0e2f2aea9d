//! Sends batches to the nodes in turn, alternates between gRPC and the Redis protocol, and repeats failed steps.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::ensure;
use redis::aio::MultiplexedConnection;
use shard_cache_client::{Client, ClientError, ClientOptions};
use tokio::time::{Instant, sleep};

use super::{
    grpc, resp,
    step::{Command, Failure, Reply, Step, Tally},
    workload::Batch,
};
use crate::nodes;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before failed steps are repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The run fails if a step fails for this long.
const RETRY_TIME: Duration = Duration::from_secs(120);

/// The tally of all drivers.
#[derive(Clone, Default)]
pub(super) struct SharedTally(Arc<Mutex<Tally>>);

impl SharedTally {
    pub(super) fn lock(&self) -> MutexGuard<'_, Tally> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The connections of one client.
pub(super) struct Driver {
    /// The indexes and client addresses of the nodes to use.
    nodes: Vec<(usize, String)>,
    tally: SharedTally,
    /// Whether the Redis connections use `CLIENT TRACKING`.
    tracking: bool,
    /// The number of attempts so far.
    attempts: u64,
    grpc: HashMap<usize, Client>,
    resp: HashMap<usize, MultiplexedConnection>,
}

impl Driver {
    pub(super) fn new(nodes: Vec<(usize, String)>, tally: SharedTally, client: usize) -> Self {
        Self {
            nodes,
            tally,
            tracking: client % 3 == 1,
            attempts: (client as u64) << 32,
            grpc: HashMap::new(),
            resp: HashMap::new(),
        }
    }

    /// Executes the steps until each has a reply or an unknown outcome.
    pub(super) async fn run(&mut self, mut steps: Batch) -> anyhow::Result<()> {
        let give_up = Instant::now() + RETRY_TIME;
        loop {
            self.attempts += 1;
            // Scattered, so that each kind of step reaches each node by each protocol.
            let choice = (self.attempts.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize;
            let position = choice / 2 % self.nodes.len();
            let uses_resp = steps.iter().find_map(|step| match step.command {
                Command::Redis(..) => Some(true),
                Command::GrpcDelete => Some(false),
                _ => None,
            });
            let results = match uses_resp.unwrap_or(choice % 2 == 1) {
                true => self.by_resp(position, &steps).await,
                false => self.by_grpc(position, &steps).await,
            };
            let results = results.unwrap_or_else(|failure| vec![Err(failure); steps.len()]);
            let last_failure = results.iter().rev().find_map(|it| it.clone().err());
            let node = nodes::name(self.nodes[position].0);
            {
                let (mut tally, mut results) = (self.tally.lock(), results.into_iter());
                steps.retain(|step| results.next().is_none_or(|it| tally.note(step, &node, it)));
            }
            if steps.is_empty() {
                return Ok(());
            }
            ensure!(
                Instant::now() < give_up,
                "{:?} has failed for {RETRY_TIME:?}: {last_failure:?}",
                steps[0]
            );
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The gRPC client of the node at this position.
    pub(super) async fn client(&mut self, position: usize) -> Result<&Client, ClientError> {
        let options = ClientOptions {
            timeout: TIMEOUT,
            ..ClientOptions::default()
        };
        Ok(match self.grpc.entry(position) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(Client::connect(&self.nodes[position].1, options).await?)
            }
        })
    }

    async fn by_grpc(
        &mut self,
        position: usize,
        steps: &[Step],
    ) -> Result<Vec<Result<Reply, Failure>>, Failure> {
        let client = self.client(position).await;
        let client = client.map_err(|error| grpc::failure(&error))?;
        Ok(grpc::execute(client, steps).await)
    }

    async fn by_resp(
        &mut self,
        position: usize,
        steps: &[Step],
    ) -> Result<Vec<Result<Reply, Failure>>, Failure> {
        let failure = |may_be_applied, cause: &str| Failure {
            may_be_applied,
            cause: format!("Redis {cause}"),
        };
        let mut connection = match self.resp.remove(&position) {
            Some(connection) => connection,
            None => {
                let connected = resp::connect(&self.nodes[position].1, TIMEOUT, self.tracking);
                (connected.await).map_err(|_| failure(false, "connection refused"))?
            }
        };
        let results = resp::execute(&mut connection, steps).await;
        let results = results.map_err(|_| failure(true, "connection lost"))?;
        self.resp.insert(position, connection);
        Ok(results)
    }
}
