//! Writes values, in the simplest encodings. Redis converts them when it loads them.

use bytes::Bytes;

use super::{
    Dialect, Settings, TRAILER_BYTES, VALKEY_VERSION,
    checksum::crc64,
    output,
    pieces::{PIECE_BYTES, Pieces, of_items},
    streams, types,
};
use crate::{
    collections::{Collection, Hash, Kind, List, Set, SortedSet, Stream, kind_of},
    store::{Form, Value},
};

/// The version of Redis 5 and 6.
pub(super) const VERSION_MIN: u16 = 9;

/// The lowest version of the format that has a type.
pub(super) const fn version_of(number: u8) -> u16 {
    match number {
        types::STREAM_WITH_COUNTERS => 10,
        types::STREAM_WITH_ACTIVITY => 11,
        types::EXPIRING_HASH => 12,
        types::VALKEY_EXPIRING_HASH => VALKEY_VERSION,
        _ => VERSION_MIN,
    }
}

/// A value whose payload is written in pieces.
pub struct Dump {
    value: Typed,
    system_offset: i64,
    dialect: Dialect,
}

enum Typed {
    String(Value),
    List(List),
    Set(Set),
    SortedSet(SortedSet),
    Hash(Hash),
    Stream(Stream),
}

impl Dump {
    /// A malformed collection, which only a gRPC or HTTP client can write, counts as a string.
    pub fn new(value: &Value, settings: Settings) -> Self {
        let collection = kind_of(value).map(|kind| match kind {
            Kind::List => List::read(value).map(Typed::List),
            Kind::Set => Set::read(value).map(Typed::Set),
            Kind::SortedSet => SortedSet::read(value).map(Typed::SortedSet),
            Kind::Hash => Hash::read(value).map(|it| Typed::Hash(it.at(settings.now_millis))),
            Kind::Stream => Stream::read(value).map(Typed::Stream),
        });
        Self {
            value: (collection.and_then(Result::ok))
                .unwrap_or_else(|| Typed::String(value.clone())),
            system_offset: settings.system_offset,
            dialect: Dialect::Redis74,
        }
    }

    pub(super) fn in_dialect(self, dialect: Dialect) -> Self {
        Self { dialect, ..self }
    }

    /// Whether the value is a stream that servers encode in incompatible ways.
    pub(super) fn has_boundary(&self) -> bool {
        matches!(&self.value, Typed::Stream(stream) if streams::has_boundary(stream))
    }

    /// The payload. It names the lowest version of the format that has its type, so that older servers accept it.
    pub fn pieces(&self) -> Pieces<'_> {
        let (mut number, mut checksum) = (None, 0);
        let pieces = self.body().map(Some).chain([None]).map(move |piece| {
            let Some(piece) = piece else {
                let version = version_of(number.unwrap_or_default()).to_le_bytes();
                return [&version[..], &crc64(checksum, &version).to_le_bytes()].concat();
            };
            (number, checksum) = (number.or(piece.first().copied()), crc64(checksum, &piece));
            piece
        });
        Box::new(pieces)
    }

    /// The sizes of the [pieces](Self::pieces).
    pub fn sizes(&self) -> impl Iterator<Item = usize> + Send {
        self.body().map(|it| it.len()).chain([TRAILER_BYTES])
    }

    /// The type and the value.
    pub(super) fn body(&self) -> Pieces<'_> {
        let member = |it: Bytes, out: &mut Vec<u8>| output::string(&it, out);
        match &self.value {
            Typed::String(value) => string(value),
            Typed::List(list) => of_items(header(types::LIST, list.len()), list.iter(), member),
            Typed::Set(set) => of_items(header(types::SET, set.len()), set.iter(), member),
            Typed::SortedSet(set) => of_items(
                header(types::SORTED_SET, set.len()),
                set.iter(),
                |(member, score), out| {
                    output::string(&member, out);
                    out.extend(score.to_le_bytes());
                },
            ),
            Typed::Hash(it) => hash(it, self.system_offset, self.dialect),
            Typed::Stream(stream) => streams::write(stream, self.dialect),
        }
    }
}

fn header(number: u8, length: usize) -> Vec<u8> {
    let mut out = vec![number];
    output::length(length, &mut out);
    out
}

/// A long form of the length marks a string that is bytes, although it may be valid UTF-8.
fn string(value: &Value) -> Pieces<'_> {
    let size = value.size();
    let may_be_text = || match value.flat() {
        Some(bytes) => Form::of(bytes) == Form::Text,
        None => true,
    };
    let mut first = vec![types::STRING];
    match value.form() == Form::Bytes && may_be_text() {
        true => output::long_length(size as u64, &mut first),
        false => output::length(size, &mut first),
    }
    of_items(first, (0..size).step_by(PIECE_BYTES), |start, out| {
        out.extend_from_slice(&value.slice(start..start + PIECE_BYTES))
    })
}

fn hash(hash: &Hash, system_offset: i64, dialect: Dialect) -> Pieces<'_> {
    let earliest = hash.next_expiry().filter(|_| dialect.has_field_expiries());
    if earliest.is_some() && dialect == Dialect::Valkey91 {
        return valkey_hash(hash, system_offset);
    }
    let mut first = vec![earliest.map_or(types::HASH, |_| types::EXPIRING_HASH)];
    first.extend(
        earliest
            .iter()
            .flat_map(|at| at.saturating_add_signed(system_offset).to_le_bytes()),
    );
    output::length(hash.len(), &mut first);
    of_items(first, hash.fields(), move |(name, value), out| {
        if let Some(earliest) = earliest {
            let after = hash.expiry_of(&name).map(|at| at.saturating_sub(earliest));
            output::length(after.map_or(0, |it| it.saturating_add(1)), out);
        }
        output::string(&name, out);
        output::string(&value, out);
    })
}

/// Each field is followed by its expiry, or by -1.
fn valkey_hash(hash: &Hash, system_offset: i64) -> Pieces<'_> {
    let first = header(types::VALKEY_EXPIRING_HASH, hash.len());
    of_items(first, hash.fields(), move |(name, value), out| {
        output::string(&name, out);
        output::string(&value, out);
        let at = hash
            .expiry_of(&name)
            .map(|at| at.saturating_add_signed(system_offset));
        out.extend(at.unwrap_or(u64::MAX).to_le_bytes());
    })
}
