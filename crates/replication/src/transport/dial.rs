//! The transport's interface to the network. Nodes implement it with TCP, and the simulator with its own network.
//! Queues, batches, reconnects and the circuit breaker are built on top of this interface, so the simulator tests them.
//!
//! A *link* is the long-lived connection to a peer that carries operations on keys. All other requests are unary calls.

use std::{net::SocketAddr, pin::Pin};

use futures_core::Stream;
use shard_cache_proto::peer;
use tonic::Status;

use crate::{
    clock::BoxFuture,
    transport::{CallError, peer_link::Outgoing},
};

/// The replies on a link, in the order of the operations. The stream ends when the connection does.
pub type Replies = Pin<Box<dyn Stream<Item = peer::ReplyBatch> + Send>>;

/// A connection to a peer. Call it to open the link, which sends the batches of [`Outgoing`] in order, as fast as flow
/// control permits. Dropping the returned stream closes the connection.
pub type LinkConnection = Box<dyn FnOnce(Outgoing) -> Replies + Send>;

/// Connects to peers.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to a node's peer port (its port for other nodes) for one unary call. Has no timeout: drop the future to
    /// cancel it.
    fn dial(&self, address: SocketAddr) -> BoxFuture<Result<Box<dyn Connection>, CallError>>;

    /// Like [`dial`](Self::dial), for a call that repeats every second. It may use one connection for many calls, which saves
    /// their TLS handshakes.
    fn dial_polled(
        &self,
        address: SocketAddr,
    ) -> BoxFuture<Result<Box<dyn Connection>, CallError>> {
        self.dial(address)
    }

    /// Connects to the peer port at an address for a link. Has no timeout: drop the future to cancel it.
    fn dial_link(&self, address: SocketAddr) -> BoxFuture<Result<LinkConnection, CallError>>;
}

/// A connection to a peer for one unary call. Dropping the returned future cancels the call.
pub trait Connection: Send {
    /// Exchanges the complete member lists.
    fn push_pull(
        self: Box<Self>,
        request: peer::PushPullRequest,
    ) -> BoxFuture<Result<peer::PushPullResponse, Status>>;

    /// Reads a page of records.
    fn pull_slots(
        self: Box<Self>,
        request: peer::PullSlotsRequest,
    ) -> BoxFuture<Result<peer::PullSlotsResponse, Status>>;

    /// Asks for the peer's configurations of some slots.
    fn exchange_slots(
        self: Box<Self>,
        request: peer::ExchangeSlotsRequest,
    ) -> BoxFuture<Result<peer::ExchangeSlotsResponse, Status>>;

    /// Compares digests of slots, and returns the slots that differ.
    fn compare_slots(
        self: Box<Self>,
        request: peer::CompareSlotsRequest,
    ) -> BoxFuture<Result<peer::CompareSlotsResponse, Status>>;

    /// Sends a survey, which is one request about many slots.
    fn survey(
        self: Box<Self>,
        request: peer::SurveyRequest,
    ) -> BoxFuture<Result<peer::SurveyResponse, Status>>;

    /// Requests a part of a large value.
    fn fetch(
        self: Box<Self>,
        request: peer::FetchRequest,
    ) -> BoxFuture<Result<peer::FetchResponse, Status>>;

    /// Delivers hints.
    fn deliver(
        self: Box<Self>,
        request: peer::DeliverRequest,
    ) -> BoxFuture<Result<peer::DeliverResponse, Status>>;

    /// Delivers notices.
    fn notify(
        self: Box<Self>,
        request: peer::NotifyRequest,
    ) -> BoxFuture<Result<peer::NotifyResponse, Status>>;

    /// Asks for the peer's status.
    fn report(
        self: Box<Self>,
        request: peer::ReportRequest,
    ) -> BoxFuture<Result<peer::ReportResponse, Status>>;

    /// Asks the peer to shut down gracefully.
    fn drain(
        self: Box<Self>,
        request: peer::DrainRequest,
    ) -> BoxFuture<Result<peer::DrainResponse, Status>>;

    /// Exchanges the sequence numbers that nodes use to reject replayed gossip. Each side sends the number above which
    /// its own encrypted datagrams are valid.
    fn introduce(
        self: Box<Self>,
        ours: peer::Introduction,
    ) -> BoxFuture<Result<peer::Introduction, Status>>;
}
