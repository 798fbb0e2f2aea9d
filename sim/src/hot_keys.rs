//! Redis clients at every node that keep changing the same counter and queue, with updates, scripts and transactions.
//!
//! Each client sends its next command shortly after a reply, so updates and transactions compete for the keys throughout
//! the run. Each increment must return another sum.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;

use crate::{
    cluster::Cluster,
    history::{Event, Invariant},
    masking::PATIENCE,
    redis_client::RedisClient,
    redis_reply::Reply,
    world::Nanos,
};

const SELECT: &str = "SELECT 14";
const PAUSE: Duration = Duration::from_millis(20);
/// The requests of a client, in order. Each increments the counter once, and its last reply has the sum.
const REQUESTS: [&[&str]; 6] = [
    &["INCR counter"],
    &["INCR counter"],
    &["INCR counter"],
    &["EVAL redis.call('LLEN',KEYS[2]);return(redis.call('INCR',KEYS[1])) 2 counter queue"],
    &["MULTI", "LLEN queue", "INCR counter", "EXEC"],
    &["RPUSH queue job", "BLPOP queue 1", "INCR counter"],
];

/// Runs the clients until the virtual time `until`, and judges their replies.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let (options, began) = (cluster.options(), cluster.world().now());
    let nodes = options.topology.nodes;
    let clients = (0..nodes * options.load.hot_key_clients)
        .map(|number| run_client(&cluster, number % nodes, number.into(), until));
    let (sums, mut seen) = (join_all(clients).await.concat(), BTreeSet::new());
    cluster.count_path("increment of a hot key judged", sums.len() as u64);
    if let Some(sum) = sums.into_iter().find(|sum| !seen.insert(*sum)) {
        cluster.recorder().mark(Event::Broken {
            invariant: Invariant::Linearizable,
            written_ns: Some(began),
            what: format!("two increments of the hot counter have returned {sum}"),
        });
    }
}

/// Returns the sums that the client has received. It begins with the request `first`.
async fn run_client(cluster: &Cluster, node: u16, first: usize, until: Nanos) -> Vec<i64> {
    let (world, mut sums) = (cluster.world(), Vec::new());
    let requests = REQUESTS.into_iter().cycle().skip(first);
    for commands in requests.take_while(|_| world.now() < until) {
        sums.extend(send(cluster, node, commands).await);
        world.sleep(PAUSE).await;
    }
    sums
}

/// Sends commands, whose arguments are separated by spaces. Returns the sum, unless a command has failed.
async fn send(cluster: &Cluster, node: u16, commands: &'static [&'static str]) -> Option<i64> {
    let mut client = RedisClient::new(cluster, node, &cluster.redis(node)?);
    let execution = async move {
        let mut last = None;
        for command in [&SELECT].into_iter().chain(commands) {
            let words = Vec::from_iter(command.split(' ').map(Bytes::from));
            let reply = Reply::decode(&mut client.execute(&words).await);
            last = Some(reply.filter(|it| it.error().is_none())?);
        }
        last
    };
    sum_in(&cluster.request(node, PATIENCE, execution).await.ok()??)
}

fn sum_in(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Integer(sum) => Some(*sum),
        Reply::Array(replies) => sum_in(replies.last()?),
        _ => None,
    }
}
