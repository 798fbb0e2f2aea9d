//! Iteration over the entries of a sequence, from both ends.

use std::ops::Range;

use super::Sequence;

/// The entries in order. Skipping entries takes logarithmic time.
#[derive(Clone)]
pub struct Iter<'a> {
    sequence: &'a Sequence,
    /// The ranks of the entries that are left.
    ranks: Range<usize>,
    /// The packed entries from the first of these ranks to the end of its leaf. Empty if the leaf is not known.
    front: &'a [u8],
    /// The entries from the start of a leaf to the last of these ranks. Empty if the leaf is not known.
    back: Vec<&'a [u8]>,
}

impl<'a> Iter<'a> {
    pub(super) fn new(sequence: &'a Sequence) -> Self {
        Self {
            sequence,
            ranks: 0..sequence.len(),
            front: &[],
            back: Vec::new(),
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.nth(0)
    }

    #[inline]
    fn nth(&mut self, skipped: usize) -> Option<&'a [u8]> {
        let (rank, format) = (self.ranks.nth(skipped)?, self.sequence.format);
        if skipped > 0 || self.front.is_empty() {
            let (leaf, before) = self.sequence.locate(rank)?;
            self.front = &leaf.packed()[format.offset(leaf.packed(), before)..];
        }
        let (entry, rest) = format.split(self.front)?;
        self.front = rest;
        Some(entry)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl<'a> DoubleEndedIterator for Iter<'a> {
    fn next_back(&mut self) -> Option<&'a [u8]> {
        self.nth_back(0)
    }

    fn nth_back(&mut self, skipped: usize) -> Option<&'a [u8]> {
        let rank = self.ranks.nth_back(skipped)?;
        self.back.truncate(self.back.len().saturating_sub(skipped));
        if self.back.is_empty() {
            let (leaf, before) = self.sequence.locate(rank)?;
            let entries = self.sequence.format.entries(leaf.packed());
            self.back.extend(entries.take(before + 1));
        }
        self.back.pop()
    }
}

impl ExactSizeIterator for Iter<'_> {}
