//! Elliptic-curve key exchange.

use ring::{agreement, rand::SystemRandom};
use tokio_rustls::rustls::{
    Error, NamedGroup, PeerMisbehaved,
    crypto::{ActiveKeyExchange, GetRandomFailed, SharedSecret, SupportedKxGroup},
};

pub(super) static X25519: Curve = Curve(NamedGroup::X25519, &agreement::X25519);
pub(super) static P256: Curve = Curve(NamedGroup::secp256r1, &agreement::ECDH_P256);
pub(super) static P384: Curve = Curve(NamedGroup::secp384r1, &agreement::ECDH_P384);

#[derive(Debug)]
pub(super) struct Curve(NamedGroup, &'static agreement::Algorithm);

impl SupportedKxGroup for Curve {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private = agreement::EphemeralPrivateKey::generate(self.1, &SystemRandom::new())
            .map_err(|_| GetRandomFailed)?;
        let public = private.compute_public_key().map_err(|_| GetRandomFailed)?;
        Ok(Box::new(Exchange {
            group: self.0,
            private,
            public,
        }))
    }

    fn name(&self) -> NamedGroup {
        self.0
    }
}

struct Exchange {
    group: NamedGroup,
    private: agreement::EphemeralPrivateKey,
    public: agreement::PublicKey,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        // The `ring` crate rejects points that are compressed, have the wrong length or are not on the curve.
        let peer = agreement::UnparsedPublicKey::new(self.private.algorithm(), peer);
        agreement::agree_ephemeral(self.private, &peer, |secret| SharedSecret::from(secret))
            .map_err(|_| PeerMisbehaved::InvalidKeyShare.into())
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        self.group
    }
}
