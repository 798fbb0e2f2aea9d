//! `sweep --seeds N`: executes one simulated run for each of N random seeds, on several threads, and prints the
//! progress.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use clap::Args;
use serde::{Serialize, Serializer};

use super::{
    check::Exit,
    cpu_time::{elapsed, speed},
    judged::{JudgedRun, RunReport},
    report_file::ReportArguments,
    run::RunParameters,
};
use crate::{
    fault::FaultKind,
    history::{Event, History},
    masking::Cause,
    paths,
    report::Summary,
    run,
};

/// Time between two progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A run is vacuous if too little happened for a verdict, for example because faults left no quorum for most of the
/// time. A sweep tolerates one vacuous run for every this many seeds.
const SEEDS_PER_VACUOUS: u64 = 200;

/// Arguments of `sweep`.
#[derive(Args, Clone, Debug)]
pub struct SweepArguments {
    /// Number of seeds.
    #[arg(long)]
    pub seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    pub first: u64,
    /// Number of concurrent runs, one thread each.
    #[arg(long, default_value_t = 1)]
    pub jobs: usize,
    /// Run every Nth seed twice, and fail if the two runs have different events. 0 turns this off.
    #[arg(long, default_value_t = 10)]
    pub twice_every: u64,
    /// Continue after a failure.
    #[arg(long)]
    pub keep_going: bool,
    /// Fail with exit code 8 if nodes took one of five rare code paths fewer than 100 times, summed over all runs.
    #[arg(long)]
    pub gate: bool,
    #[command(flatten)]
    pub parameters: RunParameters,
    #[command(flatten)]
    pub report: ReportArguments,
}

impl SweepArguments {
    const fn vacuous_max(&self) -> usize {
        (self.seeds / SEEDS_PER_VACUOUS) as usize
    }
}

/// Totals of all runs.
#[derive(Default, Serialize)]
struct SweepTotals {
    runs: u64,
    /// Seeds of the runs that failed.
    failed: Vec<u64>,
    vacuous: Vec<u64>,
    /// Seeds that were run twice and had different traces (hashes of all events).
    unrepeatable: Vec<u64>,
    /// Seeds of the failed runs, by violated invariant or `liveness`.
    violated: BTreeMap<String, BTreeSet<u64>>,
    /// The violations of G13, by kind of fault, command and error.
    causes: BTreeMap<String, Cause>,
    operations: u64,
    during_faults: u64,
    faults: u64,
    /// Number of faults by kind.
    kinds: BTreeMap<String, u64>,
    #[serde(rename = "simulated_seconds", serialize_with = "seconds")]
    simulated: Duration,
    #[serde(rename = "took_seconds", serialize_with = "seconds")]
    took: Duration,
    /// Processor time of the runs, excluding the time to check their histories.
    #[serde(skip)]
    busy: Duration,
    #[serde(rename = "rare_paths")]
    paths: BTreeMap<&'static str, u64>,
    /// Full reports of the runs that failed, were vacuous or had different traces.
    bad: Vec<RunReport>,
    /// Time of the last progress message.
    #[serde(skip)]
    last_progress: Option<Duration>,
}

/// Runs `try_one` for the seeds on several threads. After it has returned false once, no further seed starts.
pub fn each(seeds: Range<u64>, jobs: usize, try_one: impl Fn(u64) -> bool + Sync) {
    let (next, end) = (AtomicU64::new(seeds.start), AtomicU64::new(seeds.end));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= end.load(Ordering::Relaxed) {
                return;
            }
            if !try_one(seed) {
                end.fetch_min(seed, Ordering::Relaxed);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(work);
        }
    });
}

/// Runs the command. `Ok` contains the exit code for the verdict, and `Err` the exit code for a report that cannot be
/// written.
pub fn run(arguments: &SweepArguments) -> Result<Exit, Exit> {
    let started = elapsed();
    let sum = Mutex::new(SweepTotals::default());
    let seeds = arguments.first..arguments.first + arguments.seeds;
    each(seeds, arguments.jobs, |seed| {
        one(arguments, seed, started, &sum) || arguments.keep_going
    });
    let mut sum = sum.into_inner().unwrap_or_else(PoisonError::into_inner);
    sum.sort();
    sum.took = elapsed() - started;
    let text = sum.text(arguments);
    print!("{text}");
    let report = sum.report(arguments);
    let written = arguments.report.write(&report, &text);
    written.map_err(|error| Exit::failed(format_args!("cannot write the report: {error}")))?;
    Ok(match report.verdict {
        Summary::Kept if arguments.gate => gate(&sum.paths),
        verdict => verdict.into(),
    })
}

