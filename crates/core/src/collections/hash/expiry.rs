//! Fields that expire. Reads skip an expired field, and only a later change of the hash removes it, so that a version always
//! identifies one value. Times are in milliseconds of hybrid time.
//!
//! The [index] of such a hash has these keys and payloads:
//!
//! ```text
//! 0 | expiry | name  ->  nothing
//! 1 | name           ->  expiry
//! 2                  ->  the expiry of the key, if the record expires earlier, with the last field
//! ```

use std::ops::Range;

use super::{Hash, grow, pack};
use crate::{
    collections::{
        encoded,
        index::{self, put_name, take_name, take_u64},
        table::Storage,
    },
    tree::{Tree, TreeKind},
    value::{Form, Value},
};

const BY_TIME: u8 = 0;
const BY_NAME: u8 = 1;
const KEY_EXPIRY: &[u8] = &[2];
/// A change removes up to this many expired fields, plus two for each expiry that it sets.
const REMOVED_FIELDS_MIN: usize = 128;

fn time_prefix(at: u64) -> Vec<u8> {
    [&[BY_TIME][..], &at.to_be_bytes()].concat()
}

fn key_of(mut prefix: Vec<u8>, name: &[u8]) -> Vec<u8> {
    put_name(name, &mut prefix);
    prefix
}

fn number(payload: Option<&[u8]>) -> Option<u64> {
    payload.map(|mut it| take_u64(&mut it))
}

/// The ranks of the fields that expire at or before a time.
fn ranks_until(tree: &Tree, at: u64) -> Range<usize> {
    index::ranks(tree, &[BY_TIME], &time_prefix(at))
}

impl Hash {
    #[inline]
    pub(super) fn expiring_tree(&self) -> Option<&Tree> {
        match &self.table.storage {
            Storage::Tree(tree) if tree.kind() == TreeKind::ExpiringHash => Some(tree),
            Storage::Tree(_) | Storage::Packed(_) => None,
        }
    }

    /// The expiry of a field, even if it has passed.
    #[inline]
    pub fn expiry_of(&self, name: &[u8]) -> Option<u64> {
        number(index::get(
            self.expiring_tree()?,
            &key_of(vec![BY_NAME], name),
        ))
    }

    #[inline]
    pub(super) fn is_expired(&self, name: &[u8]) -> bool {
        self.expiry_of(name).is_some_and(|at| at <= self.now_millis)
    }

    /// Number of expired fields that are still stored.
    #[inline]
    pub fn expired(&self) -> usize {
        self.expiring_tree()
            .map_or(0, |tree| ranks_until(tree, self.now_millis).len())
    }

    /// Sets the expiry of a field, which must exist.
    pub fn set_expiry(&mut self, name: &[u8], at: u64) {
        if let Storage::Packed(packed) = &self.table.storage {
            self.table.storage = Storage::Tree(grow(packed));
        }
        self.new_expiries += 1;
        self.replace_expiry(name, Some(at));
    }

    /// Removes the expiry of a field. If it has passed, also removes the field.
    #[inline]
    pub fn remove_expiry(&mut self, name: &[u8]) {
        if self.expiring_tree().is_some()
            && self
                .replace_expiry(name, None)
                .is_some_and(|at| at <= self.now_millis)
        {
            self.remove_field(name);
        }
    }

    fn replace_expiry(&mut self, name: &[u8], new: Option<u64>) -> Option<u64> {
        let old = self.expiry_of(name);
        if let Storage::Tree(tree) = &mut self.table.storage
            && old != new
        {
            tree.set_kind(TreeKind::ExpiringHash);
            for (at, payload) in [(old, None), (new, Some(&[][..]))] {
                if let Some(at) = at {
                    index::set(tree, &key_of(time_prefix(at), name), payload);
                }
            }
            let payload = new.map(u64::to_be_bytes);
            index::set(
                tree,
                &key_of(vec![BY_NAME], name),
                payload.as_ref().map(|it| &it[..]),
            );
            self.table.note_change(None);
        }
        old
    }

    /// Removes up to `count` expired fields.
    pub fn remove_expired(&mut self, count: usize) {
        let Some(tree) = self.expiring_tree().cloned() else {
            return;
        };
        for mut key in index::iter(
            &tree,
            ranks_until(&tree, self.now_millis),
            1 + size_of::<u64>(),
        )
        .take(count)
        {
            self.remove_expiry(&take_name(&mut key));
        }
    }

    /// The earliest expiry that has not passed.
    pub fn next_expiry(&self) -> Option<u64> {
        let tree = self.expiring_tree()?;
        let ranks = ranks_until(tree, self.now_millis).end..ranks_until(tree, u64::MAX).end;
        number(index::iter(tree, ranks, 1).next())
    }

    /// The expiry of the last field. `None` if a field never expires.
    fn last_expiry(&self) -> Option<u64> {
        let tree = self.expiring_tree()?;
        let ranks = Some(ranks_until(tree, u64::MAX)).filter(|it| it.len() == self.table.len())?;
        number(index::iter(tree, ranks, 1).next_back())
    }

    /// The expiry that clients have given the key, from the expiry of its record.
    pub fn key_expiry(&self, record_expiry: Option<u64>) -> Option<u64> {
        match self.expiring_tree() {
            Some(tree) if record_expiry.is_some() && record_expiry == self.last_expiry() => {
                number(index::get(tree, KEY_EXPIRY))
            }
            Some(_) | None => record_expiry,
        }
    }

    /// Prepares the hash for a record, and returns the expiry of that record: the earlier one of the expiries of the key and
    /// of the last field.
    pub fn set_key_expiry(&mut self, key_expiry: Option<u64>) -> Option<u64> {
        let last = self
            .last_expiry()
            .filter(|last| key_expiry.is_none_or(|at| *last <= at));
        if let Storage::Tree(tree) = &mut self.table.storage {
            let payload = last.and(key_expiry).map(u64::to_be_bytes);
            index::set(tree, KEY_EXPIRY, payload.as_ref().map(|it| &it[..]));
        }
        last.or(key_expiry)
    }

    pub(super) fn into_value_with_expiries(mut self) -> Value {
        if self.table.largest_change.is_some() {
            self.remove_expired(REMOVED_FIELDS_MIN + 2 * self.new_expiries);
        }
        let Storage::Tree(mut tree) = self.table.storage else {
            return self.table.into_value();
        };
        if !ranks_until(&tree, u64::MAX).is_empty() {
            return encoded::into_value(tree, self.was_tree);
        }
        index::remove_all(&mut tree, &[]);
        tree.set_kind(TreeKind::Hash);
        match encoded::stays_flat(&tree, self.was_tree) {
            true => Value::of_flat(pack(&tree), Form::Bytes),
            false => Value::Tree(tree),
        }
    }
}
