//! Watches the keys that a client reads, and sends their invalidations.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;

use crate::{
    coordinator::{Command, CommandResult},
    frontend::RequestGuard,
    key::{Database, Key},
    notifications::{Change, Listener},
    resp::{
        Port,
        clients::{Client, Clients},
        commands::tracking::INVALIDATIONS,
        wire::reply::{Protocol, Reply, push},
    },
    sync::{Mutex, lock},
    update,
    version::Version,
};

pub(super) struct Tracker {
    guard: Arc<RequestGuard>,
    clients: Arc<Clients>,
    client: Arc<Client>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_on: bool,
    redirect: Option<i64>,
    /// Whether the client that `redirect` names has disconnected.
    is_broken: bool,
    skips_own_writes: bool,
    /// The stored keys on which the client has requests in flight.
    in_flight: HashMap<Bytes, InFlight>,
}

/// The requests on one key. Changes of the key are held back until one of them ends. An invalidation then cannot
/// overtake the read that it concerns, and the client's own write can be told apart from others.
#[derive(Default)]
struct InFlight {
    requests: usize,
    held: Held,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Held {
    #[default]
    Nothing,
    /// Only the write with this version.
    Write(Version),
    Other,
}

impl Tracker {
    pub(super) fn new(port: &Port, client: &Arc<Client>) -> Arc<Self> {
        Arc::new(Self {
            guard: Arc::clone(&port.guard),
            clients: Arc::clone(&port.clients),
            client: Arc::clone(client),
            state: Mutex::new(State::default()),
        })
    }

    /// Starts sending invalidations, or changes the options.
    pub(super) fn start(&self, redirect: Option<i64>, skips_own_writes: bool) {
        let mut state = lock(&self.state);
        (state.redirect, state.is_broken, state.skips_own_writes) =
            (redirect, false, skips_own_writes);
        if !std::mem::replace(&mut state.is_on, true) {
            self.guard.metrics.tracking_clients.inc();
            self.client.set_waiting(true);
        }
    }

    pub(super) fn stop(&self) {
        lock(&self.state).is_on = false;
        self.guard.notifications.unwatch(self.client.id);
        self.guard.metrics.tracking_clients.dec();
        self.client.set_waiting(false);
    }

    pub(super) fn is_broken(&self) -> bool {
        lock(&self.state).is_broken
    }

    /// Sends the invalidation of a stored key, or of all keys.
    fn invalidate(&self, state: &mut State, key: Option<&[u8]>) {
        if !state.is_on {
            return;
        }
        let name = key.map(|key| Reply::text(Database::of_stored(key).1));
        let keys = name.map_or(Reply::Null, |name| Reply::Array(vec![name]));
        let Some(id) = state.redirect else {
            return push_resp3(&self.client, "invalidate", keys);
        };
        match self.clients.find(id) {
            None => {
                state.is_broken = true;
                push_resp3(&self.client, "tracking-redir-broken", Reply::Integer(id));
            }
            Some(target) if target.protocol() == Protocol::Resp2 && target.is_subscribed() => {
                target.push(push(
                    Protocol::Resp2,
                    "message",
                    &[Reply::Bytes(INVALIDATIONS), keys],
                ));
            }
            Some(target) => push_resp3(&target, "invalidate", keys),
        }
    }
}

/// Sends a push if the client uses RESP3.
fn push_resp3(client: &Client, kind: &str, part: Reply) {
    if client.protocol() == Protocol::Resp3 {
        client.push(push(Protocol::Resp3, kind, &[part]));
    }
}

impl Listener for Tracker {
    fn changed(&self, change: &Change) {
        let state = &mut *lock(&self.state);
        let Change::Key(key, version) = change else {
            return self.invalidate(state, None);
        };
        let Some(InFlight { held, .. }) = state.in_flight.get_mut(key) else {
            return self.invalidate(state, Some(key));
        };
        let write = version.map_or(Held::Other, Held::Write);
        *held = if [Held::Nothing, write].contains(held) {
            write
        } else {
            Held::Other
        };
    }
}

/// The tracking of one command.
#[derive(Clone)]
pub(in crate::resp) struct Tracked {
    tracker: Arc<Tracker>,
    /// Whether the client is told when the keys of the command change.
    watches_keys: bool,
}

impl PartialEq for Tracked {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.tracker, &other.tracker) && self.watches_keys == other.watches_keys
    }
}

/// A request in flight.
pub(in crate::resp) struct TrackedRequest<'a> {
    tracked: &'a Tracked,
    key: Key,
    is_write: bool,
    /// Whether the request replaces or deletes the value. The client then knows the new value.
    is_overwrite: bool,
}

impl Tracked {
    pub(super) fn new(tracker: &Arc<Tracker>, watches_keys: bool) -> Self {
        let tracker = Arc::clone(tracker);
        Self {
            tracker,
            watches_keys,
        }
    }

    /// Watches a key of the command. Call this before the key is read.
    pub(in crate::resp) async fn watch(&self, key: &Key) {
        let tracker = &self.tracker;
        if self.watches_keys && !Database::is_internal(key.bytes()) && lock(&tracker.state).is_on {
            let listener = Arc::clone(tracker) as Arc<dyn Listener>;
            tracker
                .guard
                .notifications
                .watch(key, tracker.client.id, &listener)
                .await;
        }
    }

    /// Prepares a request of the command.
    pub(in crate::resp) async fn begin(&self, key: &Key, command: &Command) -> TrackedRequest<'_> {
        let is_overwrite = match command {
            Command::Set { .. } | Command::Delete => true,
            Command::Update { what, .. } => matches!(what.1, update::Change::Delete),
            Command::Get | Command::Evaluate(_) | Command::Exists => false,
        };
        lock(&self.tracker.state)
            .in_flight
            .entry(key.bytes().clone())
            .or_default()
            .requests += 1;
        self.watch(key).await;
        TrackedRequest {
            tracked: self,
            key: key.clone(),
            is_write: command.op().is_write(),
            is_overwrite,
        }
    }

    /// Sends the invalidations for a write of the client now, so that they reach the client together with the reply.
    pub(in crate::resp) fn note_written(&self, key: &Key, done: &CommandResult) {
        if let Some(version) = done
            .version
            .filter(|_| !done.degraded && !Database::is_internal(key.bytes()))
        {
            self.tracker.guard.notifications.note_written(key, version);
        }
    }
}

impl TrackedRequest<'_> {
    pub(in crate::resp) const fn key(&self) -> &Key {
        &self.key
    }

    /// `done` is the result if the request has succeeded.
    pub(in crate::resp) fn end(self, done: Option<&CommandResult>) {
        let (tracker, key) = (&self.tracked.tracker, self.key.bytes());
        let written = done.filter(|_| self.is_write);
        written
            .iter()
            .for_each(|done| self.tracked.note_written(&self.key, done));
        let is_applied =
            |done: &&CommandResult| done.updated.as_ref().is_none_or(|it| it.unmet.is_none());
        let state = &mut *lock(&tracker.state);
        let skipped = written
            .filter(is_applied)
            .filter(|_| self.is_overwrite && state.skips_own_writes);
        let skipped = skipped
            .and_then(|done| done.version)
            .map_or(Held::Nothing, Held::Write);
        let Some(in_flight) = state.in_flight.get_mut(key) else {
            return;
        };
        in_flight.requests -= 1;
        let held = std::mem::take(&mut in_flight.held);
        if in_flight.requests == 0 {
            state.in_flight.remove(key);
        }
        if held != Held::Nothing && held != skipped {
            tracker.invalidate(state, Some(key));
        }
    }
}
