//! What travels instead of a tree: a reference if the tree is large, and a flat value if the receiver runs an older
//! release.

use shard_cache_proto::peer;

use super::{decode_ballot, encode_ballot};
use crate::{
    key::Key,
    operation::{ReadReply, RecordReply},
    staging::Staging,
    store::{Record, Value},
    version::Version,
};

/// The reply to a read has a larger tree only as a reference, in bytes. The reader may have most of it already.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// Replaces a tree in the reply to a read if it is too large. The reply then has the version, and the reader fetches it.
#[inline]
pub fn sendable_reply(reply: &mut ReadReply, key: &Key, staging: &Staging) {
    if let ReadReply::Holds { held, .. } = reply
        && let RecordReply::Whole(record) = held
        && let Some(Value::Tree(tree)) = record.value()
        && tree.bytes() > REPLY_BYTES_MAX.min(staging.limits.inline_bytes_max)
    {
        staging.offer(key, record);
        *held = RecordReply::version_of(record);
    }
}

/// Removes the records with large trees from a page, and returns references to them.
pub fn encode_references(
    records: &mut Vec<(Key, Record)>,
    staging: &Staging,
) -> Vec<peer::Reference> {
    let large = records.extract_if(.., |(_, record)| staging.large_tree(record).is_some());
    let reference = |(key, record): (Key, Record)| {
        staging.offer(&key, &record);
        peer::Reference {
            key: key.bytes().clone(),
            version: Some(encode_ballot(record.version)),
        }
    };
    large.map(reference).collect()
}

pub fn decode_references(references: &[peer::Reference]) -> Vec<(Key, Version)> {
    let decode = |it: &peer::Reference| {
        let version = it.version.map(decode_ballot).unwrap_or_default();
        (Key::new(it.key.clone()), version)
    };
    references.iter().map(decode).collect()
}
