//! Kills a node that holds data and restarts it empty, while clients continue to send requests to the other nodes.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use shard_cache_client::{CallOptions, Client, Ttl, Value};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    FigureArguments, start,
    table::{self, Worst},
};
use crate::{
    history::{Purpose, header},
    load::{Load, LoadOptions, Retry},
    nodes::{
        Nodes,
        sample::{NodeSample, sample},
    },
    recorder::Recorder,
    session::{Session, connect},
};

const VALUE_BYTES: usize = 16 * 1024;
/// Number of writers that fill the nodes with data.
const FILLERS: usize = 24;
/// Timeout and maximum number of attempts of a write that fills the nodes with data.
const FILL_TIMEOUT: Duration = Duration::from_secs(5);
const FILL_ATTEMPTS_MAX: u32 = 5;
/// How long clients send requests before each kill, to measure the latency without a copy in progress.
const QUIET: Duration = Duration::from_secs(10);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// Timeouts for a restarted node: until it has copied its first page of records, and from then until it has all its
/// data again (`FULL_TIME`).
const FIRST_PAGE_TIME: Duration = Duration::from_secs(60);
const FULL_TIME: Duration = Duration::from_secs(300);
const NODES: usize = 3;
/// Metric of the memory for stored entries.
const MEMORY: &str = "shardcache_memory_used_bytes";

struct Refill {
    full_after: Duration,
    mib_per_second: f64,
    p99_quiet_ms: f64,
    p99_copying_ms: f64,
}

/// Measures restarts in a cluster of three nodes, each of which owns all keys. Returns the rows of the results table.
pub(super) async fn refills(arguments: &FigureArguments) -> anyhow::Result<Vec<String>> {
    let special = Some(("server.cache.max_memory", "8GiB".to_owned()));
    let mut nodes = start(arguments, "refill", NODES, NODES, special, None).await?;
    fill(&nodes, arguments.data_mib, VALUE_BYTES).await?;
    let mut seen = Vec::new();
    for run in 0..usize::from(arguments.refills) {
        let index = run % NODES;
        let refill = one(arguments, &mut nodes, index, run).await?;
        eprintln!(
            "refill {}: full after {:.1?}, {:.0} MiB/s, p99 {:.2} ms, before {:.2} ms",
            run + 1,
            refill.full_after,
            refill.mib_per_second,
            refill.p99_copying_ms,
            refill.p99_quiet_ms
        );
        seen.push(refill);
    }
    Ok(rows(arguments, &seen))
}

fn rows(arguments: &FigureArguments, seen: &[Refill]) -> Vec<String> {
    let of = |value: fn(&Refill) -> f64| -> Vec<f64> { seen.iter().map(value).collect() };
    let largest =
        |label: &str, values: &[f64], unit: &str| table::row(label, values, unit, Worst::Largest);
    let start = format!(
        "restart of a killed node that held {} MiB: until it has all its data again",
        arguments.data_mib
    );
    vec![
        largest(&start, &of(|it| it.full_after.as_secs_f64()), "s"),
        table::row(
            "same restart: copy rate",
            &of(|it| it.mib_per_second),
            "MiB/s",
            Worst::Smallest,
        ),
        largest(
            &format!(
                "same restart: p99 latency at the other nodes during the copy, at {} requests per second",
                arguments.rate
            ),
            &of(|it| it.p99_copying_ms),
            "ms",
        ),
        largest(
            "same restart: p99 latency before the kill",
            &of(|it| it.p99_quiet_ms),
            "ms",
        ),
        largest(
            "same restart: ratio of these two latencies",
            &of(|it| it.p99_copying_ms / it.p99_quiet_ms),
            "times",
        ),
    ]
}

