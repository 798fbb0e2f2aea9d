//! Clients that change the copied keys through random nodes.
//!
//! Each key gets bursts of writes. The later writes of a burst race with the readers, which register the key again
//! after the first invalidation. A quiet period follows, so that the next write does not hide a missed invalidation.

use std::time::Duration;

use futures_util::future::join_all;
use rand::{RngExt as _, rngs::SmallRng};

use super::{
    KEYS, Workload,
    connection::{Connection, any_node, number_of},
    judge::Observation,
    key_name,
};
use crate::{plan::millis, redis_reply::Reply, world::Nanos};

/// Values and increments are random numbers below this limit, so that they identify their write.
const NUMBER_LIMIT: i64 = 1 << 48;
/// The writes of a burst start at random times within this period.
const BURST: Duration = Duration::from_millis(80);
/// Number of attempts of the last read of a key, and the pause between them.
const LAST_READ_TRIES: u32 = 120;
const LAST_READ_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum Command {
    Get,
    Set(i64),
    SetExpiring { value: i64, millis: u32 },
    Add(i64),
    Delete,
}

/// Whether writers give some values of this key a time to live.
pub(super) const fn expires(key: usize) -> bool {
    key.is_multiple_of(4)
}

pub(super) fn new_number(rng: &mut SmallRng) -> i64 {
    rng.random_range(1..NUMBER_LIMIT)
}

/// Changes one key as long as the workload writes, and reads it at the end.
pub(super) async fn run(workload: Workload, key: usize) {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let rng = &mut workload.rng(*b"writers_", key as u64);
    while workload.is_writing() {
        let quiet = match rng.random_range(0..4) {
            0 => millis(rng, 9_000, 16_000),
            _ => millis(rng, 500, 3_000),
        };
        world.sleep(quiet).await;
        let burst = (0..rng.random_range(1..=4)).map(|_| {
            let (node, command) = (any_node(cluster, rng), draw(rng, key));
            let delay = rng.random_range(Duration::ZERO..BURST);
            send(&workload, delay, node, key, command)
        });
        join_all(burst).await;
        let node = any_node(cluster, rng);
        send(&workload, millis(rng, 50, 500), node, key, Command::Get).await;
    }
    for _ in 0..LAST_READ_TRIES {
        let node = any_node(cluster, rng);
        let read = send(&workload, LAST_READ_PAUSE, node, key, Command::Get);
        if read.await.is_some() {
            return;
        }
    }
    cluster.fail(format!("no node serves {} at the end", key_name(key)));
}

/// Flushes the database about every 40 seconds, as long as the workload writes.
pub(super) async fn flush(workload: Workload) {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let rng = &mut workload.rng(*b"flusher_", 0);
    while workload.is_writing() {
        if rng.random_ratio(1, 40)
            && let Some(mut connection) = Connection::open(cluster, any_node(cluster, rng)).await
        {
            let began = world.now();
            workload.state().flushed_at = Nanos::MAX;
            let reply = connection.ask("FLUSHDB").await;
            workload.state().flushed_at = world.now();
            if reply.is_some() {
                let flush = Observation {
                    is_write: true,
                    value: None,
                    began,
                    ended: world.now(),
                };
                (0..KEYS).for_each(|key| workload.state().keys[key].push(flush));
            }
        }
        world.sleep(Duration::from_secs(1)).await;
    }
}

fn draw(rng: &mut SmallRng, key: usize) -> Command {
    let value = new_number(rng);
    match rng.random_range(0..10) {
        0..2 => Command::Delete,
        2..4 => Command::Add(value),
        4..8 if expires(key) => Command::SetExpiring {
            value,
            millis: rng.random_range(20..3_000),
        },
        _ => Command::Set(value),
    }
}

/// Executes a command on a new connection, after a delay.
async fn send(
    workload: &Workload,
    delay: Duration,
    node: u16,
    key: usize,
    command: Command,
) -> Option<Observation> {
    workload.cluster.world().sleep(delay).await;
    let mut connection = Connection::open(&workload.cluster, node).await?;
    execute(workload, &mut connection, key, command).await
}

/// Executes a command, and adds it to the log of the key. `None` if it has failed or its outcome is unknown.
pub(super) async fn execute(
    workload: &Workload,
    connection: &mut Connection,
    key: usize,
    command: Command,
) -> Option<Observation> {
    let (world, name) = (workload.cluster.world(), key_name(key));
    let text = match command {
        Command::Get => format!("GET {name}"),
        Command::Set(value) => format!("SET {name} {value}"),
        Command::SetExpiring { value, millis } => format!("SET {name} {value} PX {millis}"),
        Command::Add(increment) => format!("INCRBY {name} {increment}"),
        Command::Delete => format!("DEL {name}"),
    };
    let began = world.now();
    let reply = connection.ask(&text).await?;
    let value = match command {
        Command::Get if reply == Reply::Null => None,
        Command::Get | Command::Add(_) => Some(number_of(&reply)?),
        Command::Set(value) | Command::SetExpiring { value, .. } => Some(value),
        Command::Delete => None,
    };
    let observation = Observation {
        is_write: !matches!(command, Command::Get),
        value,
        began,
        ended: world.now(),
    };
    workload.state().keys[key].push(observation);
    Some(observation)
}
