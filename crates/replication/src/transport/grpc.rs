//! Connections over TCP: length-prefixed frames for links, and gRPC for unary calls.

use std::{
    error::Error,
    io, iter,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use shard_cache_proto::peer::{self, peer_client::PeerClient};
use tonic::{
    Status,
    transport::{Channel, Endpoint, Uri},
};
use tower_service::Service;

use crate::{
    clock::{BoxFuture, Clock},
    security::{PeerSecurity, Stream},
    transport::{
        CallError, MESSAGE_BYTES_MAX,
        connection_cache::ConnectionCache,
        dial::{Connection, Dialer, LinkConnection},
        ended, frames,
    },
};

/// Interval and timeout of HTTP/2 keepalive pings, which detect connections that a network partition has cut.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// Maximum age of a connection that is reused. It is short, because a call on a reused connection skips the attempt to
/// connect, which would reveal that the peer has become unreachable.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// Maximum age of a connection that is reused for calls that repeat every second.
const POLLED_FOR: Duration = Duration::from_secs(30);

/// Connects over TCP.
#[derive(Clone)]
pub struct GrpcDialer {
    connect_timeout: Duration,
    clock: Arc<dyn Clock>,
    security: Arc<PeerSecurity>,
    connections: ConnectionCache<Channel>,
    polled_connections: ConnectionCache<Channel>,
}

impl GrpcDialer {
    /// `connect_timeout` applies to gRPC connections. `security` decides whether connections use TLS.
    #[must_use]
    pub fn new(
        connect_timeout: Duration,
        clock: Arc<dyn Clock>,
        security: Arc<PeerSecurity>,
    ) -> Self {
        Self {
            connect_timeout,
            clock,
            security,
            connections: ConnectionCache::new(REUSED_FOR),
            polled_connections: ConnectionCache::new(POLLED_FOR),
        }
    }

    fn endpoint(&self, address: SocketAddr) -> Endpoint {
        // The fallback is never used, because a URI with a socket address is always valid.
        Endpoint::from_shared(format!("http://{address}"))
            .unwrap_or_else(|_invalid| Endpoint::from_static("http://0.0.0.0:0"))
            .connect_timeout(self.connect_timeout)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(8 * 1024 * 1024)
            .initial_connection_window_size(16 * 1024 * 1024)
    }

    /// Reuses a connection of `connections`, or opens the one that `endpoint` describes.
    fn connect(
        &self,
        address: SocketAddr,
        connections: &ConnectionCache<Channel>,
        endpoint: impl FnOnce() -> Endpoint,
    ) -> BoxFuture<Result<Box<dyn Connection>, CallError>> {
        let connected = move |channel| {
            let client = PeerClient::new(channel)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            Ok(Box::new(GrpcConnection { client }) as Box<dyn Connection>)
        };
        let (clock, connections) = (Arc::clone(&self.clock), connections.clone());
        if let Some(channel) = connections.get(address, clock.monotonic()) {
            return Box::pin(std::future::ready(connected(channel)));
        }
        let endpoint = endpoint();
        let connector = Connector {
            address,
            security: Arc::clone(&self.security),
        };
        Box::pin(async move {
            let channel = endpoint
                .connect_with_connector(connector)
                .await
                .map_err(|error| not_reached(address, &error))?;
            connections.insert(address, channel.clone(), clock.monotonic());
            connected(channel)
        })
    }
}

impl Dialer for GrpcDialer {
    fn dial(&self, address: SocketAddr) -> BoxFuture<Result<Box<dyn Connection>, CallError>> {
        self.connect(address, &self.connections, || self.endpoint(address))
    }

    fn dial_polled(
        &self,
        address: SocketAddr,
    ) -> BoxFuture<Result<Box<dyn Connection>, CallError>> {
        let endpoint = || {
            self.endpoint(address)
                .keep_alive_while_idle(false)
                .http2_keep_alive_interval(3 * KEEPALIVE)
        };
        self.connect(address, &self.polled_connections, endpoint)
    }

    fn dial_link(&self, address: SocketAddr) -> BoxFuture<Result<LinkConnection, CallError>> {
        let (clock, security) = (Arc::clone(&self.clock), Arc::clone(&self.security));
        Box::pin(async move {
            let connected = frames::connect(address, &security, clock).await;
            connected.map_err(|error| not_reached(address, &error))
        })
    }
}

/// Opens the TCP or TLS connections that gRPC uses.
struct Connector {
    address: SocketAddr,
    security: Arc<PeerSecurity>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let (address, security) = (self.address, Arc::clone(&self.security));
        Box::pin(async move { security.connect(address).await.map(TokioIo::new) })
    }
}

