//! Finds the splices that turn one sequence into another. Subtrees that both share are skipped, so the time depends on
//! the size of the change. The result is correct for any two sequences.

use std::{cmp::Ordering, collections::HashMap};

use super::{
    format::{Format, put_sized},
    put_splice,
    sequence::{Sequence, Subtree},
};

/// Changed leaves of a list are compared entry by entry if they have at most this many bytes.
const COMPARED_BYTES_MAX: usize = 256 * 1024;
/// Strings are compared in blocks of this many bytes.
const BLOCK_BYTES: usize = 32;

/// Appends the splices to `out`. Returns `None` if the formats differ, or if `out` would exceed `bytes_max`.
pub(super) fn put_splices(
    sequence: usize,
    old: &Sequence,
    new: &Sequence,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Option<()> {
    let mut splices = Splices {
        sequence,
        format: Some(new.format()).filter(|it| *it == old.format())?,
        rank: 0,
        removed: 0,
        inserted: 0,
        packed: Vec::new(),
        bytes_max,
        out,
    };
    splices.compare(&Vec::from_iter(old.root()), &Vec::from_iter(new.root()))?;
    splices.keep(1);
    (splices.out.len() <= bytes_max).then_some(())
}

/// Encodes splices from left to right, and joins adjacent changes.
struct Splices<'a> {
    sequence: usize,
    format: Format,
    /// The splice that is not encoded yet: its rank, the numbers of removed and inserted entries, and the new entries.
    rank: usize,
    removed: usize,
    inserted: usize,
    packed: Vec<u8>,
    bytes_max: usize,
    out: &'a mut Vec<u8>,
}

fn len_of(subtrees: &[&Subtree]) -> usize {
    subtrees.iter().map(|it| it.len).sum()
}

fn bytes_of(subtrees: &[&Subtree]) -> usize {
    subtrees.iter().map(|it| it.bytes).sum()
}

fn children_of<'a>(subtrees: &[&'a Subtree]) -> Vec<&'a Subtree> {
    subtrees.iter().flat_map(|it| it.children()).collect()
}

/// The numbers of equal elements at the start, and of further equal elements at the end.
fn equal_ends<T>(old: &[T], new: &[T], is_equal: impl Fn(&T, &T) -> bool) -> (usize, usize) {
    let is_equal = |(old, new): &(&T, &T)| is_equal(old, new);
    let start = old.iter().zip(new).take_while(is_equal).count();
    let backwards = old[start..].iter().rev().zip(new[start..].iter().rev());
    (start, backwards.take_while(is_equal).count())
}

