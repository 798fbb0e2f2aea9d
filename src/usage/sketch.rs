//! Sums the traffic of the heaviest names in bounded memory, with the Space-Saving sketch. The sums decay exponentially.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use super::{NODE_ROWS, amounts::Amounts};

/// The sketch has every name with more than one in this many bytes.
const NAMES_MAX: usize = 128;
/// A name whose sum has decayed below this many bytes is forgotten.
const BYTES_MIN: f64 = 64.0;

pub(super) struct Entry<T> {
    hash: u64,
    pub(super) name: T,
    pub(super) amounts: Amounts,
    pub(super) samples: u32,
    /// The bytes of the entry that this one has replaced. They only decide which entry is replaced next.
    inherited_bytes: f64,
}

impl<T> Entry<T> {
    fn rank(&self) -> f64 {
        self.amounts.bytes() + self.inherited_bytes
    }
}

pub(super) struct Sketch<T>(Vec<Entry<T>>);

impl<T> Default for Sketch<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Sketch<T> {
    /// Adds a sample for `id`. Calls `name` if the sketch lacks it.
    pub(super) fn add(&mut self, id: impl Hash, name: impl FnOnce() -> T, amounts: Amounts) {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(id);
        if let Some(entry) = self.0.iter_mut().find(|it| it.hash == hash) {
            (entry.amounts, entry.samples) =
                (entry.amounts.with(amounts), entry.samples.saturating_add(1));
            return;
        }
        let entry = |inherited_bytes| Entry {
            hash,
            name: name(),
            amounts,
            samples: 1,
            inherited_bytes,
        };
        if self.0.len() < NAMES_MAX {
            self.0.push(entry(0.0));
        } else if let Some(least) = self.0.iter_mut().min_by_key(|it| it.rank() as u64) {
            *least = entry(least.rank());
        }
    }

    pub(super) fn decay(&mut self, factor: f64) {
        for entry in &mut self.0 {
            (entry.amounts, entry.inherited_bytes) =
                (entry.amounts.times(factor), entry.inherited_bytes * factor);
        }
        self.0.retain(|it| it.rank() >= BYTES_MIN);
    }

    /// The entries with the most bytes, in descending order.
    pub(super) fn heaviest(&self, is_wanted: impl Fn(&Entry<T>) -> bool) -> Vec<&Entry<T>> {
        let mut entries = Vec::from_iter(self.0.iter().filter(|it| is_wanted(it)));
        entries.sort_by(|one, other| other.amounts.bytes().total_cmp(&one.amounts.bytes()));
        entries.truncate(NODE_ROWS);
        entries
    }
}
