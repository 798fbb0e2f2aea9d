//! Protects the traffic between nodes: TCP connections (links) with mutual TLS, gossip datagrams with authenticated
//! encryption. A node is admitted if it has one of the cluster's secrets.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use shard_cache_membership::{protection::Sealing, seal::SealKey};
use socket2::SockRef;
use thiserror::Error;
use tokio::{net::TcpStream, sync::watch};

use super::{
    SecurityError, secret,
    stream::{Authentication, Stream},
    tls::Tls,
};
use crate::{
    clock::Clock,
    config::{SecurityConfig, SecurityMode},
    pacer::Pacer,
};

/// First byte of a TLS handshake record. Neither an unencrypted link nor HTTP/2 begins with it.
const HANDSHAKE: u8 = 0x16;
/// Longest time that `security.max_handshakes_per_second` may delay a TLS handshake. If the delay would be longer, the
/// connection is rejected.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a connection stays open after new settings disallow it, so that the peer can reconnect first.
const GRACE: Duration = Duration::from_secs(10);

/// The kernel takes no further data while this many bytes are unsent. They then stay in the queue of the link, where small
/// operations can pass them.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// Opens and accepts connections between nodes. Its settings can change while the node runs.
pub struct PeerSecurity {
    settings: ArcSwap<PeerSettings>,
    handshakes: HandshakeLimiter,
    sealing: watch::Sender<Sealing>,
    changes: watch::Sender<u64>,
}

/// Security mode and keys for the traffic between nodes.
pub(super) struct PeerSettings {
    mode: SecurityMode,
    /// Fingerprints of the secrets. This node authenticates with the first secret, and accepts peers with any of them.
    names: Vec<u32>,
    sealing: Sealing,
    tls: Option<Tls>,
    handshakes_per_second: u32,
}

/// Why an accepted connection was closed before it was served.
#[derive(Debug, Error)]
pub enum AcceptError {
    #[error("the connection does not use TLS, which this port requires")]
    Plain,
    #[error("authentication failed: {0}")]
    Untrusted(io::Error),
    #[error("too many TLS handshakes are waiting")]
    TooManyHandshakes,
    #[error("the connection was lost: {0}")]
    Lost(io::Error),
}

impl PeerSettings {
    /// Reads the secrets from the file that `config` names.
    pub(super) fn of(cluster_id: &str, config: &SecurityConfig) -> Result<Self, SecurityError> {
        let mode = config.mode();
        let secrets = match &config.secret_file {
            Some(file) if mode != SecurityMode::Off => secret::read(file)?,
            Some(_) | None => return Ok(Self::off()),
        };
        let sealing = Sealing {
            keys: secrets
                .iter()
                .map(|secret| {
                    let key = secret.derive(cluster_id, "gossip");
                    SealKey::new(secret.name(cluster_id), key)
                })
                .collect(),
            seals: mode.protects(),
            is_required: mode == SecurityMode::Require,
        };
        let names = secrets.iter().map(|it| it.name(cluster_id));
        Ok(Self {
            mode,
            names: names.map(u32::from_be_bytes).collect(),
            sealing,
            tls: Some(Tls::new(cluster_id, &secrets)),
            handshakes_per_second: config.max_handshakes_per_second,
        })
    }

    /// The security mode, and the fingerprints of the secrets. This node authenticates with the first secret, and
    /// accepts peers with any of them.
    pub(super) fn mode_and_secrets(&self) -> (SecurityMode, Vec<u32>) {
        (self.mode, self.names.clone())
    }

    fn off() -> Self {
        Self {
            mode: SecurityMode::Off,
            names: Vec::new(),
            sealing: Sealing::default(),
            tls: None,
            handshakes_per_second: 0,
        }
    }

    fn allows(&self, proof: &Authentication) -> bool {
        match proof {
            Authentication::None => self.mode != SecurityMode::Require,
            Authentication::Key(key) => self.tls.as_ref().is_some_and(|tls| tls.knows(key)),
        }
    }
}

