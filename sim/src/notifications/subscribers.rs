//! Subscribers that stay connected during faults.
//!
//! - A subscriber receives the messages of one publisher in order, and at most once.
//! - It receives each acknowledged message that was published after its subscription was confirmed, or its node closes it.
//! - If it has subscribed while the cluster was calm, its node closes it only after a fault, and not for a graceful restart.
//!
//! If the publisher's process has ended and a fault has followed the start of its connection, its last messages are excused. The
//! subscriber's node may not have learned yet that they were late. So are all its messages if none has arrived, because that node
//! may never have known it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::Duration,
};

use futures_util::future::{join, join_all};
use rand::rngs::SmallRng;

use super::{
    Workload,
    connection::{Connection, any_node, number_of},
    timeline::FAULT_BOUND,
};
use crate::{
    cluster::lock,
    history::{Event, Invariant},
    plan::millis,
    world::{HostId, Nanos, nanos},
};

/// Each subscriber has its own channel. Those with odd numbers use a pattern.
const SUBSCRIBERS: usize = 4;
const PUBLISHERS: u64 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for the last messages. A node waits a minute for a silent peer.
const PATIENCE: Duration = Duration::from_secs(75);
/// The messages of this period before the end of a process are its last ones.
const LAST_MESSAGES: Duration = Duration::from_secs(2);

/// A node, and how often it has been started.
type Process = (u16, u32);

/// A message. Its payload is its index.
struct Message {
    channel: usize,
    process: Process,
    /// The index of the first message of its connection.
    connection: usize,
    sent_at: Nanos,
    is_acknowledged: bool,
}

type Messages = Mutex<Vec<Message>>;

pub(super) async fn run(workload: Workload) {
    let messages = Messages::default();
    let publishers = (0..PUBLISHERS).map(|it| publish(&workload, &messages, it));
    let subscribers = (0..SUBSCRIBERS).map(|it| subscribe(&workload, &messages, it));
    join(join_all(publishers), join_all(subscribers)).await;
}

async fn connect(workload: &Workload, rng: &mut SmallRng) -> Option<Connection> {
    let cluster = &workload.cluster;
    cluster.world().sleep(millis(rng, 100, 2_000)).await;
    Connection::open(cluster, any_node(cluster, rng)).await
}

async fn publish(workload: &Workload, messages: &Messages, id: u64) {
    let (world, rng) = (
        workload.cluster.world(),
        &mut workload.rng(*b"publish_", id),
    );
    while workload.is_writing() {
        let Some(mut publisher) = connect(workload, rng).await else {
            continue;
        };
        let process = (publisher.node, world.life(HostId(publisher.node)));
        let connection = lock(messages).len();
        while workload.is_writing() {
            let index = lock(messages).len();
            let channel = index % SUBSCRIBERS;
            lock(messages).push(Message {
                channel,
                process,
                connection,
                sent_at: world.now(),
                is_acknowledged: false,
            });
            let command = format!("PUBLISH feed:{channel} {index}");
            if publisher.ask(&command).await.is_none() {
                break;
            }
            lock(messages)[index].is_acknowledged = true;
            world.sleep(millis(rng, 10, 300)).await;
        }
    }
}

async fn subscribe(workload: &Workload, messages: &Messages, channel: usize) {
    let rng = &mut workload.rng(*b"subscrib", channel as u64);
    // The later subscriptions begin during faults.
    if channel >= SUBSCRIBERS / 2 {
        workload
            .cluster
            .world()
            .sleep(millis(rng, 2_000, 30_000))
            .await;
    }
    while workload.is_writing() {
        if let Some(connection) = connect(workload, rng).await
            && let Some(what) = receive(workload, messages, channel, connection).await
        {
            return workload.cluster.recorder().mark(Event::Broken {
                invariant: Invariant::ReadYourWrites,
                written_ns: None,
                what,
            });
        }
    }
}

/// Receives messages until the connection or the workload ends. Returns the description of a violation.
async fn receive(
    workload: &Workload,
    messages: &Messages,
    channel: usize,
    mut connection: Connection,
) -> Option<String> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let (command, kind) = match channel % 2 {
        0 => (format!("SUBSCRIBE feed:{channel}"), "message"),
        _ => (format!("PSUBSCRIBE f*:{channel}"), "pmessage"),
    };
    connection.ask(&command).await?;
    let (since, node) = (world.now(), connection.node);
    let was_calm = cluster.disturbance().is_over_for(FAULT_BOUND, since);
    let subscriber = format!("a client of node-{node} with {command} since {since} ns");
    let (mut received, mut latest, mut deadline) = (BTreeSet::new(), BTreeMap::new(), None);
    loop {
        world.sleep(POLL_INTERVAL).await;
        for index in connection.take_pushes(kind).iter().filter_map(number_of) {
            let index = usize::try_from(index).ok()?;
            let before = latest.insert(lock(messages)[index].connection, index);
            if let Some(before) = before.filter(|it| *it >= index) {
                return Some(format!("{subscriber} got message {index} after {before}"));
            }
            received.insert(index);
            cluster.count_path("message judged", 1);
        }
        if connection.has_missed_messages() {
            cluster.count_path("subscriber closed", 1);
            let is_needless = was_calm && !workload.may_lose_messages(since);
            return is_needless.then(|| format!("{subscriber} was closed without a fault"));
        }
        if !connection.is_open() {
            return None;
        }
        if !workload.is_writing() {
            let missed = first_missed(workload, &lock(messages), (channel, since), &received)?;
            if world.now() >= *deadline.get_or_insert(world.now() + nanos(PATIENCE)) {
                return Some(format!("{subscriber} is connected, but lacks {missed}"));
            }
        }
    }
}

/// Describes the first message that a subscription must have received, and has not.
fn first_missed(
    workload: &Workload,
    messages: &[Message],
    (channel, since): (usize, Nanos),
    received: &BTreeSet<usize>,
) -> Option<String> {
    let cluster = &workload.cluster;
    let heard = BTreeSet::from_iter(received.iter().map(|it| messages[*it].process));
    let last_sent = BTreeMap::from_iter(messages.iter().map(|it| (it.process, it.sent_at)));
    let is_excused = |message: &Message| {
        let (node, life) = message.process;
        let has_ended = cluster.world().life(HostId(node)) != life || cluster.redis(node).is_none();
        let is_last = message.sent_at + nanos(LAST_MESSAGES) >= last_sent[&message.process];
        let connected_at = messages[message.connection].sent_at;
        let is_harmed = (cluster.disturbance())
            .has_harmed_since(connected_at.saturating_sub(nanos(FAULT_BOUND)));
        has_ended && is_harmed && (is_last || !heard.contains(&message.process))
    };
    let (index, message) = messages.iter().enumerate().find(|(index, it)| {
        let is_due = it.channel == channel && it.is_acknowledged && it.sent_at > since;
        is_due && !received.contains(index) && !is_excused(it)
    })?;
    Some(format!(
        "message {index}, which was published at node-{} at {} ns",
        message.process.0, message.sent_at
    ))
}
