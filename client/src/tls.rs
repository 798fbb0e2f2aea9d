//! TLS for connections to nodes.
//!
//! `rustls` selects its default crypto provider by crate features, which Cargo unifies across a program. If these
//! features enable two providers, rustls can panic in the application. The features `tls-ring` and `tls-aws-lc`
//! of this crate are therefore off by default.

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
const NO_PROVIDER: &str = "TLS needs a crypto provider: enable the feature `tls-ring` or `tls-aws-lc` of \
    shard-cache-client, or call `CryptoProvider::install_default` of rustls";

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
    /// A message that names the invalid certificate or key, or says how to select a crypto provider.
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
        let provider = provider.or_else(provider_of_features).ok_or(NO_PROVIDER)?;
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

/// The crypto provider that the features of this crate select. If both are enabled, `tls-ring` takes precedence, as in
/// tonic.
#[allow(
    deprecated,
    reason = "the application has chosen ring, although it lacks post-quantum key exchange"
)]
fn provider_of_features() -> Option<Arc<CryptoProvider>> {
    let enabled: &[fn() -> CryptoProvider] = &[
        #[cfg(feature = "tls-ring")]
        tokio_rustls::rustls::crypto::ring::default_provider,
        #[cfg(feature = "tls-aws-lc")]
        tokio_rustls::rustls::crypto::aws_lc_rs::default_provider,
    ];
    enabled.first().map(|provider| Arc::new(provider()))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| format!("invalid certificate in PEM format: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A certificate for localhost and its private key, in PEM format.
    fn certificate_and_key() -> (String, String) {
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        (generated.cert.pem(), generated.signing_key.serialize_pem())
    }

    /// The message of the error. Empty if the options are valid.
    fn error_of(authorities: &str, identity: &str) -> String {
        let options = TlsOptions {
            authorities: authorities.into(),
            identity: identity.into(),
        };
        Tls::new(&options).err().unwrap_or_default()
    }

    #[test]
    #[cfg(any(feature = "tls-ring", feature = "tls-aws-lc"))]
    fn the_error_names_an_invalid_certificate_or_key() {
        let (certificate, key) = certificate_and_key();
        assert_eq!(error_of(&certificate, &format!("{certificate}{key}")), "");
        assert!(error_of("", "").contains("CA certificate"));
        assert!(error_of("hello", "").contains("CA certificate"));
        assert!(error_of(&certificate, &certificate).contains("private key"));
    }

    #[test]
    #[cfg(not(any(feature = "tls-ring", feature = "tls-aws-lc")))]
    fn without_the_features_tls_needs_an_installed_provider() {
        let (certificate, _key) = certificate_and_key();
        let error = error_of(&certificate, "");
        assert!(error.contains("`tls-ring` or `tls-aws-lc`"), "{error}");
        #[allow(deprecated, reason = "the test needs no post-quantum key exchange")]
        let provider = rustls::crypto::ring::default_provider();
        provider.install_default().unwrap();
        assert_eq!(error_of(&certificate, ""), "");
    }
}
