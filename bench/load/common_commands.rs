//! Measures the commands that caches use most: one node against the faster of Redis and Valkey, and the cost of quorum reads.

use std::{collections::BTreeMap, time::Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use redis::Pipeline;
use shard_cache_proto::cache::{
    GetManyRequest, cache_service_client::CacheServiceClient, get_result,
};

use self::{Load::*, Server::*};
use crate::{
    clients::{Clients, Effort, TURN, Totals},
    goals::{Goal, Ratio, Source},
    redis_benchmark,
    results::{Cost, Results, median},
    systems::{System, Testbed},
    transactions,
};

const KEYS: usize = 100_000;
const CONNECTIONS: usize = 6;
const PIPELINE: usize = 16;
const MGET_KEYS: usize = 20;
const MSET_KEYS: usize = 10;
/// Number of keys in a pipeline that writes keys and reads them back.
const READ_BACK_KEYS: usize = 500;
/// Number of connections that write keys and read them back: one for each node.
const WRITERS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Server {
    Node,
    /// One node with the default number of threads.
    ThreadedNode,
    Cluster,
    /// Three nodes of the binary that `--released` names.
    ReleasedCluster,
    Redis,
    Valkey,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Load {
    /// `redis-benchmark` sends this command in pipelines.
    Pipelined(&'static str),
    /// `redis-benchmark` sends this command on 64 connections without pipelining.
    Unpipelined(&'static str),
    /// `GetMany` over gRPC, with as many keys and outstanding requests as the pipelined MGET.
    GetMany,
    /// SET a, GET a, SET b, GET b, ...
    Paired,
    /// SET a, SET b, ..., GET a, GET b, ...
    Grouped,
    /// Each connection sends one transaction at a time.
    Transaction(transactions::Load),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Quotient {
    /// Requests per second, relative to the best other side.
    Throughput,
    /// CPU time of all server processes per request, relative to the best other side.
    Cpu,
}

type Side = (Server, Load);

/// The servers whose costs the results show side by side.
const RIVALS: [Server; 3] = [Node, Redis, Valkey];

struct Comparison {
    name: &'static str,
    /// The first side is divided by the best of the others.
    sides: Vec<Side>,
    quotient: Quotient,
    goal: Goal,
}

#[rustfmt::skip]
fn comparisons() -> Vec<Comparison> {
    let of = |name, sides: &[Side], quotient, goal| Comparison { name, sides: sides.to_vec(), quotient, goal };
    let rivals = |name, load, least| of(name, &RIVALS.map(|server| (server, load)), Quotient::Throughput, Goal::AtLeast(least));
    let threads = |name, load| of(name, &[(ThreadedNode, load), (Node, load)], Quotient::Throughput, Goal::AtLeast(1.0));
    let cpu = |name, sides: &[Side], goal| of(name, sides, Quotient::Cpu, goal);
    let (get, set, mget) = (Pipelined("GET"), Pipelined("SET"), Pipelined("MGET"));
    let transaction = |name, load| cpu(name, &RIVALS.map(|server| (server, Transaction(load))), Goal::None);
    vec![
        rivals("pipelined SET: one node / Redis or Valkey", set, 1.25),
        rivals("pipelined GET: one node / Redis or Valkey", get, 1.25),
        rivals("unpipelined SET: one node / Redis or Valkey", Unpipelined("SET"), 1.0),
        rivals("unpipelined GET: one node / Redis or Valkey", Unpipelined("GET"), 1.0),
        rivals("MGET of 20: one node / Redis or Valkey", mget, 1.0),
        rivals("MSET of 10: one node / Redis or Valkey", Pipelined("MSET"), 1.0),
        rivals("INCR: one node / Redis or Valkey", Pipelined("INCR"), 1.0),
        rivals("HSET of one hash: one node / Redis or Valkey", Pipelined("HSET myhash"), 1.23),
        rivals("HSET of many hashes: one node / Redis or Valkey", Pipelined("HSET"), 1.23),
        transaction("CPU per EXEC on two keys: one node / Redis or Valkey", transactions::Load::Exec),
        transaction("CPU per script on two keys: one node / Redis or Valkey", transactions::Load::Script),
        cpu("CPU per GetMany of 20: one node / MGET of Redis or Valkey", &[(Node, GetMany), (Redis, mget), (Valkey, mget)], Goal::None),
        threads("pipelined GET: default threads / one thread", get),
        threads("pipelined SET: default threads / one thread", set),
        threads("unpipelined GET: default threads / one thread", Unpipelined("GET")),
        cpu("CPU per quorum GET / quorum SET", &[(Cluster, get), (Cluster, set)], Goal::AtMost(0.5)),
        cpu("CPU per quorum SET / earlier binary", &[(Cluster, set), (ReleasedCluster, set)], Goal::NO_REGRESSION),
        cpu("CPU per quorum MGET of 20 / earlier binary", &[(Cluster, mget), (ReleasedCluster, mget)], Goal::NO_REGRESSION),
        cpu("CPU of SET and GET in pairs / grouped", &[(Cluster, Paired), (Cluster, Grouped)], Goal::AtMost(1.5)),
    ]
}

pub(crate) fn ratios() -> impl Iterator<Item = Ratio> {
    comparisons().into_iter().map(|it| Ratio {
        name: it.name,
        shape: match it.sides[0].1 {
            Pipelined(_) => "redis-benchmark -c 6 -P 16 -r 100000, 100 B",
            Unpipelined(_) => "redis-benchmark -c 64 -r 100000, 100 B",
            GetMany => "6 connections, 16 outstanding on each, 100 B",
            Paired | Grouped => {
                "one connection to each of three nodes, pipelines of 500 SETs and 500 GETs, 100 B"
            }
            Transaction(load) => load.shape(),
        },
        goal: it.goal,
        source: Source::Repeated(it.name),
    })
}

/// Measures the ratios whose names `is_wanted` accepts.
pub(crate) async fn measure(
    testbed: &Testbed<'_>,
    effort: &Effort<'_>,
    is_wanted: impl Fn(&str) -> bool,
    results: &mut Results,
) {
    for comparison in comparisons().iter().filter(|it| is_wanted(it.name)) {
        let servers = Vec::from_iter(comparison.sides.iter().map(|(server, _)| *server));
        if servers.contains(&ReleasedCluster) && effort.released.is_none() {
            continue;
        }
        let measured = compare(testbed, effort, comparison).await;
        if let Ok(repetitions) = &measured
            && servers == RIVALS
        {
            results.costs.insert(
                comparison.name,
                [0, 1, 2].map(|side| cost_of(repetitions, side)),
            );
        }
        let quotients = |repetitions: Vec<Rates>| {
            Vec::from_iter(
                repetitions
                    .iter()
                    .map(|it| quotient_of(it, comparison.quotient)),
            )
        };
        results.note_repeated(comparison.name, measured.map(quotients));
    }
}

/// The requests of each side per second of elapsed time and of CPU time.
type Rates = Vec<(f64, f64)>;

fn cost_of(repetitions: &[Rates], side: usize) -> Cost {
    let median_of = |figure: fn((f64, f64)) -> f64| {
        median(repetitions.iter().map(|it| figure(it[side])).collect()).unwrap_or(f64::NAN)
    };
    Cost {
        throughput: median_of(|it| it.0),
        cpu_us: median_of(|it| 1e6 / it.1),
    }
}

/// Returns the rates of each repetition. Starts new servers, so that no comparison inherits the keys of another one.
async fn compare(
    testbed: &Testbed<'_>,
    effort: &Effort<'_>,
    comparison: &Comparison,
) -> Result<Vec<Rates>> {
    let (mut systems, mut requests) = (BTreeMap::new(), Vec::new());
    for (server, load) in &comparison.sides {
        if !systems.contains_key(server) {
            systems.insert(*server, start(testbed, effort, *server).await?);
        }
        fill(&systems[server], *load).await?;
        // A turn of `redis-benchmark` has a number of requests, which the first ones estimate.
        let mut count = 2_000;
        for _ in 0..2 {
            let mut totals = Totals::default();
            take_turn(&systems[server], *load, count, &mut totals).await?;
            count = (totals.per_second_of(totals.elapsed) * 2.0 * TURN.as_secs_f64()) as u64;
        }
        requests.push(count);
    }
    let mut repetitions = Vec::new();
    for repetition in 1..=effort.repetitions {
        let mut totals = Vec::from_iter(requests.iter().map(|_| Totals::default()));
        while totals[0].elapsed < effort.duration {
            for (((server, load), count), totals) in
                comparison.sides.iter().zip(&requests).zip(&mut totals)
            {
                take_turn(&systems[server], *load, *count, totals).await?;
            }
        }
        ensure!(
            totals.iter().all(|it| it.errors == 0),
            "a server has replied with errors"
        );
        let rates = Vec::from_iter(
            totals
                .iter()
                .map(|it| (it.per_second_of(it.elapsed), it.per_second_of(it.cpu))),
        );
        let shown = comparison.sides.iter().zip(&rates);
        let shown = shown.map(|((server, _), (rate, per_cpu))| {
            format!("{server:?} {rate:.0}/s, CPU {:.2} µs", 1e6 / per_cpu)
        });
        eprintln!(
            "{repetition} {}: {}",
            comparison.name,
            Vec::from_iter(shown).join("; ")
        );
        repetitions.push(rates);
    }
    Ok(repetitions)
}

fn quotient_of(rates: &[(f64, f64)], quotient: Quotient) -> f64 {
    let best = |rate: fn(&(f64, f64)) -> f64| rates[1..].iter().map(rate).fold(0.0, f64::max);
    match quotient {
        Quotient::Throughput => rates[0].0 / best(|it| it.0),
        Quotient::Cpu => best(|it| it.1) / rates[0].1,
    }
}

async fn start(testbed: &Testbed<'_>, effort: &Effort<'_>, server: Server) -> Result<System> {
    let label = format!("{server:?}").to_lowercase();
    match server {
        Node => testbed.nodes(&label, 1, &[]).await,
        ThreadedNode => testbed.nodes(&label, 1, &["server.threads=0"]).await,
        Cluster => testbed.nodes(&label, 3, &[]).await,
        ReleasedCluster => {
            let binary = effort
                .released
                .context("--released is not given")?
                .to_owned();
            Testbed { binary, ..*testbed }.nodes(&label, 3, &[]).await
        }
        Redis => testbed.redis((&label, testbed.redis), 0).await,
        Valkey => testbed.redis((&label, testbed.valkey), 0).await,
    }
}

/// The name that `redis-benchmark` makes of `key:__rand_int__`.
fn key(number: usize) -> String {
    format!("key:{:012}", number % KEYS)
}

fn value() -> String {
    "v".repeat(100)
}

/// Stores the values that a load reads or overwrites.
async fn fill(system: &System, load: Load) -> Result<()> {
    if matches!(
        load,
        Pipelined("INCR" | "HSET" | "HSET myhash") | Transaction(_)
    ) {
        return Ok(());
    }
    let (mut clients, value) = (
        Clients::connect(system, &system.endpoints, WRITERS).await?,
        value(),
    );
    for (client, (connection, _)) in clients.connections.iter_mut().enumerate() {
        let mut sets = redis::pipe();
        for number in (client..KEYS).step_by(WRITERS) {
            sets.set(key(number), &value).ignore();
        }
        sets.exec_async(connection).await?;
    }
    Ok(())
}

/// `redis-benchmark` sends about `requests` requests. The other clients run for one `TURN`.
async fn take_turn(system: &System, load: Load, requests: u64, totals: &mut Totals) -> Result<()> {
    let (shape, command) = match load {
        Pipelined(command) => ((CONNECTIONS, PIPELINE), command),
        Unpipelined(command) => ((64, 1), command),
        GetMany => return get_many(system, totals).await,
        Paired | Grouped | Transaction(_) => {
            let count = if matches!(load, Transaction(_)) {
                CONNECTIONS
            } else {
                WRITERS
            };
            let mut clients = Clients::connect(system, &system.endpoints, count).await?;
            let first = totals.requests as usize;
            return clients
                .run(
                    |client, round| pipeline(load, client, first + round),
                    TURN,
                    totals,
                )
                .await;
        }
    };
    let (key, value) = ("key:__rand_int__", value());
    let arguments = match command {
        "SET" => vec![key, &value],
        "MGET" => vec![key; MGET_KEYS],
        "MSET" => [key, &value].repeat(MSET_KEYS),
        "HSET" => vec![key, "field", "__rand_int__"],
        // As `redis-benchmark -t hset`.
        "HSET myhash" => vec!["element:__rand_int__", &value],
        _ => vec![key],
    };
    let cpu = system.cpu_time();
    let (requests, elapsed) = redis_benchmark::send_count(
        system,
        shape,
        requests,
        &Vec::from_iter(command.split(' ').chain(arguments)),
    )
    .await?;
    totals.requests += requests;
    totals.elapsed += elapsed;
    totals.cpu += system.cpu_time().saturating_sub(cpu);
    Ok(())
}

/// Spreads consecutive numbers over all keys.
const fn scattered(number: usize) -> usize {
    number.wrapping_mul(7919)
}

fn pipeline(load: Load, client: usize, round: usize) -> Pipeline {
    let (mut all, value) = (redis::pipe(), value());
    let keys = (0..READ_BACK_KEYS).map(|index| {
        key(scattered(
            (round * WRITERS + client) * READ_BACK_KEYS + index,
        ))
    });
    match load {
        Paired => keys.for_each(|key| _ = all.set(&key, &value).get(key)),
        Transaction(load) => return load.commands(client, round),
        _ => {
            keys.clone().for_each(|key| _ = all.set(key, &value));
            keys.for_each(|key| _ = all.get(key));
        }
    }
    all
}

async fn get_many(system: &System, totals: &mut Totals) -> Result<()> {
    let connect = |_| CacheServiceClient::connect(format!("http://{}", system.endpoints[0]));
    let clients = try_join_all((0..CONNECTIONS).map(connect)).await?;
    let (began, cpu) = (Instant::now(), system.cpu_time());
    let callers = clients
        .iter()
        .cycle()
        .take(CONNECTIONS * PIPELINE)
        .cloned()
        .enumerate();
    let calls = callers.map(async |(caller, mut client)| {
        let mut requests = 0;
        while began.elapsed() < TURN {
            let first = (requests * CONNECTIONS * PIPELINE + caller) * MGET_KEYS;
            let keys = (first..first + MGET_KEYS).map(|it| key(scattered(it))).collect();
            let results = client.get_many(GetManyRequest { keys, ..GetManyRequest::default() }).await?.into_inner().results;
            let mut results = results.into_iter().map(|it| it.result);
            let is_hit = |it| matches!(it, Some(get_result::Result::Response(response)) if response.data.is_some());
            ensure!(results.all(is_hit), "GetMany has not returned a value");
            requests += 1;
        }
        Ok(requests as u64)
    });
    totals.requests += try_join_all(calls).await?.into_iter().sum::<u64>();
    totals.elapsed += began.elapsed();
    totals.cpu += system.cpu_time().saturating_sub(cpu);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_compared_with_the_best_other_server_in_each_measure() {
        let rates = [(120.0, 100.0), (100.0, 80.0), (60.0, 200.0)];
        assert_eq!(quotient_of(&rates, Quotient::Throughput), 1.2);
        assert_eq!(quotient_of(&rates, Quotient::Cpu), 2.0);
    }

    #[test]
    fn paired_and_grouped_pipelines_have_the_same_commands() {
        let [paired, grouped] = [Paired, Grouped].map(|load| {
            let mut commands = Vec::from_iter(
                pipeline(load, 1, 7)
                    .cmd_iter()
                    .map(redis::Cmd::get_packed_command),
            );
            commands.sort_unstable();
            commands
        });
        assert_eq!((paired.len(), paired), (2 * READ_BACK_KEYS, grouped));
    }
}
