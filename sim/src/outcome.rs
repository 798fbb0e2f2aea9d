//! The result of a run, and the command that repeats it.

use std::{collections::BTreeMap, time::Duration};

use crate::{fault::FaultKind, history::History, masking::Cause, options::Options};

#[derive(Clone, Debug)]
pub struct Outcome {
    /// Hash of all events.
    pub trace: u64,
    pub events: u64,
    /// Virtual time that passed.
    pub simulated: Duration,
    pub history: History,
    /// How often nodes took each code path that is rare in production. See the module `paths`.
    pub paths: BTreeMap<&'static str, u64>,
    /// Descriptions of the failed liveness checks, such as a cluster that formed no ring or did not recover in time.
    pub failures: Vec<String>,
    /// The violations of G13, by kind of fault, command and error.
    pub causes: BTreeMap<String, Cause>,
}

/// The command that repeats the run.
pub fn replay(options: &Options) -> String {
    if let Some(given) = &options.given {
        return given.replay.clone();
    }
    let (seed, seconds) = (options.seed, options.duration.as_secs());
    let mut command = format!("shard-cache-sim run --seed {seed} --seconds {seconds}");
    let mut drawn = Options::of_seed(seed, options.duration);
    if let Some(incident) = options.incident {
        command = format!("shard-cache-sim run --seed {seed} --incidents={incident}");
        drawn = options.clone();
    } else if options.has_one_fault {
        command.push_str(" --one-fault");
        drawn = Options::with_one_fault(seed, options.duration);
    } else if options.faults.contains(&FaultKind::Blackout) {
        command.push_str(" --blackouts");
        drawn = Options::with_blackouts(seed, options.duration);
    } else if options.topology.log_bytes.is_some() {
        command.push_str(" --disks");
        drawn = Options::with_disks(seed, options.duration);
    }
    if options.topology.tombstone_bytes != drawn.topology.tombstone_bytes {
        command.push_str(" --scarce");
    }
    if options.topology.replica_set_size != drawn.topology.replica_set_size {
        command.push_str(" --replica-sets");
    }
    if options.faults != drawn.faults {
        let faults: Vec<_> = options.faults.iter().map(FaultKind::to_string).collect();
        command.push_str(&format!(" --faults {}", faults.join(",")));
    }
    if let Some(plant) = options.plant {
        command.push_str(&format!(" --plant {plant}"));
    }
    command
}
