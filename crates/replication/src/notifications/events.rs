//! Keyspace notifications: the setting that all nodes share, and the messages for an event.
//!
//! The coordinator of a write publishes its events. Each owner of a key sees it expire, so normally only the first owner
//! reports that.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use shard_cache_proto::peer::notice::{EventSetting, Kind, Publication, Topics};
use tokio::sync::Notify;

use super::{
    Notifications, Topic, TopicKind,
    expiries::SkippedEnd,
    peer::OnReceipt,
    state::State,
    wire::{encode_revision, encode_topic, millis},
};
use crate::{
    event::{Event, EventFlags},
    key::{Database, Key},
    protocol::Feature,
    store::{End, Revision},
    sync::{Mutex, lock},
    version::Version,
};

/// Maximum size of the ended values that wait to be published, in bytes. Beyond it, their subscribers are closed.
const ENDED_BYTES_MAX: usize = 32 << 20;

/// A value that has expired on this node, or that this node has evicted.
#[derive(Debug)]
pub struct EndedValue {
    pub key: Key,
    pub version: Version,
    pub end: End,
    /// The number under which barriers wait for its events.
    write: u64,
    /// Whether the key has other owners, so that this node can have missed writes.
    is_replicated: bool,
}

impl EndedValue {
    fn bytes(&self) -> usize {
        self.key.bytes().len() + size_of::<Self>()
    }
}

const fn events_of(end: End) -> &'static [Event] {
    match end {
        End::Expired(_) => &["expired"],
        End::FieldsExpired(_) => &["hexpired", "del"],
        End::Evicted => &["evicted"],
    }
}

#[derive(Default)]
pub(super) struct Events {
    /// Changes only while the state of the notifications is locked.
    flags: AtomicU32,
    /// The values, and their size.
    ended: Mutex<(VecDeque<EndedValue>, usize)>,
    has_ended: Notify,
}

/// The channels of an event, with their messages.
fn messages(flags: EventFlags, key: &Key, event: Event) -> impl Iterator<Item = (Topic, Bytes)> {
    let (database, name) = Database::of_stored(key.bytes());
    let is_included = flags.includes(event) && !Database::is_internal(key.bytes());
    let forms = [
        ('K', "keyspace", name, event.as_bytes()),
        ('E', "keyevent", event.as_bytes(), name),
    ];
    forms
        .into_iter()
        .filter(move |form| is_included && flags.has(form.0))
        .map(move |(_, prefix, suffix, message)| {
            let name = [
                format!("__{prefix}@{}__:", database.number()).as_bytes(),
                suffix,
            ]
            .concat()
            .into();
            (
                Topic {
                    kind: TopicKind::Channel,
                    name,
                },
                Bytes::copy_from_slice(message),
            )
        })
}

impl Notifications {
    #[inline]
    pub fn event_flags(&self) -> EventFlags {
        EventFlags(self.events.flags.load(Relaxed))
    }

    /// Sets the flags on all nodes. The future completes when all responsive peers have them.
    pub async fn set_event_flags(&self, flags: EventFlags) {
        let now = self
            .context
            .hybrid
            .now(self.context.clock.wall_millis())
            .raw();
        let stamp = now.max(self.state().events_stamp.saturating_add(1));
        let (_own, awaited) = self.ask_all(Kind::Events(EventSetting {
            stamp,
            flags: flags.0,
        }));
        self.await_receipts(awaited).await;
    }

    /// Whether the expiry of a value can cause a notification.
    pub(super) fn reports_expiries(&self) -> bool {
        let flags = self.event_flags();
        flags.has_channel() && "xhg".chars().any(|class| flags.has(class))
    }

    /// The notice that tells a new session of the setting. `None` while no client has changed it.
    pub(super) fn event_setting(&self, stamp: u64) -> Option<Kind> {
        (stamp > 0).then(|| {
            Kind::Events(EventSetting {
                stamp,
                flags: self.event_flags().0,
            })
        })
    }

