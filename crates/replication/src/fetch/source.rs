//! The source's side of a fetch. It keeps no state but the staged value, so each request stands alone.

use std::ops::Range;

use shard_cache_proto::peer::{self, fetch_request::Part};

use crate::{
    key::Key,
    staging::Staging,
    store::Record,
    transport::wire::{decode_ballot, encode_ballot, encode_record, encode_version},
    tree::{Chunk, Chunker, INTENT_SEQUENCE, Sequence},
};

/// A page of chunks describes this many pages of entries.
pub(super) const CHUNKED_PAGES: usize = 2;

/// Answers a request. The response has no record if this node does not have the value.
pub fn serve(staging: &Staging, request: &peer::FetchRequest) -> peer::FetchResponse {
    respond(staging, request).unwrap_or_default()
}

fn respond(staging: &Staging, request: &peer::FetchRequest) -> Option<peer::FetchResponse> {
    let value = request.value.as_ref()?;
    let (key, version) = (Key::new(value.key.clone()), decode_ballot(value.version?));
    let described = |expires_at: Option<u64>| peer::FetchResponse {
        record: Some(peer::Record {
            expires_at: expires_at.unwrap_or(0),
            ..encode_version(version)
        }),
        ..Default::default()
    };
    let held = Vec::from_iter(request.held.iter().copied().map(decode_ballot));
    if let Some(chain) = staging.chain(&key, version, &held)
        && chain
            .patches
            .iter()
            .map(|it| it.changes.len())
            .sum::<usize>()
            <= staging.limits.inline_bytes_max
    {
        let patches = chain
            .patches
            .into_iter()
            .map(|it| peer::fetch_response::Patch {
                base: Some(encode_ballot(it.base)),
                changes: it.changes,
            });
        return Some(peer::FetchResponse {
            patches: patches.collect(),
            ..described(chain.expires_at)
        });
    }
    let record = staging.snapshot(&key, version)?;
    let (response, page_bytes) = (described(record.expires_at), staging.limits.page_bytes);
    let sequence = || {
        record
            .value()?
            .tree()?
            .sequences()
            .get(request.sequence as usize)
    };
    let (ranks, _) = request.ranks.as_chunks::<2>();
    let mut ranks = ranks
        .iter()
        .map(|[start, end]| *start as usize..*end as usize);
    let page = match request.part() {
        Part::Start => return Some(start(record, response, page_bytes)),
        Part::Entries => entries(sequence()?, ranks, page_bytes),
        Part::Chunks => {
            let chunker = Chunker {
                chunk_bytes: (request.chunk_bytes as usize).min(page_bytes),
                seed: request.seed,
            };
            let (first, bytes_max) = (ranks.next()?.start, CHUNKED_PAGES * page_bytes);
            Chunk::encode(&chunker.chunks(sequence()?, first, bytes_max))
        }
    };
    let page = page.into();
    Some(peer::FetchResponse { page, ..response })
}

/// The outline of a tree that needs several pages, or else the whole record.
fn start(record: Record, response: peer::FetchResponse, page_bytes: usize) -> peer::FetchResponse {
    let tree = record.value().and_then(|value| value.tree());
    match tree.filter(|tree| tree.bytes() > page_bytes) {
        Some(tree) => peer::FetchResponse {
            kind: tree.kind() as u32,
            // Older releases expect two sequences.
            lengths: (tree.sequences().iter().map(|it| it.len() as u64))
                .take(INTENT_SEQUENCE + usize::from(tree.is_intent()))
                .collect(),
            size: tree.bytes() as u64,
            ..response
        },
        None => peer::FetchResponse {
            record: Some(encode_record(record)),
            ..response
        },
    }
}

fn entries(
    sequence: &Sequence,
    ranks: impl Iterator<Item = Range<usize>>,
    page_bytes: usize,
) -> Vec<u8> {
    let mut page = Vec::with_capacity(page_bytes);
    for ranks in ranks {
        sequence.read(ranks, page_bytes, &mut page);
        if page.len() >= page_bytes {
            break;
        }
    }
    page
}
