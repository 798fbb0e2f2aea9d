//! The queue of notices for one peer, and what this node knows of the peer.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use shard_cache_proto::peer::{Notice, Receipt, Session, notice::Kind};
use tokio::sync::{Notify, oneshot};

use super::topics::PeerTopics;
use crate::{clock::Monotonic, context::NodeContext, telemetry::traces::Span};

/// Maximum size of the queue in bytes. At the limit, further notices are dropped and the session ends.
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
}

pub(super) struct Peer {
    /// The number of this node's session with the peer.
    pub(super) session: u64,
    /// The peer's session with this node, as last seen.
    pub(super) theirs: Option<Session>,
    pub(super) topics: PeerTopics,
    /// Whether this node has registered watches of keys at the peer since it last forgot them.
    pub(super) has_watches: bool,
    /// Whether the last call has failed.
    pub(super) is_failing: bool,
    /// Whether a notice did not fit into the queue. The session must end.
    pub(super) has_overflowed: bool,
    /// When the call in flight began.
    pub(super) calling_since: Option<Monotonic>,
    /// When the last call ended.
    pub(super) called_at: Monotonic,
    /// Whether to call the peer even if no notice is queued.
    pub(super) is_heartbeat_due: bool,
    /// Wakes the task that calls the peer.
    pub(super) wake: Arc<Notify>,
    queue: VecDeque<Queued>,
    bytes: usize,
    queue_bytes: Gauge,
    messages_dropped: Counter,
}

impl Peer {
    pub(super) fn new(session: u64, context: &NodeContext) -> Self {
        Self {
            session,
            theirs: None,
            topics: PeerTopics::default(),
            has_watches: false,
            is_failing: false,
            has_overflowed: false,
            calling_since: None,
            called_at: context.clock.monotonic(),
            is_heartbeat_due: false,
            wake: Arc::default(),
            queue: VecDeque::new(),
            bytes: 0,
            queue_bytes: context.metrics.notice_queue_bytes.clone(),
            messages_dropped: context.metrics.messages_dropped.clone(),
        }
    }

    /// Whether commands should wait for this peer: its last call has succeeded, and the present one is not overdue.
    pub(super) fn is_responsive(&self, now: Monotonic, wait: Duration) -> bool {
        !self.is_failing && self.calling_since.is_none_or(|since| now < since + wait)
    }

    pub(super) fn send(&mut self, kind: Kind, on_receipt: OnReceipt) {
        let bytes = kind.encoded_len() + NOTICE_OVERHEAD_BYTES;
        if self.bytes + bytes > QUEUE_BYTES_MAX {
            self.has_overflowed = true;
            return self.count_dropped([&kind]);
        }
        self.resize(self.bytes + bytes);
        self.queue.push_back(Queued {
            kind,
            on_receipt,
            bytes,
        });
        if self.queue.len() == 1 {
            self.wake.notify_one();
        }
    }

    /// Removes the notices for the next call. `None` if no call is needed.
    pub(super) fn take_notices(&mut self) -> Option<(Vec<Notice>, Vec<OnReceipt>)> {
        if !std::mem::take(&mut self.is_heartbeat_due) && self.queue.is_empty() {
            return None;
        }
        let (mut notices, mut on_receipts, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < REQUEST_BYTES_MAX
            && let Some(queued) = self.queue.pop_front()
        {
            bytes += queued.bytes;
            // The receipt of a list can be large, so a request has only one.
            let is_last = matches!(queued.kind, Kind::List(_));
            let kind = Some(queued.kind);
            notices.push(Notice { kind });
            on_receipts.push(queued.on_receipt);
            if is_last {
                break;
            }
        }
        if self.queue.is_empty() {
            self.queue
                .shrink_to(REQUEST_BYTES_MAX / NOTICE_OVERHEAD_BYTES / 16);
        }
        self.resize(self.bytes - bytes);
        Some((notices, on_receipts))
    }

    pub(super) fn discard_notices(&mut self) {
        let queue = std::mem::take(&mut self.queue);
        self.count_dropped(queue.iter().map(|queued| &queued.kind));
        self.has_overflowed = false;
        self.resize(0);
    }

    fn count_dropped<'a>(&self, notices: impl IntoIterator<Item = &'a Kind>) {
        self.messages_dropped.inc_by(messages_in(notices));
    }

    fn resize(&mut self, bytes: usize) {
        self.queue_bytes.inc_by(bytes as i64 - self.bytes as i64);
        self.bytes = bytes;
    }
}

/// Number of published messages among these notices.
pub(super) fn messages_in<'a>(notices: impl IntoIterator<Item = &'a Kind>) -> u64 {
    let notices = notices.into_iter();
    notices
        .filter(|kind| matches!(kind, Kind::Publish(_)))
        .count() as u64
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.discard_notices();
        self.wake.notify_one();
    }
}
