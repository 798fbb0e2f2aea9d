//! The frame around every gossip payload: magic bytes, envelope version, cluster hash and checksum.
//!
//! The frame adds 17 bytes. It lets a node reject damaged datagrams, and those of other programs or clusters, before it
//! decodes them. Without the checksum, one changed byte could create a member that does not exist, and gossip would
//! spread it. The frame does not authenticate the sender, because any process that knows the cluster id can create it.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::config::PAYLOAD_BYTES_MAX;

/// Size of the frame in bytes.
pub const ENVELOPE_BYTES: usize = MAGIC.len() + 1 + size_of::<u64>() + CHECKSUM_BYTES;
/// Maximum size of a datagram in bytes.
pub const DATAGRAM_BYTES_MAX: usize = ENVELOPE_BYTES + PAYLOAD_BYTES_MAX;

const MAGIC: [u8; 4] = *b"shcg";
const ENVELOPE_VERSION: u8 = 1;
const CHECKSUM_BYTES: usize = size_of::<u32>();

/// Hash of the cluster id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClusterHash(pub(crate) u64);

/// Why a datagram, an identity or a record is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rejection {
    Oversize,
    Junk,
    Protocol,
    ForeignCluster,
    FutureBump,
}

impl ClusterHash {
    pub(crate) fn of_id(cluster_id: &str) -> Self {
        Self(xxh3_64(cluster_id.as_bytes()))
    }
}

/// Wraps `payload` in a datagram.
pub(crate) fn wrap(cluster: ClusterHash, payload: &[u8]) -> Vec<u8> {
    let mut datagram = Vec::with_capacity(ENVELOPE_BYTES + payload.len());
    datagram.extend_from_slice(&MAGIC);
    datagram.push(ENVELOPE_VERSION);
    datagram.extend_from_slice(&cluster.0.to_be_bytes());
    datagram.extend_from_slice(&checksum(cluster, payload));
    datagram.extend_from_slice(payload);
    datagram
}

/// Checks the frame of a datagram, and returns its payload.
pub(crate) fn unwrap(cluster: ClusterHash, datagram: &[u8]) -> Result<&[u8], Rejection> {
    if datagram.len() > DATAGRAM_BYTES_MAX {
        return Err(Rejection::Oversize);
    }
    let rest = datagram.strip_prefix(&MAGIC).ok_or(Rejection::Junk)?;
    let (&version, rest) = rest.split_first().ok_or(Rejection::Junk)?;
    if version != ENVELOPE_VERSION {
        return Err(Rejection::Protocol);
    }
    let (hash, rest) = rest.split_first_chunk::<8>().ok_or(Rejection::Junk)?;
    if u64::from_be_bytes(*hash) != cluster.0 {
        return Err(Rejection::ForeignCluster);
    }
    let (sum, payload) = rest
        .split_first_chunk::<CHECKSUM_BYTES>()
        .ok_or(Rejection::Junk)?;
    if payload.is_empty() || *sum != checksum(cluster, payload) {
        return Err(Rejection::Junk);
    }
    Ok(payload)
}

/// The lower half of the payload's XXH3 hash, with the cluster hash as its seed.
fn checksum(cluster: ClusterHash, payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let [.., a, b, c, d] = xxh3_64_with_seed(payload, cluster.0).to_be_bytes();
    [a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_invalid_datagram_is_reported() {
        let ours = ClusterHash::of_id("ours");
        let datagram = wrap(ours, b"payload");
        assert_eq!(unwrap(ours, &datagram), Ok(b"payload".as_slice()));
        let theirs = ClusterHash::of_id("theirs");
        assert_eq!(unwrap(theirs, &datagram), Err(Rejection::ForeignCluster));
        for length in 0..=ENVELOPE_BYTES {
            assert_eq!(unwrap(ours, &datagram[..length]), Err(Rejection::Junk));
        }
        for at in ENVELOPE_BYTES - CHECKSUM_BYTES..datagram.len() {
            let mut damaged = datagram.clone();
            damaged[at] ^= 1;
            assert_eq!(unwrap(ours, &damaged), Err(Rejection::Junk), "byte {at}");
        }
        let mut newer = datagram;
        newer[MAGIC.len()] = ENVELOPE_VERSION + 1;
        assert_eq!(unwrap(ours, &newer), Err(Rejection::Protocol));
        let large = wrap(ours, &[0; PAYLOAD_BYTES_MAX + 1]);
        assert_eq!(unwrap(ours, &large), Err(Rejection::Oversize));
    }
}
