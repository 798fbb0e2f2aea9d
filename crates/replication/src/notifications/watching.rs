//! Registers this node's watches at other nodes, and passes their reports to the listeners.

use std::sync::Arc;

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::notice::{Kind, Prefixes};
use tokio::sync::oneshot;

use super::{
    ClientId, Notifications, TooManyPrefixes, UnstableChanges,
    keys::{Change, Listener, Registration},
    peer::OnReceipt,
    state::State,
};
use crate::{clock::BoxFuture, key::Key, store::Revision, version::Version};

impl Notifications {
    /// Tells `listener` once when `key` changes. Read the key only after this has completed: the listener is then told
    /// of any acknowledged write that the read does not return.
    ///
    /// If the owners do not confirm the watch in time, or it is lost later, the listener is told as well.
    pub async fn watch(&self, key: &Key, id: ClientId, listener: &Arc<dyn Listener>) {
        let Some(confirmed) = self.listen(key, id, listener) else {
            return;
        };
        tokio::select! {
            biased;
            _confirmed_or_lost = confirmed => {}
            () = self.context.clock.sleep(self.settings.peer_wait) => {
                let state = &mut *self.state();
                state.keys.lose(key.bytes());
                self.remove_ended(state);
            }
        }
    }

    /// Adds a listener, and begins the watch if there is none. Returns what to wait for if it is not confirmed yet.
    fn listen(
        &self,
        key: &Key,
        id: ClientId,
        listener: &Arc<dyn Listener>,
    ) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state();
        let mut own_watch = None;
        if !state.keys.contains(key.bytes()) {
            // The key may be a slice of a connection's buffer, which must not stay in memory.
            let stored = Bytes::copy_from_slice(key.bytes());
            let Some(registration) = self.registration(&state, key) else {
                self.context.metrics.watches_lost.inc();
                listener.changed(&Change::Key(stored, None));
                return None;
            };
            own_watch = self.register(&mut state, stored, registration);
        }
        let confirmed = state.keys.listen(key.bytes(), id, listener).map(|waiters| {
            let (sender, receiver) = oneshot::channel();
            waiters.push(Box::new(move || _ = sender.send(())));
            receiver
        });
        self.remove_ended(&mut state);
        drop(state);
        if let Some(number) = own_watch {
            let revision = self.revision_of(key.bytes().clone());
            let state = &mut *self.state();
            state.keys.confirm(key.bytes(), number, revision);
            self.remove_ended(state);
        }
        confirmed
    }

    /// The owners at which to register a watch. `None` if too few of them can be reached.
    fn registration(&self, state: &State, key: &Key) -> Option<Registration> {
        let (slot, configuration) = self.context.map.snapshot.of_key(key)?;
        let is_reachable = |node: &NodeId| {
            let is_failing = state.peers.get(node).is_some_and(|peer| peer.is_failing);
            *node == self.context.own || (!is_failing && !self.is_down(*node))
        };
        let owners = configuration.owners();
        let registration = Registration {
            slot,
            configuration: configuration.id(),
            asked: owners
                .iter()
                .map(|it| it.node_id)
                .filter(is_reachable)
                .collect(),
            owners: owners.len(),
            write_quorum: self.settings.quorums.write(owners.len()),
        };
        (registration.asked.len() >= registration.write_quorum).then_some(registration)
    }

    /// Begins a watch and sends it to the owners. Returns its number if this node is one of them, and has to confirm it.
    fn register(&self, state: &mut State, key: Bytes, registration: Registration) -> Option<u64> {
        let (own, asked) = (self.context.own, registration.asked.clone());
        let number = state.keys.begin(key.clone(), registration);
        for node in asked.iter().filter(|node| **node != own) {
            let peer = self.peer(state, *node);
            peer.has_watches = true;
            peer.send(
                Kind::Watch(key.clone()),
                OnReceipt::ConfirmWatch(key.clone(), number),
            );
        }
        (asked.contains(&own) && self.add_watcher(&key, own)).then_some(number)
    }

    /// Tells `listener` of all changes of keys whose names begin with one of these prefixes, in any database. The
    /// future completes when all responsive peers report such changes. For a new prefix, it then awaits `reset_readers`, because
    /// a reader may lack a change that was stored before.
    ///
    /// # Errors
    /// [`TooManyPrefixes`]. Nothing has changed.
    pub fn watch_prefixes(
        self: &Arc<Self>,
        prefixes: &[Bytes],
        id: ClientId,
        listener: &Arc<dyn Listener>,
        reset_readers: impl Future<Output = ()> + Send + 'static,
    ) -> Result<BoxFuture<()>, TooManyPrefixes> {
        let mut awaited = Vec::new();
        let (state, now) = (&mut *self.state(), self.context.clock.monotonic());
        self.meet_members(state);
        state.prefixes.add(prefixes, id, listener)?;
        let notice = self.announce_own_prefixes(state);
        for peer in state.peers.values_mut() {
            let (sender, receiver) = oneshot::channel();
            awaited.extend(
                peer.is_responsive(now, self.settings.peer_wait)
                    .then_some(receiver),
            );
            peer.send(notice.clone(), OnReceipt::ConfirmPrefixes(Some(sender)));
        }
        let new = (!state.prefixes.are_established(prefixes)).then(|| prefixes.to_vec());
        let this = Arc::clone(self);
        Ok(Box::pin(async move {
            drop(this.await_receipts(awaited).await);
            if let Some(prefixes) = new {
                reset_readers.await;
                this.state().prefixes.establish(&prefixes, id);
            }
        }))
    }

    /// Makes this node's store report changes under its prefixes. Returns the notice that asks peers for the same.
    fn announce_own_prefixes(&self, state: &State) -> Kind {
        let prefixes = state.prefixes.all();
        self.context
            .metrics
            .watched_prefixes
            .set(prefixes.len() as i64);
        self.set_prefixes(self.context.own, &prefixes);
        Kind::Prefixes(Prefixes { prefixes })
    }

    /// Removes a listener from all its keys and prefixes.
    pub fn unwatch(&self, id: ClientId) {
        let state = &mut *self.state();
        state.keys.remove_listener(id);
        if state.prefixes.remove_listener(id) {
            let notice = self.announce_own_prefixes(state);
            for peer in state.peers.values_mut() {
                peer.send(notice.clone(), OnReceipt::Ignore);
            }
        }
        self.remove_ended(state);
    }

    /// Tells the listeners on this node of a write that a quorum has acknowledged, ahead of the owners' reports.
    pub fn note_written(&self, key: &Key, version: Version) {
        let (state, revision) = (&mut *self.state(), Revision::written(version));
        state.keys.report(key.bytes(), revision);
        if state.prefixes.matches(key.bytes()) {
            state.prefixes.report(key.bytes(), revision, None, 0, 0);
        }
        self.remove_ended(state);
    }

    /// Handles the report of a node that a key has changed in its store.
    pub(super) fn handle_report(
        &self,
        state: &mut State,
        sender: NodeId,
        key: &Bytes,
        revision: Revision,
        has_readers: bool,
    ) {
        state.keys.report(key, revision);
        if state.prefixes.matches(key) {
            let placed = self.context.map.snapshot.of_key(&Key::new(key.clone()));
            let owners = placed.as_ref().map_or(&[][..], |(_, it)| it.owners());
            let owner = owners.iter().map(|it| it.node_id).find(|it| *it == sender);
            let write_quorum = self.settings.quorums.write(owners.len());
            let readers = if has_readers { owners.len() } else { 0 };
            state
                .prefixes
                .report(key, revision, owner, write_quorum, readers);
        }
    }

    /// Removes the watches that have ended at their owners, and updates the metrics. Call this after each change of
    /// `state.keys` or of the watchers.
    pub(super) fn remove_ended(&self, state: &mut State) {
        let metrics = &self.context.metrics;
        for ended in std::mem::take(&mut state.keys.ended) {
            metrics.watches_lost.inc_by(ended.is_lost.into());
            self.watchers.remove(&ended.key, self.context.own);
            for owner in &ended.owners {
                if let Some(peer) = state.peers.get_mut(owner).filter(|it| !it.is_failing) {
                    peer.send(Kind::Unwatch(ended.key.clone()), OnReceipt::Ignore);
                }
            }
        }
        metrics.watched_keys.set(state.keys.len() as i64);
        self.update_observer();
    }

    /// Ends the watches whose owners have changed, and passes on the changes under prefixes that are due.
    pub(super) fn check_watches(&self, state: &mut State) {
        let snapshot = self.context.map.snapshot.load();
        let before = std::mem::replace(&mut state.snapshot, Arc::clone(&snapshot));
        if !Arc::ptr_eq(&before, &snapshot) {
            state.keys.lose_where(|it| {
                snapshot.configuration(it.slot).map(|now| now.id()) != Some(it.configuration)
            });
        }
        if !state.prefixes.is_empty() {
            // Owners delete the records of a slot that gets a new root, and do not report them.
            let has_lost_slots = !Arc::ptr_eq(&before, &snapshot)
                && before.slots().any(|slot| {
                    before
                        .root(slot)
                        .is_some_and(|it| Some(it) != snapshot.root(slot))
                });
            if has_lost_slots {
                state.prefixes.tell_all_soon();
            }
        }
        if state.keys.len() == 0 && state.keys.ended.is_empty() {
            state
                .peers
                .values_mut()
                .for_each(|peer| peer.has_watches = false);
        }
        state.prefixes.tick();
        if state.prefixes.has_unstable() {
            self.has_unstable.notify_one();
        }
        self.remove_ended(state);
    }

    /// Waits for changes that a reader may not know, and removes them, with at most `count` keys. The caller makes them stable,
    /// and then calls [`Self::report_stable`].
    pub async fn unstable_changes(&self, count: usize) -> UnstableChanges {
        loop {
            if let Some(changes) = self.state().prefixes.take_unstable(count) {
                return changes;
            }
            self.has_unstable.notified().await;
        }
    }

    pub fn report_stable(&self, changes: &UnstableChanges) {
        let prefixes = &mut self.state().prefixes;
        if changes.has_all {
            prefixes.tell_all_soon();
        }
        for (key, revision) in &changes.keys {
            prefixes.tell(key, *revision);
        }
    }
}
