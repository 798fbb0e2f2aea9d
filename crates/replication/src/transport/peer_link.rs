//! The link (the long-lived connection) to one peer, and the stream of batches that the link's connection sends.
//!
//! The *boot id* of a peer is a random number that the peer chooses when it starts or discards its data.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use futures_core::Stream;
use prost::Message as _;
use shard_cache_membership::identity::{BootId, NodeId};
use shard_cache_proto::peer;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{
    clock::{Clock, Monotonic},
    local_reads::Grantor,
    operation::{Kind, Substitute},
    staging::Staging,
    telemetry::{Direction, Metrics},
    transport::{
        flow::FlowControl,
        link::{Drained, Link, Queued},
        wire,
    },
    version::{HybridClock, Version},
    wal::{Logged, Wal},
};

/// The address of a peer, and the boot id that is expected there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerTarget {
    /// The address of its port for other nodes.
    pub address: SocketAddr,
    /// Its boot id according to gossip.
    pub boot_id: BootId,
}

/// A known peer and the link to it.
pub(super) struct PeerLink {
    pub(super) node_id: NodeId,
    pub(super) link: Link,
    pub(super) target: PeerTarget,
    /// Whether the last attempt to connect found that the peer's process has ended.
    pub(super) has_ended: AtomicBool,
    /// True until an attempt to connect fails. Becomes true again when an established connection breaks.
    pub(super) is_connecting: AtomicBool,
    /// The fields `is_reader`, `log_failed` and `evicts_at_entries` of the peer's latest answer.
    pub(super) is_reader: AtomicBool,
    pub(super) has_failed_log: AtomicBool,
    pub(super) evicts_at_entries: AtomicU64,
    /// Requests a new connection that replaces the current one.
    pub(super) renewal: Notify,
    /// Ends the backoff between two attempts to connect.
    pub(super) reconnect_now: Notify,
    /// Cancelled when the link is removed.
    pub(super) closed: CancellationToken,
}

/// The outgoing half of a link. The connection polls it for the next batch whenever it can send more.
pub struct Outgoing {
    pub(super) peer: Arc<PeerLink>,
    pub(super) session: u64,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) hybrid: Arc<HybridClock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) wal: Wal,
    pub(super) staging: Arc<Staging>,
    pub(super) grantor: Arc<Grantor>,
    pub(super) own: NodeId,
    /// This node's boot id.
    pub(super) sender: u64,
    pub(super) flow: Arc<FlowControl>,
    /// The time of the last confirmation on this connection.
    pub(super) confirmed_millis: AtomicU64,
}

/// A batch that has not been encoded yet.
pub(super) struct NextBatch {
    head: peer::Batch,
    queued: Logged<VecDeque<Queued>>,
    has_readers: bool,
    confirmed: Option<Version>,
    now: Monotonic,
}

impl NextBatch {
    /// Encodes the batch into `out`, one operation at a time, so that no second copy of all operations exists.
    pub(super) fn put(self, out: &mut BytesMut) {
        self.head.encode_raw(out);
        for queued in self.queued.into_inner() {
            wire::put_operation(queued.operation, self.now, out);
        }
        wire::put_flags(self.has_readers, out);
        if let Some(confirmed) = self.confirmed {
            wire::put_confirmation(confirmed, out);
        }
    }
}

impl Outgoing {
    /// Stages the value of a write that refers to this node, so that the peer can fetch it.
    #[inline]
    fn offer(&self, queued: &Queued) {
        if let Kind::Write {
            key,
            record,
            substitute: Some(substitute),
            ..
        } = &queued.operation.kind
            && **substitute == Substitute::Reference(self.own)
        {
            self.staging.offer(key, record);
        }
    }

    /// Lets the rounds expire whose promise this node could not log, so that the peer answers them without an effect.
    fn expire_unlogged(&self, mut batch: VecDeque<Queued>) -> VecDeque<Queued> {
        if self.wal.check_writable().is_ok() {
            return batch;
        }
        for Queued { operation, .. } in &mut batch {
            let is_unlogged = match &operation.kind {
                Kind::Write { record, .. } => self.wal.lacks(record.version),
                Kind::Transaction(proposal) => {
                    let mut changes = proposal.keys.iter().filter_map(|it| it.change.as_ref());
                    changes.any(|it| self.wal.lacks(it.record.version))
                }
                _ => false,
            };
            if is_unlogged && operation.kind.is_round() {
                operation.deadline = Monotonic::ZERO;
            }
        }
        batch
    }

    /// Returns the next batch, or `None` if the connection was closed or replaced.
    pub(super) fn poll_batch(&self, context: &mut Context<'_>) -> Poll<Option<NextBatch>> {
        let now = self.clock.now();
        let link = &self.peer.link;
        match link.drain(self.session, context.waker(), now.monotonic) {
            Drained::Closed => Poll::Ready(None),
            Drained::Empty => Poll::Pending,
            Drained::Batch(queued) => {
                let count = queued.iter().map(|it| it.operation.kind.requests()).sum();
                queued.iter().for_each(|it| self.offer(it));
                let relies = |it: &Queued| it.operation.kind.relies_on_sender();
                let queued = match self.wal.has_unwritten() && queued.iter().any(relies) {
                    true => self.wal.write(queued).map(|it| self.expire_unlogged(it)),
                    false => Logged::independent(queued),
                };
                self.metrics.link_batches.get(Direction::Sent).inc();
                let operations = self.metrics.link_operations.get(Direction::Sent);
                operations.inc_by(count);
                Poll::Ready(Some(NextBatch {
                    head: peer::Batch {
                        sender: self.sender,
                        receiver: self.peer.target.boot_id.0,
                        clock: self.hybrid.now(now.wall_millis).raw(),
                        ..peer::Batch::default()
                    },
                    queued,
                    has_readers: self.grantor.has_readers(),
                    confirmed: self.flow.confirmations.take_new(&self.confirmed_millis),
                    now: now.monotonic,
                }))
            }
        }
    }
}

/// Encoded batches, for the simulator's connections.
impl Stream for Outgoing {
    type Item = Bytes;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let next = ready!(self.poll_batch(context));
        Poll::Ready(next.map(|batch| {
            let mut encoded = BytesMut::new();
            batch.put(&mut encoded);
            encoded.freeze()
        }))
    }
}
