//! The queue of notices for one peer, and what this node knows of the peer.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::{Notice, Receipt, Session, notice::Kind};
use tokio::sync::{Notify, oneshot};

use super::{
    Topic,
    gaps::{TopicSet, Withheld},
    publisher::Publisher,
    topics::PeerTopics,
    wire::{channel_of, encode_topics, millis},
};
use crate::{
    clock::{Clock, Monotonic},
    context::NodeContext,
    telemetry::traces::Span,
};

/// Maximum size of the queue in bytes. If messages take more than half of it, those of the channels with the most bytes are dropped.
/// Other notices that do not fit are dropped, and the session ends.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// A request ends with the notice that reaches this size in bytes.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Memory that a queued notice needs in addition to its encoded size.
const NOTICE_OVERHEAD_BYTES: usize = size_of::<Queued>();

/// What happens with the receipt of a notice.
pub(super) enum OnReceipt {
    Ignore,
    /// A command waits for it. If the command is sampled, the span ends with the receipt.
    Send(oneshot::Sender<Receipt>, Option<Box<Span>>),
    /// It counts towards the confirmation of the watch of this key that has this number.
    ConfirmWatch(Bytes, u64),
    /// The peer reports changes under this node's prefixes from now on. Unless a command still waits for the receipt,
    /// listeners may have missed changes until then.
    ConfirmPrefixes(Option<oneshot::Sender<Receipt>>),
}

struct Queued {
    kind: Kind,
    on_receipt: OnReceipt,
    bytes: usize,
    /// For a message, its number and when it was published.
    message: Option<(u64, Monotonic)>,
}

/// What a call carries that must be sent again if it fails.
#[derive(Default)]
struct Unconfirmed {
    messages: Vec<Queued>,
    lost: Option<(TopicSet, Monotonic)>,
    unannounced: Option<(TopicSet, Monotonic)>,
}

pub(super) struct Peer {
    pub(super) node: NodeId,
    /// The number of this node's session with the peer.
    pub(super) session: u64,
    /// The peer's session with this node, as last seen.
    pub(super) theirs: Option<Session>,
    pub(super) topics: PeerTopics,
    pub(super) withheld: Withheld,
    pub(super) publisher: Publisher,
    /// Whether this node has registered watches of keys at the peer since it last forgot them.
    pub(super) has_watches: bool,
    /// Whether the last call has failed.
    pub(super) is_failing: bool,
    /// Whether gossip listed the peer as alive or suspect at the last check.
    pub(super) is_present: bool,
    /// Whether a notice did not fit into the queue. The session must end.
    pub(super) has_overflowed: bool,
    /// When the call in flight began.
    pub(super) calling_since: Option<Monotonic>,
    /// When the last call ended.
    pub(super) called_at: Monotonic,
    /// When the peer's last request arrived.
    pub(super) heard_at: Option<Monotonic>,
    /// Until when this node keeps the peer even if it is no member.
    pub(super) kept_until: Monotonic,
    /// Whether to call the peer even if no notice is queued.
    pub(super) is_heartbeat_due: bool,
    /// Wakes the task that calls the peer.
    pub(super) wake: Arc<Notify>,
    queue: VecDeque<Queued>,
    bytes: usize,
    /// The part of `bytes` that messages take.
    message_bytes: usize,
    unconfirmed: Unconfirmed,
    /// The channels on which this node has dropped messages, and when the last of these was published.
    lost: Option<(TopicSet, Monotonic)>,
    /// The topics whose subscriptions this node has confirmed without the peer, and when it confirmed the first one.
    unannounced: Option<(TopicSet, Monotonic)>,
    /// The number of the last message for the peer.
    sent: u64,
    /// The last two processes of the peer, each with the number of its last message.
    received: [(u64, u64); 2],
    clock: Arc<dyn Clock>,
    queue_bytes: Gauge,
    messages_dropped: Counter,
}

impl Peer {
    pub(super) fn new(
        node: NodeId,
        session: u64,
        last_published: Option<Monotonic>,
        context: &NodeContext,
    ) -> Self {
        let now = context.clock.monotonic();
        let member = context.view.borrow().member(node).map(|it| it.liveness);
        let is_present = member.is_some_and(|it| it.is_present());
        Self {
            node,
            session,
            theirs: None,
            topics: PeerTopics::default(),
            withheld: Withheld::new(last_published),
            publisher: Publisher::new(now),
            has_watches: false,
            is_failing: member.is_some() && !is_present,
            is_present,
            has_overflowed: false,
            calling_since: None,
            called_at: now,
            heard_at: None,
            kept_until: now,
            is_heartbeat_due: false,
            wake: Arc::default(),
            queue: VecDeque::new(),
            bytes: 0,
            message_bytes: 0,
            unconfirmed: Unconfirmed::default(),
            lost: None,
            unannounced: None,
            // An earlier queue for this peer has taken less than one message per nanosecond, so the numbers keep rising.
            sent: u64::try_from(now.as_nanos()).unwrap_or_default(),
            received: [(0, 0); 2],
            clock: Arc::clone(&context.clock),
            queue_bytes: context.metrics.notice_queue_bytes.clone(),
            messages_dropped: context.metrics.messages_dropped.clone(),
        }
    }

