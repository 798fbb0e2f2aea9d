//! Measures the latency and errors of requests to two of three nodes while the third one is slow, and after it is
//! killed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result, bail, ensure};
use rustix::process::Signal;
use shard_cache_bench::{IntervalStats, LoadLoop, Mix, Plan, Report};
use shard_cache_launcher::http;
use tokio::time::sleep;

use crate::{
    goals::{KILLED_BACK, KILLED_FAILED, SLOWED_EXTRA, SLOWED_LATER},
    results::{Results, median},
    systems::{RESPONSE_TIMEOUT, System, Testbed},
};

/// Index of the node that is slowed or killed. Requests go only to the nodes with a lower index.
const THIRD: usize = 2;
/// Requests per second while one node is slowed.
const SLOWED_RATE: f64 = 10_000.0;
const MIX: Mix = Mix::Mixed { reads: 0.9 };
/// The slow node is paused for this time, and then runs for `RUNNING`.
const PAUSED: Duration = Duration::from_millis(50);
/// Time between two pauses of the slow node.
const RUNNING: Duration = Duration::from_millis(150);
/// Request rate during the kill, as a share of the *sustained rate*: the highest fixed rate that the cluster serves
/// without errors and with a p99 below `P99_MAX_US`.
const LOAD: f64 = 0.7;
/// Step of the search for the sustained rate. The search starts at the throughput of a closed loop, in which each
/// answer triggers the next request.
///
/// After each attempt with errors or too high a p99, the search multiplies the rate by this factor.
const RATE_STEP: f64 = 0.85;
/// Duration of one attempt to find the sustained rate.
const TRY_TIME: Duration = Duration::from_secs(2);
/// Maximum number of attempts to find the sustained rate.
const TRIES_MAX: usize = 12;
/// Highest p99 of a sustained rate, in microseconds.
const P99_MAX_US: f64 = 1e4;
/// Length of the intervals for which the p99 is computed, to find out when latency is normal again after the kill.
const INTERVAL: Duration = Duration::from_millis(100);
/// Number of consecutive normal intervals after which latency counts as normal again. The p99 of a normal interval is
/// at most twice the median p99 of the intervals before the kill, plus 1 ms.
const NORMAL: usize = 3;

/// Runs both measurements. If one fails, records the reason in the results.
pub(crate) async fn measure(testbed: &Testbed<'_>, time: Duration, results: &mut Results) {
    let figures = [
        ([SLOWED_LATER, SLOWED_EXTRA], slowed(testbed, time).await),
        ([KILLED_FAILED, KILLED_BACK], killed(testbed, time).await),
    ];
    for (names, measured) in figures {
        let measured = measured.map_err(|error| format!("{error:#}"));
        for (index, name) in names.into_iter().enumerate() {
            let value = measured.clone().map(|values| values[index]);
            results.note(name, value.map_err(Error::msg));
        }
    }
}

/// Pauses the third node repeatedly. Returns the increase of the p99 of Gets in milliseconds, and the share of Gets
/// that were hedged.
async fn slowed(testbed: &Testbed<'_>, time: Duration) -> Result<[f64; 2]> {
    let nodes = testbed.nodes("slowed", 3, &[]).await?;
    let open = Plan {
        load: true,
        load_loop: LoadLoop::Open { rate: SLOWED_RATE },
        mix: MIX,
        duration: time,
        ..plan(&nodes)
    };
    let quiet = run(&open).await?;
    let before = hedges(&nodes).await?;
    let third = &nodes.processes[THIRD];
    let stutter = async {
        loop {
            third.signal(Signal::STOP).ok();
            sleep(PAUSED).await;
            third.signal(Signal::CONT).ok();
            sleep(RUNNING).await;
        }
    };
    let again = Plan {
        load: false,
        ..open
    };
    let disturbed = tokio::select! {
        biased;
        report = run(&again) => report?,
        () = stutter => unreachable!("the loop never ends"),
    };
    third.signal(Signal::CONT).ok();
    let sent = hedges(&nodes).await? - before;
    for (name, report) in [("quiet", &quiet), ("one slowed", &disturbed)] {
        eprintln!(
            "disturbed, {name}: {} Gets, p50 {:.0} µs, p99 {:.0} µs, {} errors",
            report.reads.ended,
            report.reads.latency.p50_us,
            report.reads.latency.p99_us,
            report.all.errors()
        );
    }
    let [before, after] = [&quiet, &disturbed].map(|report| report.reads.latency.p99_us / 1e3);
    Ok([after - before, sent / disturbed.reads.ended.max(1) as f64])
}

