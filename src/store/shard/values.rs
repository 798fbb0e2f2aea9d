//! The values of a shard, in order of recency.
//!
//! With [`Eviction::Expiring`], values without an expiry are *pinned*: they are in a second table, so that eviction
//! finds the least recently used value with an expiry in constant time. The other policies use one table.
//!
//! The methods have the meaning of those of [`LruCache`], over both tables.

use std::{borrow::Borrow, hash::Hash};

use lru::LruCache;

use super::{Entry, EntryKey, Eviction, Keyed, PositionHash};

type Table = LruCache<EntryKey, Entry, PositionHash>;

pub(super) struct Values {
    /// All values that are not pinned.
    main: Table,
    /// `None` unless the policy is [`Eviction::Expiring`].
    pinned: Option<Box<Table>>,
    eviction: Eviction,
}

impl Values {
    pub(super) fn new(eviction: Eviction) -> Self {
        let table = || Table::unbounded_with_hasher(PositionHash::default());
        Self {
            main: table(),
            pinned: (eviction == Eviction::Expiring).then(|| Box::new(table())),
            eviction,
        }
    }

    #[inline]
    pub(super) fn get(&mut self, key: &dyn Keyed) -> Option<&Entry> {
        let found = self.main.get(key);
        found.or_else(|| self.pinned.as_mut()?.get(key))
    }

    #[inline]
    pub(super) fn get_key_value_mut(&mut self, key: &dyn Keyed) -> Option<(&EntryKey, &mut Entry)> {
        let found = self.main.get_key_value_mut(key);
        found.or_else(|| self.pinned.as_mut()?.get_key_value_mut(key))
    }

    #[inline]
    pub(super) fn peek<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&Entry>
    where
        EntryKey: Borrow<Q>,
    {
        let found = self.main.peek(key);
        found.or_else(|| self.pinned.as_ref()?.peek(key))
    }

    #[inline]
    pub(super) fn peek_mut(&mut self, key: &dyn Keyed) -> Option<&mut Entry> {
        let found = self.main.peek_mut(key);
        found.or_else(|| self.pinned.as_mut()?.peek_mut(key))
    }

    #[inline]
    pub(super) fn contains(&self, key: &dyn Keyed) -> bool {
        self.peek(key).is_some()
    }

    #[inline]
    pub(super) fn pop_entry(&mut self, key: &dyn Keyed) -> Option<(EntryKey, Entry)> {
        let found = self.main.pop_entry(key);
        found.or_else(|| self.pinned.as_mut()?.pop_entry(key))
    }

    /// Inserts the value of a key that has none.
    #[inline]
    pub(super) fn put(&mut self, key: EntryKey, entry: Entry) {
        let table = match &mut self.pinned {
            Some(pinned) if entry.expires_at().is_none() => pinned,
            Some(_) | None => &mut self.main,
        };
        table.put(key, entry);
    }

    /// Pins or unpins a value that has replaced `old` in place, if only one of the two has an expiry.
    #[inline]
    pub(super) fn update_pin(&mut self, key: &dyn Keyed, old: &Entry) {
        if self.pinned.is_some() {
            self.move_if_expiry_differs(key, old);
        }
    }

    #[cold]
    fn move_if_expiry_differs(&mut self, key: &dyn Keyed, old: &Entry) {
        let differs = |new: &Entry| new.expires_at().is_some() != old.expires_at().is_some();
        if self.peek(key).is_some_and(differs)
            && let Some((key, entry)) = self.pop_entry(key)
        {
            self.put(key, entry);
        }
    }

    /// Has no effect on a pinned value.
    #[inline]
    pub(super) fn promote(&mut self, key: &dyn Keyed) {
        self.main.promote(key);
    }

    /// Has no effect on a pinned value.
    #[inline]
    pub(super) fn demote(&mut self, key: &dyn Keyed) {
        self.main.demote(key);
    }

    /// The least recently used value that the policy allows to evict.
    #[inline]
    pub(super) fn peek_lru(&self) -> Option<(&EntryKey, &Entry)> {
        match self.eviction {
            Eviction::All | Eviction::Expiring => self.main.peek_lru(),
            Eviction::None => None,
        }
    }

    /// Removes the value that [`peek_lru`](Self::peek_lru) has returned.
    #[inline]
    pub(super) fn pop_lru(&mut self) -> Option<(EntryKey, Entry)> {
        self.main.pop_lru()
    }

    /// The values that are not pinned. They include all values with an expiry.
    pub(super) fn unpinned(&self) -> impl Iterator<Item = (&EntryKey, &Entry)> {
        self.main.iter()
    }

    #[cfg(test)]
    pub(super) fn iter(&self) -> impl Iterator<Item = (&EntryKey, &Entry)> {
        let pinned = self.pinned.iter().flat_map(|pinned| pinned.iter());
        self.main.iter().chain(pinned)
    }
}
