//! Communication between nodes.
//!
//! Callers *submit* an operation to a peer, with a number called its *token*. The answer arrives later as a
//! *completion* with the same token. The coordinator uses the token to find the waiting request in its table of pending
//! requests, so operations need no future of their own. Operations travel over a *link*, the long-lived connection to a
//! peer. All other requests between nodes are unary calls.
//!
//! - `link`: queue, in-flight operations and circuit breaker of one peer. No I/O.
//! - [`flow`]: admission of large writes, confirmation of receipts, and detection of this node's pauses.
//! - `label`: counts operations in metrics.
//! - `streams`: the transport, with one long-lived connection per peer.
//! - [`dial`]: the interface to the network. The simulator implements its own; `grpc` is the implementation over TCP.
//! - `frames`: length-prefixed messages on links.
//! - `connection_cache`: reuses connections for unary calls.
//! - `ended`: detects that the process of a peer has ended.
//! - `introduction`: asks an unknown sender of encrypted gossip which of its datagrams are valid.
//! - [`inquiry`]: push-pull for a node that has not joined yet.
//! - `wire`, `slots`, `surveys`, [`records`]: encoding of messages.
//!
//! `docs/glossary.md` defines the project's terms, such as root, full owner, ghost,
//! floor, mark and promise.

mod connection_cache;
mod deferral;
pub mod dial;
mod ended;
pub mod flow;
mod frames;
mod grpc;
pub mod inquiry;
mod introduction;
mod label;
mod link;
mod peer_link;
pub mod records;
pub mod slots;
mod streams;
pub mod surveys;
pub mod wire;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::{
    FetchRequest, FetchResponse, NotifyRequest, NotifyResponse, ReportRequest, ReportResponse,
};
use thiserror::Error;

pub use frames::{Frames, Keepalive, PREAMBLE};
pub use grpc::GrpcDialer;
pub use introduction::DialingIntroducer;
pub use peer_link::{Outgoing, PeerTarget};
pub use streams::{MESSAGE_BYTES_MAX, StreamTransport, StreamTransportConfig, TransportParts};

use crate::{
    clock::{BoxFuture, Monotonic, Now},
    key::{Database, Key, Slot},
    operation::{Operation, OperationReply, OwnUpdate},
    ring::{
        RingMember,
        table::{Question, Reply},
    },
    slot_set::SlotSet,
    store::{Fingerprint, Inventory, Remnants, ValuesDigest},
    survey::{Survey, SurveyResult},
    version::Version,
};

