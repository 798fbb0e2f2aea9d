//! Sends notices to peers, receives theirs, and handles the loss of notices.
//!
//! A task for each peer has at most one call in flight. After a failed call, the node repeats its messages, and begins a
//! new *session* with the peer. Each request and response names the sender's session. When either node's session
//! changes, both forget what they knew of each other: watches are lost, and subscriptions are announced again.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::{
    NotifyRequest, NotifyResponse, PublisherStatus, Receipt, Session,
    notice::{Kind, Prefixes},
};
use tokio::sync::{Notify, oneshot};

use super::{
    EndedSession, Notifications,
    peer::{OnReceipt, Peer},
    publisher::REPEAT_TIME,
    state::State,
    wire::{self, decode_revision, decode_topic, encode_revision, millis},
};
use crate::{
    clock::Monotonic,
    key::Database,
    telemetry::traces::KeyValue,
    transport::LinkState,
    version::{Stamp, Version},
};

/// Interval of the checks for lost peers and changed owners.
const TICK: Duration = Duration::from_millis(100);
/// A node calls each peer at which it has watches at least this often, to learn whether the peer has lost them. A node with
/// subscribers calls all peers.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// After a longer stall, a node may have missed writes, however long its peers wait for receipts.
const STALL_MAX: Duration = Duration::from_millis(500);
/// Pause after a failed call.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Longest pause between calls to a peer that is down.
const OFFLINE_PAUSE: Duration = Duration::from_secs(5);
/// A peer counts as running for this long after its last request, whatever gossip says.
const HEARD_TIME: Duration = Duration::from_secs(5);

/// A call to a peer, and what to do with its receipts.
struct Call {
    session: u64,
    on_receipts: Vec<OnReceipt>,
    /// This node's process id in the request.
    boot: u64,
    began: Monotonic,
}

