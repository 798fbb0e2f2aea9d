//! Applies random changes to collections, and compares the results with those of the standard library's collections.

mod format;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::{BufMut as _, Bytes};
use proptest::{prelude::*, sample::Index};

use super::*;
use crate::value::Form;

type Field = (Bytes, Bytes);

/// A change to a collection. The test of each collection type uses only the fields that it needs.
#[derive(Clone, Debug)]
struct Change {
    action: u8,
    /// One of a few names, so that changes often meet an existing entry.
    name: Bytes,
    value: Bytes,
    at: Index,
    /// Whether, after this change, the test compares the collection with the expected one, serializes it and reads it
    /// back.
    is_last: bool,
}

impl Change {
    fn score(&self) -> f64 {
        let scores = [
            f64::NEG_INFINITY,
            -1.5,
            -0.0,
            0.0,
            2.0,
            1e300,
            f64::INFINITY,
        ];
        scores[self.at.index(scores.len())]
    }

    /// A short range of positions, which may extend beyond `len`.
    fn range(&self, len: usize) -> Range<usize> {
        let start = self.at.index(len + 1);
        start..start + self.value.len()
    }
}

/// Sequences of changes that build either a small collection, or a tree of about 100 entries.
fn changes() -> impl Strategy<Value = Vec<Change>> {
    prop_oneof![Just((6u32, 40)), Just((150, 400))].prop_flat_map(|(names, changes_max)| {
        let name = (0..names).prop_map(|name| format!("{name:x}").into());
        let value = prop::collection::vec(any::<u8>(), 0..5).prop_map(Bytes::from);
        let is_last = prop::bool::weighted(0.1);
        let parts = (any::<u8>(), name, value, any::<Index>(), is_last);
        let change = parts.prop_map(|(action, name, value, at, is_last)| Change {
            action,
            name,
            value,
            at,
            is_last,
        });
        prop::collection::vec(change, 1..changes_max)
    })
}

fn flat(bytes: impl Into<Bytes>) -> Value {
    let (bytes, form) = (bytes.into(), Form::Bytes);
    Value::of_flat(bytes, form)
}

/// Reads a collection back from its value. If its length is even, the value is flattened first, as in old data directories. Skips empty
/// collections, because they have no stored value.
macro_rules! reread {
    ($type:ident, $collection:ident) => {
        if !$collection.is_empty() {
            let is_flattened = $collection.len() % 2 == 0;
            let mut value = $collection.into_value();
            if is_flattened {
                value = flat(flatten(value));
            }
            assert_eq!(kind_of(&value), Some(Kind::$type));
            $collection = $type::read(&value).expect("it was just written");
            assert_eq!($collection.largest_change(), None);
        }
    };
}

/// Serializes a hash without an index, as in old data directories.
fn earlier_hash(fields: &[Field]) -> Value {
    let mut value = hash::LAYOUT.mark.to_vec();
    for part in fields.iter().flat_map(|(name, value)| [name, value]) {
        value.put_u32(u32::try_from(part.len()).expect("parts are short"));
        value.put_slice(part);
    }
    flat(value)
}

fn check_hash(hash: &Hash, expected: &[Field]) {
    assert_eq!(hash.len(), expected.len());
    assert_eq!(hash.iter().collect::<Vec<_>>(), expected);
    for (name, value) in expected {
        assert_eq!(hash.get(name).as_ref(), Some(value));
    }
    let by_position = (0..expected.len()).filter_map(|position| hash.nth(position));
    assert!(
        BTreeSet::from_iter(by_position)
            .iter()
            .eq(BTreeSet::from_iter(expected))
    );
    assert_eq!(hash.get(b"none"), None);
}

fn check_list(list: &List, expected: &[Bytes], at: usize) {
    assert_eq!(list.len(), expected.len());
    assert!(list.iter().eq(expected));
    let (backwards, expected_backwards) = (list.iter().rev(), expected.iter().rev());
    assert!(backwards.skip(at).eq(expected_backwards.skip(at)));
    assert_eq!(list.get(at), expected.get(at).cloned());
}