/// Sends operations and calls to peers, and executes operations for the node itself.
pub trait PeerTransport: Send + Sync + 'static {
    /// The size of the operations in the send queues of all links.
    fn queued_bytes(&self) -> usize {
        0
    }

    /// The state that the transport maintains for the coordinator.
    fn flow_control(&self) -> Arc<flow::FlowControl> {
        Arc::default()
    }

    /// Replaces the set of links. Connects to each peer in `targets` that is new, or whose address or boot id has
    /// changed. Closes the links to peers that are not in `targets`. Operations on a closed link fail.
    fn retarget(&self, targets: &BTreeMap<NodeId, PeerTarget>);

    /// Names the members in this node's zone. Call it after [`Self::retarget`].
    fn set_own_zone(&self, _members: &std::collections::BTreeSet<NodeId>) {}

    /// Whether the write-ahead log of any reachable peer may fail or lack room. Takes constant time.
    fn has_failed_logs(&self) -> bool {
        false
    }

    /// Whether the latest answer of a peer has shown that its write-ahead log fails or lacks room.
    fn has_failed_log(&self, _peer: NodeId) -> bool {
        false
    }

    /// The number of a peer's entries, if its latest answer has shown that it evicts.
    fn evicts_at_entries(&self, _peer: NodeId) -> Option<u64> {
        None
    }

    /// Reconnects every link. Call it after the TLS settings or the cluster secret have changed. Each link switches to
    /// its new connection when the operations in flight have been answered.
    fn renew(&self) {}

    /// Ends the backoff of the link to a peer, because the peer has shown that it runs.
    fn reconnect_now(&self, _peer: NodeId) {}

    /// Closes all links.
    fn close(&self) {
        self.retarget(&BTreeMap::new());
    }

    /// Queues an operation for a peer. Its answer arrives at [`Completions::complete`], exactly once, unless the
    /// operation's deadline passes first. An operation for the node itself is answered before this returns.
    ///
    /// If the answer is probably not needed to complete a request, `is_awaited` is false. On a busy link, the operation
    /// may then be delayed by some milliseconds, to share a batch with others. Under overload, so may all operations.
    ///
    /// # Errors
    /// [`NotSent`]: the operation was not applied, and no completion follows.
    fn submit(
        &self,
        peer: NodeId,
        operation: Operation,
        now: Now,
        is_awaited: bool,
    ) -> Result<(), NotSent>;

    /// Queues several operations for a peer as [`submit`](Self::submit) does. Returns the tokens of operations that
    /// were not sent. They were not applied, and no completion follows for them.
    fn submit_together(
        &self,
        peer: NodeId,
        operations: Vec<Operation>,
        now: Now,
        is_awaited: bool,
    ) -> Vec<u64> {
        let mut not_sent = Vec::new();
        for operation in operations {
            let token = operation.token;
            if self.submit(peer, operation, now, is_awaited).is_err() {
                not_sent.push(token);
            }
        }
        not_sent
    }

    /// Executes an operation on the node's own store and returns the answer directly. `None` if the transport does not
    /// support this; use [`submit`](Self::submit) then.
    fn execute_own(&self, operation: &Operation, now: Now) -> Option<OperationReply>;

    /// Updates a key of which this node is the only owner. Returns `false` if the update was not executed. See
    /// [`Replica::update`](crate::replica::Replica::update).
    fn update_own(&self, update: OwnUpdate<'_>) -> bool;

    /// The state of the peer's circuit breaker.
    fn reach(&self, peer: NodeId) -> LinkState;

    /// Whether the peer's process is known to have ended. This can be detected only for peers on the same machine. A
    /// peer on another machine may still run behind a network partition, even if it is silent or refuses connections.
    fn has_ended(&self, _peer: NodeId) -> bool {
        false
    }

    /// Whether the link to a peer is down, but the first attempt to connect has not failed yet. This is the case right
    /// after the link broke, or after the peer became known.
    fn is_connecting(&self, peer: NodeId) -> bool;

    /// The latency to expect from a peer, and the state of its circuit breaker.
    fn peer_health(&self, peer: NodeId, now: Monotonic) -> PeerHealth;

    /// The lower median of a node's shortest recent round trips to its peers, as that node has published it. `None` if it is not
    /// known.
    fn round_trip_of(&self, _node: NodeId) -> Option<Duration> {
        None
    }

    /// Exchanges the complete member lists with the node at an address.
    fn push_pull(
        &self,
        address: SocketAddr,
        offer: PushPull,
    ) -> BoxFuture<Result<PushPull, CallError>>;

    /// Reads a page of the records of some slots from a peer.
    ///
    /// Like all calls to a [`RingMember`], it fails if the peer's boot id differs from the one in `peer`. Without this
    /// check, a restarted peer would return an empty page, and this node would conclude that the slots have no records.
    fn pull_slots(&self, peer: RingMember, page: PageRequest)
    -> BoxFuture<Result<Page, CallError>>;

    /// Asks a peer for its configurations of some slots. `from` is this node.
    fn exchange_slots(
        &self,
        peer: RingMember,
        from: RingMember,
        questions: Vec<Question>,
    ) -> BoxFuture<Result<Vec<Reply>, CallError>>;

    /// Compares digests of slots with a peer.
    ///
    /// Returns the slots whose data differs, each with the peer's digests of its records and of its ghosts. The peer
    /// skips a slot of which it is not a full owner, or for which it has another root than this node.
    fn compare_slots(
        &self,
        peer: RingMember,
        comparison: SlotComparison,
    ) -> BoxFuture<Result<Vec<(Slot, Fingerprint)>, CallError>>;

    /// Sends a survey, which is one request about many slots, to a peer.
    fn survey(
        &self,
        peer: RingMember,
        survey: Survey,
    ) -> BoxFuture<Result<SurveyResult, CallError>>;

    /// Requests a part of a large value.
    fn fetch(
        &self,
        peer: NodeId,
        request: FetchRequest,
    ) -> BoxFuture<Result<FetchResponse, CallError>>;

    /// Delivers hints to a peer. Returns the indexes of the records that the peer refused. The peer has accepted the
    /// rest.
    ///
    /// The peer refuses a record in three cases: the version is too far ahead of the peer's clock, the peer's root of
    /// the slot is missing or differs from that of the batch, or an atomic update of the key is in progress.
    fn deliver(&self, peer: NodeId, delivery: HintBatch) -> BoxFuture<Result<Vec<u32>, CallError>>;

    /// Delivers notices to a peer, and sets `receiver` in the request. Unlike other calls, this one must not be repeated.
    fn notify(
        &self,
        peer: NodeId,
        request: NotifyRequest,
    ) -> BoxFuture<Result<NotifyResponse, CallError>>;

    /// Asks a peer for its status, and for its history if the request says so.
    fn report(
        &self,
        peer: NodeId,
        request: ReportRequest,
    ) -> BoxFuture<Result<ReportResponse, CallError>>;

    /// Asks a peer to shut down gracefully. Completes when the peer has accepted the request.
    fn drain(&self, peer: NodeId) -> BoxFuture<Result<(), CallError>>;
}

