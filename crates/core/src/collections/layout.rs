//! The format of packed collections.
//!
//! ```text
//! mark | entries | 0xffffffff | offsets in order | offsets by name | count | index mark
//! ```
//!
//! Here, the *mark* is a fixed prefix that identifies the type, and the *index mark* is a fixed suffix. An entry starts
//! with a length-prefixed name: the field, member or element. In a hash, the length-prefixed value of the field
//! follows. In a sorted set, the score follows as a big-endian f64. Lengths, offsets and the count are big-endian u32.
//!
//! The *index* is everything after the entries. It lists the offsets of the entries in the order of the collection,
//! which is the order of iteration, and then sorted by name. Values with at least [`INDEXED_FROM`] entries have an
//! index, and may store their entries in any order. Smaller values end after the last entry, and store their entries in
//! the order of the collection.
//!
//! Only hashes and sorted sets have offsets sorted by name. A set needs none, because it is already ordered by name.

use bytes::Bytes;

/// Values with fewer entries have no index.
pub(super) const INDEXED_FROM: usize = 32;
/// Marks the end of the entries. It stands where the next entry's length would be, and no length is this large.
const END: [u8; 4] = [0xff; 4];
const INDEX_MARK: &[u8] = b"\xffsc-idx\x01";
const SCORE_BYTES: usize = size_of::<f64>();

/// The position of an entry in its value. Offsets compare like numbers, because they are big-endian.
pub(super) type Offset = [u8; 4];

/// The value is not a collection of this type, or its entries don't fit the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Malformed;

/// The format of one type of collection.
#[derive(Debug)]
pub(super) struct Layout {
    /// The first bytes of each value. No UTF-8 text begins with them, so text is never mistaken for a collection.
    pub(super) mark: &'static [u8],
    pub(super) value: ValueFormat,
}

/// What follows the name of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ValueFormat {
    Nothing,
    /// 8 bytes without a length.
    Score,
    /// Length-prefixed bytes.
    Bytes,
}

/// One entry of a collection. An entry that does not fit the format has an empty name and value.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Entry<'a> {
    pub(super) name: &'a [u8],
    pub(super) value: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(super) const fn of_name(name: &'a [u8]) -> Self {
        Self { name, value: &[] }
    }
}

/// The positions of the entries in a value. `order` has their offsets in the order of the collection.
pub(super) struct Contents {
    /// The position behind the last entry.
    pub(super) end: usize,
    pub(super) order: Offsets,
    /// The offsets sorted by name, if the value has them.
    pub(super) names: Option<Offsets>,
}

impl Layout {
    /// Finds the entries of a value: by its index if it has one, otherwise by reading them all.
    ///
    /// Old data directories have large hashes without an index, and the last field of such a hash may end with bytes that
    /// look like an index. For a hash, this function therefore accepts an index only if it begins where the fields
    /// end.
    pub(super) fn read(&self, value: &Bytes) -> Result<Contents, Malformed> {
        // A value with few entries has no index, but its last entry may end with bytes that look like one. Reading the
        // first `INDEXED_FROM` entries shows whether the value is large enough to have an index.
        let (mut offsets, mut end) = self.scan(value, INDEXED_FROM)?;
        if offsets.len() >= INDEXED_FROM {
            let is_hash = self.value == ValueFormat::Bytes;
            let index = self.index(value, end);
            if let Some(contents) = index.filter(|it| !is_hash || self.ends_at_index(value, it)) {
                return Ok(contents);
            }
            (offsets, end) = self.scan(value, usize::MAX)?;
        }
        Ok(Contents {
            end,
            order: Offsets::from(offsets),
            names: None,
        })
    }

    /// Finds up to `limit` entries from the start of a value. Returns their offsets, and where the last one ends.
    fn scan(&self, value: &[u8], limit: usize) -> Result<(Vec<Offset>, usize), Malformed> {
        let mut rest = value.strip_prefix(self.mark).ok_or(Malformed)?;
        let mut offsets = Vec::with_capacity(INDEXED_FROM);
        while !rest.is_empty() && offsets.len() < limit {
            // In a hash, anything after `END` is ignored.
            if self.value == ValueFormat::Bytes && rest.starts_with(&END) {
                break;
            }
            offsets.push(offset(value.len() - rest.len()).ok_or(Malformed)?);
            (_, rest) = self.split(rest).ok_or(Malformed)?;
        }
        Ok((offsets, value.len() - rest.len()))
    }

