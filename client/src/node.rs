//! The connection to one node.

use std::{
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use shard_cache_proto::{
    cache::{HealthRequest, cache_service_client::CacheServiceClient},
    cluster::{MembersRequest, MembersResponse, cluster_client::ClusterClient},
};
use tonic::{
    codegen::http::Uri,
    transport::{Channel, Endpoint},
};

use crate::{
    authorized::{Authorized, Credentials},
    connector::Connector,
    deadline::{bounded, request},
    endpoint,
    error::ClientError,
    names::resolve_host,
    options::ClientOptions,
};

/// gRPC stub of `CacheService`, which has the operations on keys.
pub(crate) type Cache = CacheServiceClient<Authorized>;

/// Timeout of health checks and of requests for the members.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval and timeout of HTTP/2 pings, which detect broken connections. Sent only while calls are in flight, because
/// servers close idle connections that send pings.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Timeout of the health call that the client starts after another call got no response. The health call keeps a
/// request in flight, so that the client sends HTTP/2 pings. Its timeout exceeds the sum of ping interval and ping
/// timeout, so that the pings have time to detect a broken connection.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(15);

/// A node, and the connection to it, which is restored automatically.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) endpoint: String,
    pub(crate) channel: Authorized,
    pub(crate) credentials: Credentials,
    pub(crate) cache: Cache,
    pub(crate) cluster: ClusterClient<Authorized>,
    /// Name of the node. For a node from the list of members, it is set at creation. Otherwise the first successful
    /// health check sets it.
    name: OnceLock<String>,
    is_ready: AtomicBool,
    was_ready: AtomicBool,
    /// Whether [`Self::check_connection`] is in progress.
    is_checking: Arc<AtomicBool>,
}

impl Node {
    /// Connects to the node at `endpoint`.
    // The future is boxed so that the HTTP/2 client is compiled once, instead of in each crate that awaits it.
    #[inline(never)]
    pub(crate) fn connect(
        endpoint: &str,
        options: ClientOptions,
        credentials: Credentials,
    ) -> Pin<Box<dyn Future<Output = Result<Self, ClientError>> + Send + '_>> {
        Box::pin(async move {
            let transport = transport(endpoint, options, &credentials)?;
            let addresses = sequential_addresses(transport.uri()).await;
            let longest = options.connect_timeout.saturating_mul(addresses);
            let connector = Connector::new(longest, credentials.tls.clone());
            let transport = transport.connect_timeout(longest);
            let connected = transport.connect_with_connector(connector).await;
            let channel = connected.map_err(|error| ClientError::unreachable(endpoint, &error))?;
            let node = Self::new(endpoint, channel, credentials, options);
            node.set_ready(true);
            Ok(node)
        })
    }

    /// Creates the node for an entry in the list of members. The connection is opened by the first call.
    pub(crate) fn member(
        name: &str,
        endpoint: &str,
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let connector = Connector::new(options.connect_timeout, credentials.tls.clone());
        let transport = transport(endpoint, options, &credentials)?;
        let channel = transport.connect_with_connector_lazy(connector);
        let mut node = Self::new(endpoint, channel, credentials, options);
        node.name = OnceLock::from(name.to_owned());
        Ok(node)
    }

    fn new(
        endpoint: &str,
        channel: Channel,
        credentials: Credentials,
        options: ClientOptions,
    ) -> Self {
        let channel = Authorized {
            channel,
            token: credentials.token.clone(),
        };
        let bytes_max = options.message_bytes_max;
        Self {
            endpoint: endpoint.to_owned(),
            cache: CacheServiceClient::new(channel.clone())
                .max_decoding_message_size(bytes_max)
                .max_encoding_message_size(bytes_max),
            // This stub keeps tonic's size limit of 4 MiB. An application may set `message_bytes_max` just high enough
            // for its values, and the status of a large cluster would then exceed that limit.
            cluster: ClusterClient::new(channel.clone()),
            channel,
            credentials,
            name: OnceLock::new(),
            is_ready: AtomicBool::new(false),
            was_ready: AtomicBool::new(false),
            is_checking: Arc::default(),
        }
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.name.get().map(String::as_str)
    }

    /// Whether the node counts as ready for calls. `connect` or a passed health check sets this. A failed health check,
    /// or a call without a response, clears it.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    /// Whether the node has ever been ready, which shows that its address is reachable from this client.
    pub(crate) fn was_ready(&self) -> bool {
        self.was_ready.load(Ordering::Relaxed)
    }

    pub(crate) fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Ordering::Relaxed);
        if is_ready {
            self.was_ready.store(true, Ordering::Relaxed);
        }
    }

    /// Runs a health check, and records whether the node is ready. If a node with another name responds at this
    /// address, this node counts as not ready.
    pub(crate) async fn probe(&self) {
        let mut cache = self.cache.clone();
        let call = cache.health(request(HealthRequest {}, PROBE_TIMEOUT));
        let answer = bounded(PROBE_TIMEOUT, call).await;
        let is_ready = answer.is_ok_and(|health| {
            let is_same = self.name.get_or_init(|| health.node.clone()) == &health.node;
            health.ready && is_same
        });
        self.set_ready(is_ready);
    }

    /// Checks the connection after a call without a response. Starts a background call that lasts long enough for
    /// HTTP/2 pings to detect a broken connection, so that later calls use a new one.
    #[allow(
        clippy::disallowed_methods,
        reason = "a client runs in its application's runtime, and the task ends by itself"
    )]
    pub(crate) fn check_connection(&self) {
        if self.is_checking.swap(true, Ordering::Relaxed) {
            return;
        }
        let (mut cache, is_checking) = (self.cache.clone(), Arc::clone(&self.is_checking));
        tokio::spawn(async move {
            let call = cache.health(request(HealthRequest {}, DOUBT_TIMEOUT));
            // The result does not matter: either the node responds, or the connection is closed.
            drop(bounded(DOUBT_TIMEOUT, call).await);
            is_checking.store(false, Ordering::Relaxed);
        });
    }

    /// Returns the members as the node sees them. `None` if the node does not respond, or has not joined a ring.
    pub(crate) async fn members(&self) -> Option<MembersResponse> {
        let mut cluster = self.cluster.clone();
        let call = cluster.members(request(MembersRequest {}, PROBE_TIMEOUT));
        let members = bounded(PROBE_TIMEOUT, call).await.ok()?;
        (members.slots > 0).then_some(members)
    }
}

/// Number of addresses that the connector may have to try one after the other. It tries IPv4 and IPv6 in parallel, so
/// this is the number of the host's IPv4 addresses or of its IPv6 addresses, whichever is larger.
async fn sequential_addresses(uri: &Uri) -> u32 {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let found = resolve_host(host, uri.port_u16().unwrap_or_default()).await;
    let found = found.unwrap_or_default();
    let of_ipv4 = found.iter().filter(|address| address.is_ipv4()).count();
    let most = of_ipv4.max(found.len() - of_ipv4).max(1);
    u32::try_from(most).unwrap_or(u32::MAX)
}

fn transport(
    endpoint: &str,
    options: ClientOptions,
    credentials: &Credentials,
) -> Result<Endpoint, ClientError> {
    let parsed = endpoint::parse(endpoint, credentials.tls.is_some())?;
    Ok(parsed
        .connect_timeout(options.connect_timeout)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(false))
}
