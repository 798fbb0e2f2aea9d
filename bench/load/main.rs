//! `make bench-load`: compares clusters of shard-cache with a bare tonic server and with Redis, Valkey, memcached and etcd
//! (if installed), under the same load. A *row* is one system under one load. The program writes the results of all rows to
//! `RESULTS.md` and `RESULTS.json`, together with ratios between rows. It prints the goals for these ratios.
//!
//! ```text
//! rows (systems and loads) ─► main ─► systems (starts and kills processes)
//!                              └─► shard_cache_bench::run ─► results ─► goals (ratios) ─► render (files)
//! ```

#![allow(
    clippy::disallowed_methods,
    reason = "measures real nodes, so it uses the real clock and network"
)]

mod clients;
mod common_commands;
mod disturbed;
mod echo;
mod goals;
mod lookup;
mod machine;
mod redis_benchmark;
mod render;
mod results;
mod rows;
mod scripts;
mod subscribers;
mod systems;
mod transactions;

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::{Args, Parser, Subcommand};
use shard_cache_bench::{Mix, Plan, System as Protocol};
use shard_cache_launcher::until;
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use results::{Results, Sample};
use rows::{Name, ROWS, RedisCommand, Row, RunSize, VALUE_BYTES};
use systems::{START_TIMEOUT, System, Testbed};

/// The bare tonic server (subcommand `echo`) runs in this program. It is the baseline for nodes, which use jemalloc, so
/// it needs a similarly fast allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Compare clusters of shard-cache with other systems under the same load.
#[derive(Debug, Parser)]
#[command(name = "shard-cache-bench-load", version)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Inner>,
    #[command(flatten)]
    measure: Measure,
}

#[derive(Debug, Subcommand)]
enum Inner {
    /// Run the bare tonic server that serves as the baseline, until it is killed.
    Echo {
        /// Size of the values that reads return, in bytes.
        #[arg(long, default_value_t = VALUE_BYTES as usize)]
        value_bytes: usize,
    },
}

#[derive(Clone, Debug, Args)]
struct Measure {
    /// The binary to measure.
    #[arg(long, default_value = "./shard-cache")]
    binary: PathBuf,
    /// An earlier binary. `transactions` then also checks for regressions against it.
    #[arg(long, value_name = "BINARY")]
    before: Option<PathBuf>,
    /// An earlier binary. `common` then also checks for regressions against it.
    #[arg(long, value_name = "BINARY")]
    released: Option<PathBuf>,
    /// The Redis server: a path, or a name on the PATH.
    #[arg(long, default_value = "redis-server")]
    redis: String,
    /// The Valkey server: a path, or a name on the PATH.
    #[arg(long, default_value = "valkey-server")]
    valkey: String,
    /// Number of measurements of each row.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    repetitions: u16,
    /// Duration of one measurement, in seconds.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Measure only rows whose names contain one of these strings, such as `cluster set`. `commands` selects the rows
    /// with Redis commands other than GET and SET, and `publish` those with PUBLISH. The other measurements are
    /// `memory` (runs `bench/churn`, only on request), `disturbed` (one slow or lost node), `lookup` (finding a key's owners), `observed` (cost of traces and
    /// scrapes), `wrk` (HTTP), `transactions` and `common` (the commands that caches use most). A part of its name selects
    /// one ratio of the last two.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Short test run: two short repetitions with fewer keys.
    #[arg(long)]
    quick: bool,
    /// Schedule servers and clients with SCHED_RR, so that other programs disturb the measurement less. Needs `chrt`
    /// and the permission to use real-time scheduling.
    #[arg(long)]
    realtime: bool,
    /// Directory for RESULTS.md and RESULTS.json, and for temporary data directories. Created if necessary.
    #[arg(long, default_value = "bench")]
    output: PathBuf,
    /// Internal: the program already runs under SCHED_RR.
    #[arg(long, hide = true)]
    scheduled: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match arguments.command {
        Some(Inner::Echo { value_bytes }) => block_on(echo::serve(value_bytes)),
        None if arguments.measure.realtime && !arguments.measure.scheduled => schedule(),
        None => block_on(interruptible(&arguments.measure)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn block_on(work: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_park(std::thread::yield_now)
        .build()?
        .block_on(work)
}

/// Replaces this process with the same command under SCHED_RR, which child processes inherit. Returns only if it fails.
fn schedule() -> Result<()> {
    let error = Command::new("chrt")
        .args(["-r", "1"])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .arg("--scheduled")
        .exec();
    Err(error).context("cannot start chrt")
}

/// Runs the measurement until it ends or a signal arrives. A signal drops the measurement, which kills the systems that
/// it started.
async fn interruptible(arguments: &Measure) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        biased;
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
        ended = measure(arguments) => ended,
    }
}

impl Measure {
    fn repetitions(&self) -> usize {
        if self.quick {
            2
        } else {
            usize::from(self.repetitions)
        }
    }