    /// Whether the entries, read one after the other from the start, end exactly where the index begins.
    ///
    /// The position of an entry is known only after the lengths in the previous entry have been read. To let the CPU
    /// overlap these reads, this function divides the entries into sections at some offsets from the index, and reads
    /// one entry from each section in turn. If such an offset is not the start of an entry, the entries of the section
    /// before it do not end there, and the result is `false`.
    fn ends_at_index(&self, value: &[u8], index: &Contents) -> bool {
        const SECTIONS: usize = 4;
        let order = index.order.as_slice();
        let mut ends: [usize; SECTIONS] = std::array::from_fn(|section| {
            let next = order.get((section + 1) * order.len() / SECTIONS);
            next.map_or(index.end, |offset| position(*offset).min(index.end))
        });
        ends.sort_unstable();
        let mut positions = ends;
        positions.rotate_right(1);
        positions[0] = self.mark.len();
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for (at, end) in positions.iter_mut().zip(ends) {
                if *at < end {
                    let Some((_, rest)) = self.split(&value[*at..]) else {
                        return false;
                    };
                    (*at, has_moved) = (value.len() - rest.len(), true);
                }
            }
        }
        positions == ends
    }

    /// Reads the index of a value. Returns `None` if there is no valid index. The caller has already read entries up to
    /// the position `scanned`, so the index cannot begin before it.
    fn index(&self, value: &Bytes, scanned: usize) -> Option<Contents> {
        let rest = value.strip_suffix(INDEX_MARK)?;
        let (rest, count) = rest.split_last_chunk()?;
        let count = position(*count);
        let bytes = count.checked_mul(size_of::<Offset>())?;
        let names = rest.len();
        let order = names.checked_sub(if self.has_names() { bytes } else { 0 })?;
        let start = order.checked_sub(bytes)?;
        let entries = rest.get(..start)?.strip_suffix(&END)?;
        (count >= INDEXED_FROM && entries.len() >= scanned).then(|| Contents {
            end: entries.len(),
            order: Offsets::stored(value.slice(start..order)),
            names: self
                .has_names()
                .then(|| Offsets::stored(value.slice(order..names))),
        })
    }

    /// Reads the entry at the start of `bytes`. Returns it with the bytes behind it.
    fn split<'a>(&self, bytes: &'a [u8]) -> Option<(Entry<'a>, &'a [u8])> {
        let (name, rest) = split_part(bytes)?;
        let (value, rest) = match self.value {
            ValueFormat::Nothing => (&[][..], rest),
            ValueFormat::Score => rest.split_at_checked(SCORE_BYTES)?,
            ValueFormat::Bytes => split_part(rest)?,
        };
        Some((Entry { name, value }, rest))
    }

    /// The entry at an offset. Empty if the offset or the entry is damaged.
    pub(super) fn entry<'a>(&self, bytes: &'a [u8], offset: Offset) -> Entry<'a> {
        let entry = bytes
            .get(position(offset)..)
            .and_then(|rest| self.split(rest));
        entry.map_or_else(Entry::default, |(entry, _)| entry)
    }

    /// Appends an entry. Returns its offset, or `None` if the value would exceed 4 GiB.
    pub(super) fn append(&self, bytes: &mut Vec<u8>, entry: Entry<'_>) -> Option<Offset> {
        let start = offset(bytes.len())?;
        // If the entry ends before position 0xffffffff, none of its lengths can be mistaken for `END`.
        offset(bytes.len() + self.entry_bytes(entry)).filter(|end| *end < END)?;
        bytes.extend_from_slice(&offset(entry.name.len())?);
        bytes.extend_from_slice(entry.name);
        if self.value == ValueFormat::Bytes {
            bytes.extend_from_slice(&offset(entry.value.len())?);
        }
        bytes.extend_from_slice(entry.value);
        Some(start)
    }

    /// The size of an entry in a value.
    pub(super) fn entry_bytes(&self, entry: Entry<'_>) -> usize {
        let lengths = 1 + usize::from(self.value == ValueFormat::Bytes);
        lengths * size_of::<Offset>() + entry.name.len() + entry.value.len()
    }

    /// Packs entries that are in the order of the collection, with an index if they need one.
    pub(super) fn pack<'a>(&self, entries: impl Iterator<Item = Entry<'a>>) -> Bytes {
        let mut bytes = self.mark.to_vec();
        let order = Vec::from_iter(entries.filter_map(|entry| self.append(&mut bytes, entry)));
        if order.len() >= INDEXED_FROM {
            let mut names = Vec::from_iter(order.iter().copied().filter(|_| self.has_names()));
            names.sort_by_cached_key(|offset| self.entry(&bytes, *offset).name);
            bytes.extend_from_slice(&END);
            bytes.extend_from_slice(order.as_flattened());
            bytes.extend_from_slice(names.as_flattened());
            // There are fewer than 2^32 entries, because each one occupies at least 4 bytes of 4 GiB.
            bytes.extend_from_slice(&offset(order.len()).unwrap_or(END));
            bytes.extend_from_slice(INDEX_MARK);
        }
        bytes.into()
    }

    /// Whether there are offsets by name.
    fn has_names(&self) -> bool {
        self.value != ValueFormat::Nothing
    }
}

fn split_part(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(position(*length))
}

pub(super) const fn position(offset: Offset) -> usize {
    u32::from_be_bytes(offset) as usize
}

pub(super) fn offset(position: usize) -> Option<Offset> {
    u32::try_from(position).ok().map(u32::to_be_bytes)
}

/// The offsets of all entries, either in the order of the collection or sorted by name.
#[derive(Clone, Default, Debug)]
pub(super) struct Offsets {
    /// The offsets as a slice of the value that was read. Empty after the first change.
    stored: Bytes,
    changed: Vec<Offset>,
}

impl Offsets {
    const fn stored(stored: Bytes) -> Self {
        let changed = Vec::new();
        Self { stored, changed }
    }

    pub(super) fn as_slice(&self) -> &[Offset] {
        if self.stored.is_empty() {
            return &self.changed;
        }
        self.stored.as_chunks().0
    }

    /// Returns the offsets for modification. The first call copies them out of the value, with room for one more
    /// offset.
    pub(super) fn to_mut(&mut self) -> &mut Vec<Offset> {
        if !self.stored.is_empty() {
            let mut changed = Vec::with_capacity(self.as_slice().len() + 1);
            changed.extend_from_slice(self.as_slice());
            *self = Self::from(changed);
        }
        &mut self.changed
    }
}

impl From<Vec<Offset>> for Offsets {
    fn from(changed: Vec<Offset>) -> Self {
        let stored = Bytes::new();
        Self { stored, changed }
    }
}
