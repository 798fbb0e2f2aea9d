//! Connects to the collector, with TLS if its URL has the scheme `https`.

use std::{
    error::Error,
    io, iter,
    sync::{Arc, Mutex, PoisonError},
};

use http::Uri;
use hyper_rustls::{HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::{
    client::legacy::connect::{HttpConnector, dns::Name},
    rt::TokioIo,
};
use shard_cache_membership::resolver::HostResolver;
use tokio::net::TcpStream;
use tower::{BoxError, ServiceExt as _, service_fn, util::BoxCloneSyncService};

use crate::{
    config::{TracesConfig, TracesProtocol},
    security::{SecurityError, client_config},
};

pub(super) type Connector =
    BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

/// Why the last connection could not be opened. The OTLP library does not report the cause.
#[derive(Clone, Default)]
pub(super) struct ConnectFailure(Arc<Mutex<Option<String>>>);

impl ConnectFailure {
    pub(super) fn take(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn note(&self, error: &(dyn Error + 'static)) {
        let cause = iter::successors(Some(error), |it| (*it).source()).last();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = cause.map(ToString::to_string);
    }
}

/// A connector that resolves host names without the C library.
///
/// # Errors
/// A file with certificates or a key is unusable.
pub(super) fn connector(
    traces: &TracesConfig,
    failure: ConnectFailure,
) -> Result<Connector, SecurityError> {
    let resolver = service_fn(|name: Name| async move {
        let addresses = HostResolver::default().lookup(name.as_str(), 0).await?;
        Ok::<_, io::Error>(addresses.into_iter())
    });
    let mut tcp = HttpConnector::new_with_resolver(resolver);
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let certificate = traces.certificate_file.as_deref();
    let identity = certificate.zip(traces.key_file.as_deref().or(certificate));
    let tls = client_config(traces.ca_file.as_deref(), identity)?;
    let builder = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http();
    let connector = match traces.protocol {
        TracesProtocol::Grpc => builder.enable_http2().wrap_connector(tcp),
        TracesProtocol::HttpProtobuf => builder.enable_all_versions().wrap_connector(tcp),
    };
    Ok(Connector::new(connector.map_err(move |error| {
        failure.note(&*error);
        error
    })))
}
