//! Records this node's history, and collects those of all members for clients.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use shard_cache_membership::{
    identity::{BootId, NodeId},
    record::Phase,
    view::{Liveness, Member},
};
use shard_cache_proto::cluster as pb;

use super::NodeStatus;
use crate::{
    clock::Monotonic,
    coordinator::explanation::micros,
    history::{
        ClusterHistory, EventDetector, History, MemberState, Observation, Sampler, Situation,
        summarize,
    },
    node::{millis, safety},
    ring::RingMember,
    telemetry::LATENCY_BUCKETS,
};

/// The interval of samples, and the shortest interval of collections.
const INTERVAL: Duration = Duration::from_secs(1);
/// If no client has asked for this long, the node frees the collected histories.
const COLLECTION_KEPT: Duration = Duration::from_secs(60);
/// A node collects the histories of at most this many members, the first by name. Each takes up to 400 KB.
const COLLECTED_MEMBERS_MAX: usize = 64;
/// For this long, the summary mentions lost slots, in milliseconds.
const LOSS_NOTICE_MILLIS: u64 = 15 * 60 * 1000;

pub(in crate::node) struct Histories {
    own: Mutex<(History, EventDetector)>,
    /// Locked during a collection, so that concurrent clients share it.
    collection: tokio::sync::Mutex<Collection>,
}

#[derive(Default)]
struct Collection {
    /// `None` before the first collection.
    began: Option<Monotonic>,
    status: pb::StatusResponse,
    summary: pb::Summary,
    history: ClusterHistory,
}

impl Histories {
    pub(in crate::node) fn new(node: &str) -> Self {
        Self {
            own: Mutex::new((History::default(), EventDetector::new(node))),
            collection: tokio::sync::Mutex::default(),
        }
    }

    fn own(&self) -> MutexGuard<'_, (History, EventDetector)> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeStatus {
    /// Takes a sample at each full second, and records events, as long as the node runs.
    pub(in crate::node) async fn record_history(self: Arc<Self>) {
        let (clock, metrics) = (&self.context.clock, &self.context.metrics);
        let (mut sampler, mut views) = (Sampler::new(self.started), self.membership.view());
        loop {
            // The margin skips a second that the last timer has missed by a few milliseconds.
            let now_millis = clock.wall_millis();
            let next_millis = (now_millis + 100).next_multiple_of(millis(INTERVAL));
            let mut tick = clock.sleep(Duration::from_millis(next_millis - now_millis));
            loop {
                self.record_events();
                tokio::select! {
                    biased;
                    () = &mut tick => break,
                    Ok(()) = views.changed() => {}
                }
            }
            let stats = self.context.store.stats();
            let history = &mut self.histories.own().0;
            history.add_sample(sampler.sample(metrics, &stats, clock.now()));
            if let Ok(mut collection) = self.histories.collection.try_lock()
                && (collection.began).is_some_and(|it| clock.monotonic() > it + COLLECTION_KEPT)
            {
                *collection = Collection::default();
            }
        }
    }

    fn record_events(&self) {
        let (view, metrics) = (self.view(), &self.context.metrics);
        let members = view.members.iter().filter(|it| it.record.is_some());
        let members = members.map(|it| (view.name_of(it.node_id), self.member_state(it)));
        let observation = Observation {
            members: members.collect(),
            problems: self.problems(),
            are_slots_moving: self.slots.are_moving(),
            slots_lost: metrics.slots_lost.get(),
            rejected: metrics.requests_shed.each().map(|(_, it)| it.get()).sum(),
            clock_offset_millis: self.context.clocks.median_ahead_millis(),
            certificate_expiry_millis: Some(millis(self.security.ports.expiry()))
                .filter(|it| *it > 0),
        };
        let (history, detector) = &mut *self.histories.own();
        let events = detector.observe(observation, self.context.clock.wall_millis());
        events.into_iter().for_each(|it| history.add_event(it));
    }