    pub(super) fn adopt_event_setting(
        &self,
        state: &mut State,
        EventSetting { stamp, flags }: EventSetting,
    ) {
        if (stamp, flags) >= (state.events_stamp, self.event_flags().0) {
            state.events_stamp = stamp;
            self.events.flags.store(flags, Relaxed);
            let reports_ends = self.reports_expiries() || EventFlags(flags).includes("evicted");
            self.context.store.observer().set_reports_ends(reports_ends);
        }
    }

    /// Publishes the events of a write that the flags include, without waiting for peers. Subscribers get them in the order
    /// of the versions. The caller must hold the result of [`Self::begin_write`].
    pub fn publish_events(
        &self,
        key: &Key,
        version: Option<Version>,
        events: impl IntoIterator<Item = Event>,
    ) {
        self.publish_revision(key, version.map(Revision::written), events);
    }

    /// Publishes the events of an ended value, unless a write may have replaced it before its expiry. `newest` is the key's version
    /// at a quorum.
    pub fn publish_end(&self, value: EndedValue, newest: Option<Version>) {
        let _write = self.resume_write(value.write);
        let is_outdated = match (value.end, newest.filter(|it| *it > value.version)) {
            // After an absence, the newest write may hide an earlier one. Another owner then reports a true expiry.
            (End::Expired(at) | End::FieldsExpired(at), Some(newer)) => {
                newer.stamp.millis() < at
                    || value.is_replicated && self.was_absent(value.version, at)
            }
            (End::Evicted, _) | (_, None) => false,
        };
        if !is_outdated {
            let events = events_of(value.end).iter().copied();
            self.publish_revision(&value.key, Some(Revision::ended(value.version)), events);
        }
    }

    fn was_absent(&self, version: Version, expiry: u64) -> bool {
        let state = &mut *self.state();
        // After a stall, the read of a key can finish before the periodic checks run.
        if let Some(stall) = self.stall(state, self.context.clock.monotonic()) {
            self.check_absences(state, Some(stall));
        }
        state.absences.was_absent(self.context.own, version, expiry)
    }

    /// Closes the subscribers of an expiry that no quorum has confirmed.
    pub fn lose_end(&self, value: EndedValue) {
        let _write = self.resume_write(value.write);
        self.lose_events(&value.key, events_of(value.end));
    }

    /// Records the nodes that miss writes now. `stall` is the duration for which this node has just been stalled.
    pub(super) fn check_absences(&self, state: &mut State, stall: Option<Duration>) {
        let (context, now) = (&self.context, self.now_millis());
        state.absences.prune(now);
        if !self.reports_expiries() {
            return;
        }
        let members = self.members();
        let mut is_cut_off = !members.is_empty();
        for node in members {
            match self.is_up(node) {
                true => is_cut_off = false,
                false => state.absences.note(node, now, now),
            }
        }
        if is_cut_off || stall.is_some() {
            let from = now.saturating_sub(stall.map_or(0, millis));
            state.absences.note(context.own, from, now);
        }
        self.check_owners(state);
    }

    fn check_owners(&self, state: &mut State) {
        if !Arc::ptr_eq(&state.snapshot, &self.context.map.snapshot.load()) {
            state.absences.note_reconfiguration(self.now_millis());
        }
    }

    fn publish_revision(
        &self,
        key: &Key,
        revision: Option<Revision>,
        events: impl IntoIterator<Item = Event>,
    ) {
        let flags = self.event_flags();
        let revision = revision.filter(|it| it.has_ended || flags.includes_writes());
        for (channel, message) in events
            .into_iter()
            .flat_map(|event| messages(flags, key, event))
        {
            let state = &mut *self.state();
            let now = self.begin_message(state);
            self.context.metrics.messages_published.inc();
            let notice = Kind::Publish(Publication {
                channel: Some(encode_topic(&channel)),
                message,
                key_hash: revision.map_or(0, |_| key.hash()),
                revision: revision.map(encode_revision),
            });
            for peer in state.peers.values_mut() {
                if peer.wants(&channel, now) {
                    peer.send(notice.clone(), OnReceipt::Ignore);
                }
            }
            self.handle(state, self.context.own, notice);
        }
    }

