//! The recent history of nodes, for the console and `shard-cache top`. No I/O: `node` supplies all values and times.
//!
//! - [`History`]: the samples and events that a node keeps about itself.
//! - `sampler`: turns counters into samples. `events`: turns changes of the node's state into events.
//! - `cluster`: the histories that a node has collected from all members. `summary`: the cluster's state in a sentence.
//! - `problem`: the problems that a node reports about itself. `notes`: risks that are not problems.
//! - `advice`: the next steps of an operator. `nodes`: names nodes in these texts.

mod advice;
mod cluster;
mod events;
mod nodes;
mod notes;
mod problem;
mod sampler;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use shard_cache_proto::cluster::{Event, NodeHistory, Sample};

pub use self::{
    advice::next_steps,
    cluster::ClusterHistory,
    events::{EventDetector, MemberState, Observation},
    notes::notes,
    problem::Problem,
    sampler::Sampler,
    summary::{Situation, summarize},
};

/// The samples of 15 minutes, at one per second. A further sample replaces the oldest.
const SAMPLES_MAX: usize = 900;
/// Maximum number of events. A further event replaces the oldest.
const EVENTS_MAX: usize = 1000;

/// The samples and events of one node, oldest first.
#[derive(Default)]
pub struct History {
    samples: VecDeque<Sample>,
    events: VecDeque<Event>,
}

impl History {
    pub fn add_sample(&mut self, sample: Sample) {
        push_bounded(&mut self.samples, sample, SAMPLES_MAX);
    }

    pub fn add_event(&mut self, event: Event) {
        push_bounded(&mut self.events, event, EVENTS_MAX);
    }

    /// The samples and events from `from_millis` until before `now_millis`. If `from_millis` is in the future, the node's
    /// clock was set back, and the result begins with the oldest item.
    pub fn between(&self, from_millis: u64, now_millis: u64) -> NodeHistory {
        let wanted = resume_at(from_millis, now_millis)..now_millis;
        let (samples, events) = (self.samples.iter(), self.events.iter());
        let samples = samples.filter(|it| wanted.contains(&it.at_millis));
        let events = events.filter(|it| wanted.contains(&it.at_millis));
        NodeHistory {
            samples: samples.cloned().collect(),
            events: events.cloned().collect(),
            until_millis: now_millis,
            ..NodeHistory::default()
        }
    }
}

const fn resume_at(from_millis: u64, now_millis: u64) -> u64 {
    if from_millis > now_millis {
        0
    } else {
        from_millis
    }
}

fn push_bounded<T>(items: &mut VecDeque<T>, item: T, max: usize) {
    if items.len() == max {
        items.pop_front();
    }
    items.push_back(item);
}