/// Receives the answers to submitted operations.
pub trait Completions: Send + Sync + 'static {
    /// The answer to the operation with this token. Unknown tokens are ignored.
    fn complete(&self, token: u64, answer: OperationReply);

    /// Handles the answers of one batch, in the order of their operations.
    fn complete_together(&self, answers: Vec<(u64, OperationReply)>);

    /// Reports that the peer has not answered this operation within `server.peer.stall_timeout`. The peer may still
    /// answer.
    fn stall(&self, token: u64);
}

/// The state of a peer's circuit breaker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LinkState {
    /// The link is connected and answers in time.
    Up,
    /// The link is connected, but its oldest operation has been unanswered for longer than `server.peer.stall_timeout`.
    Stalled,
    /// The link is not connected.
    Down,
}

impl LinkState {
    /// The name in responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Stalled => "stalled",
            Self::Down => "down",
        }
    }
}

/// The latency to expect from a peer. Coordinators use it to choose which owners to ask, and when to hedge a read by
/// asking a further owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerHealth {
    /// The state of the peer's circuit breaker.
    pub reach: LinkState,
    /// The smoothed round-trip time, or the age of the oldest unanswered operation if that is higher, so that
    /// coordinators avoid a paused peer at once.
    ///
    /// Zero for the node itself and before the first measurement.
    pub round_trip: Duration,
    /// The 95th percentile of the peer's round-trip times, after which a read also asks another owner. `None` for the
    /// node itself, and until 32 round trips have been measured.
    pub late_after: Option<Duration>,
    /// Whether a batch for the peer is about to be sent, so that a further operation needs no message of its own.
    pub has_batch: bool,
    pub is_in_own_zone: bool,
    /// Whether the peer asks for permits to read locally, so that requests probably need its answer.
    pub is_reader: bool,
}

impl From<crate::wal::LogFailed> for CallError {
    fn from(error: crate::wal::LogFailed) -> Self {
        Self::Unreachable {
            reason: error.to_string(),
        }
    }
}

/// Why an operation was not queued. It had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum NotSent {
    /// The link to the peer is down.
    #[error("the link to the peer is down")]
    Disconnected,
    /// The operation would exceed the limit on bytes queued for the peer.
    #[error("{queued_bytes} bytes are queued for the peer, the limit is {queue_bytes_max}")]
    QueueFull {
        queued_bytes: usize,
        queue_bytes_max: usize,
    },
}