    /// Queues a value for [`Self::ended_values`], if this node must report it and a client may have subscribed.
    pub(super) fn note_ended(&self, key: &[u8], version: Version, end: End) {
        let key = Key::new(Bytes::copy_from_slice(key));
        if let Some(skipped) = self.queue_end((key, version, end)) {
            self.state().skipped_ends.push(skipped, self.now_millis());
        }
    }

    /// Reports the skipped expiries whose earlier owners have turned out to be absent. Call this without the lock.
    pub(super) fn check_skipped_ends(&self) {
        let due = self.state().skipped_ends.take_due(self.now_millis());
        for skipped in due {
            self.queue_end(skipped);
        }
    }

    fn now_millis(&self) -> u64 {
        let context = &self.context;
        context.hybrid.now(context.clock.wall_millis()).millis()
    }

    /// Returns an expiry that a client may have subscribed to, if this node leaves it to an earlier owner.
    fn queue_end(&self, (key, version, end): SkippedEnd) -> Option<SkippedEnd> {
        let own = self.context.own;
        let (_, configuration) = self.context.map.snapshot.of_key(&key)?;
        let owners = || configuration.owners().iter().map(|it| it.node_id);
        let is_first = owners().find(|it| *it == own || !self.is_down(*it)) == Some(own);
        let is_backup = || {
            let state = &mut *self.state();
            self.check_owners(state);
            let earlier = owners().take_while(|it| *it != own);
            // Members of release 1.0.0 would deliver both reports.
            state.absences.needs_report(earlier, version)
                && Feature::Safeguards.is_supported_by_all(&self.context.view.borrow())
        };
        let is_wanted = |(channel, _): (Topic, Bytes)| {
            let state = &mut *self.state();
            let now = self.begin_message(state);
            state.subscriptions.reach(&channel) > 0
                || (state.peers.values_mut()).any(|peer| peer.wants(&channel, now))
        };
        let has_subscribers =
            |event: &Event| messages(self.event_flags(), &key, event).any(is_wanted);
        if !is_first && end == End::Evicted || !events_of(end).iter().any(has_subscribers) {
            return None;
        }
        if !is_first && !is_backup() {
            return Some((key, version, end));
        }
        let (queue, bytes) = &mut *lock(&self.events.ended);
        if *bytes >= ENDED_BYTES_MAX {
            self.lose_events(&key, events_of(end));
            return None;
        }
        let write = self
            .state()
            .barriers
            .begin_write(self.context.clock.monotonic());
        let value = EndedValue {
            key,
            version,
            end,
            write,
            is_replicated: owners().any(|it| it != own),
        };
        *bytes += value.bytes();
        queue.push_back(value);
        self.events.has_ended.notify_one();
        None
    }

    /// Closes the subscribers of events that this node cannot publish.
    #[cold]
    fn lose_events(&self, key: &Key, events: &[Event]) {
        let (state, flags) = (&mut *self.state(), self.event_flags());
        for (channel, _) in events.iter().flat_map(|it| messages(flags, key, it)) {
            let now = self.begin_message(state);
            for peer in state.peers.values_mut() {
                if peer.wants(&channel, now) {
                    peer.lose(&channel, now);
                }
            }
            let topics = vec![encode_topic(&channel)];
            self.close_lost(state, self.context.own, Topics { topics, all: false });
        }
    }

    /// Waits for ended values, and removes up to `count` of them. The caller passes each to [`Self::publish_end`]
    /// or [`Self::lose_end`].
    pub async fn ended_values(&self, count: usize) -> Vec<EndedValue> {
        loop {
            {
                let (queue, bytes) = &mut *lock(&self.events.ended);
                let values = Vec::from_iter(queue.drain(..count.min(queue.len())));
                *bytes -= values.iter().map(EndedValue::bytes).sum::<usize>();
                if !values.is_empty() {
                    return values;
                }
                queue.shrink_to(count);
            }
            self.events.has_ended.notified().await;
        }
    }
}
