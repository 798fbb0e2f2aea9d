//! Encodes receipt lists and queries for notes.

use std::sync::Arc;

use bytes::Bytes;
use shard_cache_proto::peer;

use super::{decode_ballot, encode_ballot};
use crate::{
    key::Key,
    operation::NoteQuery,
    receipts::{Receipt, ReceiptList},
    version::Version,
};

fn encode_version(version: Version) -> Option<peer::Ballot> {
    (version != Version::default()).then(|| encode_ballot(version))
}

fn decode_version(ballot: Option<peer::Ballot>) -> Version {
    ballot.map(decode_ballot).unwrap_or_default()
}

pub(super) fn encode(list: &ReceiptList) -> peer::ReceiptList {
    let receipts = list.receipts.iter().map(|it| peer::receipt_list::Receipt {
        id: encode_version(it.id),
        ballot: encode_version(it.ballot),
        plain: encode_version(it.plain),
        replies: it.replies.clone(),
    });
    peer::ReceiptList {
        ballot: encode_version(list.ballot),
        since: encode_version(list.since),
        plain: encode_version(list.plain),
        receipts: receipts.collect(),
    }
}

/// Copies the replies, so that a stored list does not keep its whole message allocated.
pub(super) fn decode(list: &peer::ReceiptList) -> Arc<ReceiptList> {
    let receipts = list.receipts.iter().map(|it| Receipt {
        id: decode_version(it.id),
        ballot: decode_version(it.ballot),
        plain: decode_version(it.plain),
        replies: it.replies.as_deref().map(Bytes::copy_from_slice),
    });
    Arc::new(ReceiptList {
        ballot: decode_version(list.ballot),
        since: decode_version(list.since),
        plain: decode_version(list.plain),
        receipts: receipts.collect(),
    })
}

pub(super) fn encode_query(query: &NoteQuery) -> peer::NoteQuery {
    peer::NoteQuery {
        key: query.key.bytes().clone(),
        version: encode_version(query.version),
        after: encode_version(query.after),
    }
}

pub(super) fn decode_query(query: peer::NoteQuery) -> NoteQuery {
    NoteQuery {
        key: Key::new(query.key),
        version: decode_version(query.version),
        after: decode_version(query.after),
    }
}