/// Converts a failure to connect into a `CallError`. Uses the innermost I/O error, which comes from the operating
/// system or from TLS.
fn not_reached(address: SocketAddr, error: &(dyn Error + 'static)) -> CallError {
    let causes = iter::successors(Some(error), |error| (*error).source());
    let io_errors = causes.filter_map(|error| error.downcast_ref::<io::Error>());
    let Some(cause) = io_errors.last() else {
        return CallError::Unreachable {
            reason: error.to_string(),
        };
    };
    if cause.kind() == io::ErrorKind::ConnectionRefused && ended::has_ended(address) {
        return CallError::Ended;
    }
    let reason = match cause.kind() {
        io::ErrorKind::TimedOut => "no answer".to_owned(),
        io::ErrorKind::UnexpectedEof => "the peer closed the connection".to_owned(),
        // Omits the error number of the operating system.
        kind if cause.raw_os_error().is_some() => kind.to_string(),
        _ => cause.to_string(),
    };
    CallError::Unreachable { reason }
}

struct GrpcConnection {
    client: PeerClient<Channel>,
}

impl Connection for GrpcConnection {
    fn push_pull(
        mut self: Box<Self>,
        request: peer::PushPullRequest,
    ) -> BoxFuture<Result<peer::PushPullResponse, Status>> {
        Box::pin(async move { Ok(self.client.push_pull(request).await?.into_inner()) })
    }

    fn pull_slots(
        mut self: Box<Self>,
        request: peer::PullSlotsRequest,
    ) -> BoxFuture<Result<peer::PullSlotsResponse, Status>> {
        Box::pin(async move { Ok(self.client.pull_slots(request).await?.into_inner()) })
    }

    fn exchange_slots(
        mut self: Box<Self>,
        request: peer::ExchangeSlotsRequest,
    ) -> BoxFuture<Result<peer::ExchangeSlotsResponse, Status>> {
        Box::pin(async move { Ok(self.client.exchange_slots(request).await?.into_inner()) })
    }

    fn compare_slots(
        mut self: Box<Self>,
        request: peer::CompareSlotsRequest,
    ) -> BoxFuture<Result<peer::CompareSlotsResponse, Status>> {
        Box::pin(async move { Ok(self.client.compare_slots(request).await?.into_inner()) })
    }

    fn survey(
        mut self: Box<Self>,
        request: peer::SurveyRequest,
    ) -> BoxFuture<Result<peer::SurveyResponse, Status>> {
        Box::pin(async move { Ok(self.client.survey(request).await?.into_inner()) })
    }

    fn fetch(
        mut self: Box<Self>,
        request: peer::FetchRequest,
    ) -> BoxFuture<Result<peer::FetchResponse, Status>> {
        Box::pin(async move { Ok(self.client.fetch(request).await?.into_inner()) })
    }

    fn deliver(
        mut self: Box<Self>,
        request: peer::DeliverRequest,
    ) -> BoxFuture<Result<peer::DeliverResponse, Status>> {
        Box::pin(async move { Ok(self.client.deliver(request).await?.into_inner()) })
    }

    fn notify(
        mut self: Box<Self>,
        request: peer::NotifyRequest,
    ) -> BoxFuture<Result<peer::NotifyResponse, Status>> {
        Box::pin(async move { Ok(self.client.notify(request).await?.into_inner()) })
    }

    fn drain(
        mut self: Box<Self>,
        request: peer::DrainRequest,
    ) -> BoxFuture<Result<peer::DrainResponse, Status>> {
        Box::pin(async move { Ok(self.client.drain(request).await?.into_inner()) })
    }

    fn report(
        mut self: Box<Self>,
        request: peer::ReportRequest,
    ) -> BoxFuture<Result<peer::ReportResponse, Status>> {
        Box::pin(async move { Ok(self.client.report(request).await?.into_inner()) })
    }

    fn introduce(
        mut self: Box<Self>,
        ours: peer::Introduction,
    ) -> BoxFuture<Result<peer::Introduction, Status>> {
        Box::pin(async move { Ok(self.client.introduce(ours).await?.into_inner()) })
    }
}
