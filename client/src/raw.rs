//! Connections for other protocols than gRPC, with the name resolution and TLS of this client. Only the command line of
//! shard-cache uses them.

use std::{future::poll_fn, time::Duration};

use tower_service::Service as _;

pub use crate::connector::Connection;
use crate::{connector::Connector, endpoint, options::TlsOptions, tls::Tls};

#[derive(Clone)]
pub struct Dialer {
    connector: Connector,
    is_tls: bool,
}

impl Dialer {
    /// # Errors
    /// A message that names an invalid certificate or key.
    pub fn new(timeout: Duration, tls: Option<&TlsOptions>) -> Result<Self, String> {
        let tls = tls
            .map(|options| Tls::with_protocols(options, Vec::new()))
            .transpose()?;
        Ok(Self {
            is_tls: tls.is_some(),
            connector: Connector::new(timeout, tls),
        })
    }

    /// Connects to `host:port`.
    ///
    /// # Errors
    /// A message with the cause.
    pub async fn connect(&self, address: &str) -> Result<Box<dyn Connection>, String> {
        let (endpoint, mut connector) = (
            endpoint::parse(address, self.is_tls).map_err(|it| it.to_string())?,
            self.connector.clone(),
        );
        let connected = async {
            poll_fn(|context| connector.poll_ready(context)).await?;
            connector.call(endpoint.uri().clone()).await
        };
        connected
            .await
            .map(|it| it.into_inner())
            .map_err(|error| error.source().unwrap_or(&*error).to_string())
    }
}