    /// Whether commands should wait for this peer: its last call has succeeded, and the present one is not overdue.
    pub(super) fn is_responsive(&self, now: Monotonic, wait: Duration) -> bool {
        !self.is_failing && self.calling_since.is_none_or(|since| now < since + wait)
    }

    /// When the oldest message that the peer has not confirmed was published. A loss counts until the peer knows of it.
    pub(super) fn oldest_message(&self) -> Option<Monotonic> {
        let queued = (self.message_bytes > 0).then_some(&self.queue).into_iter();
        let mut messages = self.unconfirmed.messages.iter().chain(queued.flatten());
        let losses = self.lost.iter().chain(&self.unconfirmed.lost);
        let oldest = messages.find_map(|it| Some(it.message?.1));
        losses.map(|it| it.1).chain(oldest).min()
    }

    /// Whether this node may have acknowledged a message that the peer has not confirmed, or is about to.
    pub(super) fn is_behind(&self, now: Monotonic, wait: Duration) -> bool {
        self.oldest_message()
            .is_some_and(|it| self.is_failing || self.lost.is_some() || now >= it + wait)
    }

    /// Whether the peer may have a subscriber for a message that is published now. If not, the message counts as withheld.
    pub(super) fn wants(&mut self, channel: &Topic, now: Monotonic) -> bool {
        let is_wanted = self.topics.wants(channel);
        if !is_wanted {
            self.withheld.record(channel, now);
        }
        is_wanted
    }

    /// Whether a message from this process of the peer arrives for the first time. Release 1.0.0 numbers all messages 0.
    pub(super) fn is_new_message(&mut self, process: u64, number: u64) -> bool {
        if self.received[0].0 != process {
            self.received.swap(0, 1);
        }
        let last = &mut self.received[0];
        let is_new = number == 0 || last.0 != process || number > last.1;
        if is_new {
            *last = (process, number);
        }
        is_new
    }

    pub(super) fn send(&mut self, kind: Kind, on_receipt: OnReceipt) {
        let (bytes, mut message) = (kind.encoded_len() + NOTICE_OVERHEAD_BYTES, None);
        if let Some(channel) = channel_of(&kind) {
            let now = self.clock.monotonic();
            // The peer will close the subscribers of this channel.
            if self.lost.as_ref().is_some_and(|it| it.0.contains(&channel)) {
                return self.lose(&channel, now);
            }
            self.sent += 1;
            self.message_bytes += bytes;
            message = Some((self.sent, now));
        } else if self.bytes + bytes > QUEUE_BYTES_MAX {
            self.has_overflowed = true;
            return;
        }
        self.resize(self.bytes + bytes);
        self.queue.push_back(Queued {
            kind,
            on_receipt,
            bytes,
            message,
        });
        if self.queue.len() == 1 {
            self.wake.notify_one();
        }
        if self.bytes > QUEUE_BYTES_MAX && self.message_bytes > QUEUE_BYTES_MAX / 2 {
            self.drop_largest_channels();
        }
    }

    /// Drops at least half of the bytes of messages, on as few channels as possible.
    #[cold]
    fn drop_largest_channels(&mut self) {
        let mut sizes = BTreeMap::<Topic, usize>::new();
        for queued in &self.queue {
            if let Some(channel) = channel_of(&queued.kind) {
                *sizes.entry(channel).or_default() += queued.bytes;
            }
        }
        let mut sizes = Vec::from_iter(sizes);
        sizes.sort_by_key(|it| Reverse(it.1));
        let (mut channels, mut bytes) = (BTreeSet::new(), 0);
        for (channel, size) in sizes {
            if bytes < self.message_bytes / 2 {
                channels.insert(channel);
                bytes += size;
            }
        }
        self.drop_messages(|channel| channels.contains(channel));
    }

    /// Drops all queued messages if the oldest one was published before this time.
    pub(super) fn expire_messages(&mut self, before: Monotonic) {
        let oldest = || self.queue.iter().find_map(|it| it.message);
        if self.message_bytes > 0 && oldest().is_some_and(|it| it.1 < before) {
            self.drop_messages(|_| true);
        }
    }

    /// Drops the queued messages of some channels. The next call reports the loss.
    pub(super) fn drop_messages(&mut self, is_dropped: impl Fn(&Topic) -> bool) {
        for queued in std::mem::take(&mut self.queue) {
            match channel_of(&queued.kind).zip(queued.message) {
                Some((channel, (_, published_at))) if is_dropped(&channel) => {
                    self.message_bytes -= queued.bytes;
                    self.resize(self.bytes - queued.bytes);
                    self.lose(&channel, published_at);
                }
                Some(_) | None => self.queue.push_back(queued),
            }
        }
    }

