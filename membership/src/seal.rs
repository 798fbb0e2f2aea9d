//! Encrypted (sealed) datagrams. Only nodes with the cluster secret can read or create them.
//!
//! A sealed datagram consists of a header and a body. The body is the plain datagram that `envelope` produces,
//! encrypted with XChaCha20-Poly1305. The header is authenticated. It contains the version of the format, the id of the
//! key, and the sender's process id and sequence number. These two form the nonce, so that no nonce is
//! used twice. `replay` uses them to reject repeated datagrams.

use std::fmt;

use chacha20poly1305::{AeadInOut as _, KeyInit as _, XChaCha20Poly1305, XNonce};

use crate::envelope::DATAGRAM_BYTES_MAX;

/// Size that encryption adds to a datagram, in bytes.
pub const SEAL_BYTES: usize = HEADER_BYTES + TAG_BYTES;

/// First byte of a sealed datagram. Plain ones begin with another byte.
const VERSION: u8 = 1;
const KEY_ID_BYTES: usize = 4;
const HEADER_BYTES: usize = 1 + KEY_ID_BYTES + 2 * size_of::<u64>();
const TAG_BYTES: usize = 16;
/// Checks that a sealed datagram is never fragmented, because fragments are often lost. Every IPv6 network carries
/// packets of 1280 bytes without fragmentation (RFC 8200), of which the IPv6 and UDP headers take 48 bytes.
const _: () = assert!(DATAGRAM_BYTES_MAX + SEAL_BYTES <= 1280 - 48);

/// A key for datagrams, with a public id that reveals nothing about the key.
#[derive(Clone)]
pub struct SealKey {
    id: [u8; KEY_ID_BYTES],
    cipher: XChaCha20Poly1305,
}

impl SealKey {
    /// Creates a key with an id.
    #[must_use]
    pub fn new(id: [u8; KEY_ID_BYTES], key: [u8; 32]) -> Self {
        Self {
            id,
            cipher: XChaCha20Poly1305::new(&key.into()),
        }
    }
}

/// Prints only the id.
impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealKey({:08x})", u32::from_be_bytes(self.id))
    }
}

/// Identifies a sealed datagram by its sender's process id and sequence number. Sequence numbers start at 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DatagramId {
    pub(crate) boot: u64,
    pub(crate) sequence: u64,
}

impl DatagramId {
    /// Unique as long as process ids are unique.
    fn nonce(self) -> XNonce {
        let mut nonce = XNonce::default();
        nonce[..8].copy_from_slice(&self.boot.to_be_bytes());
        nonce[8..16].copy_from_slice(&self.sequence.to_be_bytes());
        nonce
    }
}

/// No key can decrypt the datagram, or it is damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NotOpened;

pub(crate) fn is_sealed(datagram: &[u8]) -> bool {
    datagram.first() == Some(&VERSION)
}

/// Encrypts a datagram.
pub(crate) fn seal(key: &SealKey, datagram_id: DatagramId, datagram: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(SEAL_BYTES + datagram.len());
    sealed.push(VERSION);
    sealed.extend_from_slice(&key.id);
    sealed.extend_from_slice(&datagram_id.boot.to_be_bytes());
    sealed.extend_from_slice(&datagram_id.sequence.to_be_bytes());
    sealed.extend_from_slice(datagram);
    let (header, body) = sealed.split_at_mut(HEADER_BYTES);
    let tag = key
        .cipher
        .encrypt_inout_detached(&datagram_id.nonce(), header, body.into())
        .expect("no datagram is too long for the cipher");
    sealed.extend_from_slice(&tag);
    sealed
}

/// Decrypts a datagram.
pub(crate) fn open(keys: &[SealKey], sealed: &[u8]) -> Result<(DatagramId, Vec<u8>), NotOpened> {
    let (header, rest) = sealed.split_at_checked(HEADER_BYTES).ok_or(NotOpened)?;
    let body_bytes = rest.len().checked_sub(TAG_BYTES).ok_or(NotOpened)?;
    let (body, tag) = rest.split_at(body_bytes);
    let (key_id, datagram_id) = header[1..].split_at(KEY_ID_BYTES);
    let number = |bytes: &[u8]| {
        bytes
            .try_into()
            .map(u64::from_be_bytes)
            .map_err(|_| NotOpened)
    };
    let datagram_id = DatagramId {
        boot: number(&datagram_id[..8])?,
        sequence: number(&datagram_id[8..])?,
    };
    let tag = tag.try_into().map_err(|_| NotOpened)?;
    // Different keys may have the same id, but rarely do.
    for key in keys.iter().filter(|key| key.id == key_id) {
        let mut datagram = body.to_vec();
        let opened = key.cipher.decrypt_inout_detached(
            &datagram_id.nonce(),
            header,
            datagram.as_mut_slice().into(),
            &tag,
        );
        if opened.is_ok() {
            return Ok((datagram_id, datagram));
        }
    }
    Err(NotOpened)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATAGRAM_ID: DatagramId = DatagramId {
        boot: 7,
        sequence: 3,
    };

    fn key(id: u8, key: u8) -> SealKey {
        SealKey::new([id; KEY_ID_BYTES], [key; 32])
    }

    #[test]
    fn any_matching_key_opens_a_datagram() {
        let sealed = seal(&key(1, 1), DATAGRAM_ID, b"gossip");
        assert!(is_sealed(&sealed) && !is_sealed(b"shcg"));
        let opened = Ok((DATAGRAM_ID, b"gossip".to_vec()));
        assert_eq!(open(&[key(2, 2), key(1, 1)], &sealed), opened);
        // A key with the same id.
        assert_eq!(open(&[key(1, 2), key(1, 1)], &sealed), opened);
        for strange in [&[][..], &[key(2, 2)], &[key(1, 2)]] {
            assert_eq!(open(strange, &sealed), Err(NotOpened));
        }
    }

    #[test]
    fn changed_or_truncated_datagrams_are_rejected() {
        let sealed = seal(&key(1, 1), DATAGRAM_ID, b"gossip");
        assert!(!sealed.windows(6).any(|part| part == b"gossip"));
        // Skip the first byte, which only distinguishes sealed from plain datagrams.
        for at in 1..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(open(&[key(1, 1)], &changed), Err(NotOpened), "byte {at}");
        }
        for length in 0..sealed.len() {
            assert_eq!(open(&[key(1, 1)], &sealed[..length]), Err(NotOpened));
        }
    }

    #[test]
    fn debug_output_does_not_reveal_the_key() {
        assert_eq!(format!("{:?}", key(1, 2)), "SealKey(01010101)");
    }
}