impl Notifications {
    /// Detects lost peers and changed owners, as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.context.clock.tick(TICK).await;
            self.check_skipped_ends();
            let state = &mut *self.state();
            let now = self.context.clock.monotonic();
            let stall = self.stall(state, now);
            state.checked_at = now;
            self.check_publishers(state, stall > Some(self.settings.peer_wait));
            self.check_absences(state, stall);
            self.check_peers(state);
            self.check_watches(state);
            self.check_barriers(state);
        }
    }

    /// For how long this node was stalled since the last periodic checks, if it was.
    pub(super) fn stall(&self, state: &State, now: Monotonic) -> Option<Duration> {
        let waited = now.saturating_sub(state.checked_at);
        (waited > self.settings.peer_wait.clamp(TICK * 2, STALL_MAX)).then_some(waited)
    }

    fn check_peers(&self, state: &mut State) {
        let (context, now) = (&self.context, self.context.clock.monotonic());
        let boot = context.process.load(Ordering::Acquire);
        let has_new_boot = std::mem::replace(&mut state.boot, boot) != boot;
        let has_prefixes = !state.prefixes.is_empty();
        let has_subscribers = state.subscriptions.len() > 0;
        for node in state.peers.keys().copied().collect::<Vec<_>>() {
            let (is_member, is_present) = (context.view.borrow().member(node))
                .map_or((false, false), |it| {
                    (!it.has_left(), it.liveness.is_present())
                });
            let peer = self.peer(state, node);
            if !is_member && now >= peer.kept_until {
                let loss = peer.publisher.end(now);
                self.close_after(state, node, loss);
                self.forget(state, node);
                state.peers.remove(&node);
                continue;
            }
            let is_lost = std::mem::replace(&mut peer.is_present, is_present) && !is_present;
            peer.withheld.prune();
            peer.expire_messages(now.saturating_sub(REPEAT_TIME));
            if has_new_boot {
                // The peer would not recognise a repetition under the new process id.
                peer.drop_messages(|_| true);
            }
            let is_watching = peer.has_watches || has_prefixes;
            let is_cut_off = is_watching && !peer.is_failing && self.is_down(node);
            if has_new_boot || is_lost || peer.has_overflowed || (is_cut_off && peer.has_watches) {
                peer.discard_notices();
                self.begin_session(state, node);
                self.peer(state, node).is_failing |= is_lost;
            } else if is_cut_off
                || ((is_watching || has_subscribers) && now >= peer.called_at + HEARTBEAT)
            {
                peer.is_heartbeat_due = true;
                peer.wake.notify_one();
            }
        }
        // New members must learn of this node's prefixes and topics.
        if has_prefixes || has_subscribers {
            self.meet_members(state);
        }
    }

    pub(super) fn is_down(&self, node: NodeId) -> bool {
        self.context.transport.reach(node) == LinkState::Down
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.context.transport.reach(node) == LinkState::Up
    }

    /// Whether gossip and the link agree that a peer is down, and it has not called for a while.
    fn is_offline(&self, node: NodeId) -> bool {
        let now = self.context.clock.monotonic();
        let is_silent =
            |it: &Peer| !it.is_present && it.heard_at.is_none_or(|at| now >= at + HEARD_TIME);
        self.state().peers.get(&node).is_some_and(is_silent) && self.is_down(node)
    }

    /// The other members that have not left. Those that are down may still have subscribers.
    pub(super) fn members(&self) -> Vec<NodeId> {
        let view = Arc::clone(&self.context.view.borrow());
        let others = (view.members.iter())
            .filter(|it| !it.has_left())
            .map(|it| it.node_id)
            .filter(|it| *it != view.own);
        others.collect()
    }

    /// Adds all other members to `state.peers`.
    pub(super) fn meet_members(&self, state: &mut State) {
        for node in self.members() {
            self.peer(state, node);
        }
    }

    /// Returns a peer. If it is new, starts its task and its first session.
    pub(super) fn peer<'a>(&self, state: &'a mut State, node: NodeId) -> &'a mut Peer {
        state.peers.entry(node).or_insert_with(|| {
            state.sessions += 1;
            let mut peer = Peer::new(node, state.sessions, state.last_published, &self.context);
            if state.subscriptions.len() > 0 {
                peer.note_unannounced(state.subscriptions.topic_set(), state.unsubscribed_at);
            }
            announce(
                &mut peer,
                wire::all_topics(&state.subscriptions),
                state.prefixes.all(),
                self.event_setting(state.events_stamp),
            );
            if let Some(this) = self.weak_self.upgrade() {
                let task = this.call_peer(node, Arc::clone(&peer.wake));
                self.context.workers.spawn("notices", Box::pin(task));
            }
            peer
        })
    }

    fn begin_session(&self, state: &mut State, node: NodeId) {
        state.sessions += 1;
        self.peer(state, node).session = state.sessions;
        self.forget(state, node);
    }

    /// Forgets the subscriptions and watches that this node and a peer have at each other, and announces the topics and
    /// prefixes of this node again.
    fn forget(&self, state: &mut State, node: NodeId) {
        let (topics, prefixes) = (wire::all_topics(&state.subscriptions), state.prefixes.all());
        let events = self.event_setting(state.events_stamp);
        let peer = self.peer(state, node);
        peer.topics.0 = None;
        announce(peer, topics, prefixes, events);
        let had_watches = std::mem::take(&mut peer.has_watches);
        // Reads do not use a peer whose link is down, so its changes do not matter until it is back.
        if !(peer.is_failing && self.is_down(node)) {
            state.prefixes.note_gap();
        }
        if had_watches {
            state.keys.lose_where(|it| it.asked.contains(&node));
        }
        self.watchers.remove_node(node);
        self.remove_ended(state);
    }

    /// Handles the session that a request or response of a peer names.
    fn see_session(
        &self,
        state: &mut State,
        node: NodeId,
        seen: Session,
        status: Option<PublisherStatus>,
    ) -> Result<(), EndedSession> {
        let peer = self.peer(state, node);
        let known = peer.theirs.unwrap_or(seen);
        if known.boot == seen.boot && seen.number < known.number {
            return Err(EndedSession);
        }
        peer.theirs = Some(seen);
        if let Some(status) = status {
            let uptime = Duration::from_millis(status.uptime_millis).saturating_add(TICK);
            let now = self.context.clock.monotonic();
            let loss = peer.publisher.see_process(seen.boot, uptime, now);
            self.close_after(state, node, loss);
        }
        if known.boot != seen.boot {
            // Process ids have no order, so the message may be a late one. The peer must learn that this node forgets it.
            self.begin_session(state, node);
        } else if known.number != seen.number {
            self.forget(state, node);
        }
        Ok(())
    }

    /// Sends the notices for a peer, until the peer is removed.
    async fn call_peer(self: Arc<Self>, node: NodeId, wake: Arc<Notify>) {
        let context = &self.context;
        while let Some(next) = self.next_call(node, &wake) {
            let Some((request, call)) = next else {
                wake.notified().await;
                continue;
            };
            let response = tokio::select! {
                biased;
                response = context.transport.notify(node, request) => response,
                () = self.await_restart(node) => {
                    self.abandon_call(node, &wake, &call);
                    continue;
                }
            };
            if let Err(error) = &response {
                tracing::debug!(%error, peer = %node, "failed to deliver notices");
            }
            if !self.end_call(node, &wake, call, response.ok()) {
                let latest = context.clock.monotonic() + OFFLINE_PAUSE;
                context.clock.sleep(RETRY_PAUSE).await;
                while self.is_offline(node) && context.clock.monotonic() < latest {
                    context.clock.sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Waits until a peer has another process. If its machine has failed, a call to the former one would hang until its timeout.
    async fn await_restart(&self, node: NodeId) {
        let process = || {
            let boot = self.context.view.borrow().member(node).map(|it| it.boot_id);
            (
                boot,
                self.state()
                    .peers
                    .get(&node)
                    .and_then(|it| Some(it.theirs?.boot)),
            )
        };
        let (boot, known) = process();
        loop {
            self.context.clock.sleep(TICK).await;
            let now = process();
            if now.0 != boot || known.is_some() && now.1 != known {
                return;
            }
        }
    }

    /// Ends a call to a former process of a peer. The notices that wait behind it go to the new process.
    fn abandon_call(&self, node: NodeId, wake: &Arc<Notify>, call: &Call) {
        let state = &mut *self.state();
        if let Some(peer) = state
            .peers
            .get_mut(&node)
            .filter(|it| Arc::ptr_eq(&it.wake, wake))
        {
            peer.calling_since = None;
            self.repeat_messages(state, node, call);
            self.begin_session(state, node);
        }
    }

    /// Queues the messages of a failed call again. Drops all messages if the peer would not recognise a repetition.
    fn repeat_messages(&self, state: &mut State, node: NodeId, call: &Call) {
        let may_repeat = call.boot == state.boot && self.repeats_messages(node);
        let peer = self.peer(state, node);
        peer.repeat();
        if !may_repeat {
            peer.drop_messages(|_| true);
        }
    }

    /// Returns `None` if the peer of this task was removed, and `Some(None)` if no call is needed.
    fn next_call(&self, node: NodeId, wake: &Arc<Notify>) -> Option<Option<(NotifyRequest, Call)>> {
        let state = &mut *self.state();
        let peer = state
            .peers
            .get_mut(&node)
            .filter(|it| Arc::ptr_eq(&it.wake, wake))?;
        let (began, status) = (
            self.context.clock.monotonic(),
            self.status_for(state.started, peer),
        );
        Some(peer.take_notices().map(|(notices, on_receipts)| {
            peer.calling_since = Some(began);
            let call = Call {
                session: peer.session,
                on_receipts,
                boot: state.boot,
                began,
            };
            let request = NotifyRequest {
                sender: self.context.own.0,
                session: Some(Session {
                    boot: state.boot,
                    number: peer.session,
                }),
                receiver: 0,
                notices,
                status: Some(status),
            };
            (request, call)
        }))
    }

    /// Handles the response of a peer, or the lack of one. Returns whether the call has succeeded.
    fn end_call(
        &self,
        node: NodeId,
        wake: &Arc<Notify>,
        call: Call,
        response: Option<NotifyResponse>,
    ) -> bool {
        let state = &mut *self.state();
        let Some(peer) = state
            .peers
            .get_mut(&node)
            .filter(|it| Arc::ptr_eq(&it.wake, wake))
        else {
            return true;
        };
        let now = self.context.clock.monotonic();
        (peer.calling_since, peer.called_at) = (None, now);
        let response = response.filter(|response| {
            let seen =
                (response.session).map(|it| self.see_session(state, node, it, response.status));
            seen == Some(Ok(())) && response.receipts.len() == call.on_receipts.len()
        });
        let Some(response) = response else {
            if now < call.began + self.settings.peer_wait / 2 {
                let loss = self.peer(state, node).publisher.note_refusal(now);
                self.close_after(state, node, loss);
            }
            self.repeat_messages(state, node, &call);
            self.peer(state, node).discard_notices();
            self.begin_session(state, node);
            self.peer(state, node).is_failing = true;
            state.barriers.skip(node);
            self.advance_barriers(state);
            return false;
        };
        let peer = self.peer(state, node);
        peer.is_failing = false;
        let is_current = peer.session == call.session;
        let is_behind = response.status.is_some_and(|it| it.is_behind);
        peer.publisher.note_answer(call.began, is_behind);
        if let Some((asked, answer)) = peer.confirm().zip(response.receipts.last()) {
            self.close_withheld(state, node, asked, &answer.withheld_millis);
        }
        for (on_receipt, receipt) in call.on_receipts.into_iter().zip(response.receipts) {
            match on_receipt {
                OnReceipt::Send(waiter, span) => {
                    if let Some(mut span) = span {
                        let subscribers = i64::try_from(receipt.subscribers).unwrap_or(i64::MAX);
                        span.note([KeyValue::new("shard_cache.subscribers", subscribers)]);
                        span.succeed();
                    }
                    drop(waiter.send(receipt));
                }
                OnReceipt::ConfirmWatch(key, number) if is_current && receipt.watching => {
                    state
                        .keys
                        .confirm(&key, number, receipt.revision.map(decode_revision));
                }
                OnReceipt::ConfirmWatch(key, _) => state.keys.lose(&key),
                OnReceipt::ConfirmPrefixes(waiter) => {
                    let is_awaited = waiter.is_some_and(|waiter| waiter.send(receipt).is_ok());
                    if !is_awaited {
                        state.prefixes.note_gap();
                    }
                }
                OnReceipt::Ignore => {}
            }
        }
        self.remove_ended(state);
        true
    }

    /// Waits for receipts. Leaves out those that do not arrive within `Settings::peer_wait`.
    pub(super) async fn await_receipts(
        &self,
        awaited: Vec<oneshot::Receiver<Receipt>>,
    ) -> Vec<Receipt> {
        let mut receipts = Vec::with_capacity(awaited.len());
        if awaited.is_empty() {
            return receipts;
        }
        let mut timeout = self.context.clock.sleep(self.settings.peer_wait);
        let mut is_late = false;
        for mut receipt in awaited {
            if !is_late {
                tokio::select! {
                    biased;
                    received = &mut receipt => receipts.extend(received),
                    () = &mut timeout => is_late = true,
                }
            } else {
                receipts.extend(receipt.try_recv());
            }
        }
        receipts
    }

    /// Handles the notices of a peer.
    ///
    /// # Errors
    /// [`EndedSession`]. No notice was handled.
    pub fn receive(&self, request: NotifyRequest) -> Result<NotifyResponse, EndedSession> {
        self.expire_before(&request.notices);
        let (node, mut state) = (NodeId(request.sender), self.state());
        let theirs = request.session.unwrap_or_default();
        self.see_session(&mut state, node, theirs, request.status)?;
        let started = state.started;
        let peer = self.peer(&mut state, node);
        let now = self.context.clock.monotonic();
        // Gossip may not know of a new process yet. If it is then cut off, its subscribers wait for `REPEAT_TIME`.
        let is_new = !peer.is_present
            && (request.status).is_some_and(|it| it.uptime_millis < millis(HEARD_TIME));
        let patience = HEARD_TIME + if is_new { REPEAT_TIME } else { Duration::ZERO };
        (peer.heard_at, peer.kept_until) = (Some(now), now + patience);
        let status = Some(self.status_for(started, peer));
        let session = Session {
            boot: state.boot,
            number: self.peer(&mut state, node).session,
        };
        let (mut receipts, mut watched) = (Vec::with_capacity(request.notices.len()), Vec::new());
        for notice in request.notices {
            if let Some(Kind::Watch(key)) = &notice.kind {
                watched.push((receipts.len(), key.clone()));
            }
            let is_repeated = matches!(notice.kind, Some(Kind::Publish(_)))
                && !(self.peer(&mut state, node)).is_new_message(theirs.boot, notice.number);
            let is_skipped = is_repeated || self.precedes_start(&state, notice.age_millis);
            let kind = notice.kind.filter(|_| !is_skipped);
            let receipt = kind.map(|kind| self.handle(&mut state, node, kind));
            receipts.push(receipt.unwrap_or_default());
        }
        self.remove_ended(&mut state);
        self.advance_barriers(&mut state);
        drop(state);
        for (place, key) in watched {
            receipts[place].revision = self.revision_of(key).map(encode_revision);
        }
        Ok(NotifyResponse {
            session: Some(session),
            receipts,
            status,
        })
    }

    /// Handles a notice from a peer or from this node itself.
    pub(super) fn handle(&self, state: &mut State, sender: NodeId, kind: Kind) -> Receipt {
        let mut receipt = Receipt::default();
        let (subscriptions, peer) = (&state.subscriptions, state.peers.get_mut(&sender));
        let topics = peer.map(|peer| &mut peer.topics.0);
        match kind {
            Kind::Publish(it) => receipt.subscribers = self.accept(state, it),
            Kind::Lost(channels) => self.close_lost(state, sender, channels),
            Kind::Withheld(asked) => {
                receipt.withheld_millis = self.withheld_millis(state, sender, asked);
            }
            Kind::Rewrites(asked) => receipt = self.answer_rewrites(asked),
            Kind::Barrier(number) => state.barriers.receive(sender, number),
            Kind::BarrierPassed(number) => state.barriers.note_passed(sender, number),
            Kind::Subscribe(topic) => {
                if let Some(Some(topics)) = topics {
                    topics.insert(decode_topic(topic));
                }
            }
            Kind::Unsubscribe(topic) => {
                if let Some(Some(topics)) = topics {
                    topics.remove(&decode_topic(topic));
                }
            }
            Kind::Topics(it) => {
                if let Some(topics) = topics {
                    *topics = (!it.all).then(|| it.topics.into_iter().map(decode_topic).collect());
                }
            }
            Kind::Count(topic) => receipt.subscribers = subscriptions.count(&decode_topic(topic)),
            Kind::Reach(channel) => {
                receipt.subscribers = subscriptions.reach(&decode_topic(channel))
            }
            Kind::List(filter) => receipt.names = subscriptions.names(&decode_topic(filter)),
            Kind::Watch(key) => receipt.watching = self.add_watcher(&key, sender),
            Kind::Unwatch(key) => self.watchers.remove(&key, sender),
            Kind::Prefixes(it) => self.set_prefixes(sender, &it.prefixes),
            Kind::Events(setting) => self.adopt_event_setting(state, setting),
            Kind::Changed(it) => {
                self.handle_report(
                    state,
                    sender,
                    &it.key,
                    decode_revision(it.revision.unwrap_or_default()),
                    it.has_readers,
                );
            }
            Kind::Flushed(it) => {
                let database = u8::try_from(it.database).ok().and_then(Database::new);
                let database = database.unwrap_or_default();
                let version = Version::new(Stamp::from_raw(it.stamp), it.writer);
                state.keys.flush(database, version);
                let nodes = state.peers.len() + 1;
                (state.prefixes).report_flush((database, version), sender, nodes);
                if state.peers.is_empty() {
                    state.prefixes.tick();
                }
            }
        }
        receipt
    }
}

/// Queues the notices with which a session begins.
fn announce(peer: &mut Peer, topics: Kind, prefixes: Vec<Bytes>, events: Option<Kind>) {
    for notice in [topics].into_iter().chain(events) {
        peer.send(notice, OnReceipt::Ignore);
    }
    if !prefixes.is_empty() {
        peer.send(
            Kind::Prefixes(Prefixes { prefixes }),
            OnReceipt::ConfirmPrefixes(None),
        );
    }
}
