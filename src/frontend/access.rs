//! Applies access control to client connections and requests, and records rejections in metrics and logs. The rules
//! themselves (users, tokens and permissions) are in `crates/runtime/src/security/access.rs`.

use http::HeaderMap;
use tokio::net::TcpStream;

use super::{request_guard::RequestGuard, status::ApiError};
use crate::{
    key::Key,
    security::{AcceptError, Access, Denied, Stream},
    telemetry::{AccessDenial, ConnectionEnd, Op},
};

impl RequestGuard {
    /// Completes the TLS handshake of a client connection, if the port uses TLS. Returns `None` if the connection is
    /// rejected or lost.
    pub(crate) async fn accept_stream(&self, socket: TcpStream) -> Option<Stream> {
        match self.ports.accept(socket, &*self.clock).await {
            Ok(stream) => Some(stream),
            Err(refused) => {
                let denied = |reason| self.metrics.access_denied.get(reason);
                let count = match refused {
                    AcceptError::Lost(error) => {
                        tracing::debug!(%error, "lost a client connection during the handshake");
                        return None;
                    }
                    AcceptError::Untrusted(_) => denied(AccessDenial::Certificate),
                    AcceptError::Plain => denied(AccessDenial::Plain),
                    AcceptError::TooManyHandshakes => self
                        .metrics
                        .connections_ended
                        .get(ConnectionEnd::Handshakes),
                };
                count.inc();
                if let Some(suppressed) = self.log_limiter.due(self.clock.monotonic()) {
                    tracing::warn!(%refused, suppressed, "rejected a client connection");
                }
                None
            }
        }
    }

    /// Identifies the client by the headers of a request and by its certificate. `is_certified` says whether the
    /// connection has a valid client certificate.
    pub(crate) fn access(
        &self,
        is_certified: bool,
        headers: &HeaderMap,
    ) -> Result<Access, ApiError> {
        if !self.accounts.expects_credentials() {
            return Ok(Access::Open);
        }
        let access = self.accounts.of_headers(is_certified, headers);
        let access = access.map_err(|denied| self.refused(denied))?;
        self.note_tolerated(is_certified, &access);
        Ok(access)
    }

    /// Counts a request that is served although it lacks a token or a client certificate. This happens if the node is
    /// configured to check credentials but `security.mode` is not `require`.
    pub(crate) fn note_tolerated(&self, is_certified: bool, access: &Access) {
        if self.accounts.tolerates(is_certified, access) {
            self.metrics
                .access_denied
                .get(AccessDenial::Tolerated)
                .inc();
        }
    }

    /// Checks whether the client may perform an operation on a key.
    pub(crate) fn check_key(&self, access: &Access, op: Op, key: &Key) -> Result<(), ApiError> {
        let (reads, changes) = match op {
            Op::Get | Op::Exists | Op::Scan => (true, false),
            Op::Set | Op::Delete | Op::Flush => (false, true),
            // Updates need the `read` permission as well, because they can return the previous value.
            Op::Update => (true, true),
        };
        for (is_applicable, is_change) in [(reads, false), (changes, true)] {
            if is_applicable {
                let allowed = access.key(is_change, key.bytes());
                allowed.map_err(|denied| self.refused(denied))?;
            }
        }
        Ok(())
    }

    /// Counts a request that was rejected because of missing credentials or permissions, and logs it at a limited rate.
    /// Returns the error for the client.
    pub(crate) fn refused(&self, denied: Denied) -> ApiError {
        let reason = match denied {
            Denied::NoCertificate => AccessDenial::Certificate,
            Denied::NoToken => AccessDenial::NoToken,
            Denied::WrongToken => AccessDenial::WrongToken,
            Denied::Key | Denied::Read | Denied::Admin => AccessDenial::Right,
        };
        self.metrics.access_denied.get(reason).inc();
        if let Some(suppressed) = self.log_limiter.due(self.clock.monotonic()) {
            tracing::warn!(%denied, suppressed, "rejected a request: the client lacks access");
        }
        denied.into()
    }
}
