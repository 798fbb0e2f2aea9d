//! TLS 1.2 and 1.3 on the client ports.
//!
//! The first byte of a connection shows whether the client uses TLS. Unencrypted connections are accepted unless
//! `security.mode` is `require`. From loopback addresses, they are always accepted, because this traffic does not leave
//! the machine. This exception applies only to TLS: these clients need the same credentials as all others.
//!
//! If `client_ca_file` is set, a client without a certificate can still connect, because health probes have no
//! certificate. If `security.mode` is `require`, the module `access` then rejects all requests of this client except
//! health probes.

use std::{io, net::IpAddr, path::Path, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use der::{
    Decode as _, Reader as _, SliceReader, Tag, Tagged as _,
    asn1::{AnyRef, GeneralizedTime, UtcTime},
};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{NoClientAuth, WebPkiClientVerifier, danger::ClientCertVerifier},
    version::{TLS12, TLS13},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsStream};

use super::{
    SecurityError,
    peers::{AcceptError, HandshakeLimiter, begins_with_handshake},
    stream::Stream,
    text_error,
    tls::provider,
};
use crate::{
    clock::Clock,
    config::{SecurityConfig, SecurityMode, read_pem},
};

/// Accepts client connections. Its certificates and settings can change while the node runs.
pub struct ClientPorts {
    settings: ArcSwap<PortSettings>,
    handshakes: HandshakeLimiter,
}

/// Certificates and rules of the client ports.
#[derive(Default)]
pub(super) struct PortSettings {
    /// Certificate chain of this node. Empty without TLS.
    chain: Vec<CertificateDer<'static>>,
    /// Certificates of the CAs that issue client certificates. Empty if clients need none.
    authorities: Vec<CertificateDer<'static>>,
    /// Earliest expiry of the certificates in `chain` and `authorities`, as time since the Unix epoch. 0 without TLS.
    expires: Duration,
    acceptor: Option<TlsAcceptor>,
    handshakes_per_second: u32,
    /// Whether clients on other machines must use TLS.
    is_required: bool,
}

impl PortSettings {
    /// Reads the certificates and the private key from the files that `config` names.
    pub(super) fn of(config: &SecurityConfig) -> Result<Self, SecurityError> {
        let (Some(certificate), Some(key_file)) = (&config.certificate_file, &config.key_file)
        else {
            return Ok(Self::default());
        };
        let (chain, expires) = certificates(certificate)?;
        let (authorities, verifier, expires) = match &config.client_ca_file {
            Some(file) => {
                let (authorities, first) = certificates(file)?;
                let verifier = verifier(&authorities)
                    .map_err(|problem| malformed(file, "certificate", problem))?;
                (authorities, verifier, expires.min(first))
            }
            None => (Vec::new(), Arc::new(NoClientAuth) as Arc<_>, expires),
        };
        let key = private_key(key_file)?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .expect("the provider has suites of both versions")
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key)
            .map_err(|problem| SecurityError::Mismatch {
                certificate: certificate.clone(),
                key: key_file.clone(),
                problem,
            })?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self {
            chain,
            authorities,
            expires,
            handshakes_per_second: config.max_handshakes_per_second,
            acceptor: Some(TlsAcceptor::from(Arc::new(server))),
            is_required: config.mode() == SecurityMode::Require,
        })
    }

    fn accepts_plain(&self, from: IpAddr) -> bool {
        !self.is_required || from.to_canonical().is_loopback()
    }
}

impl ClientPorts {
    pub(super) fn new(settings: PortSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: ArcSwap::from_pointee(settings),
            handshakes: HandshakeLimiter::default(),
        })
    }

    /// Accepts unencrypted connections only.
    #[must_use]
    pub fn plain() -> Arc<Self> {
        Self::new(PortSettings::default())
    }

    /// Replaces the settings while the node runs. Returns whether a certificate has changed.
    pub(super) fn put(&self, settings: PortSettings) -> bool {
        let settings = Arc::new(settings);
        let before = self.settings.swap(Arc::clone(&settings));
        (&before.chain, &before.authorities) != (&settings.chain, &settings.authorities)
    }

    /// Earliest expiry of the configured certificates, as time since the Unix epoch. 0 without TLS.
    #[must_use]
    pub fn expiry(&self) -> Duration {
        self.settings.load().expires
    }

    pub async fn accept(
        &self,
        socket: TcpStream,
        clock: &dyn Clock,
    ) -> Result<Stream, AcceptError> {
        let settings = self.settings.load_full();
        let Some(acceptor) = &settings.acceptor else {
            return Ok(Stream::Plain(socket));
        };
        if begins_with_handshake(&socket).await? {
            let per_second = settings.handshakes_per_second;
            self.handshakes.wait(clock, per_second).await?;
            let stream = acceptor.accept(socket).await.map_err(handshake_error)?;
            return Ok(Stream::Tls(Box::new(TlsStream::Server(stream))));
        }
        let from = socket.peer_addr().map_err(AcceptError::Lost)?;
        if settings.accepts_plain(from.ip()) {
            Ok(Stream::Plain(socket))
        } else {
            Err(AcceptError::Plain)
        }
    }
}

