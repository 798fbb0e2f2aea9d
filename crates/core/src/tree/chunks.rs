//! Copies a tree to a node that has a similar one, as rsync does.
//!
//! Both nodes cut their sequences into *chunks*. The entries decide where a chunk ends, so an insertion or a removal
//! changes only its own chunk. The source lists the hashes of its chunks, and the receiver requests those that it lacks.

use std::{collections::HashMap, ops::Range};

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::{
    Format, Sequence, Tree,
    format::{put_number, put_sized, take_number},
};

/// No chunk of a collection is smaller than the mean divided by this number, or much larger than the mean times it. The
/// chunks of a string all have the largest size.
const SPREAD: usize = 4;
const HASH_BYTES: usize = 12;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Chunk {
    /// Number of entries.
    len: usize,
    hash: [u8; HASH_BYTES],
}

impl Chunk {
    pub fn encode(chunks: &[Self]) -> Vec<u8> {
        let mut out = Vec::with_capacity(chunks.len() * (HASH_BYTES + 2));
        for chunk in chunks {
            put_number(chunk.len, &mut out);
            out.extend_from_slice(&chunk.hash);
        }
        out
    }

    pub fn decode(mut encoded: &[u8]) -> Option<Vec<Self>> {
        let mut chunks = Vec::new();
        while !encoded.is_empty() {
            let len = take_number(&mut encoded).filter(|it| (1..1 << 31).contains(it))?;
            let (hash, rest) = encoded.split_first_chunk()?;
            chunks.push(Self { len, hash: *hash });
            encoded = rest;
        }
        Some(chunks)
    }
}

/// The parameters of chunks. Both nodes must use the same ones.
#[derive(Clone, Copy, Default, Debug)]
pub struct Chunker {
    /// The approximate mean size of a chunk.
    pub chunk_bytes: usize,
    /// Seeds the hashes, so that a client cannot prepare values with colliding chunks.
    pub seed: u64,
}

impl Chunker {
    /// The chunks that begin at a rank, and together have about `bytes_max` bytes of entries.
    pub fn chunks(self, sequence: &Sequence, mut rank: usize, bytes_max: usize) -> Vec<Chunk> {
        let (mut chunks, mut packed, mut bytes) = (Vec::new(), Vec::new(), 0);
        let (mut entries, mean) = (sequence.iter().skip(rank), self.chunk_bytes.max(1));
        while rank < sequence.len() && bytes < bytes_max {
            packed.clear();
            let len = match sequence.format() {
                Format::Bytes => sequence.read(rank..sequence.len(), mean * SPREAD, &mut packed),
                Format::List | Format::Sorted => fill(&mut entries, mean, &mut packed),
            };
            let hash = xxh3_128_with_seed(&packed, self.seed).to_le_bytes();
            let hash = std::array::from_fn(|at| hash[at]);
            chunks.push(Chunk { len, hash });
            (rank, bytes) = (rank + len, bytes + packed.len());
        }
        chunks
    }
}

/// Packs the entries of the next chunk. Returns their number.
fn fill<'a>(entries: impl Iterator<Item = &'a [u8]>, mean: usize, packed: &mut Vec<u8>) -> usize {
    let mut len = 0;
    for entry in entries {
        put_sized(entry, packed);
        len += 1;
        let is_boundary = || xxh3_64(entry) % mean as u64 <= entry.len() as u64;
        if packed.len() >= mean * SPREAD || (packed.len() >= mean / SPREAD && is_boundary()) {
            break;
        }
    }
    len
}

/// Turns one sequence of the receiver's tree into that of the source, from left to right. Unchanged parts stay shared.
pub struct Rebuild {
    /// The index of the sequence in its tree.
    index: usize,
    old: Sequence,
    /// The chunks of `old` that are known so far, by their first rank, and the first rank of each distinct chunk.
    old_chunks: HashMap<usize, Chunk>,
    old_ranks: HashMap<Chunk, usize>,
    old_end: usize,
    /// The number of the source's entries that are in place, and the number of old entries that these have replaced.
    done: usize,
    replaced: usize,
}

impl Rebuild {
    pub fn new(tree: &Tree, index: usize) -> Self {
        Self {
            index,
            old: tree.sequences()[index].clone(),
            old_chunks: HashMap::new(),
            old_ranks: HashMap::new(),
            old_end: 0,
            done: 0,
            replaced: 0,
        }
    }

    /// Hashes about `bytes_max` bytes of the receiver's entries. Call this until it returns `false`.
    pub fn hash_own(&mut self, chunker: Chunker, bytes_max: usize) -> bool {
        for chunk in chunker.chunks(&self.old, self.old_end, bytes_max) {
            self.old_chunks.insert(self.old_end, chunk);
            self.old_ranks.entry(chunk).or_insert(self.old_end);
            self.old_end += chunk.len;
        }
        self.old_end < self.old.len()
    }

    /// The source's rank at which the next chunks begin.
    pub const fn rank(&self) -> usize {
        self.done
    }

    /// The source's ranks of those of its next chunks that the receiver lacks.
    pub fn missing(&self, chunks: &[Chunk]) -> Vec<Range<usize>> {
        let (mut missing, mut rank) = (Vec::<Range<usize>>::new(), self.done);
        for chunk in chunks {
            let ranks = rank..rank + chunk.len;
            rank = ranks.end;
            match missing.last_mut() {
                _ if self.old_ranks.contains_key(chunk) => {}
                Some(last) if last.end == ranks.start => last.end = ranks.end,
                _ => missing.push(ranks),
            }
        }
        missing
    }

    /// Puts the source's next chunks in place. `fetched` has the packed entries of the [`missing`](Self::missing) ranks.
    pub fn apply(&mut self, tree: &mut Tree, chunks: &[Chunk], mut fetched: &[u8]) -> Option<()> {
        let (format, mut packed) = (self.old.format(), Vec::new());
        for chunk in chunks {
            let is_next = self.old_chunks.get(&self.replaced) == Some(chunk);
            let first = || self.old_ranks.get(chunk).copied();
            match is_next.then_some(self.replaced).or_else(first) {
                Some(rank) if rank >= self.replaced => {
                    self.splice(tree, rank - self.replaced, &mut packed)?;
                    self.done += chunk.len;
                    self.replaced += chunk.len;
                }
                Some(rank) => {
                    let pieces = self.old.pieces(rank..rank + chunk.len);
                    pieces.for_each(|piece| packed.extend_from_slice(piece));
                }
                None => {
                    let (entries, rest) = fetched.split_at(format.offset(fetched, chunk.len));
                    (format.count(entries)? == chunk.len).then(|| packed.extend(entries))?;
                    fetched = rest;
                }
            }
        }
        self.splice(tree, 0, &mut packed)
    }

    /// Removes the old entries behind the source's last chunk.
    pub fn finish(mut self, tree: &mut Tree) -> Option<()> {
        self.splice(tree, self.old.len() - self.replaced, &mut Vec::new())
    }

    fn splice(&mut self, tree: &mut Tree, removed: usize, packed: &mut Vec<u8>) -> Option<()> {
        if removed > 0 || !packed.is_empty() {
            tree.splice(self.index, self.done..self.done + removed, packed)?;
            self.done += self.old.format().count(packed)?;
            self.replaced += removed;
            packed.clear();
        }
        Some(())
    }
}