/// Kills the third node under load. Returns the share of failed requests, and the milliseconds until latency is normal
/// again.
async fn killed(testbed: &Testbed<'_>, time: Duration) -> Result<[f64; 2]> {
    let nodes = testbed.nodes("killed", 3, &[]).await?;
    let rate = sustained(&nodes).await? * LOAD;
    let open = Plan {
        load_loop: LoadLoop::Open { rate },
        mix: MIX,
        duration: time,
        interval: INTERVAL,
        ..plan(&nodes)
    };
    let third = &nodes.processes[THIRD];
    let begun = Instant::now();
    let kill = async {
        sleep(open.warm_up + time / 2).await;
        // Does not wait for the process to exit, because that would block this thread, which also sends the load.
        third.signal(Signal::KILL).ok();
        begun.elapsed().saturating_sub(open.warm_up).as_secs_f64()
    };
    let (report, killed_at) = tokio::join!(run(&open), kill);
    let report = report?;
    let failed = report.all.error_ratio();
    let back = back_to_normal(&report, killed_at)?;
    eprintln!(
        "disturbed, one killed at {rate:.0}/s: {:.0}/s, {} requests, {} errors, p99 {:.0} µs, longest {:.0} µs, back to normal after {back:.0} ms",
        report.all.throughput,
        report.all.ended,
        report.all.errors(),
        report.all.latency.p99_us,
        report.all.latency.max_us,
    );
    for failures in &report.failures {
        eprintln!("  {} {} {}", failures.count, failures.code, failures.reason);
    }
    Ok([failed, back])
}

/// The highest fixed request rate, in requests per second, at which no request fails and p99 is below 10 ms.
async fn sustained(nodes: &System) -> Result<f64> {
    let closed = Plan {
        load: true,
        mix: MIX,
        in_flight: Some(64),
        duration: TRY_TIME,
        ..plan(nodes)
    };
    let mut rate = run(&closed).await?.all.throughput;
    for _ in 0..TRIES_MAX {
        let open = Plan {
            load_loop: LoadLoop::Open { rate },
            mix: MIX,
            duration: TRY_TIME,
            ..plan(nodes)
        };
        let all = run(&open).await?.all;
        if all.errors() == 0 && all.latency.p99_us < P99_MAX_US {
            return Ok(rate);
        }
        rate *= RATE_STEP;
    }
    bail!("no rate down to {rate:.0}/s is sustained")
}

/// Milliseconds until latency is normal again. `killed_at` is in seconds since the start of the measurement.
fn back_to_normal(report: &Report, killed_at: f64) -> Result<f64> {
    let (before, after): (Vec<IntervalStats>, Vec<IntervalStats>) =
        report.series.iter().copied().partition(|interval_stats| {
            interval_stats.at_seconds + INTERVAL.as_secs_f64() <= killed_at
        });
    let usual = median(
        before
            .iter()
            .map(|interval_stats| interval_stats.p99_us)
            .collect(),
    );
    let usual = usual.context("nothing was measured before the node was killed")?;
    let is_normal = |p99_us: f64| p99_us <= 2.0 * usual + 1e3;
    let back = after.windows(NORMAL).find(|some| {
        some.iter()
            .all(|interval_stats| is_normal(interval_stats.p99_us))
    });
    let back = back.context("latency did not return to normal")?;
    Ok(((back[0].at_seconds - killed_at) * 1e3).max(0.0))
}

fn plan(nodes: &System) -> Plan {
    Plan {
        endpoints: nodes.endpoints[..THIRD].to_vec(),
        connections: 2 * THIRD,
        outstanding: 1024,
        warm_up: Duration::from_millis(500),
        timeout: Duration::from_secs(1),
        pids: nodes.pids(),
        ..Plan::default()
    }
}

async fn run(plan: &Plan) -> Result<Report> {
    Ok(shard_cache_bench::run(plan, &mut |_| {}, std::future::pending).await?)
}

/// Number of hedged reads at the nodes that receive requests.
async fn hedges(nodes: &System) -> Result<f64> {
    let mut sent = 0.0;
    for http in &nodes.http[..THIRD] {
        let response = http::get(*http, "/metrics", RESPONSE_TIMEOUT).await;
        let response = response.map_err(Error::msg)?;
        ensure!(
            response.status == 200,
            "{http}/metrics returned status {}",
            response.status
        );
        let line = str::from_utf8(&response.body)?
            .lines()
            .find_map(|line| line.strip_prefix(r#"shardcache_hedges_total{outcome="sent"} "#));
        sent += line
            .context("no metric shardcache_hedges_total")?
            .trim()
            .parse::<f64>()?;
    }
    Ok(sent)
}
