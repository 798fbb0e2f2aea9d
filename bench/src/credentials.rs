//! TLS options and the user's token for the generator's connections.

use std::{fmt, sync::Arc};

use shard_cache_client::{Client, ClientError, ClientOptions, TlsOptions};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::ring,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
        version::TLS13,
    },
};

use crate::error::PlanError;

#[derive(Clone, PartialEq, Default)]
pub struct Credentials {
    /// `None` connects without TLS.
    pub tls: Option<TlsOptions>,
    /// Bearer token of a user.
    pub token: Option<String>,
}

/// Does not print the token.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

impl Credentials {
    /// Connects the Rust client to the first reachable node.
    pub(crate) async fn connect(
        &self,
        endpoints: &[String],
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        let client = match &self.tls {
            Some(tls) => Client::connect_secured(endpoints, options, tls).await?,
            None => Client::connect_any(endpoints, options).await?,
        };
        if let Some(token) = &self.token {
            client.authorize(token)?;
        }
        Ok(client)
    }

    /// The TLS connector for the load generator `wire`, which opens its own sockets instead of using the Rust client.
    /// `None` without TLS.
    pub(crate) fn connector(&self) -> Result<Option<TlsConnector>, PlanError> {
        let Some(tls) = &self.tls else {
            return Ok(None);
        };
        let config = config(tls).map_err(|message| PlanError::Tls { message })?;
        Ok(Some(TlsConnector::from(Arc::new(config))))
    }
}

fn config(tls: &TlsOptions) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(&tls.authorities)? {
        let added = roots.add(authority);
        added.map_err(|error| error.to_string())?;
    }
    #[expect(deprecated, reason = "the only provider that is compiled in")]
    let provider = Arc::new(ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots);
    let mut config = if tls.identity.is_empty() {
        config.with_no_client_auth()
    } else {
        let key = PrivateKeyDer::from_pem_slice(&tls.identity);
        let key = key.map_err(|error| format!("no private key in PEM format: {error}"))?;
        let certificates = certificates(&tls.identity)?;
        let config = config.with_client_auth_cert(certificates, key);
        config.map_err(|error| error.to_string())?
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

fn certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let all = all.map_err(|error| format!("no certificate in PEM format: {error}"))?;
    if all.is_empty() {
        return Err("no certificate in PEM format".to_owned());
    }
    Ok(all)
}