/// Kills a node, restarts it immediately and waits until it has all its data. Clients use only the other nodes.
async fn one(
    arguments: &FigureArguments,
    nodes: &mut Nodes,
    index: usize,
    run: usize,
) -> anyhow::Result<Refill> {
    nodes.safe_to_stop(index, arguments.settle).await?;
    let held = sample_node(nodes, index).await?.sum(MEMORY)?;
    let (name, addresses) = (format!("refill{run}"), nodes.addresses());
    let recorder = Arc::new(Recorder::begin(header(&name, addresses.clone()), None)?);
    let session = Session::new(&addresses, FILL_TIMEOUT, &recorder, Purpose::Load);
    for other in (0..NODES).filter(|other| *other != index) {
        session.join(other).await?;
    }
    let options = LoadOptions {
        run: name,
        writers: 8,
        rate: arguments.rate,
        retry: Retry::ElsewhereOnce,
        updates: false,
    };
    let load = Load::start(&session, &options);
    sleep(QUIET).await;
    let quiet_until = recorder.now_us();
    nodes.node_mut(index).kill9();
    let started = Instant::now();
    nodes.node_mut(index).spawn()?;
    nodes.node_mut(index).responses().await?;
    let (copying_from, copying_from_us) = first_page(nodes, index, &recorder).await?;
    full(nodes, index, held).await?;
    let (full_after, copied_for) = (started.elapsed(), copying_from.elapsed());
    let full_us = recorder.now_us();
    load.stop().await;
    nodes.at_rest(arguments.settle).await?;
    let quiet = recorder.p99_ms(0, quiet_until);
    let quiet = quiet.context("no request ended before the kill")?;
    let copying = recorder.p99_ms(copying_from_us, full_us);
    let copying = copying.context("no request ended during the copy")?;
    Ok(Refill {
        full_after,
        mib_per_second: held / f64::from(1 << 20) / copied_for.as_secs_f64(),
        p99_quiet_ms: quiet,
        p99_copying_ms: copying,
    })
}

async fn sample_node(nodes: &Nodes, index: usize) -> anyhow::Result<NodeSample> {
    sample(nodes.node(index).addresses.http).await
}

/// Number of pages (responses with records of a slot) that the node has copied, both before and after it entered the
/// ring. Two separate metrics count them.
fn pages(sample: &NodeSample) -> anyhow::Result<f64> {
    let joining = sample.sum("shardcache_pull_pages_total")?;
    Ok(joining + sample.sum("shardcache_slot_handoff_pages_total")?)
}

/// Waits until the node has copied its first page. Returns this time as an `Instant` and on the recorder's clock.
async fn first_page(
    nodes: &Nodes,
    index: usize,
    recorder: &Recorder,
) -> anyhow::Result<(Instant, u64)> {
    let begun = Instant::now();
    while begun.elapsed() < FIRST_PAGE_TIME {
        if let Ok(seen) = sample_node(nodes, index).await
            && pages(&seen)? > 0.0
        {
            return Ok((Instant::now(), recorder.now_us()));
        }
        sleep(SAMPLE_INTERVAL).await;
    }
    anyhow::bail!("the node did not start to copy data")
}

/// Waits until the node is in a ring, has copied all its slots, and again holds about `held` bytes of data, the amount
/// that it had before the kill.
async fn full(nodes: &Nodes, index: usize, held: f64) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut why = String::new();
    while begun.elapsed() < FULL_TIME {
        match sample_node(nodes, index).await {
            Ok(seen) => {
                let wanting = seen.sum("shardcache_slots_wanting")?;
                let unsettled = seen.sum("shardcache_slots_unsettled")?;
                let share = seen.sum(MEMORY)? / held;
                // 98 % suffices, because clients delete some keys meanwhile, and new keys do not replace all of them.
                if seen.health.status == "ok" && wanting + unsettled == 0.0 && share > 0.98 {
                    return Ok(());
                }
                why = format!(
                    "{wanting} slots missing, {unsettled} unsettled, {share:.3} of the data present"
                );
            }
            Err(error) => why = error.to_string(),
        }
        sleep(SAMPLE_INTERVAL).await;
    }
    anyhow::bail!("not full within {FULL_TIME:?}: {why}")
}

/// Fills the cluster with the given number of MiB of values, through all running nodes.
pub(super) async fn fill(nodes: &Nodes, mib: u32, value_bytes: usize) -> anyhow::Result<()> {
    let values = usize::try_from(mib)? * 1024 * 1024 / value_bytes;
    eprintln!("writing {values} values of {value_bytes} bytes");
    let running = nodes.running();
    let mut fillers = JoinSet::new();
    for filler in 0..FILLERS {
        let address = nodes.node(running[filler % running.len()]).addresses.grpc;
        let client = connect(&address.to_string(), FILL_TIMEOUT).await?;
        fillers.spawn(async move {
            for number in (filler..values).step_by(FILLERS) {
                write(&client, number, value_bytes).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = fillers.join_next().await {
        done??;
    }
    Ok(())
}

async fn write(client: &Client, number: usize, bytes: usize) -> anyhow::Result<()> {
    let key = format!("fill-{number}");
    let mut attempt = 1;
    loop {
        let value = Value::from(format!("{key:.<bytes$}").as_str());
        let options = CallOptions::default();
        match client.set(&key, value, Ttl::Never, &options).await {
            Ok(_) => return Ok(()),
            Err(error) if attempt == FILL_ATTEMPTS_MAX => return Err(error.into()),
            Err(_) => attempt += 1,
        }
    }
}
