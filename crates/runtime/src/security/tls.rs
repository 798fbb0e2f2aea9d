//! Mutual TLS 1.3 between nodes, authenticated by raw public keys (RFC 7250).
//!
//! Both sides derive their key pair from the cluster secret. There is no CA, no certificate expires, and the secret is
//! the only file to distribute. SNI and session resumption are off, so that an observer cannot tell which connections
//! belong to the same node.

use std::{io, net::SocketAddr, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    PeerIncompatible, ServerConfig, SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys, Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key,
    },
    pki_types::{
        CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
    },
    server::{
        AlwaysResolvesServerRawPublicKeys,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
    version::TLS13,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::{Secret, stream::Stream};

/// PKCS #8 header of an Ed25519 private key (RFC 8410). The 32 bytes of the key follow.
const PKCS8: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// Opens and accepts TLS connections between nodes.
pub(super) struct Tls {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    members: Arc<Members>,
}

/// The public keys that are derived from the cluster's secrets. A peer must present one of them.
#[derive(Debug)]
struct Members {
    keys: Vec<Vec<u8>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Tls {
    /// This node authenticates with the first secret, and accepts peers that have any of them.
    pub(super) fn new(cluster_id: &str, secrets: &[Secret]) -> Self {
        let provider = provider();
        let certified: Vec<_> = secrets.iter().map(|it| certified(cluster_id, it)).collect();
        let keys = certified.iter().map(|(public, _)| public.clone());
        let members = Arc::new(Members {
            keys: keys.collect(),
            algorithms: provider.signature_verification_algorithms,
        });
        let (_, own) = certified.into_iter().next().expect("a file holds a secret");
        let only_13 = "the provider has suites of TLS 1.3";
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .expect(only_13)
            .with_client_cert_verifier(Arc::clone(&members) as Arc<dyn ClientCertVerifier>)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(
                Arc::clone(&own),
            )));
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect(only_13)
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&members) as Arc<dyn ServerCertVerifier>)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)));
        client.enable_sni = false;
        client.resumption = Resumption::disabled();
        Self {
            connector: TlsConnector::from(Arc::new(client)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
            members,
        }
    }

    #[cfg(test)]
    pub(super) fn own(&self) -> &[u8] {
        &self.members.keys[0]
    }

    pub(super) fn knows(&self, key: &[u8]) -> bool {
        self.members.has(key)
    }

    pub(super) async fn connect(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> io::Result<Stream> {
        // rustls requires a name. It is neither sent (SNI is off) nor verified.
        let name = ServerName::IpAddress(address.ip().into());
        let stream = self.connector.connect(name, socket).await?;
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }

    pub(super) async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        let stream = self.acceptor.accept(socket).await?;
        Ok(Stream::Tls(Box::new(TlsStream::Server(stream))))
    }
}

/// The implementation of cryptography for all TLS connections of a node, and for those to the source of an import.
pub fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "rustls prefers aws-lc-rs, which takes minutes to compile and adds only post-quantum key exchange"
    )]
    Arc::new(ring::default_provider())
}

/// Derives a key pair from a secret. Returns the DER-encoded public key, which peers receive, and the key pair.
fn certified(cluster_id: &str, secret: &Secret) -> (Vec<u8>, Arc<CertifiedKey>) {
    let seed: [u8; 32] = secret.derive(cluster_id, "links");
    let private = PrivatePkcs8KeyDer::from([PKCS8.as_slice(), &seed].concat());
    let signing = ring::sign::any_eddsa_type(&private).expect("any 32 bytes are a key");
    let public = signing
        .public_key()
        .expect("Ed25519 keys have a public key")
        .as_ref()
        .to_vec();
    let sent = vec![CertificateDer::from(public.clone())];
    (public, Arc::new(CertifiedKey::new(sent, signing)))
}

impl Members {
    fn has(&self, key: &[u8]) -> bool {
        self.keys.iter().any(|known| known == key)
    }

    fn check(&self, key: &CertificateDer<'_>) -> Result<(), Error> {
        if self.has(key) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }
}

const ONLY_13: Error =
    Error::PeerIncompatible(PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig);

/// The methods that rustls requires of both `ServerCertVerifier` and `ClientCertVerifier`. They accept only raw public
/// keys and signatures of TLS 1.3.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _cert: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(ONLY_13)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = SubjectPublicKeyInfoDer::from(cert.as_ref());
            verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Members {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity)
            .map(|()| ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl ClientCertVerifier for Members {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity)
            .map(|()| ClientCertVerified::assertion())
    }

    signature_methods!();
}
