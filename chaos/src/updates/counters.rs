//! Tasks increment a few shared counters through all nodes, and record the result of each increment.

use std::time::Duration;

use shard_cache_client::{CallOptions, Outcome, Ttl, Update, Updated};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

use super::Results;
use crate::{
    history::{Counter, CounterRead},
    session::Session,
};

const ADDERS: usize = 4;
const COUNTERS: usize = 4;
/// Pause between two increments of a task.
const PAUSE: Duration = Duration::from_millis(100);
/// Number of increments before a task moves to the next counter. Each increment goes to the next node in round-robin
/// order, and the tasks start at different nodes.
const AT_ONE_COUNTER: usize = 7;
/// Maximum attempts to read a counter at a node that does not respond.
const READS_MAX: usize = 20;
const READ_PAUSE: Duration = Duration::from_millis(500);

pub(super) fn start(
    tasks: &mut JoinSet<()>,
    session: &Session,
    results: &Results,
    run: &str,
    stop: &CancellationToken,
) {
    let counter = |number| Counter {
        key: format!("{run}-counter-{number}"),
        ..Counter::default()
    };
    results.lock().counters = (0..COUNTERS).map(counter).collect();
    for number in 0..ADDERS {
        tasks.spawn(add(session.clone(), results.clone(), number, stop.clone()));
    }
}

async fn add(session: Session, results: Results, first: usize, stop: CancellationToken) {
    let mut ticks = interval(PAUSE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut round = first;
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        round += 1;
        let Some(client) = session.client(round) else {
            continue;
        };
        let index = round / AT_ONE_COUNTER % COUNTERS;
        let key = results.lock().counters[index].key.clone();
        let update = Update::add(1).ttl(Ttl::Never);
        let updated = client.update(&key, update, &CallOptions::default()).await;
        let mut results = results.lock();
        let counter = &mut results.counters[index];
        match updated {
            Ok(Updated {
                applied: true,
                number: Some(sum),
                ..
            }) => counter.sums.push(sum),
            Ok(_) => counter.failed += 1,
            Err(error) => match error.outcome() {
                Outcome::NotApplied => counter.failed += 1,
                Outcome::Unknown => counter.unknown += 1,
            },
        }
    }
}

pub(super) async fn read_back(session: &Session, counters: &mut [Counter]) {
    for counter in counters {
        for (round, node) in session.indices().into_iter().enumerate() {
            let found = read(session, round, &counter.key).await;
            counter.read.push(CounterRead { node, found });
        }
    }
}

async fn read(session: &Session, round: usize, key: &str) -> Option<String> {
    let client = session.client(round)?;
    for _ in 0..READS_MAX {
        if let Ok(read) = client.get(key, &CallOptions::default()).await {
            let text = read.hit.map(|hit| hit.value);
            let text = text.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
            return Some(text.unwrap_or_default());
        }
        sleep(READ_PAUSE).await;
    }
    None
}
