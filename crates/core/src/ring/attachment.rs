//! What a node announces about its ring in `NodeRecord::attachment`.
//!
//! | bytes | meaning |
//! |---|---|
//! | none | The node has no ring. |
//! | [`RECOVERING`] | The node has not decided yet whether it continues the ring in its data directory. |
//! | 16 | The bootstrap of its ring. |
//! | more | The bootstrap or 16 zeros, a byte of flags, and the name of its replica set. |

use super::Bootstrap;

/// Maximum length of the name of a replica set, in bytes.
pub const REPLICA_SET_BYTES_MAX: usize = 40;

/// What a node announces while it loads its data directory, or waits for the other members of its ring.
pub const RECOVERING: &[u8] = &[1];

const STOPPING: u8 = 1;
const NO_BOOTSTRAP: [u8; Bootstrap::BYTES] = [0; Bootstrap::BYTES];

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Attachment<'a> {
    pub bootstrap: Option<Bootstrap>,
    /// Empty if the node announces none.
    pub replica_set: &'a str,
    /// The node stops without leaving the ring, so peers must not redirect clients to it. Only set with `cluster.key_hash: redis`.
    pub is_stopping: bool,
}

impl<'a> Attachment<'a> {
    /// Returns the default for [`RECOVERING`] and for unknown forms.
    pub fn decode(bytes: &'a [u8]) -> Self {
        let parts = bytes.split_first_chunk::<{ Bootstrap::BYTES }>();
        let decoded = parts.and_then(|(bootstrap, rest)| {
            let (flags, name) = rest.split_first().unwrap_or((&0, rest));
            let has_ring = rest.is_empty() || *bootstrap != NO_BOOTSTRAP;
            Some(Self {
                bootstrap: Bootstrap::from_bytes(bootstrap).filter(|_| has_ring),
                replica_set: str::from_utf8(name).ok()?,
                is_stopping: flags & STOPPING != 0,
            })
        });
        decoded.unwrap_or_default()
    }

    pub fn encode(self) -> Vec<u8> {
        if self.replica_set.is_empty() && !self.is_stopping {
            return self
                .bootstrap
                .map_or_else(Vec::new, |it| it.to_bytes().to_vec());
        }
        let bootstrap = self.bootstrap.map_or(NO_BOOTSTRAP, Bootstrap::to_bytes);
        let flags = [STOPPING * u8::from(self.is_stopping)];
        [&bootstrap[..], &flags, self.replica_set.as_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_membership::{identity::BootId, record::ATTACHMENT_BYTES_MAX};

    use super::*;

    const BOOTSTRAP: Bootstrap = Bootstrap {
        formed_millis: 5,
        former: BootId(7),
    };

    #[test]
    fn each_form_survives_its_encoding() {
        for bootstrap in [None, Some(BOOTSTRAP)] {
            let longest = "é".repeat(REPLICA_SET_BYTES_MAX / 2);
            for (replica_set, is_stopping) in
                [("", false), ("", true), ("a", true), (&longest, false)]
            {
                let attachment = Attachment {
                    bootstrap,
                    replica_set,
                    is_stopping,
                };
                let bytes = attachment.encode();
                assert!(bytes.len() <= ATTACHMENT_BYTES_MAX);
                assert_eq!(Attachment::decode(&bytes), attachment);
            }
        }
        assert_eq!(Attachment::decode(RECOVERING), Attachment::default());
    }

    #[test]
    fn without_a_set_the_bytes_are_only_the_bootstrap() {
        let encode = |bootstrap| {
            Attachment {
                bootstrap,
                ..Attachment::default()
            }
            .encode()
        };
        assert!(encode(None).is_empty());
        assert_eq!(encode(Some(BOOTSTRAP)), BOOTSTRAP.to_bytes());
    }
}
