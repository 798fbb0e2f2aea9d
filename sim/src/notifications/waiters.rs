//! Clients that wait for a published message, or for an element of a list.
//!
//! - A subscriber receives the messages of one publisher in order, and at most once.
//! - While the cluster is calm, no message is lost, and a push wakes a client that waits in BLPOP.
//! - In runs that judge G13, this also holds during faults of other nodes, within [`WAIT_MAX`].
//! - A node may close such a subscriber only if a process has recently ended during a fault, or after a fault of [`SILENCE`].

use std::time::Duration;

use futures_util::future::join;
use rand::rngs::SmallRng;
use shard_cache_node::config::SyncPolicy;

use super::{
    Workload,
    connection::{Connection, any_node, number_of},
    timeline::{CALM_BOUND, FAULT_BOUND, SILENCE},
};
use crate::{
    keyspace::is_ample,
    masking::WAIT_MAX,
    plan::millis,
    redis_reply::Reply,
    world::{Nanos, nanos},
};

/// Number of messages on each channel.
const MESSAGES: i64 = 8;
/// Timeout of BLPOP. It is much longer than the delay of the push and [`CALM_BOUND`] together.
const POP_TIMEOUT: Duration = Duration::from_secs(2);
/// With `sync: batch`, a pop waits for several syncs, each of which can take 300 ms.
const SYNCED_POP_BOUND: Duration = Duration::from_millis(1500);

/// Alternates between both checks as long as the workload writes. Each round uses a new channel and a new list.
pub(super) async fn run(workload: Workload) {
    let rng = &mut workload.rng(*b"waiters_", 0);
    let mut round = 0_u64;
    while workload.is_writing() {
        round += 1;
        publish(&workload, rng, &format!("channel:{round}")).await;
        pop(&workload, rng, &format!("list:{round}")).await;
        workload
            .cluster
            .world()
            .sleep(millis(rng, 1_000, 4_000))
            .await;
    }
}

async fn connect(workload: &Workload, rng: &mut SmallRng) -> Option<(Connection, Connection)> {
    let cluster = &workload.cluster;
    let first = Connection::open(cluster, any_node(cluster, rng)).await?;
    Some((
        first,
        Connection::open(cluster, any_node(cluster, rng)).await?,
    ))
}

/// Whether G13 applies to both clients since the time `began`.
fn are_healthy(workload: &Workload, clients: [&Connection; 2], began: Nanos) -> bool {
    let (cluster, now) = (&workload.cluster, workload.cluster.world().now());
    cluster.options().has_one_fault
        && clients
            .iter()
            .all(|it| cluster.judge().is_healthy(it.node, began, now))
}

/// Whether a node may have reason to close a subscriber that has connected at the time `began`.
fn may_close(workload: &Workload, began: Nanos) -> bool {
    let now = workload.cluster.world().now();
    let [from, to] = [began, now].map(|it| it.saturating_sub(nanos(SILENCE)));
    let is_harmed = workload.may_lose_messages(began);
    let timeline = &workload.state().timeline;
    let since = from.saturating_sub(nanos(FAULT_BOUND));
    is_harmed
        && (timeline.has_ended_process(since, now)
            || !timeline.is_calm(from, to + nanos(WAIT_MAX) * 2))
}

/// Publishes the numbers from 0 on a channel. Returns `None` if a command has failed.
async fn publish(workload: &Workload, rng: &mut SmallRng, channel: &str) -> Option<()> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let began = world.now();
    let (mut subscriber, mut publisher) = connect(workload, rng).await?;
    subscriber.ask(&format!("SUBSCRIBE {channel}")).await?;
    for number in 0..MESSAGES {
        publisher
            .ask(&format!("PUBLISH {channel} {number}"))
            .await?;
        world.sleep(millis(rng, 1, 100)).await;
    }
    world.sleep(CALM_BOUND).await;
    let is_calm = workload.state().timeline.is_calm(began, world.now());
    if !is_calm && cluster.options().has_one_fault {
        world.sleep(WAIT_MAX.saturating_sub(CALM_BOUND)).await;
    }
    let messages = subscriber.take_pushes("message");
    let received: Vec<_> = messages.iter().filter_map(number_of).collect();
    let is_judged = is_calm || are_healthy(workload, [&subscriber, &publisher], began);
    let is_closed = subscriber.has_missed_messages() && may_close(workload, began);
    let is_lost = is_judged && !is_closed && !received.iter().copied().eq(0..MESSAGES);
    if is_lost || !received.is_sorted_by(|first, second| first < second) {
        cluster.fail(format!(
            "a subscriber of {channel} at node-{} received {received:?} of {MESSAGES} messages from node-{}, from \
             {began} ns on",
            subscriber.node, publisher.node
        ));
    }
    cluster.count_path("message judged", received.len() as u64);
    Some(())
}

/// Pushes an element to a list for which another client waits, or is about to wait. Returns `None` if a command has
/// failed.
async fn pop(workload: &Workload, rng: &mut SmallRng, list: &str) -> Option<()> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let (began, delay) = (world.now(), millis(rng, 1, 30));
    let (mut waiter, mut pusher) = connect(workload, rng).await?;
    let popping = async {
        let command = format!("BLPOP {list} {}", POP_TIMEOUT.as_secs());
        Some((waiter.ask(&command).await?, world.now()))
    };
    let pushing = async {
        world.sleep(delay).await;
        pusher.ask(&format!("RPUSH {list} 1")).await?;
        Some(world.now())
    };
    let (popped, pushed_at) = join(popping, pushing).await;
    let ((reply, popped_at), pushed_at) = popped.zip(pushed_at)?;
    world.sleep(CALM_BOUND).await;
    let state = workload.state();
    let is_flushed = state.flushed_at >= began;
    let is_calm = state.timeline.is_calm(began, world.now());
    if is_ample(&cluster.options().topology)
        && !is_flushed
        && (is_calm || are_healthy(workload, [&waiter, &pusher], began))
    {
        let is_synced = cluster.options().topology.sync == Some(SyncPolicy::Batch);
        let bound = if is_synced {
            SYNCED_POP_BOUND
        } else if is_calm {
            CALM_BOUND
        } else {
            WAIT_MAX
        };
        if reply == Reply::Null || popped_at > pushed_at + nanos(bound) {
            cluster.fail(format!(
                "BLPOP {list} at node-{} returned {reply:?} at {popped_at} ns, after a push at {pushed_at} ns",
                waiter.node
            ));
        }
        cluster.count_path("blocking pop judged", 1);
    }
    Some(())
}
