//! The source's side of a fetch. It keeps no state but the staged value, so each request stands alone.

use std::ops::Range;

use shard_cache_proto::peer::{self, fetch_request::Part};

use crate::{
    key::Key,
    staging::Staging,
    store::{Class, Record},
    transport::wire::{decode_ballot, encode_ballot, encode_record, encode_version},
    tree::{Chunk, Chunker, INTENT_SEQUENCE, Sequence},
};

/// A page of chunks describes this many pages of entries.
pub(super) const CHUNKED_PAGES: usize = 2;
/// An entry that is larger than this many pages travels in parts of that size.
const PART_PAGES: usize = 4;

/// Answers a request. The response has no record if this node does not have the value.
pub fn serve(staging: &Staging, request: &peer::FetchRequest) -> peer::FetchResponse {
    respond(staging, request).unwrap_or_default()
}

fn respond(staging: &Staging, request: &peer::FetchRequest) -> Option<peer::FetchResponse> {
    let value = request.value.as_ref()?;
    let (key, version) = (Key::new(value.key.clone()), decode_ballot(value.version?));
    let described = |expires_at: Option<u64>, class: Class| peer::FetchResponse {
        record: Some(peer::Record {
            expires_at: expires_at.unwrap_or(0),
            retention: class as u32,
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
            ..described(chain.expires_at, chain.class)
        });
    }
    let record = staging.snapshot(&key, version)?;
    let response = described(record.expires_at, record.retention().class);
    let page_bytes = staging.limits.page_bytes;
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
        Part::Entries => {
            let (page, is_partial) = entries(sequence()?, ranks, request.offset, page_bytes)?;
            return Some(peer::FetchResponse {
                page: page.into(),
                is_partial,
                ..response
            });
        }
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
            // Only an intent uses the last sequence.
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

/// A page of packed entries, and whether it ends within an entry. With an `offset`, a large entry has pages of its own.
fn entries(
    sequence: &Sequence,
    ranks: impl Iterator<Item = Range<usize>>,
    offset: Option<u64>,
    page_bytes: usize,
) -> Option<(Vec<u8>, bool)> {
    let (mut page, part_bytes) = (Vec::with_capacity(page_bytes), PART_PAGES * page_bytes);
    for piece in ranks.flat_map(|it| sequence.pieces(it)) {
        let (count, bytes) = sequence.format().fill(piece, page_bytes - page.len());
        // A large entry has a leaf of its own.
        match offset.filter(|_| count == 1 && bytes > part_bytes) {
            Some(_) if !page.is_empty() => break,
            Some(offset) => {
                let rest = piece.get(offset as usize..bytes)?;
                return Some((
                    rest[..rest.len().min(part_bytes)].to_vec(),
                    rest.len() > part_bytes,
                ));
            }
            None => page.extend_from_slice(&piece[..bytes]),
        }
        if page.len() >= page_bytes {
            break;
        }
    }
    Some((page, false))
}
