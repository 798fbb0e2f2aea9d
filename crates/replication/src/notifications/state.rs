//! The state of a node's notifications, which one lock protects.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use shard_cache_membership::identity::NodeId;

use super::{
    barrier_state::Barriers,
    expiries::{Absences, ReportedEnds, SkippedEnds},
    keys::WatchedKeys,
    peer::Peer,
    prefixes::WatchedPrefixes,
    topics::Subscriptions,
};
use crate::{clock::Monotonic, context::NodeContext, ring::slot_snapshot::SlotSnapshot};

pub(super) struct State {
    pub(super) subscriptions: Subscriptions,
    pub(super) barriers: Barriers,
    pub(super) absences: Absences,
    pub(super) reported_ends: ReportedEnds,
    pub(super) skipped_ends: SkippedEnds,
    pub(super) keys: WatchedKeys,
    pub(super) prefixes: WatchedPrefixes,
    /// The peers with which this node exchanges notices.
    pub(super) peers: BTreeMap<NodeId, Peer>,
    /// The process id to which the present sessions belong.
    pub(super) boot: u64,
    /// The number of the newest session with any peer.
    pub(super) sessions: u64,
    /// When this process started.
    pub(super) started: Monotonic,
    /// When the periodic checks have last run.
    pub(super) checked_at: Monotonic,
    /// When this node has last published a message.
    pub(super) last_published: Option<Monotonic>,
    /// When this node last had no subscribers.
    pub(super) unsubscribed_at: Monotonic,
    /// When a client has last set the flags of keyspace notifications, as a raw stamp. 0 if none has.
    pub(super) events_stamp: u64,
    /// The slot configurations against which the watches were last checked.
    pub(super) snapshot: Arc<SlotSnapshot>,
}

impl State {
    pub(super) fn new(context: &NodeContext, watched_keys_max: usize) -> Self {
        let mut absences = Absences::default();
        // A data directory lacks the writes since the last process.
        absences.note(context.own, 0, context.clock.wall_millis());
        Self {
            absences,
            reported_ends: ReportedEnds::default(),
            skipped_ends: SkippedEnds::default(),
            subscriptions: Subscriptions::default(),
            barriers: Barriers::default(),
            keys: WatchedKeys::new(watched_keys_max),
            prefixes: WatchedPrefixes::default(),
            peers: BTreeMap::new(),
            boot: context.process.load(Ordering::Acquire),
            sessions: 0,
            started: context.clock.monotonic(),
            checked_at: context.clock.monotonic(),
            last_published: None,
            unsubscribed_at: context.clock.monotonic(),
            events_stamp: 0,
            snapshot: context.map.snapshot.load(),
        }
    }
}
