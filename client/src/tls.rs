//! TLS for connections to nodes.
//!
//! `rustls` selects its default crypto provider by crate features, which Cargo unifies across a program. If these
//! features enable two providers, rustls can panic in the application. The client therefore enables no provider
//! feature. It uses the provider that the application has installed. If there is none, it uses its own provider, which
//! is based on the `ring` crate.

mod aead;
mod hash;
mod key_exchange;
mod provider;
mod signing;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::CryptoProvider,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};

use crate::options::TlsOptions;

/// ALPN name of HTTP/2, which gRPC requires.
const HTTP2: &[u8] = b"h2";

/// Opens TLS connections. All connections of a client share it, so that they can resume sessions.
#[derive(Clone)]
pub(crate) struct Tls(pub(crate) TlsConnector);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}

impl Tls {
    /// Builds the TLS configuration from the certificates and the key in `options`.
    ///
    /// # Errors
    /// A message that names the invalid certificate or key.
    pub(crate) fn new(options: &TlsOptions) -> Result<Self, String> {
        Self::with_protocols(options, vec![HTTP2.to_vec()])
    }

    /// Like [`Self::new`], with these ALPN names.
    pub(crate) fn with_protocols(
        options: &TlsOptions,
        protocols: Vec<Vec<u8>>,
    ) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for authority in certificates(&options.authorities)? {
            roots
                .add(authority)
                .map_err(|error| format!("invalid CA certificate: {error}"))?;
        }
        if roots.is_empty() {
            return Err("found no CA certificate in PEM format".to_owned());
        }
        let provider = CryptoProvider::get_default().cloned();
        let provider = provider.unwrap_or_else(|| Arc::new(provider::provider()));
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots);
        let mut config = if options.identity.is_empty() {
            builder.with_no_client_auth()
        } else {
            let key = PrivateKeyDer::from_pem_slice(&options.identity)
                .map_err(|error| format!("found no valid private key in PEM format: {error}"))?;
            builder
                .with_client_auth_cert(certificates(&options.identity)?, key)
                .map_err(|error| format!("invalid client certificate: {error}"))?
        };
        config.alpn_protocols = protocols;
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| format!("invalid certificate in PEM format: {error}"))
}
