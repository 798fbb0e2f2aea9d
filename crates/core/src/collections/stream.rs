//! Streams: entries with rising ids, and consumer groups.
//!
//! The first sequence has the entries. Each is its id, followed by its length-prefixed names and values. The [index] has the
//! counters of the stream under the key 0, and the state of the [groups].

mod groups;
mod id;
#[cfg(test)]
mod tests;

use std::ops::{Range, RangeInclusive};

pub use self::{
    groups::{Consumer, Group, Pending},
    id::StreamId,
};
use super::{
    Collection, encoded,
    index::{self, take_u64},
    layout::Malformed,
};
use crate::{
    tree::{
        Format, Sequence, Tree, TreeKind,
        format::{put_sized, sized},
    },
    value::Value,
};

const COUNTERS: &[u8] = &[0];

#[derive(Clone, Debug)]
pub struct Stream {
    tree: Tree,
    was_tree: bool,
    largest_change: Option<usize>,
}

/// What a stream remembers of the entries that it has had.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    /// A new entry must have a higher id.
    pub last_id: StreamId,
    /// The highest id that was deleted other than by trimming.
    pub max_deleted_id: StreamId,
    pub entries_added: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    pub id: StreamId,
    packed: &'a [u8],
}

impl<'a> StreamEntry<'a> {
    fn decode(mut entry: &'a [u8]) -> Self {
        Self {
            id: StreamId::take(&mut entry),
            packed: entry,
        }
    }

    /// Each name, followed by its value.
    pub fn parts(self) -> impl Iterator<Item = &'a [u8]> {
        Format::List.entries(self.packed)
    }

    /// The size of the names and values, in bytes.
    pub const fn size(self) -> usize {
        self.packed.len()
    }
}

impl Default for Stream {
    fn default() -> Self {
        Self {
            tree: Tree::new(TreeKind::Stream),
            was_tree: false,
            largest_change: None,
        }
    }
}

impl Collection for Stream {
    const KIND: super::Kind = super::Kind::Stream;

    fn read(value: &Value) -> Result<Self, Malformed> {
        Ok(Self {
            tree: encoded::read(value, TreeKind::Stream)?,
            was_tree: value.tree().is_some(),
            largest_change: None,
        })
    }

    fn into_value(self) -> Value {
        encoded::into_value(self.tree, self.was_tree)
    }

    fn len(&self) -> usize {
        self.entries().len()
    }

    fn largest_change(&self) -> Option<usize> {
        self.largest_change
    }
}

impl Stream {
    fn entries(&self) -> &Sequence {
        &self.tree.sequences()[0]
    }

    fn note_change(&mut self, bytes: usize) {
        self.largest_change = self.largest_change.max(Some(bytes));
    }

    /// Sets or removes a key of the index. Returns whether that was a change.
    fn set(&mut self, key: &[u8], payload: Option<&[u8]>) -> bool {
        let is_changed = index::set(&mut self.tree, key, payload);
        if is_changed {
            self.note_change(key.len() + payload.map_or(0, <[u8]>::len));
        }
        is_changed
    }

    pub fn counters(&self) -> Counters {
        let payload = &mut index::get(&self.tree, COUNTERS).unwrap_or_default();
        Counters {
            last_id: StreamId::take(payload),
            max_deleted_id: StreamId::take(payload),
            entries_added: take_u64(payload),
        }
    }

    pub fn set_counters(&mut self, counters: Counters) {
        let Counters {
            last_id,
            max_deleted_id,
            entries_added,
        } = counters;
        let payload = [
            &last_id.to_bytes()[..],
            &max_deleted_id.to_bytes(),
            &entries_added.to_be_bytes(),
        ]
        .concat();
        self.set(COUNTERS, Some(&payload));
    }

    /// Appends an entry without counting it. Its id must be higher than those of all entries.
    pub fn push(&mut self, id: StreamId, parts: &[impl AsRef<[u8]>]) {
        let mut packed = Vec::new();
        parts
            .iter()
            .for_each(|part| put_sized(part.as_ref(), &mut packed));
        self.tree.append(0, &sized(&[&id.to_bytes(), &packed]));
        self.note_change(packed.len());
    }

    /// Appends an entry. Its id must be higher than [`Counters::last_id`].
    pub fn add(&mut self, id: StreamId, parts: &[impl AsRef<[u8]>]) {
        let counters = self.counters();
        self.push(id, parts);
        self.set_counters(Counters {
            last_id: id,
            entries_added: counters.entries_added.saturating_add(1),
            ..counters
        });
    }

    /// The number of entries with a lower id.
    pub fn rank(&self, id: StreamId) -> usize {
        self.entries().lower_bound(&id.to_bytes()).0
    }

    fn ranks(&self, ids: &RangeInclusive<StreamId>) -> Range<usize> {
        let start = self.rank(*ids.start());
        start
            ..ids
                .end()
                .next()
                .map_or(self.len(), |it| self.rank(it))
                .max(start)
    }

    pub fn get(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        let (_, entry) = self.entries().lower_bound(&id.to_bytes());
        entry.map(StreamEntry::decode).filter(|it| it.id == id)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = StreamEntry<'_>> + ExactSizeIterator {
        self.entries().iter().map(StreamEntry::decode)
    }

    pub fn range(
        &self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = StreamEntry<'_>> + ExactSizeIterator {
        let ranks = self.ranks(&ids);
        self.entries()
            .iter()
            .skip(ranks.start)
            .take(ranks.len())
            .map(StreamEntry::decode)
    }

    /// The id of the first entry, or 0-0.
    pub fn first_id(&self) -> StreamId {
        self.iter().next().map_or(StreamId::MIN, |it| it.id)
    }

    /// Deletes an entry. Returns whether it existed.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let ranks = self.ranks(&(id..=id));
        if ranks.is_empty() {
            return false;
        }
        self.remove_range(ranks);
        let counters = self.counters();
        self.set_counters(Counters {
            max_deleted_id: counters.max_deleted_id.max(id),
            ..counters
        });
        true
    }

    /// Removes the entries at these positions, without changing the counters.
    pub fn remove_range(&mut self, positions: Range<usize>) {
        if !positions.is_empty() && self.tree.splice(0, positions, &[]).is_some() {
            self.note_change(0);
        }
    }
}