    fn member_state(&self, member: &Member) -> MemberState {
        let record = member
            .record
            .as_deref()
            .filter(|it| it.boot_id == member.boot_id);
        let is_linked = member.node_id == self.context.own || !self.is_unlinked(member.node_id);
        match (member.liveness, record.map(|it| it.phase)) {
            (Liveness::Down, _) if member.has_left() => MemberState::Left,
            (Liveness::Down, _) => MemberState::Down,
            (_, Some(Phase::Leaving)) => MemberState::Leaving,
            (Liveness::Suspect, _) => MemberState::Suspect,
            (Liveness::Alive, None | Some(Phase::Joining)) => MemberState::Joining,
            (Liveness::Alive, Some(Phase::Active)) if is_linked => MemberState::Active,
            (Liveness::Alive, Some(Phase::Active)) => MemberState::Unreachable,
        }
    }

    /// This node's samples and events from a time on, and its present links.
    pub(super) fn own_history(&self, from_millis: u64) -> pb::NodeHistory {
        let (view, clock) = (self.view(), &self.context.clock);
        let peers = self.remembered(&view).filter(|it| it.node_id != view.own);
        let links = peers.take(COLLECTED_MEMBERS_MAX).map(|peer| {
            let health = (self.context.transport).peer_health(peer.node_id, clock.monotonic());
            pb::Link {
                peer: self.name_of(&view, peer.node_id),
                state: health.reach.as_str().to_owned(),
                round_trip_micros: micros(health.round_trip),
            }
        });
        let links = links.collect();
        let clock_offset_millis = self.context.clocks.median_ahead_millis();
        // The clock is read under the lock, so that no item with an earlier time can follow.
        let own = self.histories.own();
        pb::NodeHistory {
            node: self.name.clone(),
            links,
            clock_offset_millis,
            ..own.0.between(from_millis, clock.wall_millis())
        }
    }

    pub(super) async fn cluster_history(&self, from_millis: u64) -> pb::HistoryResponse {
        let mut collection = self.histories.collection.lock().await;
        let now = self.context.clock.monotonic();
        if collection.began.is_none_or(|began| now >= began + INTERVAL) {
            self.collect(&mut collection).await;
        }
        let history = &collection.history;
        pb::HistoryResponse {
            status: Some(collection.status.clone()),
            summary: Some(collection.summary.clone()),
            nodes: history.nodes_after(from_millis),
            events: history.events_after(from_millis).cloned().collect(),
            until_millis: history.collected_millis(),
            latency_bounds_seconds: LATENCY_BUCKETS.to_vec(),
        }
    }

    /// Asks all members for their status and for what is new in their history.
    async fn collect(&self, collection: &mut Collection) {
        let (view, now) = (self.view(), self.context.clock.now());
        let names = self.remembered(&view).map(|it| view.name_of(it.node_id));
        let names = BTreeSet::from_iter(names).into_iter();
        let names = BTreeSet::from_iter(names.take(COLLECTED_MEMBERS_MAX));
        let history = &mut collection.history;
        let next = |name: &str| names.contains(name).then(|| history.next_millis(name));
        let (status, answers) = self.ask_members(next).await;
        history.add(answers, |name| names.contains(name), now.wall_millis);
        collection.summary = summarize(&status, &self.situation(&status, history));
        (collection.began, collection.status) = (Some(now.monotonic), status);
    }

    fn situation(&self, status: &pb::StatusResponse, history: &ClusterHistory) -> Situation {
        let members = |has_answered: bool| {
            let nodes = status.nodes.iter();
            let nodes = nodes.filter(move |it| it.report.is_some() == has_answered);
            nodes.filter_map(|it| it.member.as_ref())
        };
        let reached = members(true).map(|it| RingMember {
            node_id: NodeId(it.node_id),
            boot_id: BootId(it.boot_id),
        });
        let slots = self.slots.availability(&reached.collect());
        let losses_from = (history.collected_millis()).saturating_sub(LOSS_NOTICE_MILLIS);
        let mut recent =
            (history.events_after(0).rev()).take_while(|it| it.at_millis > losses_from);
        let failing_since = |it: &pb::Member| self.histories.own().1.failing_since(&it.name);
        Situation {
            failing_since_millis: members(false).filter_map(failing_since).min(),
            unavailable_ratio: slots.waiting as f64 / slots.known.max(1) as f64,
            has_lost_slots: recent.any(|it| it.kind == "slots_lost"),
            reasons_against_stopping: safety::reasons_against(&self.own_safety(), &status.nodes),
        }
    }
}