/// Checks that nodes took each code path in `paths::GATED` at least `paths::FLOOR` times. Prints the paths with lower
/// counts.
fn gate(taken: &BTreeMap<&'static str, u64>) -> Exit {
    let too_rare = paths::too_rare(taken);
    for (name, count) in &too_rare {
        println!(
            "gate: nodes took the rare path `{name}` {count} times, fewer than {}",
            paths::FLOOR
        );
    }
    if too_rare.is_empty() {
        Exit::Kept
    } else {
        Exit::Untaken
    }
}

/// Runs one seed. Returns whether the sweep may continue.
fn one(arguments: &SweepArguments, seed: u64, started: Duration, sum: &Mutex<SweepTotals>) -> bool {
    let judged = JudgedRun::run(arguments.parameters.options(seed), false);
    let again = arguments.twice_every > 0 && seed.is_multiple_of(arguments.twice_every);
    let is_repeatable = !again || run::run(&judged.options, false).trace == judged.outcome.trace;
    let exit = judged.exit();
    let is_good = exit == Exit::Kept && is_repeatable;
    if !is_good {
        println!("\nseed {seed}: {}\n{judged}", judged.options);
        if !is_repeatable {
            println!("seed {seed}: two runs have different traces");
        }
    }
    let mut sum = sum.lock().unwrap_or_else(PoisonError::into_inner);
    sum.add(seed, judged, is_repeatable);
    let time = elapsed();
    if sum
        .last_progress
        .is_none_or(|last| time - last >= PROGRESS_INTERVAL)
    {
        sum.last_progress = Some(time);
        let (runs, all, failed) = (sum.runs, arguments.seeds, sum.failed.len());
        let per_second = runs as f64 / (time - started).as_secs_f64().max(0.001);
        eprintln!("{runs} of {all} seeds, {per_second:.1} per second, {failed} failed");
    }
    let is_excused = exit == Exit::Vacuous && sum.vacuous.len() <= arguments.vacuous_max();
    is_good || (is_excused && is_repeatable)
}

/// The kind of each fault in a history.
fn kinds_of(history: &History) -> impl Iterator<Item = &str> {
    history.marks.iter().filter_map(|mark| match &mark.event {
        // A fault's name consists of its kind and its index in the run's list of faults, as in `kill-3`. In an
        // incident, a colon and the node follow the kind.
        Event::FaultBegin { fault, .. } => {
            Some(fault.split_once(':').or(fault.rsplit_once('-'))?.0)
        }
        _ => None,
    })
}

fn seconds<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(duration.as_secs_f64())
}

/// The result of a sweep as JSON.
#[derive(Serialize)]
struct SweepReport<'a> {
    verdict: Summary,
    replay: String,
    first: u64,
    seeds: u64,
    #[serde(flatten)]
    sum: &'a SweepTotals,
}

impl SweepTotals {
    fn add(&mut self, seed: u64, judged: JudgedRun, is_repeatable: bool) {
        self.runs += 1;
        match judged.exit() {
            Exit::Kept => {}
            Exit::Vacuous => self.vacuous.push(seed),
            Exit::Violated | Exit::Failed | Exit::Unreadable | Exit::Untaken => {
                self.failed.push(seed);
            }
        }
        if !is_repeatable {
            self.unrepeatable.push(seed);
        }
        if judged.exit() != Exit::Kept || !is_repeatable {
            self.bad.push(judged.to_report());
        }
        let violated = judged.report.violated.keys().map(ToString::to_string);
        let liveness = judged
            .outcome
            .failures
            .first()
            .map(|_| "liveness".to_owned());
        for name in violated.chain(liveness) {
            self.violated.entry(name).or_default().insert(seed);
        }
        for (name, Cause { count, first }) in judged.outcome.causes {
            let first = format!("seed {seed}: {first}");
            self.causes
                .entry(name)
                .or_insert(Cause { count: 0, first })
                .count += count;
        }
        let counts = &judged.report.counts;
        self.operations += counts.operations;
        self.during_faults += counts.during_faults;
        self.faults += counts.faults;
        self.simulated += judged.outcome.simulated;
        self.busy += judged.busy;
        for kind in kinds_of(&judged.outcome.history) {
            *self.kinds.entry(kind.to_owned()).or_default() += 1;
        }
        for (name, count) in judged.outcome.paths {
            *self.paths.entry(name).or_default() += count;
        }
    }

