//! Signatures with the private key of the client certificate.

use std::sync::Arc;

use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair,
        Ed25519KeyPair, KeyPair as _, RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding,
        RsaKeyPair,
    },
};
use tokio_rustls::rustls::{
    Error, SignatureAlgorithm, SignatureScheme,
    pki_types::{AlgorithmIdentifier, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id},
    sign::{Signer, SigningKey, public_key_to_spki},
};

/// A signature scheme, and the function that signs with it.
type Scheme = (SignatureScheme, Sign);

#[derive(Clone)]
enum Sign {
    Rsa(Arc<RsaKeyPair>, &'static dyn RsaEncoding),
    Ecdsa(Arc<EcdsaKeyPair>),
    Ed25519(Arc<Ed25519KeyPair>),
}

/// Parses the private key of a client certificate into a key that signs TLS handshakes.
///
/// # Errors
/// If the key is not a valid RSA, P-256, P-384 or Ed25519 key.
pub(super) fn key_of(der: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, Error> {
    let found = rsa(der).or_else(|| ecdsa(der)).or_else(|| ed25519(der));
    let key = found.ok_or_else(|| {
        Error::General("unsupported private key: expected RSA, P-256, P-384 or Ed25519".to_owned())
    })?;
    Ok(Arc::new(key))
}

fn rsa(der: &PrivateKeyDer<'_>) -> Option<Key> {
    let pair = match der {
        PrivateKeyDer::Pkcs1(der) => RsaKeyPair::from_der(der.secret_pkcs1_der()),
        PrivateKeyDer::Pkcs8(der) => RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()),
        _ => return None,
    };
    let pair = Arc::new(pair.ok()?);
    let by = |scheme, encoding| (scheme, Sign::Rsa(Arc::clone(&pair), encoding));
    Some(Key {
        public: public_key_to_spki(&alg_id::RSA_ENCRYPTION, pair.public_key()),
        schemes: vec![
            by(SignatureScheme::RSA_PSS_SHA512, &RSA_PSS_SHA512),
            by(SignatureScheme::RSA_PSS_SHA384, &RSA_PSS_SHA384),
            by(SignatureScheme::RSA_PSS_SHA256, &RSA_PSS_SHA256),
        ],
    })
}

fn ecdsa(der: &PrivateKeyDer<'_>) -> Option<Key> {
    let curves = [
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            &ECDSA_P256_SHA256_ASN1_SIGNING,
            alg_id::ECDSA_P256,
        ),
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            &ECDSA_P384_SHA384_ASN1_SIGNING,
            alg_id::ECDSA_P384,
        ),
    ];
    curves.into_iter().find_map(|(scheme, algorithm, id)| {
        let pkcs8 = match der {
            PrivateKeyDer::Pkcs8(der) => der.secret_pkcs8_der().to_vec(),
            PrivateKeyDer::Sec1(der) => pkcs8_of_sec1(id, der.secret_sec1_der()),
            _ => return None,
        };
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, &pkcs8, &SystemRandom::new()).ok()?;
        Some(Key {
            public: public_key_to_spki(&id, pair.public_key()),
            schemes: vec![(scheme, Sign::Ecdsa(Arc::new(pair)))],
        })
    })
}

fn ed25519(der: &PrivateKeyDer<'_>) -> Option<Key> {
    let PrivateKeyDer::Pkcs8(der) = der else {
        return None;
    };
    // `from_pkcs8` would reject key files from OpenSSL, because they do not include the public key.
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der.secret_pkcs8_der()).ok()?;
    Some(Key {
        public: public_key_to_spki(&alg_id::ED25519, pair.public_key()),
        schemes: vec![(SignatureScheme::ED25519, Sign::Ed25519(Arc::new(pair)))],
    })
}

/// Converts a SEC 1 key, as `openssl ecparam -genkey` writes it, to PKCS #8, which the `ring` crate requires.
fn pkcs8_of_sec1(curve: AlgorithmIdentifier, sec1: &[u8]) -> Vec<u8> {
    const INTEGER_0: [u8; 3] = [0x02, 0x01, 0x00];
    const SEQUENCE: u8 = 0x30;
    const OCTETS: u8 = 0x04;
    let algorithm = tagged(SEQUENCE, curve.as_ref());
    let key = tagged(OCTETS, sec1);
    tagged(SEQUENCE, &[&INTEGER_0[..], &algorithm, &key].concat())
}

/// Prepends a DER tag and length to `content`. A length up to 127 takes one byte. A greater length is preceded by a
/// byte that says how many bytes encode it.
fn tagged(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let mut der = vec![tag];
    match length {
        [] => der.push(0),
        [short @ 0..=127] => der.push(*short),
        long => {
            der.push(0x80 | u8::try_from(long.len()).unwrap_or(u8::MAX));
            der.extend(long);
        }
    }
    der.extend(content);
    der
}

#[derive(Debug)]
struct Key {
    public: SubjectPublicKeyInfoDer<'static>,
    schemes: Vec<Scheme>,
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let chosen = self.schemes.iter().find(|(it, _)| offered.contains(it));
        chosen.map(|(scheme, sign)| Box::new(SignBy(*scheme, sign.clone())) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.schemes.first() {
            Some((_, Sign::Rsa(..))) => SignatureAlgorithm::RSA,
            Some((_, Sign::Ecdsa(_))) => SignatureAlgorithm::ECDSA,
            Some((_, Sign::Ed25519(_))) => SignatureAlgorithm::ED25519,
            None => SignatureAlgorithm::Anonymous,
        }
    }
}

impl std::fmt::Debug for Sign {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sign")
    }
}

#[derive(Debug)]
struct SignBy(SignatureScheme, Sign);

impl Signer for SignBy {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let random = SystemRandom::new();
        let signature = match &self.1 {
            Sign::Rsa(key, encoding) => {
                let mut signature = vec![0; key.public().modulus_len()];
                let signed = key.sign(*encoding, &random, message, &mut signature);
                signed.map(|()| signature)
            }
            Sign::Ecdsa(key) => key.sign(&random, message).map(|it| it.as_ref().to_vec()),
            Sign::Ed25519(key) => Ok(key.sign(message).as_ref().to_vec()),
        };
        signature.map_err(|_| Error::General("signing failed".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.0
    }
}