impl Splices<'_> {
    #[inline]
    fn keep(&mut self, count: usize) {
        if count > 0 && self.removed + self.inserted > 0 {
            let ranks = self.rank..self.rank + self.removed;
            put_splice(self.sequence, ranks, &self.packed, self.out);
            self.rank += self.inserted;
            (self.removed, self.inserted) = (0, 0);
            self.packed.clear();
        }
        self.rank += count;
    }

    fn check_room(&self, bytes: usize) -> Option<()> {
        (self.out.len() + self.packed.len() + bytes <= self.bytes_max).then_some(())
    }

    fn insert_packed(&mut self, packed: &[u8], count: usize) -> Option<()> {
        self.check_room(packed.len())?;
        self.packed.extend_from_slice(packed);
        self.inserted += count;
        Some(())
    }

    fn insert_entry(&mut self, entry: &[u8]) -> Option<()> {
        self.check_room(entry.len())?;
        put_sized(entry, &mut self.packed);
        self.inserted += 1;
        Some(())
    }

    fn insert_subtree(&mut self, subtree: &Subtree) -> Option<()> {
        match subtree.children() {
            [] => self.insert_packed(subtree.packed(), subtree.len),
            children => children.iter().try_for_each(|it| self.insert_subtree(it)),
        }
    }

    fn replace(&mut self, old: &[&Subtree], new: &[&Subtree]) -> Option<()> {
        self.check_room(bytes_of(new))?;
        self.removed += len_of(old);
        new.iter().try_for_each(|it| self.insert_subtree(it))
    }

    /// Compares adjacent subtrees. Those of each side have the same height.
    fn compare(&mut self, old: &[&Subtree], new: &[&Subtree]) -> Option<()> {
        let (start, end) = equal_ends(old, new, |old, new| old.address() == new.address());
        self.keep(len_of(&new[..start]));
        let (kept, old) = (
            len_of(&new[new.len() - end..]),
            &old[start..old.len() - end],
        );
        let new = &new[start..new.len() - end];
        let (mut old_start, mut new_start) = (0, 0);
        if old.len() + new.len() > 3 {
            let addresses = old.iter().map(|it| it.address());
            let places: HashMap<usize, usize> = addresses.zip(0..).collect();
            for (index, shared) in new.iter().enumerate() {
                if let Some(place) = places.get(&shared.address()).filter(|it| **it >= old_start) {
                    self.descend(&old[old_start..*place], &new[new_start..index])?;
                    self.keep(shared.len);
                    (old_start, new_start) = (place + 1, index + 1);
                }
            }
        }
        self.descend(&old[old_start..], &new[new_start..])?;
        self.keep(kept);
        Some(())
    }

    /// Compares subtrees that share no node at their own level.
    fn descend(&mut self, old: &[&Subtree], new: &[&Subtree]) -> Option<()> {
        let (Some(first_old), Some(first_new)) = (old.first(), new.first()) else {
            return self.replace(old, new);
        };
        self.check_room(bytes_of(new).saturating_sub(bytes_of(old)))?;
        let height = first_old.height();
        match (height.cmp(&first_new.height()), self.format) {
            (Ordering::Greater, _) => self.compare(&children_of(old), new),
            (Ordering::Less, _) => self.compare(old, &children_of(new)),
            _ if height > 0 => self.compare(&children_of(old), &children_of(new)),
            (_, Format::Sorted) => self.merge(old, new),
            (_, Format::Bytes) => self.overwrite(old, new),
            (_, Format::List) => self.trim(old, new),
        }
    }

    /// Compares leaves with sorted entries.
    fn merge(&mut self, old: &[&Subtree], new: &[&Subtree]) -> Option<()> {
        let old = old
            .iter()
            .flat_map(|it| Format::Sorted.entries(it.packed()));
        let mut old = old.peekable();
        for entry in new
            .iter()
            .flat_map(|it| Format::Sorted.entries(it.packed()))
        {
            while old.next_if(|it| *it < entry).is_some() {
                self.removed += 1;
            }
            match old.next_if_eq(&entry) {
                Some(_) => self.keep(1),
                None => self.insert_entry(entry)?,
            }
        }
        self.removed += old.count();
        Some(())
    }

    /// Compares leaves of a list, of which usually one range of entries has changed.
    fn trim(&mut self, old: &[&Subtree], new: &[&Subtree]) -> Option<()> {
        if bytes_of(old) + bytes_of(new) > COMPARED_BYTES_MAX {
            return self.replace(old, new);
        }
        let [old, new] = [old, new].map(|leaves| {
            Vec::from_iter(
                leaves
                    .iter()
                    .flat_map(|it| Format::List.entries(it.packed())),
            )
        });
        let (start, end) = equal_ends(&old, &new, PartialEq::eq);
        self.keep(start);
        self.removed += old.len() - start - end;
        for entry in &new[start..new.len() - end] {
            self.insert_entry(entry)?;
        }
        self.keep(end);
        Some(())
    }

    /// Compares leaves of a string. Commands overwrite and append bytes, but never move them.
    fn overwrite(&mut self, old: &[&Subtree], new: &[&Subtree]) -> Option<()> {
        let (mut old_leaves, mut before) = (old.iter().map(|it| it.packed()), &[][..]);
        for mut after in new.iter().map(|it| it.packed()) {
            while !after.is_empty() {
                if before.is_empty() {
                    before = old_leaves.next().unwrap_or_default();
                }
                let common = before.len().min(after.len());
                if common == 0 {
                    self.insert_packed(after, after.len())?;
                    break;
                }
                self.overwrite_blocks(&before[..common], &after[..common])?;
                (before, after) = (&before[common..], &after[common..]);
            }
        }
        self.removed += before.len() + old_leaves.map(<[u8]>::len).sum::<usize>();
        Some(())
    }

    fn overwrite_blocks(&mut self, before: &[u8], after: &[u8]) -> Option<()> {
        if before == after {
            self.keep(after.len());
            return Some(());
        }
        for (before, after) in before.chunks(BLOCK_BYTES).zip(after.chunks(BLOCK_BYTES)) {
            if before == after {
                self.keep(after.len());
            } else {
                self.removed += before.len();
                self.insert_packed(after, after.len())?;
            }
        }
        Some(())
    }
}
