//! Measures transactions under contention and after the loss of their coordinator. With `--before`, it also compares
//! transactions and other commands with an earlier binary.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Instant,
};

use anyhow::{Result, ensure};
use futures_util::future::join;
use redis::Pipeline;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::{
    clients::{Clients, Effort, TIMEOUT, TURN, Totals},
    goals::{Goal, Ratio, Source},
    results::Results,
    systems::{System, Testbed},
};

const ERRORS: &str = "error replies to all loads of `transactions`";
const READABLE: &str = "seconds until the keys of a killed coordinator are readable";

/// Number of keys that each client chooses from, unless clients share their keys.
const KEYS: usize = 5000;
/// Number of commands in a pipeline.
const PIPELINE: usize = 16;
const VALUE: &[u8] = &[b'v'; 100];
const TRANSFER: &str = "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])";

/// What a client sends, before it waits for the replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Load {
    Set,
    Get,
    Incr,
    Mget,
    Script,
    Exec,
    Mset,
    MixedWrites,
    /// The script, with the same two keys for all clients.
    SameKeys,
    /// The script, with one key of the client's own and one that all share.
    HotKey,
}

impl Load {
    pub(crate) fn commands(self, client: usize, round: usize) -> Pipeline {
        let key = |kind: &str, index: usize| key(kind, client, round, index);
        let mut all = redis::pipe();
        let mut transfer =
            |from: String, to: String| _ = all.cmd("EVAL").arg(TRANSFER).arg(2).arg(from).arg(to);
        match self {
            Self::Script => transfer(key("number", 0), key("number", 1)),
            Self::SameKeys => transfer("one".to_owned(), "other".to_owned()),
            Self::HotKey => transfer(format!("own:{client}"), "hot".to_owned()),
            Self::Set => (0..PIPELINE).for_each(|index| _ = all.set(key("text", index), VALUE)),
            Self::Get => (0..PIPELINE).for_each(|index| _ = all.get(key("text", index))),
            Self::Incr => (0..PIPELINE).for_each(|index| _ = all.incr(key("number", index), 1)),
            Self::Mget => _ = all.mget(Vec::from_iter((0..10).map(|index| key("text", index)))),
            Self::Mset => {
                _ = all.mset(&Vec::from_iter(
                    (0..10).map(|index| (key("text", index), VALUE)),
                ))
            }
            Self::Exec => {
                _ = all
                    .atomic()
                    .decr(key("number", 0), 1)
                    .incr(key("number", 1), 1)
            }
            Self::MixedWrites => (0..PIPELINE / 4).for_each(|index| {
                all.set(key("text", index), VALUE)
                    .hset(key("hash", index), "field", round);
                all.sadd(key("set", index), round % 8)
                    .incr(key("number", index), 1);
            }),
        }
        all
    }

