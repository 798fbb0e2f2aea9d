//! The wire contract of shard-cache: protobuf messages and gRPC services generated from the `.proto` files in `proto/`.
//! Run `make proto` after you change one of these files. This crate depends on no other crate of the project.

// Generated items have a doc comment only if the .proto file has a comment for them.
#![allow(missing_docs, reason = "documented in the .proto files")]
#![allow(clippy::derive_partial_eq_without_eq, reason = "generated code")]

/// `cache.CacheService`, the client interface.
pub mod cache {
    include!("generated/cache.rs");
}

/// `shardcache.v1.Cluster` and `shardcache.v1.Admin`: queries about the cluster, and operator commands.
pub mod cluster {
    include!("generated/shardcache.v1.rs");
}

/// `shardcache.peer.v1.Peer`, the internal service between nodes.
pub mod peer {
    include!("generated/shardcache.peer.v1.rs");
}

pub mod profile;

/// Stores the `Explain` message, which describes how a node executed a failed request, in the details of its gRPC
/// status, an encoded `google.rpc.Status`.
pub mod explained {
    use prost::Message;

    use crate::cache::Explain;

    const TYPE_URL: &str = "type.googleapis.com/cache.Explain";

    /// `google.rpc.Status`, reduced to its field `details`.
    #[derive(Clone, PartialEq, Message)]
    struct Details {
        #[prost(message, repeated, tag = "3")]
        details: Vec<Any>,
    }

    /// Same wire format as `google.protobuf.Any`.
    #[derive(Clone, PartialEq, Message)]
    struct Any {
        #[prost(string, tag = "1")]
        type_url: String,
        #[prost(bytes = "vec", tag = "2")]
        value: Vec<u8>,
    }

    /// Appends an explanation to the encoded details of a status. Appending bytes suffices, because Protobuf merges
    /// concatenated messages.
    #[must_use]
    pub fn with(details: &[u8], explain: &Explain) -> Vec<u8> {
        let one = Any {
            type_url: TYPE_URL.to_owned(),
            value: explain.encode_to_vec(),
        };
        let more = Details { details: vec![one] }.encode_to_vec();
        [details, &more].concat()
    }

    /// Returns the explanation in the encoded details of a status, if there is one.
    #[must_use]
    pub fn find(details: &[u8]) -> Option<Explain> {
        let details = Details::decode(details).ok()?.details;
        let one = details.into_iter().find(|one| one.type_url == TYPE_URL)?;
        Explain::decode(one.value.as_slice()).ok()
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn an_explanation_is_found_after_other_details() {
            let explain = Explain {
                slot: 7,
                ..Explain::default()
            };
            let other = Any {
                type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(),
                value: vec![1],
            };
            let before = Details {
                details: vec![other],
            };
            let details = with(&before.encode_to_vec(), &explain);
            assert_eq!(find(&details), Some(explain));
            assert_eq!(find(&before.encode_to_vec()), None);
            assert_eq!(find(&[0xff]), None);
        }
    }
}

/// Descriptor set of the client services, for reflection. The peer service is left out.
pub const CLIENT_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/client_descriptor.bin");
