//! Writes values, in the simplest encodings. Redis converts them when it loads them.

use super::{Settings, output, streams, types};
use crate::{
    collections::{Collection, Hash, Kind, List, Set, SortedSet, Stream, flatten, kind_of},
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
        _ => VERSION_MIN,
    }
}

/// Appends the type and the value. A malformed collection, which only a gRPC or HTTP client can write, counts as a string.
pub(super) fn value(value: &Value, settings: Settings, out: &mut Vec<u8>) {
    let written = kind_of(value).and_then(|kind| match kind {
        Kind::List => List::read(value)
            .ok()
            .map(|it| members(types::LIST, it.iter(), out)),
        Kind::Set => Set::read(value)
            .ok()
            .map(|it| members(types::SET, it.iter(), out)),
        Kind::SortedSet => SortedSet::read(value).ok().map(|it| sorted_set(&it, out)),
        Kind::Hash => Hash::read(value)
            .ok()
            .map(|it| hash(&it.at(settings.now_millis), settings, out)),
        Kind::Stream => Stream::read(value).ok().map(|it| streams::write(&it, out)),
    });
    if written.is_none() {
        let bytes = flatten(value.clone());
        out.push(types::STRING);
        match value.form() == Form::of(&bytes) {
            true => output::length(bytes.len(), out),
            false => output::long_length(bytes.len() as u64, out),
        }
        out.extend_from_slice(&bytes);
    }
}

fn members(number: u8, members: impl ExactSizeIterator<Item = bytes::Bytes>, out: &mut Vec<u8>) {
    out.push(number);
    output::length(members.len(), out);
    members.for_each(|member| output::string(&member, out));
}

fn sorted_set(set: &SortedSet, out: &mut Vec<u8>) {
    out.push(types::SORTED_SET);
    output::length(set.len(), out);
    for (member, score) in set.iter() {
        output::string(&member, out);
        out.extend(score.to_le_bytes());
    }
}

fn hash(hash: &Hash, settings: Settings, out: &mut Vec<u8>) {
    let expiry_of = |name: &[u8]| {
        hash.expiry_of(name)
            .map(|at| at.saturating_add_signed(settings.system_offset))
    };
    let earliest = hash.iter().filter_map(|(name, _)| expiry_of(&name)).min();
    out.push(earliest.map_or(types::HASH, |_| types::EXPIRING_HASH));
    out.extend(earliest.into_iter().flat_map(u64::to_le_bytes));
    let fields = hash.iter();
    output::length(fields.len(), out);
    for (name, value) in fields {
        if let Some(earliest) = earliest {
            output::length(
                expiry_of(&name).map_or(0, |at| (at - earliest).saturating_add(1)),
                out,
            );
        }
        output::string(&name, out);
        output::string(&value, out);
    }
}
