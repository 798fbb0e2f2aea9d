//! Sorted sets: members with scores, ordered by score and then by the members' bytes.

use std::{cmp::Ordering, ops::Range};

use bytes::Bytes;

use super::{
    layout::{Entry, Layout, Malformed, ValueFormat},
    table::Table,
};

pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffsczset\x01",
    value: ValueFormat::Score,
};

/// A sorted set whose members are stored together in one value.
#[derive(Clone, Debug)]
pub struct SortedSet(Table);

impl Default for SortedSet {
    fn default() -> Self {
        Self(Table::new(&LAYOUT))
    }
}

impl SortedSet {
    pub fn read(value: &Bytes) -> Result<Self, Malformed> {
        Table::read(value, &LAYOUT).map(Self)
    }

    /// Creates a sorted set from members that are already in the order of [`SortedSet::iter`]. Members must be unique,
    /// and scores must not be NaN.
    pub fn from_sorted(members: &[(Bytes, f64)]) -> Self {
        let scores: Vec<_> = members
            .iter()
            .map(|(_, score)| score.to_be_bytes())
            .collect();
        let entries = members.iter().zip(&scores);
        let mut set = Self::default();
        set.0
            .extend(entries.map(|((name, _), value)| Entry { name, value }));
        set
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.0.named(member).map(score)
    }

    /// Sets the score of a member. Returns the previous score. If `score` is NaN, the set is not changed.
    pub fn insert(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let previous = self.score(member);
        let is_same = previous.is_some_and(|previous| compare(previous, score).is_eq());
        if is_same || score.is_nan() {
            return previous;
        }
        self.remove(member);
        let (Ok(position) | Err(position)) = self.search(member, score);
        let (name, value) = (member, &score.to_be_bytes()[..]);
        self.0.insert(position, Entry { name, value });
        previous
    }

    /// Removes a member. Returns its score.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = self.score(member)?;
        let position = self.search(member, score).ok()?;
        self.0.remove(position..position + 1);
        Some(score)
    }

    /// The position of a member, counted from the lowest score.
    pub fn rank(&self, member: &[u8]) -> Option<usize> {
        self.search(member, self.score(member)?).ok()
    }

    /// Returns `Ok` with the position of a member that has the score `at`, or `Err` with the position at which to
    /// insert it.
    fn search(&self, member: &[u8], at: f64) -> Result<usize, usize> {
        self.0
            .search(|entry| compare(score(entry), at).then_with(|| entry.name.cmp(member)))
    }

    /// The member at a position in the order of [`SortedSet::iter`], with its score.
    pub fn nth(&self, position: usize) -> Option<(Bytes, f64)> {
        let entry = self.0.nth(position)?;
        Some((self.0.part(entry.name), score(entry)))
    }

    /// The number of members at the start for which `is_before` holds. These members must precede all members for which
    /// it does not hold.
    pub fn partition_point(&self, mut is_before: impl FnMut(&[u8], f64) -> bool) -> usize {
        let is_before = |entry: Entry<'_>| is_before(entry.name, score(entry));
        self.0.partition_point(is_before)
    }

    /// Members with their scores, ordered by score and then by the members' bytes.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Bytes, f64)> + ExactSizeIterator {
        self.0
            .iter(|table, entry| (table.part(entry.name), score(entry)))
    }

    /// Removes the members at these positions.
    pub fn remove_range(&mut self, positions: Range<usize>) {
        self.0.remove(positions);
    }

    pub fn into_value(self) -> Bytes {
        self.0.into_value()
    }

    /// The size of the value that [`SortedSet::into_value`] returns.
    pub fn value_bytes(&self) -> usize {
        self.0.value_bytes()
    }
}

/// The score of an entry. Returns 0 if the stored score is missing or NaN, which happens only in a damaged value.
fn score(entry: Entry<'_>) -> f64 {
    let score = entry
        .value
        .first_chunk()
        .map(|bytes| f64::from_be_bytes(*bytes));
    score.filter(|score| !score.is_nan()).unwrap_or_default()
}

/// Compares scores. Adding 0 turns -0 into 0, so that the two compare as equal.
fn compare(a: f64, b: f64) -> Ordering {
    (a + 0.0).total_cmp(&(b + 0.0))
}