    pub(crate) const fn shape(self) -> &'static str {
        match self {
            Self::Set | Self::Get | Self::Incr => "6 connections, pipelines of 16",
            Self::Mget | Self::Mset => "6 connections, ten keys of 100 B",
            Self::Script | Self::Exec => "6 connections, two counters of their own",
            Self::MixedWrites => "6 connections, pipelines of 16: SET, HSET, SADD and INCR in turn",
            Self::SameKeys => "a script on the same two counters",
            Self::HotKey => "a script on one shared counter and one of the client's own",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Quotient {
    /// CPU time per request, relative to the earlier build.
    Cpu,
    /// Throughput, relative to the earlier build.
    Throughput,
    /// Throughput of 30 clients, relative to that of one.
    Crowd,
}

/// Name, number of nodes, load, what is compared, and the goal.
type Comparison = (&'static str, usize, Load, Quotient, Goal);

#[rustfmt::skip]
const COMPARISONS: [Comparison; 16] = [
    ("CPU per SET / earlier binary", 3, Load::Set, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per GET / earlier binary", 3, Load::Get, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per INCR / earlier binary", 3, Load::Incr, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per MGET / earlier binary", 3, Load::Mget, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per script / earlier binary", 3, Load::Script, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per EXEC / earlier binary", 3, Load::Exec, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per MSET / earlier binary", 3, Load::Mset, Quotient::Cpu, Goal::NO_REGRESSION),
    ("mixed writes per second / earlier binary", 3, Load::MixedWrites, Quotient::Throughput, Goal::AtLeast(0.97)),
    ("30 clients / 1 client, same keys", 3, Load::SameKeys, Quotient::Crowd, Goal::AtLeast(1.0)),
    ("30 clients / 1 client, hot key", 3, Load::HotKey, Quotient::Crowd, Goal::AtLeast(1.0)),
    ("30 clients / 1 client, same keys, 5 nodes", 5, Load::SameKeys, Quotient::Crowd, Goal::AtLeast(1.0)),
    ("30 clients / 1 client, hot key, 5 nodes", 5, Load::HotKey, Quotient::Crowd, Goal::AtLeast(1.0)),
    ("CPU per script / earlier binary, 1 node", 1, Load::Script, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per EXEC / earlier binary, 1 node", 1, Load::Exec, Quotient::Cpu, Goal::NO_REGRESSION),
    ("CPU per MSET / earlier binary, 1 node", 1, Load::Mset, Quotient::Cpu, Goal::NO_REGRESSION),
    ("mixed writes per second / earlier binary, 1 node", 1, Load::MixedWrites, Quotient::Throughput, Goal::AtLeast(0.97)),
];

pub(crate) fn ratios() -> impl Iterator<Item = Ratio> {
    let compared = COMPARISONS.map(|(name, _, load, _, goal)| (name, load.shape(), goal));
    let others = [
        (
            ERRORS,
            "healthy clusters of 1, 3 and 5 nodes",
            Goal::AtMost(0.0),
        ),
        (
            READABLE,
            "10 connections run scripts on one of three nodes, which gets SIGKILL",
            Goal::AtMost(2.0),
        ),
    ];
    let all = compared.into_iter().chain(others);
    all.map(|(name, shape, goal)| Ratio {
        name,
        shape,
        goal,
        source: Source::Repeated(name),
    })
}

/// Measures the ratios whose names `is_wanted` accepts.
pub(crate) async fn measure(
    testbed: &Testbed<'_>,
    effort: &Effort<'_>,
    is_wanted: impl Fn(&str) -> bool,
    results: &mut Results,
) {
    let (mut systems, mut errors) = (BTreeMap::new(), None);
    for comparison in COMPARISONS.iter().filter(|it| is_wanted(it.0)) {
        systems.retain(|(nodes, _), _| *nodes == comparison.1);
        let errors = errors.get_or_insert(0);
        match compare(testbed, effort, comparison, &mut systems, errors).await {
            Ok(quotients) if quotients.is_empty() => {}
            measured => results.note_repeated(comparison.0, measured),
        }
    }
    systems.clear();
    if let Some(errors) = errors {
        results.note_repeated(ERRORS, Ok(vec![errors as f64]));
    }
    if is_wanted(READABLE) {
        let all = async {
            let mut seconds = Vec::new();
            for _ in 0..effort.repetitions {
                seconds.push(seconds_until_readable(testbed).await?);
            }
            Ok(seconds)
        };
        results.note_repeated(READABLE, all.await);
    }
}

/// Returns one quotient for each repetition. `systems` are those that run, by number of nodes and whether they are of the
/// earlier build. If the comparison needs an earlier build and there is none, it only counts errors, and returns no quotients.
async fn compare(
    testbed: &Testbed<'_>,
    effort: &Effort<'_>,
    &(name, nodes, load, quotient, _): &Comparison,
    systems: &mut BTreeMap<(usize, bool), System>,
    errors: &mut u64,
) -> Result<Vec<f64>> {
    let mut sides = vec![(false, if quotient == Quotient::Crowd { 30 } else { 6 })];
    match quotient {
        Quotient::Crowd => sides.push((false, 1)),
        Quotient::Cpu | Quotient::Throughput => sides.extend(effort.before.map(|_| (true, 6))),
    }
    for &(is_before, _) in &sides {
        if let Entry::Vacant(entry) = systems.entry((nodes, is_before)) {
            let binary = effort
                .before
                .filter(|_| is_before)
                .unwrap_or(&testbed.binary)
                .to_owned();
            let label = format!(
                "transactions-{nodes}-{}",
                if is_before { "before" } else { "now" }
            );
            entry.insert(
                Testbed { binary, ..*testbed }
                    .nodes(&label, nodes, &[])
                    .await?,
            );
        }
    }
    let mut clients = Vec::new();
    for (is_before, count) in sides {
        let system = &systems[&(nodes, is_before)];
        let mut side = Clients::connect(system, &system.endpoints, count).await?;
        side.run(
            |client, round| load.commands(client, round),
            effort.duration / 3,
            &mut Totals::default(),
        )
        .await?;
        clients.push(side);
    }
    let mut quotients = Vec::new();
    for repetition in 1..=effort.repetitions {
        let mut totals = [Totals::default(), Totals::default()];
        while totals[0].elapsed < effort.duration {
            for (side, totals) in clients.iter_mut().zip(&mut totals) {
                side.run(|client, round| load.commands(client, round), TURN, totals)
                    .await?;
            }
        }
        *errors += totals[0].errors
            + if quotient == Quotient::Crowd {
                totals[1].errors
            } else {
                0
            };
        if clients.len() == 1 {
            continue;
        }
        let [over, under] =
            totals.map(|it| (it.per_second_of(it.elapsed), 1e6 / it.per_second_of(it.cpu)));
        eprintln!(
            "{repetition} {name}: {:.0}/s and {:.0}/s, CPU {:.1} µs and {:.1} µs",
            over.0, under.0, over.1, under.1
        );
        quotients.push(if quotient == Quotient::Cpu {
            over.1 / under.1
        } else {
            over.0 / under.0
        });
    }
    Ok(quotients)
}

/// Kills a node in the middle of its transactions, and reads their keys through another node.
async fn seconds_until_readable(testbed: &Testbed<'_>) -> Result<f64> {
    const CLIENTS: usize = 10;
    let system = testbed.nodes("coordinator-killed", 3, &[]).await?;
    let mut writers = Clients::connect(&system, &system.endpoints[2..], CLIENTS).await?;
    let mut reader = Clients::connect(&system, &system.endpoints, 1).await?;
    let kill = async {
        sleep(2 * TURN).await;
        system.processes[2]
            .signal(Signal::KILL)
            .map(|()| Instant::now())
    };
    let (written, killed) = join(
        writers.run(
            |client, round| Load::Script.commands(client, round),
            TIMEOUT,
            &mut Totals::default(),
        ),
        kill,
    )
    .await;
    ensure!(written.is_err(), "the node has survived SIGKILL");
    let mut last = redis::cmd("MGET");
    for (client, (_, round)) in writers.connections.iter().enumerate() {
        last.arg(&[0, 1].map(|index| key("number", client, *round, index)));
    }
    last.exec_async(&mut reader.connections[0].0).await?;
    Ok(killed?.elapsed().as_secs_f64())
}

fn key(kind: &str, client: usize, round: usize, index: usize) -> String {
    format!("{kind}:{client}:{}", (round * PIPELINE + index) % KEYS)
}