    fn effort(&self) -> Result<RunSize> {
        let seconds = if self.quick { 0.5 } else { self.seconds };
        Ok(RunSize {
            keys: if self.quick { 10_000 } else { 100_000 },
            warm_up: Duration::from_millis(if self.quick { 100 } else { 300 }),
            duration: Duration::try_from_secs_f64(seconds)
                .with_context(|| format!("invalid duration: --seconds {seconds}"))?,
        })
    }

    fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part.as_str()))
    }

    /// The command line as the results show it, without paths.
    fn shown(&self) -> String {
        let mut command = format!(
            "shard-cache-bench-load --repetitions {} --seconds {}",
            self.repetitions, self.seconds
        );
        if !self.only.is_empty() {
            command += &format!(" --only '{}'", self.only.join(","));
        }
        for (flag, given) in [("--quick", self.quick), ("--realtime", self.realtime)] {
            if given {
                command = format!("{command} {flag}");
            }
        }
        command
    }
}

async fn measure(arguments: &Measure) -> Result<()> {
    let effort = arguments.effort()?;
    let binary = std::path::absolute(&arguments.binary)?;
    ensure!(
        binary.is_file(),
        "{} does not exist; run `make build` first",
        arguments.binary.display()
    );
    let machine = machine::describe(
        &binary,
        [&arguments.redis, &arguments.valkey],
        arguments.realtime,
    );
    for program in ["shard-cache", "redis", "valkey"] {
        eprintln!("{program}: {}", machine[program]);
    }
    // Creates the output folder first, so that an error here does not discard minutes of measurements.
    std::fs::create_dir_all(&arguments.output)
        .with_context(|| format!("cannot create {}", arguments.output.display()))?;
    let folder = temporary_folder()?;
    let disk = tempfile::Builder::new()
        .prefix(".data-")
        .tempdir_in(&arguments.output);
    let disk = disk.context("cannot create a folder for data directories")?;
    let testbed = Testbed {
        binary,
        folder: folder.path(),
        disk: disk.path(),
        redis: &arguments.redis,
        valkey: &arguments.valkey,
    };
    let mut results = Results::default();
    let commands = measure_rows(arguments, &testbed, effort, &mut results).await;
    measure_figures(arguments, &testbed, &mut results).await;
    let effort_of_turns = clients::Effort {
        before: arguments.before.as_deref(),
        released: arguments.released.as_deref(),
        repetitions: arguments.repetitions(),
        duration: effort.duration,
    };
    let is_wanted = |name: &str| arguments.wants("transactions") || arguments.wants(name);
    transactions::measure(&testbed, &effort_of_turns, is_wanted, &mut results).await;
    let is_wanted = |name: &str| arguments.wants("common") || arguments.wants(name);
    common_commands::measure(&testbed, &effort_of_turns, is_wanted, &mut results).await;
    let ratios = goals::judge(&results);
    render::Document {
        machine,
        commands,
        command: arguments.shown(),
        repetitions: arguments.repetitions(),
        effort,
        results: &results,
        ratios: &ratios,
    }
    .write(&arguments.output)?;
    print_ratios(&ratios, &arguments.output);
    Ok(())
}

