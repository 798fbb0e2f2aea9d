//! Notifications for clients: published messages, and changes of keys. `docs/internals/notifications.md` explains the
//! protocol and why it misses no change.
//!
//! Nodes send each other *notices*. A cluster without subscribers, publishers and watches sends none.
//!
//! - `topics`: the subscriptions of a node. No I/O. `publishing`: messages and counts across the cluster.
//! - `keys`, `prefixes`: the keys and prefixes that this node watches for its clients. No I/O. `watching`: registers
//!   them at the owners. `reporting`: the owner's side. `alarm`: the watch of a request that waits.
//! - `events`: keyspace notifications. `expiries`: which owners report an expiry. `barriers`, `barrier_state`, `held`: their order.
//! - `peer`: the queue of notices for one peer. `sessions`: sends and receives notices, and handles their loss.
//! - `gaps`, `publisher`: which messages a peer or this node may have missed. No I/O. `losses`: closes their subscribers.
//! - `rewrites`: asks peers whether a new version of a key is a change.
//! - `state`: everything behind the lock. `wire`: encoding.

mod alarm;
mod barrier_state;
mod barriers;
mod events;
mod expiries;
mod gaps;
mod held;
mod keys;
mod losses;
mod peer;
mod prefixes;
mod publisher;
mod publishing;
mod reporting;
mod rewrites;
mod sessions;
mod state;
mod topics;
mod watching;
mod wire;

use std::{
    sync::{Arc, Weak, atomic::AtomicI64},
    time::Duration,
};

use shard_cache_proto::peer::notice::EventSetting;

pub use self::{
    alarm::Alarm,
    barriers::OpenWrite,
    events::EndedValue,
    keys::{Change, Listener},
    prefixes::UnstableChanges,
    topics::{Delivery, Subscriber},
};
use self::{events::Events, reporting::Watchers, state::State};
pub use crate::subscription::{EndedSession, TooManyPrefixes, Topic, TopicKind};
use crate::{
    context::NodeContext,
    event::EventFlags,
    ring::slot::Quorums,
    sync::{Mutex, MutexGuard, lock},
};

/// Identifies a subscriber or a listener on this node.
pub type ClientId = i64;

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub quorums: Quorums,
    /// `server.resp.watched_keys_max`.
    pub watched_keys_max: usize,
    /// How long a client's command waits for the answer of a peer (`server.limits.request_timeout`).
    pub peer_wait: Duration,
    /// `server.resp.keyspace_events`.
    pub event_flags: EventFlags,
}

/// The notifications of one node.
///
/// The lock order is: a shard of the store, `state`, the locks of subscribers and listeners. Code that holds `state`
/// must therefore not use the store, and subscribers and listeners must not call this type.
pub struct Notifications {
    context: NodeContext,
    settings: Settings,
    state: Mutex<State>,
    /// Changes only while `state` is locked.
    watchers: Watchers,
    events: Events,
    /// Wakes [`Self::unstable_changes`].
    has_unstable: tokio::sync::Notify,
    /// The id of the latest alarm. These ids are negative, and thus differ from those of tracking clients.
    last_alarm: AtomicI64,
    weak_self: Weak<Self>,
}

impl Notifications {
    /// Connects to the observer of the node's store. The caller starts [`Self::run`].
    #[must_use]
    pub fn new(context: NodeContext, settings: Settings) -> Arc<Self> {
        let this = Arc::new_cyclic(|weak_self| {
            context
                .store
                .observer()
                .connect(Box::new(reporting::Reporter(weak_self.clone())));
            Self {
                state: Mutex::new(State::new(&context, settings.watched_keys_max)),
                context,
                settings,
                watchers: Watchers::default(),
                events: Events::default(),
                has_unstable: tokio::sync::Notify::new(),
                last_alarm: AtomicI64::new(0),
                weak_self: weak_self.clone(),
            }
        });
        this.adopt_event_setting(
            &mut this.state(),
            EventSetting {
                stamp: 0,
                flags: settings.event_flags.0,
            },
        );
        this
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}