impl PeerSecurity {
    pub(super) fn new(settings: PeerSettings) -> Arc<Self> {
        Arc::new(Self {
            sealing: watch::Sender::new(settings.sealing.clone()),
            changes: watch::Sender::new(0),
            settings: ArcSwap::from_pointee(settings),
            handshakes: HandshakeLimiter::default(),
        })
    }

    /// No secret: connections and gossip are unencrypted.
    #[must_use]
    pub fn off() -> Arc<Self> {
        Self::new(PeerSettings::off())
    }

    /// Replaces the settings while the node runs.
    pub(super) fn put(&self, settings: PeerSettings) {
        self.sealing.send_replace(settings.sealing.clone());
        self.settings.store(Arc::new(settings));
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// Returns a receiver with the current keys that protect gossip. It is notified when they change.
    pub fn sealing(&self) -> watch::Receiver<Sealing> {
        self.sealing.subscribe()
    }

    /// See [`PeerSettings::mode_and_secrets`].
    pub fn mode_and_secrets(&self) -> (SecurityMode, Vec<u32>) {
        self.settings.load().mode_and_secrets()
    }

    /// Connects to a peer. Has no timeout of its own: the caller must set one.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        let settings = self.settings.load_full();
        match settings.tls.as_ref().filter(|_| settings.mode.protects()) {
            Some(tls) => tls.connect(socket, address).await,
            None => Ok(Stream::Plain(socket)),
        }
    }

    /// Accepts a connection from a peer. Its first byte shows whether the peer uses TLS.
    pub async fn accept(
        &self,
        socket: TcpStream,
        clock: &dyn Clock,
    ) -> Result<Stream, AcceptError> {
        let is_protected = begins_with_handshake(&socket).await?;
        let settings = self.settings.load_full();
        match &settings.tls {
            Some(tls) if is_protected => {
                let per_second = settings.handshakes_per_second;
                self.handshakes.wait(clock, per_second).await?;
                tls.accept(socket).await.map_err(AcceptError::Untrusted)
            }
            None if is_protected => {
                let none = "this node has no cluster secret";
                Err(AcceptError::Untrusted(io::Error::other(none)))
            }
            _ if settings.mode == SecurityMode::Require => Err(AcceptError::Plain),
            _ => Ok(Stream::Plain(socket)),
        }
    }

    /// Completes when the settings have disallowed a connection for the duration [`GRACE`]. A connection is disallowed
    /// if its secret was removed, or if it is unencrypted and `security.mode` is now `require`. Cancel-safe.
    pub async fn revoked(&self, proof: Authentication, clock: &dyn Clock) {
        let mut changes = self.changes.subscribe();
        loop {
            if !self.settings.load().allows(&proof) {
                clock.sleep(GRACE).await;
                if !self.settings.load().allows(&proof) {
                    return;
                }
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Rate limit for TLS handshakes, because a handshake costs far more CPU time than a request.
#[derive(Default)]
pub(super) struct HandshakeLimiter(Pacer);

impl HandshakeLimiter {
    /// Waits until the next handshake may begin. Fails at once if that takes longer than [`HANDSHAKE_WAIT_MAX`].
    pub(super) async fn wait(&self, clock: &dyn Clock, per_second: u32) -> Result<(), AcceptError> {
        let wait = self
            .0
            .reserve(clock.monotonic(), per_second, HANDSHAKE_WAIT_MAX)
            .ok_or(AcceptError::TooManyHandshakes)?;
        if !wait.is_zero() {
            clock.sleep(wait).await;
        }
        Ok(())
    }
}

/// Whether the first byte of a connection is that of a TLS handshake. Waits for the byte, and does not consume it.
pub(super) async fn begins_with_handshake(socket: &TcpStream) -> Result<bool, AcceptError> {
    let mut first = [0];
    match socket.peek(&mut first).await {
        Ok(0) => Err(AcceptError::Lost(io::ErrorKind::UnexpectedEof.into())),
        Ok(_) => Ok(first[0] == HANDSHAKE),
        Err(error) => Err(AcceptError::Lost(error)),
    }
}

#[cfg(test)]
#[path = "peers_tests.rs"]
mod tests;