/// A folder for logs and data, in memory if possible. Dropping the result removes the folder, so drop all systems that
/// use the folder first.
fn temporary_folder() -> Result<TempDir> {
    let shared_memory = Path::new("/dev/shm");
    let mut folder = tempfile::Builder::new();
    folder.prefix("shard-cache-bench-load-");
    let created = if shared_memory.is_dir() {
        folder.tempdir_in(shared_memory)
    } else {
        folder.tempdir()
    };
    created.context("cannot create a temporary folder")
}

/// Measures the selected rows. Returns the commands that started their systems, by system.
async fn measure_rows(
    arguments: &Measure,
    testbed: &Testbed<'_>,
    effort: RunSize,
    results: &mut Results,
) -> BTreeMap<&'static str, String> {
    let is_wanted = |row: &Row| {
        arguments.wants(&row.id()) || row.command.is_some() && arguments.wants("commands")
    };
    let (command_rows, others): (Vec<Row>, Vec<Row>) = ROWS
        .into_iter()
        .filter(is_wanted)
        .partition(|row| row.command.is_some());
    let (open_loops, closed_loops): (Vec<Row>, Vec<Row>) =
        others.into_iter().partition(|row| row.rate.is_some());
    let mut systems = start(testbed, &closed_loops, effort, results).await;
    let mut filled_as_redis = BTreeMap::new();
    for repetition in 0..arguments.repetitions() {
        for row in &closed_loops {
            if let Some(system) = systems.get(&row.system) {
                // Values written over gRPC have an expiry, and those written over the Redis protocol have none. If the
                // previous row of this system used the other protocol, the first overwrite of each key adds or removes
                // an expiry, which costs extra time. To exclude this cost, write all keys before the measurement. Rows
                // with reads always write all keys first.
                let before = filled_as_redis.insert(row.system, row.as_redis);
                if !row.reads
                    && before.is_some_and(|before| before != row.as_redis)
                    && let Err(error) = fill(row, system, effort).await
                {
                    eprintln!("cannot write all keys to {}: {error:#}", row.system.text());
                }
                measure_row(row, repetition, system, effort, results).await;
            }
        }
        if let Some(system) = systems.get(&Name::Cluster)
            && arguments.wants("wrk")
        {
            wrk(system, effort, results).await;
        }
    }
    let mut commands = commands_of(&systems);
    systems.clear();
    // The measurement of a Redis command other than GET and SET first deletes all keys, including those that rows with
    // reads need. The rows with such commands therefore run on newly started systems.
    commands.extend(measure_group(arguments, testbed, &command_rows, effort, results).await);
    // Rows with a fixed rate measure latency, so no other system may run beside them.
    for row in &open_loops {
        commands.extend(measure_group(arguments, testbed, &[*row], effort, results).await);
    }
    commands
}

/// Starts the systems of these rows, and measures the rows in turn in each repetition. Returns the commands that
/// started the systems, by system.
async fn measure_group(
    arguments: &Measure,
    testbed: &Testbed<'_>,
    rows: &[Row],
    effort: RunSize,
    results: &mut Results,
) -> BTreeMap<&'static str, String> {
    let systems = start(testbed, rows, effort, results).await;
    for repetition in 0..arguments.repetitions() {
        for row in rows {
            if let Some(system) = systems.get(&row.system) {
                measure_row(row, repetition, system, effort, results).await;
            }
        }
    }
    commands_of(&systems)
}

