//! Options of a client: connections, TLS and routing.

use std::{fmt, time::Duration};

/// Default limit for the size of a message, in bytes.
///
/// It is well above the default of the node setting `server.limits.max_batch_bytes`, so that an oversized batch reaches
/// the node, and the caller gets the node's error, which names the exceeded limit.
const MESSAGE_BYTES_MAX_DEFAULT: usize = 65 * 1024 * 1024;
/// Largest response with a history or with diagnostics, in bytes.
pub(crate) const REPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The node to which a client sends the calls for a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Routing {
    /// The node that the client is connected to, which forwards requests to the owners if necessary.
    #[default]
    Connected,
    /// The first available owner of the key, in the order of `Ring::owners`. This saves network hops, because an owner
    /// stores a copy of the key.
    ///
    /// The client refreshes the list of members every 5 seconds, and connects to all of them at their advertised
    /// addresses, which must be reachable from the client. Batches, and calls for keys without an available owner, go
    /// to the node that the client first connected to. If that node is unavailable, they go to any available node.
    ///
    /// If a node is unreachable or unavailable, and has certainly not applied the call, the client retries once at
    /// another node, provided that at least half of the call's timeout is left.
    Owners,
}

/// Options of a client.
///
/// ```
/// use std::time::Duration;
/// use shard_cache_client::{ClientOptions, Routing};
///
/// let options = ClientOptions {
///     timeout: Duration::from_millis(200),
///     routing: Routing::Owners,
///     ..ClientOptions::default()
/// };
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientOptions {
    /// Time limit for connecting to one IP address. If a host name has several, each gets this long. Default: 2 s.
    pub connect_timeout: Duration,
    /// Time limit for calls without [`CallOptions::timeout`](crate::CallOptions::timeout). Default: 500 ms.
    pub timeout: Duration,
    /// Largest message that the client sends or accepts, in bytes. Default: 65 MiB. It must be at least the node
    /// setting `server.limits.max_batch_bytes`, which is 2 MiB by default.
    pub message_bytes_max: usize,
    /// Whether to record a tracing span for each call that reads or writes keys. Default: false.
    ///
    /// The client uses the application's global OpenTelemetry provider. Its spans are children of the current span, and
    /// parents of the node's spans.
    pub spans: bool,
    /// The node to which calls are sent. Default: [`Routing::Connected`].
    pub routing: Routing,
}

/// Certificates for TLS connections, in PEM format.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct TlsOptions {
    /// Certificates of the CAs that issue the nodes' certificates. A node's certificate must be valid for the host name
    /// or IP address that the client connects to.
    pub authorities: Vec<u8>,
    /// The client's certificate chain, followed by its private key. Leave it empty if the nodes require no client
    /// certificates.
    pub identity: Vec<u8>,
}

/// Does not print the private key.
impl fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsOptions")
    }
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            timeout: Duration::from_millis(500),
            message_bytes_max: MESSAGE_BYTES_MAX_DEFAULT,
            spans: false,
            routing: Routing::default(),
        }
    }
}
