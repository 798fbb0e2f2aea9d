//! The parts of a *history* (the record of all requests and events of a run) that reports need.
//!
//! [`shard_cache_checker::history`] defines the format, and [`shard_cache_checker::check`] judges the history.
//!
//! This tool assumes that the nodes use the consistency level QUORUM by default, and never reply with fewer owners than
//! a quorum (degraded service). Its faults normally erase the memory of only one node at a time, which must not lose
//! data. Recorded crashes of several nodes could make the checker excuse a lost write, so the tool records no
//! [`Event::Crash`] for these faults. It records this event only for a fault that kills all nodes on purpose, and then
//! once for each node.
//!
//! Times are microseconds since the start of the run, on one monotonic clock. An operation is one attempt of a request.
//! A retry is another operation.

use std::collections::{BTreeSet, HashMap};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
pub(crate) use shard_cache_checker::history::{
    Acquisition, Counter, CounterRead, Event, GuardedWrite, Operation, Outcome, Purpose, Updates,
    ValueId,
};
use shard_cache_checker::history::{Clocks, Cluster, Header, History as Recorded};

use crate::increments::Increments;

/// Text that precedes the name of the run in `Header::replay`.
const RUN_OF: &str = "chaos run ";

/// The history header for a run on the nodes with these client addresses. It declares three owners per key and quorums
/// of two. `run` is the name of the run, which is the prefix of every key.
pub(crate) fn header(run: &str, nodes: Vec<String>) -> Header {
    Header {
        replay: Some(format!("{RUN_OF}{run}")),
        cluster: Cluster {
            nodes,
            ..Cluster::default()
        },
        clocks: Clocks {
            // Times are truncated to microseconds.
            uncertainty_ns: 1_000,
            ..Clocks::default()
        },
        ..Header::default()
    }
}

/// Identifies a value by its hash (FNV-1a). The checker only compares these hashes, so it need not know the function.
pub(crate) fn value_id(value: &str) -> ValueId {
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    ValueId(value.bytes().fold(0xcbf2_9ce4_8422_2325, mix))
}

/// Notes in a history that only this tool reads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Note {
    /// A fault changed its state.
    Fault(FaultMark),
    /// A node's view of the cluster changed.
    View(View),
    /// A client of the hot keys has ended.
    Increments(Increments),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct FaultMark {
    /// Name of the fault, unique within a run.
    pub(crate) fault: String,
    pub(crate) state: FaultState,
    pub(crate) at_us: u64,
}

/// States of a fault, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FaultState {
    /// The tool has started to inject the fault, for example by running the fault's shell command.
    Begun,
    /// The fault is in effect.
    On,
    /// The fault was reverted.
    Off,
    /// The nodes agree on members and ring again, and have no pending hints.
    Settled,
    /// The nodes did not settle within the time limit.
    Unsettled,
    /// The fault's command needs a tool or a privilege that is missing.
    Skipped,
    Failed,
}

/// A node's view of the cluster, from `/health`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct View {
    /// When the tool first saw this view.
    pub(crate) at_us: u64,
    pub(crate) node: usize,
    /// Number of members that the node sees alive, including itself. `None` if the node does not respond.
    pub(crate) alive: Option<usize>,
    /// Hash of the node's ring.
    pub(crate) ring: String,
    /// The node's status, such as `ok`.
    pub(crate) status: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct History {
    pub(crate) recorded: Recorded,
    /// The state changes of all faults, sorted by time.
    pub(crate) marks: Vec<FaultMark>,
    /// Indexes of the nodes that have left permanently.
    pub(crate) left: BTreeSet<usize>,
    /// Changes of the nodes' views.
    pub(crate) views: Vec<View>,
    /// The results of each client of the hot keys.
    pub(crate) increments: Vec<Increments>,
    /// The values that reads returned. Empty if the history was read from a file, which contains only their hashes.
    pub(crate) values: HashMap<ValueId, String>,
}

impl History {
    /// Finds the faults and the nodes' views in a recorded history.
    ///
    /// # Errors
    /// A note is not from this tool.
    pub(crate) fn new(recorded: Recorded) -> anyhow::Result<Self> {
        let mut history = Self::default();
        for note in &recorded.notes {
            match Note::deserialize(note).with_context(|| format!("unknown note {note}"))? {
                Note::Fault(mark) => history.marks.push(mark),
                Note::View(view) => history.views.push(view),
                Note::Increments(results) => history.increments.push(results),
            }
        }
        for mark in &recorded.marks {
            let (state, fault) = match &mark.event {
                Event::FaultBegin { fault, .. } => (FaultState::On, &**fault),
                Event::FaultEnd { fault } => (FaultState::Off, &**fault),
                // The event does not name its fault. The loop below takes the name from the preceding `FaultMark`.
                Event::Settled => (FaultState::Settled, ""),
                Event::Unsettled { fault } => (FaultState::Unsettled, &**fault),
                Event::Join { node } => {
                    history.left.remove(&(*node as usize));
                    continue;
                }
                Event::Leave { node } => {
                    history.left.insert(*node as usize);
                    continue;
                }
                _ => continue,
            };
            history.marks.push(FaultMark {
                fault: fault.to_owned(),
                state,
                at_us: mark.at_ns / 1_000,
            });
        }
        history.marks.sort_by_key(|mark| mark.at_us);
        let mut last = String::new();
        for mark in &mut history.marks {
            if mark.state == FaultState::Settled {
                mark.fault.clone_from(&last);
            }
            last.clone_from(&mark.fault);
        }
        Ok(Self {
            recorded,
            ..history
        })
    }

    /// Client addresses. Other records refer to a node by its index in this list.
    pub(crate) fn nodes(&self) -> &[String] {
        &self.recorded.header.cluster.nodes
    }

    pub(crate) fn run(&self) -> &str {
        let replay = self.recorded.header.replay.as_deref().unwrap_or_default();
        replay.strip_prefix(RUN_OF).unwrap_or(replay)
    }

    /// The requests of the writers that run throughout the faults. Excludes the extra requests with which a scenario
    /// tests particular slots or nodes (`Purpose::Probe`), and the final reads of all keys.
    pub(crate) fn load(&self) -> impl Iterator<Item = &Operation> {
        let all = self.recorded.operations.iter();
        all.filter(|operation| operation.purpose == Some(Purpose::Load))
    }
}

#[cfg(test)]
#[path = "history_tests.rs"]
pub(crate) mod tests;
