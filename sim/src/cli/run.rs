//! `run --seed N`: runs one seed and prints the verdict.

use std::{fs, io::BufWriter, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

use super::{check::Exit, judged::JudgedRun, report_file::ReportArguments};
use crate::{
    fault::FaultKind, history, incident_kind::Incident, options::Options, plant::PlantedBug,
    world::logs,
};

/// Parses the name of a variant of `T`. For enums with many variants, use it instead of clap's own parser, which would
/// list all names in the help text.
pub fn named<T: ValueEnum>(name: &str) -> Result<T, String> {
    T::from_str(name, false).map_err(|_| {
        let known = T::value_variants().iter();
        let known = known.filter_map(T::to_possible_value);
        let names: Vec<_> = known.map(|it| it.get_name().to_owned()).collect();
        format!("expected one of {}", names.join(", "))
    })
}

/// Options of a run that do not depend on its seed.
#[derive(Args, Clone, Debug)]
pub struct RunParameters {
    /// Simulated minutes during which clients send requests and faults happen.
    #[arg(long, default_value_t = 5)]
    pub minutes: u64,
    /// The same time in seconds, instead of `--minutes`.
    #[arg(long, conflicts_with = "minutes")]
    pub seconds: Option<u64>,
    /// Inject only these kinds of faults. By default, the seed selects the kinds.
    #[arg(long, value_delimiter = ',', value_name = "KIND,...", value_parser = named::<FaultKind>)]
    pub faults: Option<Vec<FaultKind>>,
    /// Give each node a data directory, and add restarts and disk faults.
    #[arg(long)]
    pub disks: bool,
    /// Like `--disks`, and several machines lose power at once.
    #[arg(long, conflicts_with = "disks")]
    pub blackouts: bool,
    /// Give the nodes little room for tombstones and ghosts, and sometimes for values.
    #[arg(long)]
    pub scarce: bool,
    /// Put the nodes into replica sets. Most runs also have `cluster.key_hash: redis`, and clients with local reads.
    #[arg(long)]
    pub replica_sets: bool,
    /// Set `client.quorum.reads: local`.
    #[arg(long)]
    pub local_reads: bool,
    /// Use default settings and one faulty node at a time. Every command at the other nodes must succeed within 1 s.
    #[arg(long, conflicts_with_all = ["disks", "blackouts", "scarce"])]
    pub one_fault: bool,
    /// Take clusters with default settings through an operating incident, and check that they keep their data. By
    /// default, the seed selects the incident.
    #[arg(
        long,
        num_args = 0..,
        require_equals = true,
        value_delimiter = ',',
        value_name = "KIND,...",
        conflicts_with_all = ["minutes", "seconds", "faults", "disks", "blackouts", "scarce", "replica_sets", "local_reads", "one_fault"],
    )]
    pub incidents: Option<Vec<Incident>>,
}

impl RunParameters {
    pub fn seconds(&self) -> u64 {
        self.seconds.unwrap_or(self.minutes * 60)
    }

    pub fn options(&self, seed: u64) -> Options {
        if let Some(kinds) = &self.incidents {
            return Options::with_incident(seed, kinds);
        }
        let of_seed = if self.one_fault {
            Options::with_one_fault
        } else if self.blackouts {
            Options::with_blackouts
        } else if self.disks {
            Options::with_disks
        } else {
            Options::of_seed
        };
        let mut options = of_seed(seed, Duration::from_secs(self.seconds()));
        if self.scarce {
            options = options.scarce();
        }
        if self.replica_sets {
            options = options.with_replica_sets();
        }
        if self.local_reads {
            options = options.with_local_reads();
        }
        if let Some(only) = &self.faults {
            options.faults = only.iter().copied().collect();
        }
        options
    }
}

/// Arguments of `run`.
#[derive(Args, Clone, Debug)]
pub struct RunArguments {
    /// Seed that determines the whole run.
    #[arg(long)]
    pub seed: u64,
    #[command(flatten)]
    pub parameters: RunParameters,
    /// Plant a known bug in every node.
    #[arg(long, value_name = "NAME", value_parser = named::<PlantedBug>)]
    pub plant: Option<PlantedBug>,
    #[command(flatten)]
    pub output_options: OutputOptions,
    #[command(flatten)]
    pub report: ReportArguments,
}

/// Optional output of a run, apart from the verdict.
#[derive(Args, Clone, Debug)]
pub struct OutputOptions {
    /// Print every event.
    #[arg(long)]
    pub trace: bool,
    /// Print the nodes' logs from this level on, such as info or debug. Their times are virtual.
    #[arg(long, value_name = "LEVEL")]
    pub logs: Option<String>,
    /// Write the history to this file, as JSON lines.
    #[arg(long, value_name = "FILE")]
    pub history: Option<PathBuf>,
}

impl OutputOptions {
    /// Executes a run, and prints or writes the requested output.
    ///
    /// # Errors
    /// The exit code for an unknown log level, or for a file that cannot be written. The message has been printed.
    pub fn run(&self, options: Options) -> Result<JudgedRun, Exit> {
        if let Some(level) = &self.logs {
            logs::print(level).map_err(Exit::failed)?;
        }
        let judged = JudgedRun::run(options, self.trace);
        if let Some(file) = &self.history {
            let history = &judged.outcome.history;
            fs::File::create(file)
                .and_then(|file| history::write(BufWriter::new(file), history))
                .map_err(Exit::failed)?;
        }
        Ok(judged)
    }
}

/// Runs the command. An error is the exit code.
pub fn run(arguments: &RunArguments) -> Result<Exit, Exit> {
    let mut options = arguments.parameters.options(arguments.seed);
    options.plant = arguments.plant;
    println!("{options}");
    let judged = arguments.output_options.run(options)?;
    println!("{judged}");
    let report = &arguments.report;
    report
        .write(&judged.to_report(), &judged.text())
        .map_err(|error| Exit::failed(format_args!("cannot write the report: {error}")))?;
    Ok(judged.exit())
}