    /// Sorts the runs by seed, because the threads finish in any order.
    fn sort(&mut self) {
        self.failed.sort_unstable();
        self.vacuous.sort_unstable();
        self.unrepeatable.sort_unstable();
        self.bad.sort_by_key(|run| run.options.seed);
    }

    fn report(&self, arguments: &SweepArguments) -> SweepReport<'_> {
        let verdict = if !self.failed.is_empty() || !self.unrepeatable.is_empty() {
            Summary::Violated
        } else if self.vacuous.len() <= arguments.vacuous_max() {
            Summary::Kept
        } else {
            Summary::Vacuous
        };
        SweepReport {
            verdict,
            replay: replay(arguments),
            first: arguments.first,
            seeds: arguments.seeds,
            sum: self,
        }
    }

    fn text(&self, arguments: &SweepArguments) -> String {
        let took = self.took;
        let hours = self.simulated.as_secs_f64() / 3600.0;
        let speed = speed(self.simulated, self.busy);
        let mut words = format!(
            "{} seeds from {}: {} failed {:?}, {} vacuous {:?}, {} unrepeatable {:?}\n",
            self.runs,
            arguments.first,
            self.failed.len(),
            self.failed,
            self.vacuous.len(),
            self.vacuous,
            self.unrepeatable.len(),
            self.unrepeatable
        );
        words.push_str(&format!(
            "{} operations, {} of them during {} faults\n",
            self.operations, self.during_faults, self.faults
        ));
        let kinds = self.kinds.iter();
        let kinds: Vec<_> = kinds
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        words.push_str(&format!("faults: {}\n", kinds.join(", ")));
        words.push_str(&format!(
            "{hours:.2} simulated hours in {took:.1?}, {:.2} seeds per second; {:.1?} of processor time, {speed:.0}x real \
             time per core\n",
            self.runs as f64 / took.as_secs_f64().max(0.001),
            self.busy
        ));
        for (name, count) in &self.paths {
            words.push_str(&format!("  {name}: {count}\n"));
        }
        for cause in self.causes.values() {
            words.push_str(&format!("{cause}\n"));
        }
        for (name, seeds) in &self.violated {
            words.push_str(&format!("{name}: seeds {seeds:?}\n"));
        }
        for replay in self.bad.iter().filter_map(|run| run.report.replay.as_ref()) {
            words.push_str(&format!("replay: {replay}\n"));
        }
        words
    }
}

/// The command that repeats the sweep.
fn replay(arguments: &SweepArguments) -> String {
    let (seeds, first, parameters) = (arguments.seeds, arguments.first, &arguments.parameters);
    let mut command = format!("shard-cache-sim sweep --seeds {seeds} --first {first}");
    command.push_str(&match parameters.incidents.as_deref() {
        None => format!(" --seconds {}", parameters.seconds()),
        Some([]) => " --incidents".to_owned(),
        Some(kinds) => {
            let names = Vec::from_iter(kinds.iter().map(ToString::to_string));
            format!(" --incidents={}", names.join(","))
        }
    });
    let flags = [
        (parameters.disks, " --disks"),
        (parameters.blackouts, " --blackouts"),
        (parameters.scarce, " --scarce"),
        (parameters.replica_sets, " --replica-sets"),
        (parameters.local_reads, " --local-reads"),
        (parameters.one_fault, " --one-fault"),
    ];
    command.extend(
        flags
            .into_iter()
            .filter_map(|(is_set, flag)| is_set.then_some(flag)),
    );
    if let Some(only) = &parameters.faults {
        let names: Vec<_> = only.iter().map(FaultKind::to_string).collect();
        command.push_str(&format!(" --faults {}", names.join(",")));
    }
    command
}
