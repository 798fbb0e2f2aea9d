//! A run as a YAML file: cluster, network, load, faults and the invariants to check. [`Scenario`] defines the top-level
//! keys of the file. All keys are optional, except `at` and `kind` of a fault. Their defaults are in the `Default`
//! implementations of [`Topology`], [`Network`] and [`Load`], and in the comments of [`Fault`]. `sim/scenarios` has
//! examples.
//!
//! - `read`: reads a file, and reports errors with line and column
//! - `check`: checks the range of each value, and conditions that involve several values

mod check;
mod read;

use std::{collections::BTreeSet, fmt, time::Duration};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Visitor},
};

pub use self::read::read_file;
use crate::{
    fault::Fault,
    history::{Floors, Invariant},
    options::{Load, Network, Options, ScenarioOptions, Topology},
    plan,
    report::Summary,
};

/// Default duration in minutes.
const MINUTES: u64 = 5;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scenario {
    /// Seed of all random choices, such as the clients' requests. It determines everything that the file does not
    /// specify.
    pub seed: u64,
    /// How long clients send requests and faults happen, in simulated minutes. At most one day. 5 minutes if neither
    /// `minutes` nor `seconds` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minutes: Option<u64>,
    /// The same duration in seconds. Set either `minutes` or `seconds`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    pub topology: Topology,
    pub network: Network,
    pub load: Load,
    pub faults: Vec<Fault>,
    /// Whether the run judges G13. Each fault then waits until the cluster has recovered from the previous one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub one_fault: bool,
    /// The invariants to check: `all`, or a list of names.
    pub promises: CheckedInvariants,
    /// Minimum counts for a verdict, such as the number of operations. If a run stays below one of them, its verdict is
    /// `vacuous`. If this key is absent, the minimums are computed from `load.rate` and the duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub floors: Option<Floors>,
    /// The expected verdict: `kept` (no invariant was violated), `violated`, or `vacuous` (no violation, but the run
    /// stayed below `floors`).
    ///
    /// If the actual verdict differs, the command `scenario` prints a message. The exit code of the command depends
    /// only on the actual verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<Summary>,
    /// Hash of all events of an earlier run of this scenario. `replay` fails if its run has another hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
}

impl Scenario {
    /// How long clients send requests and faults happen.
    pub fn seconds(&self) -> u64 {
        let minutes = self.minutes.unwrap_or(MINUTES);
        self.seconds.unwrap_or(minutes.saturating_mul(60))
    }

    /// The options of a run. `replay` is the command that repeats it.
    pub fn options(&self, replay: String) -> Options {
        Options {
            seed: self.seed,
            duration: Duration::from_secs(self.seconds()),
            topology: self.topology.clone(),
            network: self.network.clone(),
            load: self.load.clone(),
            losses: 1,
            succession: None,
            has_turnover: false,
            has_one_fault: self.one_fault,
            incident: None,
            faults: self.faults.iter().map(|fault| fault.kind).collect(),
            calm: Duration::ZERO,
            plant: None,
            given: Some(ScenarioOptions {
                plan: self.faults.clone(),
                invariants: self.promises.0.clone(),
                floors: self.floors,
                replay,
            }),
        }
    }

    /// The scenario that repeats a run.
    ///
    /// It contains every value that the seed or the defaults determined. It cannot express the options `has_turnover`
    /// (owners change in the middle of updates) and `plant` (a deliberate bug), so it does not repeat runs that use
    /// them.
    pub fn of(options: &Options) -> Self {
        let (given, topology) = (options.given.as_ref(), &options.topology);
        Self {
            seed: options.seed,
            minutes: None,
            seconds: Some(options.duration.as_secs()),
            topology: Topology {
                first_nodes: Some(options.first_nodes()),
                read_quorum: Some(topology.read_quorum()),
                write_quorum: Some(topology.write_quorum()),
                min_members: Some(options.min_members()),
                seeds: Some(topology.seeds()),
                ..topology.clone()
            },
            network: options.network.clone(),
            load: Load {
                huge_value_bytes: Some(options.load.huge_value_bytes()),
                ..options.load.clone()
            },
            faults: plan::of(options),
            one_fault: options.has_one_fault,
            promises: CheckedInvariants(given.and_then(|given| given.invariants.clone())),
            floors: given.and_then(|given| given.floors),
            expect: None,
            trace: None,
        }
    }
}

/// The invariants to check. `None` for all.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct CheckedInvariants(pub Option<BTreeSet<Invariant>>);

impl Serialize for CheckedInvariants {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            None => serializer.serialize_str(ALL),
            Some(invariants) => invariants.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for CheckedInvariants {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(InvariantsVisitor)
    }
}

const ALL: &str = "all";

struct InvariantsVisitor;

impl<'de> Visitor<'de> for InvariantsVisitor {
    type Value = CheckedInvariants;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("all or a list of invariants")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<CheckedInvariants, E> {
        match text {
            ALL => Ok(CheckedInvariants(None)),
            other => Err(E::unknown_variant(other, &[ALL, "a list of invariants"])),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<CheckedInvariants, A::Error> {
        let mut only = BTreeSet::new();
        while let Some(invariant) = list.next_element()? {
            only.insert(invariant);
        }
        Ok(CheckedInvariants(Some(only)))
    }
}
