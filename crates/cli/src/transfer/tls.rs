//! TLS for a source. Its certificate need not meet the rules for those of nodes.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use shard_cache_client::raw::Connection;
use tokio_rustls::TlsConnector;

/// What is checked of a certificate.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Verification {
    None,
    Issuer,
    /// The issuer and the name.
    #[default]
    Full,
}

#[derive(Clone)]
pub(super) struct Tls(TlsConnector);

#[derive(Debug)]
struct Verifier {
    verification: Verification,
    authorities: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    /// The hosts of the URL. Clusters and Sentinels announce IP addresses, which certificates often lack.
    names: Vec<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.map_err(|error| format!("invalid certificate in PEM format: {error}"))
}

impl Tls {
    /// `authorities` and `identity` are in PEM format. Without `authorities`, the public CAs apply. `identity` is
    /// empty without a client certificate.
    pub(super) fn new<'a>(
        verification: Verification,
        hosts: impl Iterator<Item = &'a str>,
        authorities: Option<&[u8]>,
        identity: &[u8],
    ) -> Result<Self, String> {
        let provider = crate::security::provider();
        let (authorities, mut roots) = match authorities {
            Some(pem) => (certificates(pem)?, RootCertStore::empty()),
            None => (Vec::new(), crate::security::public_authorities()),
        };
        if authorities.is_empty() && roots.is_empty() && verification != Verification::None {
            return Err("found no CA certificate in PEM format".to_owned());
        }
        roots.add_parsable_certificates(authorities.iter().cloned());
        let verifier = Verifier {
            verification,
            authorities,
            roots,
            names: hosts
                .filter_map(|it| it.to_owned().try_into().ok())
                .collect(),
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|it| it.to_string())?;
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = match identity {
            [] => builder.with_no_client_auth(),
            _ => {
                let key = PrivateKeyDer::from_pem_slice(identity).map_err(|error| {
                    format!("found no valid private key in PEM format: {error}")
                })?;
                builder
                    .with_client_auth_cert(certificates(identity)?, key)
                    .map_err(|error| format!("invalid client certificate: {error}"))?
            }
        };
        Ok(Self(Arc::new(config).into()))
    }

    pub(super) async fn connect(
        &self,
        host: &str,
        stream: Box<dyn Connection>,
    ) -> Result<Box<dyn Connection>, String> {
        let name = ServerName::try_from(host.to_owned()).map_err(|it| it.to_string())?;
        Ok(Box::new(
            self.0
                .connect(name, stream)
                .await
                .map_err(|it| it.to_string())?,
        ))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // A self-signed certificate that the user has given is trusted as it is.
        if self.verification > Verification::None && !self.authorities.contains(certificate) {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            if self.verification == Verification::Full
                && !self
                    .names
                    .iter()
                    .any(|it| verify_server_name(&parsed, it).is_ok())
            {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.verification {
            Verification::None => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls12_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.verification {
            Verification::None => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
