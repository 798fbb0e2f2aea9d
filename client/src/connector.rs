//! Opens connections to nodes: TCP, and TLS on top of it if it is configured.

use std::{
    error::Error,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::codegen::http::Uri;
use tower_service::Service;

use crate::{names::Names, tls::Tls};

type BoxError = Box<dyn Error + Send + Sync>;

/// Opens the connections of one gRPC channel.
#[derive(Clone)]
pub(crate) struct Connector {
    tcp: HttpConnector<Names>,
    tls: Option<Tls>,
}

impl Connector {
    /// `timeout` covers all addresses of a host name together. Each address gets an equal share.
    pub(crate) fn new(timeout: Duration, tls: Option<Tls>) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(Names);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(timeout));
        Self { tcp, tls }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Connection>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned());
        let (tls, tcp) = (self.tls.clone(), self.tcp.call(uri));
        Box::pin(async move {
            let tcp = tcp.await?.into_inner();
            let Some(Tls(tls)) = tls else {
                return Ok(TokioIo::new(Box::new(tcp) as Box<dyn Connection>));
            };
            let secured = tls.connect(name?, tcp).await?;
            Ok(TokioIo::new(Box::new(secured) as Box<dyn Connection>))
        })
    }
}

/// A connection with or without TLS.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}