/// Runs those of the measurements `memory`, `disturbed`, `lookup` and `observed` that `--only` selects.
async fn measure_figures(arguments: &Measure, testbed: &Testbed<'_>, results: &mut Results) {
    let is_wanted = |name: &str| {
        let is_wanted = arguments.wants(name);
        if is_wanted {
            eprintln!("{name}");
        }
        is_wanted
    };
    let quick = arguments.quick;
    // `make bench-memory` has the full measurement, so a run without `--only` omits this one.
    if !arguments.only.is_empty() && is_wanted("memory") {
        let share = scripts::churn(&testbed.binary, if quick { 1 } else { 15 }).await;
        results.note(goals::CHURN, share);
    }
    if is_wanted("disturbed") {
        let time = Duration::from_secs(if quick { 2 } else { 10 });
        disturbed::measure(testbed, time, results).await;
    }
    if is_wanted("lookup") {
        results.note(goals::LOOKUP, Ok(lookup::measure()));
    }
    if is_wanted("observed") {
        let ratio = scripts::observed(&testbed.binary, if quick { 2 } else { 12 }).await;
        results.note(goals::OBSERVED, ratio);
    }
}

/// The commands that started the systems, by system.
fn commands_of(systems: &BTreeMap<Name, System>) -> BTreeMap<&'static str, String> {
    let commands = systems.iter();
    commands
        .map(|(name, system)| (name.text(), system.command.clone()))
        .collect()
}

