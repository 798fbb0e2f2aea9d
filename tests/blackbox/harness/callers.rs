//! Closed-loop clients, and their results. There can be more clients than a node serves concurrently.

use std::{
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use shard_cache_client::{CallOptions, Client, ClientError, Ttl, Value};
use tokio::task::JoinSet;

use super::{Cluster, NodeProcess};

/// Number of callers that share one connection. A caller is a task that sends one request at a time.
const CALLERS_PER_CLIENT: usize = 8;
/// The starts of the callers are spread evenly over this time. If all callers started at once, the measured latency
/// would include the time that they queue behind each other.
const ARRIVAL: Duration = Duration::from_millis(100);
/// Range of the retry delay that a node sends when it rejects a request because of overload (`ClientError::Shed`).
pub(crate) const PUSHBACK: RangeInclusive<Duration> =
    Duration::from_millis(50)..=Duration::from_millis(150);

/// Durations and errors of the requests of one run of `callers`.
#[derive(Default)]
pub(crate) struct PhaseResults {
    pub(crate) admitted: Vec<Duration>,
    pub(crate) shed: Vec<Duration>,
    pub(crate) other: Vec<String>,
}

impl PhaseResults {
    fn add(&mut self, more: Self) {
        self.admitted.extend(more.admitted);
        self.shed.extend(more.shed);
        self.other.extend(more.other);
    }
}

/// Returns a quantile of the durations.
pub(crate) fn quantile(took: &[Duration], quantile: f64) -> Duration {
    let mut took = took.to_vec();
    took.sort_unstable();
    let place = (took.len() as f64 * quantile).ceil() as usize;
    took.get(place.saturating_sub(1))
        .copied()
        .unwrap_or_default()
}

/// Runs `count` closed-loop callers, each with one request in flight, until `answered` requests have succeeded. After a
/// request is shed, its caller waits for the retry delay that the node has sent.
pub(crate) async fn callers(clients: &[Client], count: usize, answered: usize) -> PhaseResults {
    run_callers(clients, count, Arc::new(AtomicUsize::new(answered))).await
}

/// Runs the same callers without a pause, until `event` completes.
pub(crate) async fn callers_until(
    clients: &[Client],
    count: usize,
    event: impl Future<Output = ()>,
) -> PhaseResults {
    let left = Arc::new(AtomicUsize::new(usize::MAX));
    let stop = async {
        event.await;
        left.store(0, Ordering::Relaxed);
    };
    tokio::join!(run_callers(clients, count, Arc::clone(&left)), stop).0
}

/// `left` is the number of requests that must still succeed.
async fn run_callers(clients: &[Client], count: usize, left: Arc<AtomicUsize>) -> PhaseResults {
    let mut running = JoinSet::new();
    for caller in 0..count {
        let client = clients[caller / CALLERS_PER_CLIENT].clone();
        let left = Arc::clone(&left);
        running.spawn(async move {
            tokio::time::sleep(ARRIVAL.mul_f64(caller as f64 / count as f64)).await;
            let mut seen = PhaseResults::default();
            let mut round = 0_usize;
            while left.load(Ordering::Relaxed) > 0 {
                round += 1;
                let begun = Instant::now();
                let outcome = call(&client, caller, round).await;
                let took = begun.elapsed();
                match outcome {
                    Ok(()) => {
                        seen.admitted.push(took);
                        // The subtraction saturates, because more requests can be in flight than are still needed.
                        let less = |left: usize| Some(left.saturating_sub(1));
                        let _ = left.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
                    }
                    Err(ClientError::Shed { retry_after, .. }) => {
                        seen.shed.push(took);
                        let Some(pause) = retry_after.filter(|pause| PUSHBACK.contains(pause))
                        else {
                            seen.other
                                .push(format!("shed with pushback {retry_after:?}"));
                            continue;
                        };
                        tokio::time::sleep(pause).await;
                    }
                    Err(error) => seen.other.push(error.to_string()),
                }
            }
            seen
        });
    }
    let mut seen = PhaseResults::default();
    while let Some(ended) = running.join_next().await {
        seen.add(ended.expect("a caller does not panic"));
    }
    seen
}

pub(crate) async fn call(client: &Client, caller: usize, round: usize) -> Result<(), ClientError> {
    let key = format!("overload-{caller}-{}", round % 16);
    let call = CallOptions::default();
    if round.is_multiple_of(2) {
        client.get(&key, &call).await.map(|_| ())
    } else {
        let value = Value::from("some value");
        client
            .set(&key, value, Ttl::Default, &call)
            .await
            .map(|_| ())
    }
}

pub(crate) async fn clients(cluster: &Cluster, callers: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..callers.div_ceil(CALLERS_PER_CLIENT) {
        clients.push(cluster.client(0).await);
    }
    clients
}

/// A request that was rejected because of the concurrency limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rejection {
    pub(crate) took: Duration,
    pub(crate) retry_after: Option<Duration>,
}

/// Freezes all nodes but the first, and sends `limit` writes to the first node, which fills its concurrency limit. Then
/// sends `wanted` further requests, which must be rejected. Appends the rejections to `refused`.
///
/// # Errors
/// If the node has closed the connections to its peers meanwhile, which it does after 2 s without a response. The
/// writes then end, and no longer fill the limit.
pub(crate) async fn refusals_while_peers_are_frozen(
    cluster: &Cluster,
    limit: usize,
    wanted: usize,
    refused: &mut Vec<Rejection>,
) -> Result<(), String> {
    let (admitted, excess) = (clients(cluster, limit).await, cluster.client(0).await);
    let peers = &cluster.nodes()[1..];
    peers.iter().for_each(NodeProcess::freeze);
    let mut waiting = JoinSet::new();
    for caller in 0..limit {
        let client = admitted[caller / CALLERS_PER_CLIENT].clone();
        waiting.spawn(async move { call(&client, caller, 1).await });
    }
    let outcome = async {
        while cluster[0]
            .metric("shardcache_requests_in_flight", &[])
            .await?
            < limit as u64
        {
            if let Some(ended) = waiting.try_join_next() {
                return Err(format!("a write did not wait: {ended:?}"));
            }
        }
        for round in 0..wanted {
            let begun = Instant::now();
            let outcome = call(&excess, limit, round).await;
            let took = begun.elapsed();
            let Err(ClientError::Shed { retry_after, .. }) = outcome else {
                return Err(format!("not refused: {outcome:?}"));
            };
            refused.push(Rejection { took, retry_after });
        }
        Ok(())
    };
    let outcome = outcome.await;
    peers.iter().for_each(NodeProcess::thaw);
    let admitted: Result<Vec<()>, _> = waiting.join_all().await.into_iter().collect();
    cluster.wait_until_ready().await;
    outcome?;
    // The writes complete after the peers resume.
    admitted.map(drop).map_err(|error| error.to_string())
}
