//! Tests handshakes between the client's crypto provider and the one that comes with rustls.

use std::sync::Arc;

use rcgen::{
    CertifiedKey, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519,
    SignatureAlgorithm,
};
use tokio_rustls::rustls::{
    CipherSuite, ClientConfig, ClientConnection, NamedGroup, RootCertStore, ServerConfig,
    ServerConnection,
    crypto::CryptoProvider,
    pki_types::{PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};

use super::{certificates, provider};

/// A certificate for localhost and its private key, in PEM format.
const RSA: &str = include_str!("rsa.pem");

fn identity(algorithm: &'static SignatureAlgorithm) -> String {
    let signing_key = KeyPair::generate_for(algorithm).unwrap();
    let parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    let cert = parameters.self_signed(&signing_key).unwrap();
    let CertifiedKey { cert, signing_key } = CertifiedKey { cert, signing_key };
    cert.pem() + &signing_key.serialize_pem()
}

fn identities() -> Vec<String> {
    let algorithms = [
        &PKCS_ECDSA_P256_SHA256,
        &PKCS_ECDSA_P384_SHA384,
        &PKCS_ED25519,
    ];
    let generated = algorithms.into_iter().map(identity);
    generated.chain([RSA.to_owned()]).collect()
}

fn roots(pem: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem.as_bytes()).unwrap() {
        roots.add(certificate).unwrap();
    }
    roots
}

#[allow(
    deprecated,
    reason = "the server in this test needs no post-quantum key exchange"
)]
fn counterpart() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Connects a client with the provider `own` to a server with the provider of rustls, and sends a message each way.
/// Both use the certificate in `pem`. Returns the negotiated parameters.
fn shake_hands(own: CryptoProvider, pem: &str) -> (CipherSuite, NamedGroup) {
    let (chain, key) = (
        || certificates(pem.as_bytes()).unwrap(),
        || PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap(),
    );
    let theirs = Arc::new(counterpart());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots(pem).into(), Arc::clone(&theirs));
    let server = ServerConfig::builder_with_provider(theirs)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(chain(), key())
        .unwrap();
    let client = ClientConfig::builder_with_provider(Arc::new(own))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots(pem))
        .with_client_auth_cert(chain(), key())
        .unwrap();
    let mut client = ClientConnection::new(client.into(), "localhost".try_into().unwrap()).unwrap();
    let mut server = ServerConnection::new(server.into()).unwrap();
    let (asked, answered) = (vec![b'q'; 40_000], vec![b'a'; 40_000]);
    std::io::Write::write_all(&mut client.writer(), &asked).unwrap();
    std::io::Write::write_all(&mut server.writer(), &answered).unwrap();
    let (mut heard_by_server, mut heard_by_client) = (Vec::new(), Vec::new());
    while (heard_by_server.len(), heard_by_client.len()) != (asked.len(), answered.len()) {
        let mut wire = Vec::new();
        client.write_tls(&mut wire).unwrap();
        let mut passed = wire.len();
        feed(&wire, |bytes| {
            server.read_tls(bytes).unwrap();
            server.process_new_packets().unwrap();
            drain(&mut server.reader(), &mut heard_by_server);
        });
        let mut wire = Vec::new();
        server.write_tls(&mut wire).unwrap();
        passed += wire.len();
        feed(&wire, |bytes| {
            client.read_tls(bytes).unwrap();
            client.process_new_packets().unwrap();
            drain(&mut client.reader(), &mut heard_by_client);
        });
        assert_ne!(passed, 0, "neither side has sent anything");
    }
    assert_eq!((heard_by_server, heard_by_client), (asked, answered));
    let suite = client.negotiated_cipher_suite().unwrap().suite();
    let group = client.negotiated_key_exchange_group().unwrap().name();
    (suite, group)
}

fn feed(mut wire: &[u8], mut take: impl FnMut(&mut &[u8])) {
    while !wire.is_empty() {
        take(&mut wire);
    }
}

/// Reads everything that has been decrypted so far.
fn drain(reader: &mut impl std::io::Read, heard: &mut Vec<u8>) {
    let mut buffer = [0; 16_384];
    while let Ok(count @ 1..) = reader.read(&mut buffer) {
        heard.extend(&buffer[..count]);
    }
}

#[test]
fn every_cipher_and_every_curve_works() {
    let pem = identity(&PKCS_ECDSA_P256_SHA256);
    let all = provider::provider();
    for suite in &all.cipher_suites {
        for group in &all.kx_groups {
            let only = CryptoProvider {
                cipher_suites: vec![*suite],
                kx_groups: vec![*group],
                ..provider::provider()
            };
            let agreed = shake_hands(only, &pem);
            assert_eq!(agreed, (suite.suite(), group.name()));
        }
    }
}

#[test]
fn certificates_of_every_key_type_are_accepted() {
    for pem in identities() {
        shake_hands(provider::provider(), &pem);
    }
}

#[test]
fn sec1_keys_of_openssl_ecparam_are_accepted() {
    // The PKCS #8 document that `ring` generates contains the same key in SEC 1 format, after the algorithm
    // identifiers.
    for (algorithm, length) in [(&PKCS_ECDSA_P256_SHA256, 32), (&PKCS_ECDSA_P384_SHA384, 48)] {
        let pkcs8 = KeyPair::generate_for(algorithm).unwrap().serialize_der();
        let begin = [0x02, 0x01, 0x01, 0x04, length];
        let inside = pkcs8.windows(begin.len()).position(|it| it == begin);
        // Step back to the tag of the enclosing sequence. The distance varies, because lengths from 128 on take two
        // bytes.
        let tag = (1..=3).find_map(|back| {
            let at = inside?.checked_sub(back)?;
            (pkcs8[at] == 0x30).then_some(at)
        });
        let sec1 = pkcs8[tag.unwrap()..].to_vec();
        let key = super::signing::key_of(&PrivateKeyDer::Sec1(sec1.into()));
        assert!(key.is_ok(), "{key:?}");
    }
}

#[test]
fn the_error_names_an_invalid_certificate_or_key() {
    let options = |authorities: &str, identity: &str| {
        let options = crate::TlsOptions {
            authorities: authorities.into(),
            identity: identity.into(),
        };
        super::Tls::new(&options).err()
    };
    let certificate = identity(&PKCS_ED25519);
    let (certificate, _key) = certificate.split_at(certificate.find("-----BEGIN PRIVATE").unwrap());
    let said = |authorities, identity| options(authorities, identity).unwrap_or_default();
    assert_eq!(said(RSA, RSA), "");
    assert!(said("", "").contains("CA certificate"));
    assert!(said("hello", "").contains("CA certificate"));
    assert!(said(RSA, certificate).contains("private key"));
}