/// Classifies the error of a failed handshake.
fn handshake_error(error: io::Error) -> AcceptError {
    let tls = error.get_ref().and_then(|error| error.downcast_ref());
    match tls {
        Some(rustls::Error::InvalidCertificate(_)) => AcceptError::Untrusted(error),
        _ => AcceptError::Lost(error),
    }
}

/// Accepts client certificates that these CAs have issued, and clients without a certificate.
fn verifier(
    authorities: &[CertificateDer<'static>],
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        let added = roots.add(authority.clone());
        added.map_err(|error| error.to_string())?;
    }
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| error.to_string())
}

/// Reads the certificates of a PEM file, at least one, and their earliest expiry.
pub(super) fn certificates(
    file: &Path,
) -> Result<(Vec<CertificateDer<'static>>, Duration), SecurityError> {
    let malformed = |problem: String| malformed(file, "certificate", problem);
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(file)?).collect();
    let all = all.map_err(|error| malformed(error.to_string()))?;
    let expires: Result<Vec<_>, _> = all.iter().map(expiry).collect();
    let expires = expires.map_err(|error| malformed(error.to_string()))?;
    match expires.into_iter().min() {
        Some(first) => Ok((all, first)),
        None => Err(malformed("the file contains none".to_owned())),
    }
}

pub(super) fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, SecurityError> {
    PrivateKeyDer::from_pem_slice(&read(file)?)
        .map_err(|error| malformed(file, "private key", error.to_string()))
}

fn malformed(file: &Path, wanted: &str, problem: String) -> SecurityError {
    let problem = format!("contains no valid {wanted} in PEM format: {problem}");
    SecurityError::invalid(file, problem)
}

/// Expiry of a certificate, as time since the Unix epoch.
fn expiry(certificate: &CertificateDer<'_>) -> der::Result<Duration> {
    // The structure is that of RFC 5280, section 4.1.
    let signed = element(AnyRef::from_der(certificate)?, 0)?;
    let has_version = element(signed, 0)?.tag().is_context_specific();
    let validity = element(signed, 3 + usize::from(has_version))?;
    let not_after = element(validity, 1)?;
    Ok(match not_after.tag() {
        Tag::UtcTime => not_after.decode_as::<UtcTime>()?.to_unix_duration(),
        _ => not_after.decode_as::<GeneralizedTime>()?.to_unix_duration(),
    })
}

/// The element of an ASN.1 sequence at this index.
fn element(sequence: AnyRef<'_>, index: usize) -> der::Result<AnyRef<'_>> {
    sequence.tag().assert_eq(Tag::Sequence)?;
    let mut reader = SliceReader::new(sequence.value())?;
    for _ in 0..index {
        reader.tlv_bytes()?;
    }
    reader.decode()
}

fn read(file: &Path) -> Result<Vec<u8>, SecurityError> {
    let invalid = |file: &Path, problem| SecurityError::invalid(file, format!("is {problem}"));
    let text = read_pem(file).map_err(|error| text_error(file, error, invalid))?;
    Ok(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_connections_are_accepted_only_from_loopback_if_tls_is_required() {
        for (is_required, from, expected) in [
            (false, "10.0.0.5", true),
            (true, "10.0.0.5", false),
            (true, "127.0.0.1", true),
            (true, "::ffff:127.0.0.1", true),
        ] {
            let settings = PortSettings {
                is_required,
                ..PortSettings::default()
            };
            assert_eq!(
                settings.accepts_plain(from.parse().unwrap()),
                expected,
                "{from}"
            );
        }
    }

    #[test]
    fn expiry_is_read_from_the_certificate() {
        // Certificates encode years from 2050 in another format.
        for (year, days) in [(2033, 23_148), (2051, 29_722)] {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.not_after = rcgen::date_time_ymd(year, 5, 18);
            let key = rcgen::KeyPair::generate().unwrap();
            let certificate = parameters.self_signed(&key).unwrap();
            let day = Duration::from_hours(24);
            assert_eq!(expiry(certificate.der()), Ok(days * day));
            assert!(expiry(&certificate.der()[..100].into()).is_err());
        }
    }

    #[test]
    fn errors_name_the_certificate_file() {
        let of = |certificate: &str| {
            let config = SecurityConfig {
                certificate_file: Some(certificate.into()),
                key_file: Some("no-such.key".into()),
                ..SecurityConfig::default()
            };
            let refused = PortSettings::of(&config).err();
            refused.map(|error| error.to_string()).unwrap_or_default()
        };
        assert!(of("no-such.crt").starts_with("no-such.crt cannot be read"));
        let cargo = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        assert!(
            of(cargo).contains("contains no valid certificate in PEM"),
            "{}",
            of(cargo)
        );
    }
}