fn check_sorted_set(set: &SortedSet, scores: &BTreeMap<Bytes, f64>, score: f64) {
    let members = scores
        .iter()
        .map(|(member, score)| (member.clone(), *score));
    let mut expected: Vec<_> = members.collect();
    expected.sort_by(|(_, a), (_, b)| a.partial_cmp(b).expect("no score is NaN"));
    assert_eq!(set.iter().collect::<Vec<_>>(), expected);
    for (rank, (member, score)) in expected.iter().enumerate() {
        assert_eq!(set.rank(member), Some(rank));
        assert_eq!(set.nth(rank), Some((member.clone(), *score)));
    }
    let below = expected.partition_point(|(_, other)| *other < score);
    assert_eq!(set.partition_point(|_, other| other < score), below);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_hash_keeps_the_last_value_of_each_field(changes in changes(), is_earlier in any::<bool>()) {
        let (mut hash, mut expected) = (Hash::default(), Vec::<Field>::new());
        for Change { action, name, value, is_last, .. } in changes {
            let place = expected.iter().position(|(known, _)| *known == name);
            if action < 180 {
                prop_assert_eq!(hash.insert(&name, &value), place.is_none());
                match place {
                    Some(place) => expected[place].1 = value,
                    None => expected.push((name, value)),
                }
            } else {
                prop_assert_eq!(hash.remove(&name), place.is_some());
                place.map(|place| expected.remove(place));
            }
            if is_last {
                check_hash(&hash, &expected);
                reread!(Hash, hash);
                check_hash(&hash, &expected);
                if is_earlier {
                    hash = Hash::read(&earlier_hash(&expected)).expect("it is a hash");
                    check_hash(&hash, &expected);
                }
            }
        }
    }

    #[test]
    fn a_set_has_each_member_once(changes in changes()) {
        let (mut set, mut expected) = (Set::default(), BTreeSet::new());
        for Change { action, name, is_last, .. } in changes {
            prop_assert_eq!(set.contains(&name), expected.contains(&name));
            if action < 180 {
                prop_assert_eq!(set.insert(&name), expected.insert(name));
            } else {
                prop_assert_eq!(set.remove(&name), expected.remove(&name));
            }
            prop_assert_eq!(set.len(), expected.len());
            if is_last {
                prop_assert!(set.iter().eq(&expected));
                reread!(Set, set);
                prop_assert!(set.iter().eq(&expected));
                prop_assert_eq!(&BTreeSet::from_iter((0..set.len()).filter_map(|it| set.nth(it))), &expected);
            }
        }
    }

    #[test]
    fn a_list_keeps_its_order(changes in changes()) {
        let (mut list, mut expected) = (List::default(), Vec::new());
        for change in changes {
            let range = change.range(expected.len());
            let (element, at) = (change.name, range.start);
            match change.action {
                0..60 => {
                    list.push_front(&element);
                    expected.insert(0, element);
                }
                60..120 => {
                    list.push_back(&element);
                    expected.push(element);
                }
                120..170 => {
                    list.insert(at, &element);
                    expected.insert(at, element);
                }
                170..210 => {
                    list.set(at, &element);
                    if let Some(place) = expected.get_mut(at) {
                        *place = element;
                    }
                }
                210..250 => {
                    let removed = (at < expected.len()).then(|| expected.remove(at));
                    prop_assert_eq!(list.remove(at), removed);
                }
                250.. => {
                    list.truncate_to(at / 2..range.end);
                    expected = expected.into_iter().take(range.end).skip(at / 2).collect();
                }
            }
            if change.is_last {
                check_list(&list, &expected, at);
                reread!(List, list);
                check_list(&list, &expected, at);
            }
        }
    }

    #[test]
    fn a_sorted_set_is_ordered_by_score_and_member(changes in changes()) {
        let (mut set, mut expected) = (SortedSet::default(), BTreeMap::new());
        for change in changes {
            let (member, score) = (&change.name, change.score());
            prop_assert_eq!(set.score(member), expected.get(member).copied());
            match change.action {
                0..190 => {
                    let previous = expected.insert(member.clone(), score);
                    prop_assert_eq!(set.insert(member, score), previous);
                }
                190..245 => prop_assert_eq!(set.remove(member), expected.remove(member)),
                245.. => {
                    let range = change.range(set.len());
                    for (member, _) in set.iter().skip(range.start).take(range.len()) {
                        expected.remove(&member);
                    }
                    set.remove_range(range);
                }
            }
            prop_assert_eq!(set.len(), expected.len());
            if change.is_last {
                check_sorted_set(&set, &expected, score);
                reread!(SortedSet, set);
                check_sorted_set(&set, &expected, score);
            }
        }
    }
}

fn set_of(names: Range<u32>) -> Set {
    let mut set = Set::default();
    for name in names {
        set.insert(name.to_string().as_bytes());
    }
    set
}

#[test]
fn a_scan_returns_each_member_that_exists_throughout() {
    let (mut set, mut seen, mut cursor) = (set_of(0..2000), BTreeSet::new(), 0);
    for added in 2000.. {
        let page = set.scan(cursor, 10);
        assert!(page.cursor < 1 << 53);
        assert!(page.elements.len() == 10 || page.cursor == 0);
        for member in &page.elements[..page.elements.len() / 2] {
            set.remove(member);
        }
        set.insert(added.to_string().as_bytes());
        seen.extend(page.elements);
        cursor = page.cursor;
        if cursor == 0 {
            break;
        }
    }
    assert!(set_of(0..2000).iter().all(|member| seen.contains(&member)));
}

#[test]
fn the_size_of_a_tree_is_that_of_its_packed_form() {
    let names = Vec::from_iter((0..1000).map(|it| format!("member:{it}")));
    let (mut hash, mut list, mut scores) = (Hash::default(), List::default(), SortedSet::default());
    for name in names.iter().map(String::as_bytes) {
        hash.insert(name, name);
        list.push_back(name);
        scores.insert(name, 1.0);
    }
    let set = set_of(0..1000).into_value();
    for value in [
        hash.into_value(),
        list.into_value(),
        scores.into_value(),
        set,
    ] {
        let (size, packed) = (value.size(), flatten(value).len());
        assert!(size.abs_diff(packed) < packed / 50, "{size} and {packed}");
    }
}

#[test]
fn a_scan_in_one_page_keeps_the_order_of_insertion() {
    let mut hash = Hash::default();
    for number in 0..300 {
        hash.insert(number.to_string().as_bytes(), b"value");
    }
    let page = hash.scan(0, 300);
    assert_eq!((page.elements, page.cursor), (hash.iter().collect(), 0));
    assert_ne!(hash.scan(0, 10).cursor, 0);
}