    /// Records a message that the peer will not get.
    pub(super) fn lose(&mut self, channel: &Topic, published_at: Monotonic) {
        if self.lost.is_none() {
            self.wake.notify_one();
        }
        let (channels, last) = self.lost.get_or_insert_default();
        channels.insert(channel);
        *last = published_at.max(*last);
        self.messages_dropped.inc();
    }

    /// Records subscriptions that are confirmed although the peer may not know of them.
    pub(super) fn note_unannounced(&mut self, topics: TopicSet, confirmed_at: Monotonic) {
        let (all, first) = (self.unannounced).get_or_insert((TopicSet::default(), confirmed_at));
        all.merge(topics);
        *first = confirmed_at.min(*first);
        self.wake.notify_one();
    }

    /// Removes the notices for the next call. `None` if no call is needed. The call must end with [`Self::confirm`] or
    /// [`Self::repeat`].
    pub(super) fn take_notices(&mut self) -> Option<(Vec<Notice>, Vec<OnReceipt>)> {
        let has_gaps = self.lost.is_some() || self.unannounced.is_some();
        if !std::mem::take(&mut self.is_heartbeat_due) && self.queue.is_empty() && !has_gaps {
            return None;
        }
        let (mut notices, mut on_receipts, mut bytes) = (Vec::new(), Vec::new(), 0);
        let now = self.clock.monotonic();
        let notice = |kind, (number, published_at): (u64, Monotonic)| Notice {
            kind: Some(kind),
            number,
            age_millis: millis(now.saturating_sub(published_at)),
        };
        // Subscribers must be closed before they get a message that follows a lost one.
        self.unconfirmed.lost = self.lost.take();
        if let Some((channels, last)) = &self.unconfirmed.lost {
            notices.push(notice(Kind::Lost(encode_topics(channels)), (0, *last)));
            on_receipts.push(OnReceipt::Ignore);
        }
        while bytes < REQUEST_BYTES_MAX
            && let Some(mut queued) = self.queue.pop_front()
        {
            bytes += queued.bytes;
            on_receipts.push(std::mem::replace(&mut queued.on_receipt, OnReceipt::Ignore));
            if let Some(message) = queued.message {
                self.message_bytes -= queued.bytes;
                notices.push(notice(queued.kind.clone(), message));
                self.unconfirmed.messages.push(queued);
                continue;
            }
            // The receipt of a list can be large, so a request has only one.
            let is_last = matches!(queued.kind, Kind::List(_));
            notices.push(notice(queued.kind, (0, now)));
            if is_last {
                break;
            }
        }
        if self.queue.is_empty() {
            self.queue
                .shrink_to(REQUEST_BYTES_MAX / NOTICE_OVERHEAD_BYTES / 16);
            // This question must follow the notices that announce the topics.
            self.unconfirmed.unannounced = self.unannounced.take_if(|_| !self.has_overflowed);
            if let Some((topics, _)) = &self.unconfirmed.unannounced {
                notices.push(notice(Kind::Withheld(encode_topics(topics)), (0, now)));
                on_receipts.push(OnReceipt::Ignore);
            }
        }
        self.resize(self.bytes - bytes);
        Some((notices, on_receipts))
    }

    /// The call has succeeded. If its last notice has asked for withheld messages, returns the subject of that question.
    pub(super) fn confirm(&mut self) -> Option<(TopicSet, Monotonic)> {
        std::mem::take(&mut self.unconfirmed).unannounced
    }

    /// The call has failed. Queues its messages again, ahead of all other notices.
    pub(super) fn repeat(&mut self) {
        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        for queued in unconfirmed.messages.into_iter().rev() {
            self.message_bytes += queued.bytes;
            self.resize(self.bytes + queued.bytes);
            self.queue.push_front(queued);
        }
        if let Some((channels, published_at)) = unconfirmed.lost {
            let (all, last) = self.lost.get_or_insert_default();
            all.merge(channels);
            *last = published_at.max(*last);
        }
        if let Some((topics, confirmed_at)) = unconfirmed.unannounced {
            self.note_unannounced(topics, confirmed_at);
        }
    }

    /// Discards all notices except messages. No command waits for the peer any longer.
    pub(super) fn discard_notices(&mut self) {
        self.queue.retain_mut(|queued| {
            queued.on_receipt = OnReceipt::Ignore;
            queued.message.is_some()
        });
        self.has_overflowed = false;
        self.resize(self.message_bytes);
    }

    fn resize(&mut self, bytes: usize) {
        self.queue_bytes.inc_by(bytes as i64 - self.bytes as i64);
        self.bytes = bytes;
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.resize(0);
        self.wake.notify_one();
    }
}
