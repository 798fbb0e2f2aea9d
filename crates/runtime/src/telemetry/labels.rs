//! Metrics with labels whose values are enums.
//!
//! [`Handles`] creates the series for all combinations of labels in advance. An update is therefore an array access and
//! an atomic addition, and all series exist from the first scrape. Labels can only have the values that are listed
//! here, so clients cannot create series.

use std::{fmt, marker::PhantomData, sync::Arc};

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder},
    metrics::{MetricType, TypedMetric},
};

/// A metric with one series for each combination of labels.
pub struct Handles<S, M> {
    handles: Arc<[M]>,
    labels: PhantomData<fn(S)>,
}

impl<S: LabelSet, M: Default> Default for Handles<S, M> {
    fn default() -> Self {
        Self {
            handles: S::all().iter().map(|_| M::default()).collect(),
            labels: PhantomData,
        }
    }
}

impl<S: LabelSet, M> Handles<S, M> {
    pub fn get(&self, labels: S) -> &M {
        &self.handles[labels.index()]
    }

    pub fn each(&self) -> impl Iterator<Item = (S, &M)> {
        S::all().into_iter().zip(self.handles.iter())
    }
}

impl<S, M> Clone for Handles<S, M> {
    fn clone(&self) -> Self {
        Self {
            handles: Arc::clone(&self.handles),
            labels: PhantomData,
        }
    }
}

impl<S, M> fmt::Debug for Handles<S, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Handles({} series)", self.handles.len())
    }
}

impl<S: LabelSet, M: EncodeMetric + TypedMetric> EncodeMetric for Handles<S, M> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        for (labels, metric) in self.each() {
            metric.encode(encoder.encode_family(&labels.pairs())?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

/// One label.
pub trait Label: Copy + 'static {
    const NAME: &'static str;
    /// All values, in the order of their declaration.
    const ALL: &'static [Self];
    /// The value in the output.
    fn as_str(self) -> &'static str;
    /// The index of the value in [`Self::ALL`].
    fn ordinal(self) -> usize;
}

/// A combination of labels.
pub trait LabelSet: Copy + 'static {
    /// All combinations, in the order of [`Self::index`].
    fn all() -> Vec<Self>;
    /// The index of this combination in [`Self::all`].
    fn index(self) -> usize;
    /// Names and values of the labels in the output.
    fn pairs(self) -> Vec<(&'static str, &'static str)>;
}

impl<A: Label> LabelSet for A {
    fn all() -> Vec<Self> {
        A::ALL.to_vec()
    }

    fn index(self) -> usize {
        self.ordinal()
    }

    fn pairs(self) -> Vec<(&'static str, &'static str)> {
        vec![(A::NAME, self.as_str())]
    }
}

impl<A: LabelSet, B: Label> LabelSet for (A, B) {
    fn all() -> Vec<Self> {
        let each = A::all().into_iter();
        each.flat_map(|a| B::ALL.iter().map(move |&b| (a, b)))
            .collect()
    }

    fn index(self) -> usize {
        self.0.index() * B::ALL.len() + self.1.ordinal()
    }

    fn pairs(self) -> Vec<(&'static str, &'static str)> {
        let mut pairs = self.0.pairs();
        pairs.extend(self.1.pairs());
        pairs
    }
}

impl<A: Label, B: Label, C: Label> LabelSet for (A, B, C) {
    fn all() -> Vec<Self> {
        let all = <((A, B), C)>::all().into_iter();
        all.map(|((a, b), c)| (a, b, c)).collect()
    }

    fn index(self) -> usize {
        ((self.0, self.1), self.2).index()
    }

    fn pairs(self) -> Vec<(&'static str, &'static str)> {
        ((self.0, self.1), self.2).pairs()
    }
}

