//! The histories that a node has collected from the members. Each item has the time of its collection, so that a client
//! can ask for what is new, even if a member delivers old samples late.

use std::collections::{BTreeMap, VecDeque};

use shard_cache_proto::cluster::{Event, NodeHistory, Sample};

use super::{EVENTS_MAX, SAMPLES_MAX, push_bounded, resume_at};

/// Equal events of different observers within this time are the same event.
const SAME_EVENT_MILLIS: u64 = 10_000;

#[derive(Default)]
pub struct ClusterHistory {
    members: BTreeMap<String, MemberHistory>,
    /// Ordered by the time of the event.
    events: VecDeque<MergedEvent>,
    collected_millis: u64,
}

#[derive(Default)]
struct MemberHistory {
    /// The member's last answer, without samples and events.
    latest: NodeHistory,
    samples: VecDeque<(u64, Sample)>,
}

struct MergedEvent {
    collected_millis: u64,
    event: Event,
    observers: Vec<String>,
}

impl ClusterHistory {
    /// The time from which to request a member's history.
    pub fn next_millis(&self, member: &str) -> u64 {
        (self.members.get(member)).map_or(0, |it| it.latest.until_millis)
    }

    /// Adds the answers of one collection. Keeps the samples of members that have not answered, unless `is_member` rejects
    /// their name.
    pub fn add(
        &mut self,
        answers: Vec<NodeHistory>,
        is_member: impl Fn(&str) -> bool,
        now_millis: u64,
    ) {
        self.collected_millis = now_millis.max(self.collected_millis + 1);
        self.members.retain(|name, _| is_member(name));
        let mut events = Vec::new();
        for mut answer in answers {
            let member = self.members.entry(answer.node.clone()).or_default();
            for sample in std::mem::take(&mut answer.samples) {
                let sample = (self.collected_millis, sample);
                push_bounded(&mut member.samples, sample, SAMPLES_MAX);
            }
            events.append(&mut answer.events);
            member.latest = answer;
        }
        events.sort_by_key(|it| it.at_millis);
        events.into_iter().for_each(|it| self.merge(it));
    }

    fn merge(&mut self, event: Event) {
        let index_of = |millis| (self.events).partition_point(|it| it.event.at_millis <= millis);
        let at = event.at_millis;
        let near = index_of(at.saturating_sub(SAME_EVENT_MILLIS))
            ..index_of(at.saturating_add(SAME_EVENT_MILLIS));
        let index = index_of(at);
        let same = self.events.range_mut(near).find(|it| {
            (&it.event.kind, &it.event.node) == (&event.kind, &event.node)
                && !it.observers.contains(&event.observer)
        });
        if let Some(same) = same {
            return same.observers.push(event.observer);
        }
        let merged = MergedEvent {
            collected_millis: self.collected_millis,
            observers: vec![event.observer.clone()],
            event,
        };
        self.events.insert(index, merged);
        if self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
    }

    /// The time of the last collection.
    pub const fn collected_millis(&self) -> u64 {
        self.collected_millis
    }

    /// The members' histories, with the samples that were collected after a time.
    pub fn nodes_after(&self, millis: u64) -> Vec<NodeHistory> {
        let after = resume_at(millis, self.collected_millis);
        let history = |member: &MemberHistory| {
            let first = member.samples.partition_point(|(at, _)| *at <= after);
            let samples = member.samples.range(first..);
            NodeHistory {
                samples: samples.map(|(_, it)| it.clone()).collect(),
                ..member.latest.clone()
            }
        };
        self.members.values().map(history).collect()
    }

    /// The events that were collected after a time.
    pub fn events_after(&self, millis: u64) -> impl DoubleEndedIterator<Item = &Event> {
        let after = resume_at(millis, self.collected_millis);
        let events = self.events.iter();
        events.filter_map(move |it| (it.collected_millis > after).then_some(&it.event))
    }
}
