//! A *journal* collects the keys that change on this node while a backup runs.

use std::collections::BTreeSet;

use bytes::Bytes;

/// Maximum number of journals. A further one replaces the one that was used least recently.
const JOURNALS_MAX: usize = 4;
/// A journal ends if its keys need more memory.
const BYTES_MAX: usize = 16 << 20;
const KEY_OVERHEAD_BYTES: usize = 80;
/// A journal ends at the first change after it has been unused for this long.
const IDLE_MILLIS_MAX: u64 = 60_000;
/// A page ends with the key that reaches this size, which includes the overhead.
const PAGE_BYTES: usize = 512 << 10;

/// Keys that were taken from a journal.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct JournalPage {
    /// One more than the number of earlier pages with keys. A gap shows that a page was lost.
    pub number: u64,
    /// In their stored form. Empty only if the journal is empty.
    pub keys: Vec<Bytes>,
    pub has_more: bool,
}

struct Journal {
    id: u64,
    keys: BTreeSet<Bytes>,
    bytes: usize,
    next_page: u64,
    /// In hybrid time.
    used_at_millis: u64,
}

#[derive(Default)]
pub(super) struct Journals(Vec<Journal>);

impl Journals {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Creates an empty journal. Replaces one with the same id.
    pub(super) fn begin(&mut self, id: u64, now_millis: u64) {
        self.end(id);
        self.0
            .sort_by_key(|it| std::cmp::Reverse(it.used_at_millis));
        self.0.truncate(JOURNALS_MAX - 1);
        self.0.push(Journal {
            id,
            keys: BTreeSet::new(),
            bytes: 0,
            next_page: 1,
            used_at_millis: now_millis,
        });
    }

    pub(super) fn end(&mut self, id: u64) {
        self.0.retain(|it| it.id != id);
    }

    /// Adds a key to all journals. `millis` is the time of its new version.
    pub(super) fn add(&mut self, key: &[u8], millis: u64) {
        self.0.retain_mut(|journal| {
            if !journal.keys.contains(key) {
                journal.keys.insert(Bytes::copy_from_slice(key));
                journal.bytes += key.len() + KEY_OVERHEAD_BYTES;
            }
            journal.bytes <= BYTES_MAX && millis <= journal.used_at_millis + IDLE_MILLIS_MAX
        });
    }

    /// `None` if the journal has ended.
    pub(super) fn take(&mut self, id: u64, now_millis: u64) -> Option<JournalPage> {
        let journal = self.0.iter_mut().find(|it| it.id == id)?;
        let (number, mut keys, mut bytes) = (journal.next_page, Vec::new(), 0);
        while bytes < PAGE_BYTES
            && let Some(key) = journal.keys.pop_first()
        {
            bytes += key.len() + KEY_OVERHEAD_BYTES;
            keys.push(key);
        }
        journal.bytes -= bytes;
        journal.next_page += u64::from(!keys.is_empty());
        journal.used_at_millis = now_millis;
        let has_more = !journal.keys.is_empty();
        Some(JournalPage {
            number,
            keys,
            has_more,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_has_each_key_once_and_numbers_the_pages_with_keys() {
        let mut journals = Journals::default();
        journals.begin(7, 0);
        [b"a", b"b", b"a"]
            .iter()
            .for_each(|it| journals.add(*it, 0));
        let pages = [(); 3].map(|()| journals.take(7, 0).map(|it| (it.number, it.keys.len())));
        assert_eq!(pages, [Some((1, 2)), Some((2, 0)), Some((2, 0))]);
    }

    #[test]
    fn a_journal_ends_if_it_is_unused_too_large_or_replaced() {
        let mut journals = Journals::default();
        (0..=JOURNALS_MAX as u64).for_each(|id| journals.begin(id, id));
        assert!(journals.take(0, 9).is_none() && journals.take(1, 9).is_some());
        journals.add(b"a", IDLE_MILLIS_MAX + 9);
        assert!(journals.take(2, 9).is_none() && journals.take(1, 9).is_some());
        journals.add(&vec![0; BYTES_MAX], 9);
        assert!(journals.is_empty());
    }
}