/// Starts the systems of the rows, and writes all keys to them. If a system cannot start, records the reason for its
/// rows.
async fn start(
    testbed: &Testbed<'_>,
    wanted: &[Row],
    effort: RunSize,
    results: &mut Results,
) -> BTreeMap<Name, System> {
    let mut systems = BTreeMap::new();
    let names: BTreeSet<Name> = wanted.iter().map(|row| row.system).collect();
    for name in names {
        let rows: Vec<&Row> = wanted.iter().filter(|row| row.system == name).collect();
        eprintln!("starting {}", name.text());
        let started = match name.program(testbed.redis) {
            Some(program) if !is_installed(program) => Err(anyhow!("{program} is not installed")),
            Some(_) | None => testbed.start(name).await,
        };
        let filled = match started {
            Ok(system) => fill(rows[0], &system, effort).await.map(|()| system),
            Err(error) => Err(error),
        };
        match filled {
            Ok(system) => {
                systems.insert(name, system);
            }
            Err(error) => {
                let reason = format!("{error:#}").replace(['\n', '|'], " ");
                eprintln!("{} is not measured: {reason}", name.text());
                for row in rows {
                    results.missing.insert(row.id(), reason.clone());
                }
            }
        }
    }
    systems
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    Path::new(program).is_file()
        || std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

fn plan_of(row: &Row, system: &System, effort: RunSize) -> Plan {
    let hashes = row.command == Some(RedisCommand::HashSet);
    Plan {
        system: match system.protocol {
            Protocol::Redis { replicas, .. } => Protocol::Redis { replicas, hashes },
            _ if row.as_redis => Protocol::Redis {
                replicas: 0,
                hashes,
            },
            protocol => protocol,
        },
        endpoints: system.endpoints.clone(),
        pids: system.pids(),
        ..row.plan(effort)
    }
}

/// Writes all keys. Retries until the system is up.
async fn fill(row: &Row, system: &System, effort: RunSize) -> Result<()> {
    let plan = Plan {
        mix: Mix::Set,
        load: true,
        duration: Duration::from_millis(10),
        warm_up: Duration::ZERO,
        connections: 6,
        in_flight: Some(64),
        load_loop: shard_cache_bench::LoadLoop::Closed,
        ..plan_of(row, system, effort)
    };
    until("all keys are written", START_TIMEOUT, async || {
        let report = shard_cache_bench::run(&plan, &mut |_| {}, std::future::pending).await;
        match report.map_err(|error| error.to_string())? {
            report if report.all.ok > 0 => Ok(()),
            report => Err(format!("no write succeeded: {:?}", report.failures)),
        }
    })
    .await
}

/// Measures a row once. The caller must set `machine_us` in the result: the duration of a fixed computation, which
/// shows how fast the machine was.
async fn measure_once(row: &Row, system: &System, effort: RunSize) -> Result<Sample> {
    if row.command.is_some() {
        redis_benchmark::delete_all_keys(system).await?;
    }
    if let Some(RedisCommand::RedisBenchmark(words)) = row.command {
        return redis_benchmark::measure(row, words, system, effort.duration).await;
    }
    if row.command == Some(RedisCommand::Publish) {
        return redis_benchmark::measure_publish(row, system, effort.duration).await;
    }
    let plan = plan_of(row, system, effort);
    let report = shard_cache_bench::run(&plan, &mut |_| {}, std::future::pending).await?;
    Ok(Sample::new(&report))
}

async fn measure_row(
    row: &Row,
    repetition: usize,
    system: &System,
    effort: RunSize,
    results: &mut Results,
) {
    let before = machine::load_loop();
    let measured = measure_once(row, system, effort).await;
    let machine_us = f64::midpoint(before, machine::load_loop());
    let (id, number) = (row.id(), repetition + 1);
    let sample = match measured {
        Ok(sample) => {
            let sample = Sample {
                machine_us,
                ..sample
            };
            let errors = match sample.error_ratio {
                0.0 => String::new(),
                ratio => format!("  {:.3} % errors", ratio * 100.0),
            };
            eprintln!(
                "{number} {id:<28} {:>9.0}/s  p50 {:>7.0} µs  p99 {:>7.0} µs  CPU {:>6.1} µs, client {:>5.1} µs{errors}",
                sample.throughput,
                sample.p50_us,
                sample.p99_us,
                sample.server_us_per_op,
                sample.client_us_per_op,
            );
            Some(sample)
        }
        Err(error) => {
            let reason = format!("{error:#}").replace(['\n', '|'], " ");
            eprintln!("{number} {id:<28} {reason}");
            results.missing.insert(id.clone(), reason);
            None
        }
    };
    results.add(&id, repetition, sample);
}

/// Measures GET over HTTP with the independent load generator `wrk`, if it is installed.
async fn wrk(system: &System, effort: RunSize, results: &mut Results) {
    let Some(http) = system.http.first() else {
        return;
    };
    if !is_installed("wrk") {
        results.note(goals::WRK, Err(anyhow!("wrk is not installed")));
        return;
    }
    let seconds = effort.duration.as_secs().max(1);
    let url = format!("http://{http}/v1/keys/bench-00000000000000000000000000");
    let output = tokio::process::Command::new("wrk")
        .args(["-t1", "-c64", &format!("-d{seconds}s"), &url])
        .kill_on_drop(true)
        .output()
        .await;
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let text = text.ok().filter(|text| !text.contains("Non-2xx"));
    let rate = text.and_then(|text| {
        let mut lines = text.lines();
        let rate = lines.find_map(|line| line.trim().strip_prefix("Requests/sec:"))?;
        rate.trim().parse().ok()
    });
    match rate {
        // Keeps the highest rate of all repetitions. No ratio uses this result.
        Some(rate) => {
            let best = results.single.entry(goals::WRK).or_insert(rate);
            *best = best.max(rate);
        }
        None => results.note(goals::WRK, Err(anyhow!("wrk printed no request rate"))),
    }
}

fn print_ratios(ratios: &[goals::Outcome], folder: &Path) {
    for one in ratios.iter().filter(|one| one.is_selected()) {
        let value = match (one.value, &one.missing) {
            (Some(value), _) => format!("{value:.2}"),
            (None, reason) => format!("not measured ({})", reason.as_deref().unwrap_or_default()),
        };
        let verdict = match one.met {
            Some(true) => "met",
            Some(false) => "NOT MET",
            None => "",
        };
        let goal = one.goal.as_deref().unwrap_or("-");
        println!("{:<66} {value:>8}  {goal:<8} {verdict}", one.name);
    }
    println!("written: {}", folder.join("RESULTS.md").display());
}
