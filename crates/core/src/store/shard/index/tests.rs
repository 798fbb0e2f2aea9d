use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

impl Index {
    /// Panics unless each span is in order, can be probed, and counts its cells.
    pub(in crate::store::shard) fn audit(&self) {
        for (slot, whole) in self.spans.iter().enumerate() {
            let spans = self.spans_of(slot);
            assert_eq!(spans.len(), 1 << whole.depth);
            assert_eq!(spans.iter().map(|it| it.used).sum::<u32>(), whole.used);
        }
        let spans = || (0..self.spans.len()).flat_map(|slot| self.spans_of(slot));
        for span in spans() {
            let cells = &self.cells[span.cells()];
            let used = cells.iter().enumerate().filter(|(_, cell)| **cell != 0);
            let tags = Vec::from_iter(used.map(|(at, cell)| (at, split(*cell).0)));
            assert!(tags.is_sorted_by_key(|(_, tag)| *tag));
            assert_eq!(tags.len(), span.used as usize);
            assert!(cells.last().is_none_or(|cell| *cell == 0));
            for (at, tag) in tags {
                assert!(!cells[span.home(tag)..=at].contains(&0));
            }
        }
        let spanned: usize = spans().map(|span| span.length as usize).sum();
        assert_eq!(spanned + self.holes, self.cells.len());
    }
}

/// Hashes that are spread evenly, or have few tags, or crowd at the end of a span.
fn hashes() -> impl Strategy<Value = u64> {
    let end = 1_u64 << HASH_BITS;
    prop_oneof![0..end, 0_u64..1 << 22, end - (1 << 30)..end]
}

const LARGE: u64 = 100_000;

/// Evenly spread positions in slot 1. They rise with the location.
fn position_of(location: u64) -> Position {
    Position((1 << HASH_BITS) + (location - 1) * ((1 << HASH_BITS) / LARGE))
}

#[test]
fn additions_in_the_order_of_positions_probe_a_bounded_number_of_cells() {
    let (mut index, mut probed) = (Index::new(3, Stride::new(1)), 0);
    for location in 1..=LARGE {
        let position = position_of(location);
        probed += index
            .cells_from(position)
            .iter()
            .take_while(|it| **it != 0)
            .count() as u64;
        index.add(position, Location(location), |_| false);
    }
    assert!(
        probed / LARGE < u64::from(SPAN_RECORDS_MAX) / 2,
        "{probed} cells"
    );
    index.audit();
    for first in [1, 2, 777, LARGE / 2, LARGE] {
        let walked = index.walk(position_of(first)..Position(3 << HASH_BITS));
        assert!(walked.eq((first..=LARGE).map(Location)), "from {first}");
    }
    for location in 1..=LARGE {
        assert!(
            index
                .candidates(position_of(location))
                .eq([Location(location)])
        );
        index.remove(position_of(location), Location(location));
        if (LARGE - location).is_power_of_two() {
            index.audit();
        }
    }
    assert_eq!(index.spans_of(1).len(), 1);
}

#[test]
fn keys_with_one_tag_cause_few_splits() {
    let (mut index, count) = (Index::new(1, Stride::new(1)), 5000);
    (1..=count).for_each(|it| index.add(Position(7), Location(it), |_| false));
    index.audit();
    assert!(index.spans_of(0).len() as u64 <= count / 8);
    assert_eq!(index.candidates(Position(7)).count() as u64, count);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_index_is_an_ordered_set(
        additions in prop::collection::vec((0..3_usize, hashes()), 1..300),
        removals in prop::collection::vec(any::<prop::sample::Index>(), 0..300),
    ) {
        // The location of a record is its index in `additions`, plus one.
        let hash_at = |location: Location| additions[location.0 as usize - 1].1;
        let (mut index, mut model) = (Index::new(3, Stride::new(1)), BTreeSet::new());
        let at = |span: usize, hash: u64| Position((span as u64) << HASH_BITS | hash);
        for (number, (span, hash)) in (1..).zip(additions.iter().copied()) {
            index.add(at(span, hash), Location(number), |other| hash_at(other) > hash);
            model.insert((span, hash, Location(number)));
        }
        index.audit();
        for removal in removals.iter().take(model.len()) {
            let (span, hash, location) = *model.iter().nth(removal.index(model.len())).unwrap();
            index.remove(at(span, hash), location);
            model.remove(&(span, hash, location));
        }
        index.audit();
        let walked = index.walk(at(0, 0)..at(3, 0));
        prop_assert!(walked.eq(model.iter().map(|it| it.2)));
        for (span, hash, location) in model {
            prop_assert!(index.candidates(at(span, hash)).any(|it| it == location));
        }
    }
}