/// Declares labels: the enum, the label's name, and the values in the output.
macro_rules! labels {
    ($(
        $(#[doc = $about:literal])*
        $label:ident = $name:literal {
            $($(#[doc = $doc:literal])* $value:ident = $shown:literal,)+
        }
    )+) => {$(
        $(#[doc = $about])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $label {
            $($(#[doc = $doc])* $value,)+
        }

        impl Label for $label {
            const NAME: &'static str = $name;
            const ALL: &'static [Self] = &[$(Self::$value,)+];

            fn as_str(self) -> &'static str {
                match self {
                    $(Self::$value => $shown,)+
                }
            }

            fn ordinal(self) -> usize {
                self as usize
            }
        }
    )+};
}

labels! {
    /// The cause of a write to the write-ahead log.
    WalSource = "by" {
        /// Changes of the data and of the cluster.
        Requests = "requests",
        Checkpoint = "checkpoint",
    }

    /// The protocol of a client request.
    Api = "api" {
        Grpc = "grpc",
        Http = "http",
        /// The Redis protocol.
        Resp = "resp",
    }

    /// The operation of a client request.
    Op = "op" {
        Get = "get",
        Set = "set",
        Delete = "delete",
        Exists = "exists",
        Update = "update",
        /// Lists a page of keys.
        Scan = "scan",
        /// Removes all keys.
        Flush = "flush",
    }

    /// The outcome of a client request, as a gRPC status code for all protocols. A miss is `OK`.
    Code = "code" {
        Ok = "OK",
        /// The client cancelled the request or disconnected.
        Cancelled = "CANCELLED",
        /// A write was sent, and it is unknown whether it took effect.
        Unknown = "UNKNOWN",
        InvalidArgument = "INVALID_ARGUMENT",
        /// The deadline of the request passed.
        DeadlineExceeded = "DEADLINE_EXCEEDED",
        /// Rejected by load shedding or a limit.
        ResourceExhausted = "RESOURCE_EXHAUSTED",
        /// The request had no effect, for example because a write was not sent or a read reached too few owners.
        Unavailable = "UNAVAILABLE",
        /// The user lacks the required permission.
        PermissionDenied = "PERMISSION_DENIED",
        /// Credentials are missing or invalid.
        Unauthenticated = "UNAUTHENTICATED",
    }

    /// Why a client's request was shed.
    ShedReason = "reason" {
        /// The limit on concurrent requests was reached.
        Concurrency = "concurrency",
        /// The CPU utilisation of the node exceeded `server.limits.cpu_threshold`.
        Cpu = "cpu",
        /// The memory budget for large requests and responses was exhausted.
        Transit = "transit",
    }

    /// A use of memory besides entries.
    BufferPart = "part" {
        /// Large requests, and the commands of open transactions.
        Requests = "requests",
        /// Large or unread replies and pushes, and the versions of values that only replies still need.
        Replies = "replies",
        /// The usual buffers of client connections.
        Connections = "connections",
        /// Writes that wait for an owner.
        Hints = "hints",
        /// Running scripts and transactions.
        Scripts = "scripts",
        /// Large values outside the store, and recent patches.
        Staged = "staged",
        /// The buffers of the write-ahead log.
        Log = "log",
        /// Messages that wait to be sent to other nodes.
        Links = "links",
    }

    /// Why the node closed a client connection.
    ConnectionEnd = "reason" {
        /// The idle timeout passed.
        Idle = "idle",
        /// The limit on connections was reached, and this connection had been idle longest.
        Room = "room",
        /// The limit on connections from one address was reached, and this one had been idle longest.
        Address = "address",
        /// A node has joined or returned, and the client was asked to reconnect.
        Rebalance = "rebalance",
        /// Too many TLS handshakes were queued to complete this one in time.
        Handshakes = "handshakes",
        /// The header of a request did not arrive completely in time.
        Header = "header",
        /// The client did not read its Redis replies, and the memory for unread replies was exhausted.
        Unread = "unread",
        /// A Redis client did not read its messages or invalidations, and too many of them were waiting.
        Backlog = "backlog",
        /// A Redis subscriber may have missed a message from another node.
        MessagesLost = "messages_lost",
        /// A Redis client sent CLIENT KILL for this connection.
        Killed = "killed",
    }

    /// Why a connection to the peer port was rejected.
    PeerRefusal = "reason" {
        /// The connection was not encrypted, although this is required.
        Plain = "plain",
        /// The other side does not know the cluster secret.
        Secret = "secret",
        /// Too many TLS handshakes were queued to complete this one in time.
        Handshakes = "handshakes",
    }

    /// Why a client was rejected by authentication or authorisation.
    AccessDenial = "reason" {
        /// The request had no token.
        NoToken = "no_token",
        /// The token belongs to no user.
        WrongToken = "wrong_token",
        /// The connection had no trusted client certificate.
        Certificate = "certificate",
        /// The user lacks the required permission.
        Right = "right",
        /// The connection did not use TLS, although this is required.
        Plain = "plain",
        /// Not rejected: the request had no token or client certificate, but `security.mode` is not `require`.
        Tolerated = "tolerated",
    }

    /// The result of a client read.
    Lookup = "result" { Hit = "hit", Miss = "miss", }

    /// The outcome of a coordinated operation.
    OperationOutcome = "outcome" {
        /// At least as many owners took part as the consistency level requires.
        Ok = "ok",
        /// Fewer owners took part than the consistency level requires, which the request or the setting
        /// `quorum.degrade` had permitted.
        Degraded = "degraded",
        /// Too few owners were reachable. The operation was not executed.
        Unavailable = "unavailable",
        /// A write was sent, and it is unknown whether it took effect.
        Unknown = "unknown",
        /// The deadline passed before enough owners had answered.
        Timeout = "timeout",
    }

    /// The type of a request from a coordinator to an owner.
    ReplicaOp = "op" {
        /// Reads a record or its version.
        Read = "read",
        /// Writes a record: for a client's write, for an atomic update, or for a read that repairs an outdated owner.
        Write = "write",
        /// Forwards atomic updates to the node that executes them, or sends their results back to the node that
        /// forwarded them.
        Updates = "updates",
        /// Maintains local reads: a permit, an invalidation, a report of stable records or a comparison of slots.
        Permit = "permit",
    }

    /// Why a read has needed messages between nodes.
    NonLocalCause = "cause" {
        /// This node is no owner, and one owner has answered from its own copy.
        OneOwner = "one_owner",
        /// This node is no full owner, and the read has asked a quorum.
        NotOwner = "not_owner",
        /// This node has too few permits.
        NoPermit = "no_permit",
        /// This node's copy is not known to be current: it is being written, or it is older than the permits.
        Unconfirmed = "unconfirmed",
        /// This node has no value of the key, and other owners may have one.
        NoRecord = "no_record",
        /// A transaction, a pipeline or a write with an unknown outcome holds the key.
        Blocked = "blocked",
        /// The read belongs to a command on several keys, of which one was not local.
        SeveralKeys = "several_keys",
        /// The settings, the consistency level or the command need a quorum.
        Requested = "requested",
    }

    /// The outcome of a request to an owner.
    ReplicaOutcome = "outcome" {
        /// The owner executed the request. A miss counts as well.
        Ok = "ok",
        /// The owner holds a newer version of the key, or has promised a higher ballot to an atomic update. It then
        /// stores no version below that ballot.
        Newer = "newer",
        /// The owner is in another configuration of the slot: it knows a different numbered list of owners.
        WrongConfig = "wrong_config",
        /// The version of a record is too far ahead of the clock of the owner or the coordinator.
        Drift = "drift",
        /// The owner had no memory to store the value, or to record one more promise for an atomic update.
        Shed = "shed",
        /// The owner cannot answer until it has copied the slot, or until an unfinished atomic update of the key is
        /// completed or cancelled.
        Unsettled = "unsettled",
        /// The owner could not construct the value of a write. The node repeats the write with a reference.
        NoBase = "no_base",
        /// A Redis transaction on several keys holds the lease of the key. The request is sent again.
        Leased = "leased",
        /// The deadline had passed when the request arrived.
        Expired = "expired",
        /// The link to the owner was down, broke or had a full queue.
        Unreachable = "unreachable",
    }

    /// How a read wrote the newest version back to owners. The only mode is `blocking`: the read waits for the
    /// write-back.
    RepairMode = "mode" { Blocking = "blocking", }

    /// Why a node has removed slots, its store or its log.
    RemovalReason = "reason" {
        /// Other owners have all the data.
        HandedOver = "handed_over",
        /// The node has declared the slots lost.
        SlotLost = "slot_lost",
        /// Another node has begun a new root of the slots, with the data that it could prove.
        NewRoot = "new_root",
        /// The log has no state of the slots.
        NotInLog = "not_in_log",
        /// A complete new log has replaced the log.
        Replaced = "replaced",
        /// The log is damaged, incomplete, or of a newer format.
        UnusableLog = "unusable_log",
        /// The cluster has continued without the log, whose data could bring deleted values back.
        OutdatedLog = "outdated_log",
        /// The node has joined a ring, and had records of an earlier one.
        Joined = "joined",
        /// All nodes of the ring were restarted members of another ring.
        Rejoined = "rejoined",
        /// An operator has given the command.
        Operator = "operator",
    }

    /// Why a hint was dropped.
    HintDropReason = "reason" {
        /// The hint was older than `hints.window`.
        Expired = "expired",
        /// A size limit was reached, and this hint was the oldest.
        Overflow = "overflow",
        /// A newer write to the key replaced the hint.
        Superseded = "superseded",
        /// The owner that the hint was for has been removed from the cluster.
        PeerGone = "peer_gone",
        /// An operator dropped the hints with `shard-cache node hints drop`.
        Operator = "operator",
    }

    /// Why a batch of hints, or a page of records that a joining node copies, has to be transferred again.
    RetryReason = "reason" {
        /// The receiver rejected records, usually because their versions are too far ahead of its clock.
        Refused = "refused",
        /// The call failed, or its answer was invalid.
        Failed = "failed",
    }

    /// What happened when an owner had not answered a read within the hedging delay (`client.hedging.timeout` or less).
    HedgeOutcome = "outcome" {
        /// The read was also sent to another owner.
        Sent = "sent",
        /// No other owner was asked, because the share of hedged reads had reached `client.hedging.ratio`.
        NoBudget = "no_budget",
    }

    /// What a read with `fill` has returned, if it found no fresh value at first.
    FillOutcome = "outcome" {
        /// A fill token.
        Token = "token",
        /// The value that another caller has stored meanwhile.
        Waited = "waited",
        /// A stale value, without a token.
        Stale = "stale",
        /// Neither a value nor a token, because the wait has ended.
        Unfilled = "unfilled",
    }

    /// Whether this node has sent or received the data.
    Direction = "direction" { Sent = "sent", Received = "received", }

    /// The new state of a peer's circuit breaker.
    BreakerState = "to" {
        /// The connection to the peer was lost. Requests to it fail at once.
        Open = "open",
        /// A connection to the peer was established. Requests are sent to it.
        Closed = "closed",
    }
}

impl Op {
    /// Whether the operation modifies data.
    pub const fn is_write(self) -> bool {
        matches!(self, Self::Set | Self::Delete | Self::Update | Self::Flush)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_combination_has_a_distinct_index() {
        for (index, labels) in <(Api, Op, Code)>::all().into_iter().enumerate() {
            assert_eq!(labels.index(), index);
        }
        assert_eq!(<(Api, Op, Code)>::all().len(), 3 * 7 * 9);
        assert_eq!(
            (Api::Http, Op::Get).pairs(),
            [("api", "http"), ("op", "get")]
        );
    }
}
