//! Redis clients that keep incrementing the three counters of an *account* in one transaction.
//!
//! A counter is judged unless its own slot is lost. Other losses excuse nothing: it must have each acknowledged increment, and
//! none that has failed.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use rand::RngExt as _;
use shard_cache_node::key::{Database, Key};

use crate::{
    cluster::Cluster,
    history::{Event, Invariant},
    options::option_rng,
    redis_client::RedisClient,
    redis_reply::{MAY_BE_APPLIED, Reply},
    world::Nanos,
};

const DATABASE: u8 = 14;
/// A client disconnects if its request takes longer.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause of a client after a failure.
const PAUSE: Duration = Duration::from_millis(200);
/// Time limit for the cluster to be healthy after the clients have stopped.
const HEAL_TIMEOUT: Duration = Duration::from_mins(10);

/// Runs the clients until the virtual time `until`, and judges the counters.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let accounts = 0..cluster.options().load.accounts;
    join_all(accounts.map(|number| run_account(&cluster, number, until))).await;
}

async fn run_account(cluster: &Cluster, number: u16, until: Nanos) {
    let (options, world) = (cluster.options(), cluster.world());
    let rng = &mut option_rng(options.seed ^ u64::from(number) << 32, *b"accounts");
    let account = match rng.random_bool(0.3) {
        true => format!("{{account-{number}}}"),
        false => format!("account-{number}"),
    };
    let keys = ["a", "b", "c"].map(|it| format!("{account}-{it}"));
    let roots = keys.each_ref().map(|it| root_of(cluster, it));
    let increments = String::from_iter(keys.iter().map(|it| format!("INCR {it}; ")));
    let transaction = &format!("MULTI; {increments}EXEC");
    // Two clients conflict, so that their nodes forward the transactions.
    let clients = (0..1 + u8::from(rng.random_bool(0.3))).map(|_| {
        let node = rng.random_range(0..options.topology.nodes);
        let pause = (options.network.delay.0 * 4).mul_f64(rng.random());
        async move {
            let (mut acknowledged, mut unknown) = (0, 0);
            while world.now() < until {
                let reply = send(cluster, node, transaction).await;
                let error = reply.as_ref().map_or(Some(MAY_BE_APPLIED), Reply::error);
                acknowledged += i64::from(error.is_none());
                unknown += i64::from(error.is_some_and(|it| it.contains(MAY_BE_APPLIED)));
                world.sleep(error.map_or(pause, |_| PAUSE)).await;
            }
            (acknowledged, unknown)
        }
    });
    let counts = join_all(Vec::from_iter(clients)).await.into_iter();
    let (least, most) = counts.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.0 + it.1));

    // The run fails if the cluster does not recover.
    drop(
        cluster
            .await_none(HEAL_TIMEOUT, || cluster.unhealthy())
            .await,
    );
    let mut sums = Vec::new();
    for (key, root) in keys.iter().zip(roots) {
        if root_of(cluster, key) == root {
            let node = cluster.running().first().copied().unwrap_or_default();
            match send(cluster, node, &format!("INCRBY {key} 0")).await {
                Some(Reply::Integer(sum)) => sums.push(sum),
                other => cluster.fail(format!("{key} cannot be read after recovery: {other:?}")),
            }
        }
    }
    cluster.count_path("counter of an account judged", sums.len() as u64);
    // Without replica sets, a coordinator can be lost together with its decision, while other owners of its keys remain.
    let is_atomic = sums.len() == keys.len() || options.topology.replica_set_size.is_some();
    if !(sums.iter()).all(|it| (least..=most).contains(it) && (!is_atomic || *it == sums[0])) {
        cluster.recorder().mark(Event::Broken {
            invariant: Invariant::Serializable,
            written_ns: None,
            what: format!(
                "the remaining counters of {account} are {sums:?} after {least} to {most} transactions"
            ),
        });
    }
}

/// The root of the key's slot. It changes if the slot is lost.
fn root_of(cluster: &Cluster, name: &str) -> Option<u64> {
    let key = Key::new(Database::new(DATABASE)?.stored(name.to_owned().into()));
    let snapshot = cluster.running_nodes().first()?.1.snapshot();
    snapshot.root(snapshot.slot(&key))
}

/// Executes commands that are separated by semicolons, up to the first error. Returns the last reply, or `None` if it is missing.
async fn send(cluster: &Cluster, node: u16, commands: &str) -> Option<Reply> {
    let Some(port) = cluster.redis(node) else {
        return Some(Reply::Error("the node is down".to_owned()));
    };
    let mut client = RedisClient::new(cluster, node, &port);
    let commands = format!("SELECT {DATABASE}; {commands}");
    let execution = async move {
        let mut last = None;
        for command in commands.split("; ") {
            let words = Vec::from_iter(command.split(' ').map(|it| Bytes::from(it.to_owned())));
            last = Reply::decode(&mut client.execute(&words).await);
            if last.as_ref()?.error().is_some() {
                break;
            }
        }
        last
    };
    cluster.request(node, PATIENCE, execution).await.ok()?
}