/// The membership state, the ring and the operator commands that a node knows, encoded.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct PushPull {
    /// Members, in the encoding of the membership crate.
    pub members: Bytes,
    /// The state of the roster, which lists the members of the ring. Empty while the node has no ring.
    pub ring: Bytes,
    /// Commands of operators that apply to the whole cluster, such as `cluster forget`. Empty if there are none.
    pub commands: Bytes,
    /// `None` while the node loads its data directory.
    pub recovery: Option<shard_cache_proto::peer::Recovery>,
    /// The ring to which the node belongs. Empty from release 1.0.0, and from nodes that have not started yet.
    pub affiliation: Bytes,
}

/// A request for a page of records.
#[derive(Clone, Debug)]
pub struct PageRequest {
    /// The slots to read.
    pub slots: SlotSet,
    /// [`Page::next_cursor`] of the previous page, or 0 for the first.
    pub cursor: u64,
    /// Maximum size of keys and values in the page, in bytes.
    pub bytes_max: usize,
    /// Hashes of the records that this node holds already. The peer omits these records from the page.
    pub held: Inventory,
}

/// A page of records.
#[derive(Clone, Debug)]
pub struct Page {
    /// The records, as [`records`] encodes them.
    pub records: Bytes,
    /// See [`records::encode_classes`].
    pub classes: Bytes,
    /// Further values of the page, which this node must fetch from the peer.
    pub references: Vec<(Key, Version)>,
    /// Flushes, ghosts, floors, marks and promises of the same slots.
    pub remnants: Remnants,
    /// The cursor of the next page. `None` on the last page.
    pub next_cursor: Option<u64>,
}

/// Maximum number of slots in a [`SlotComparison`].
pub const COMPARED_SLOTS_MAX: usize = 1024;

/// The digest of a node's copy of a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotDigest {
    pub slot: Slot,
    /// Hash of the root, which identifies the origin of the slot's data.
    pub root: u64,
    pub digest: u64,
    pub values: ValuesDigest,
}

/// The state that a node sends to a peer for anti-entropy.
#[derive(Clone, Default, Debug)]
pub struct SlotComparison {
    /// Digests of the node's slots, at most [`COMPARED_SLOTS_MAX`].
    pub digests: Vec<SlotDigest>,
    /// Tells the peer that this node has copied everything that the peer held at this time.
    ///
    /// The time is in milliseconds of this node's hybrid clock. 0 means no report. The peer purges a tombstone only
    /// after such a report, so that this node does not miss the delete.
    pub agreed_millis: u64,
    /// For each flushed database, the version up to which it was flushed.
    pub flushed: Vec<(Database, Version)>,
}

/// A batch of hints for a peer.
#[derive(Clone, Debug)]
pub struct HintBatch {
    /// The root of the slot configurations under which the records were written.
    pub root: u64,
    /// The records, as [`records`] encodes them.
    pub records: Bytes,
    /// See [`records::encode_classes`].
    pub classes: Bytes,
    /// Slots in which the peer has to copy what it lacks from other owners, because hints for them were dropped.
    pub repair: SlotSet,
}

/// Why a unary call to a peer failed. All calls except [`PeerTransport::notify`] may be retried.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CallError {
    #[error("no address of the peer is known")]
    NoAddress,
    /// The peer could not be reached, or did not answer in time.
    #[error("the peer could not be reached: {reason}")]
    Unreachable { reason: String },
    /// The peer's address belongs to this machine, and no process listens there.
    #[error("the peer could not be reached: connection refused")]
    Ended,
    /// The peer rejected the call, for example because it belongs to another cluster or has other cluster-wide
    /// settings.
    #[error("the peer rejected the call: {reason}")]
    Refused { reason: String },
    /// The peer is overloaded. Retry later.
    #[error("the peer is overloaded: {reason}")]
    Overloaded { reason: String },
    /// The answer could not be decoded, or does not match the request.
    #[error("the peer's answer is invalid: {reason}")]
    Malformed { reason: String },
}

impl CallError {
    /// The value of `error.type` in spans.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::NoAddress => "no_address",
            Self::Unreachable { .. } | Self::Ended => "unreachable",
            Self::Refused { .. } => "refused",
            Self::Overloaded { .. } => "overloaded",
            Self::Malformed { .. } => "malformed",
        }
    }
}
