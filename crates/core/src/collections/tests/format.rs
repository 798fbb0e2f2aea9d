//! Tests of damaged values, of values with a deliberately wrong index of offsets or with bytes that look like one, and
//! of the conversion to JSON.

use super::*;

/// A packed collection whose entries are named "0", "1", and so on.
fn sample(kind: Kind, entries: u32) -> Bytes {
    let names = (0..entries).map(|name| name.to_string());
    flatten(match kind {
        Kind::Hash => {
            let mut hash = Hash::default();
            for name in names {
                hash.insert(name.as_bytes(), name.as_bytes());
            }
            hash.into_value()
        }
        Kind::Set => {
            let mut set = Set::default();
            for name in names {
                set.insert(name.as_bytes());
            }
            set.into_value()
        }
        Kind::Stream => panic!("a stream has no packed form"),
        Kind::List => {
            let mut list = List::default();
            for name in names {
                list.push_front(name.as_bytes());
            }
            list.into_value()
        }
        Kind::SortedSet => {
            let mut set = SortedSet::default();
            for name in names {
                set.insert(name.as_bytes(), f64::from(name.as_bytes()[0]));
            }
            set.into_value()
        }
    })
}

/// Reads and changes a value that may be damaged. Entries may be missing, but nothing panics.
fn use_damaged(value: &Value, at: usize) {
    let name = at.to_string();
    to_json(value, 0);
    if let Ok(mut hash) = Hash::read(value) {
        assert_eq!(hash.iter().count(), hash.len());
        hash.insert(name.as_bytes(), b"new");
        hash.remove(b"7");
        hash.insert(b"9", b"longer than before");
        to_json(&hash.into_value(), 0);
    }
    if let Ok(mut set) = Set::read(value) {
        set.insert(name.as_bytes());
        set.remove(b"7");
        set.remove(b"8");
        to_json(&set.into_value(), 0);
    }
    if let Ok(mut list) = List::read(value) {
        list.insert(at, name.as_bytes());
        list.set(at / 2, b"longer than before");
        list.truncate_to(3..at);
        to_json(&list.into_value(), 0);
    }
    if let Ok(mut set) = SortedSet::read(value) {
        set.insert(name.as_bytes(), 1.5);
        set.insert(b"7", 1e9);
        set.rank(b"9");
        set.remove_range(at..at + 12);
        set.remove(b"8");
        to_json(&set.into_value(), 0);
    }
}

proptest! {
    #[test]
    fn damaged_values_do_not_panic(
        kind in prop::sample::select(vec![Kind::Hash, Kind::Set, Kind::List, Kind::SortedSet]),
        entries in prop_oneof![1u32..40, 90u32..110],
        cut in prop::option::weighted(0.2, any::<Index>()),
        flips in prop::collection::vec((any::<Index>(), any::<bool>(), any::<u8>()), 0..4),
        at in 0usize..120,
    ) {
        let mut value = sample(kind, entries).to_vec();
        if let Some(cut) = cut {
            value.truncate(cut.index(value.len()));
        }
        for (at, is_near_end, byte) in flips {
            let start = if is_near_end { value.len().saturating_sub(20) } else { 0 };
            if let Some(damaged) = value.get_mut(start..).filter(|bytes| !bytes.is_empty()) {
                let at = at.index(damaged.len());
                damaged[at] = byte;
            }
        }
        use_damaged(&flat(value), at);
    }
}

#[test]
fn a_value_of_another_type_is_malformed() {
    for text in ["", "text", "\u{ff}sc-set\u{1}"] {
        assert_eq!(kind_of(&flat(text)), None);
        assert!(Set::read(&flat(text)).is_err());
        assert_eq!(to_json(&flat(text), 0), None);
    }
    assert!(List::read(&flat(sample(Kind::Set, 3))).is_err());
}

#[test]
fn a_cut_value_is_malformed() {
    let value = sample(Kind::Set, 3);
    assert!(Set::read(&flat(value.slice(..value.len() - 1))).is_err());
    let value = sample(Kind::Set, 50);
    assert!(Set::read(&flat(value.slice(..value.len() - 1))).is_err());
}

#[test]
fn reading_does_not_copy() {
    for entries in [3, 100] {
        let value = sample(Kind::Hash, entries);
        let hash = Hash::read(&flat(value.clone())).expect("it is a hash");
        let found = hash.get(b"2").expect("it is a field");
        assert!(value.as_ptr_range().contains(&found.as_ptr()));
        assert_eq!(flatten(hash.into_value()).as_ptr(), value.as_ptr());
    }
}

#[test]
fn a_member_may_look_like_an_index() {
    let member = sample(Kind::Set, 100);
    let mut set = Set::default();
    set.insert(b"a");
    set.insert(&member);
    let set = Set::read(&set.into_value()).expect("it is a set");
    assert!(set.iter().eq([Bytes::from("a"), member]));
}

#[test]
fn the_last_field_of_an_older_release_may_end_with_an_index_of_the_other_fields() {
    let indexed = sample(Kind::Hash, 100);
    // The end of the entries, two offsets for each field, the count, and the index mark.
    let (fields, index) = indexed.split_at(indexed.len() - (4 + 800 + 4 + 8));
    let length = u32::try_from(index.len()).expect("it is short");
    let value = [fields, b"\0\0\0\x04last", &length.to_be_bytes(), index].concat();
    let hash = Hash::read(&flat(value)).expect("it is a hash");
    assert_eq!(hash.len(), 101);
    assert_eq!(hash.get(b"last").as_deref(), Some(index));
}

#[test]
fn a_forged_index_does_not_repeat_a_large_entry() {
    let mut list = List::default();
    list.push_back(&[b'a'; 10_000]);
    for _ in 0..99 {
        list.push_back(b"");
    }
    let mut value = flatten(list.into_value()).to_vec();
    // The offsets end before the count and the index mark.
    let offsets = value.len() - 12 - 400..value.len() - 12;
    let first = u32::try_from(list::LAYOUT.mark.len()).expect("it is short");
    value[offsets].copy_from_slice(&first.to_be_bytes().repeat(100));
    let list = List::read(&flat(value)).expect("only the index is forged");
    assert_eq!(list.iter().len(), 100);
    assert_eq!(
        list.iter().map(|element| element.len()).sum::<usize>(),
        10_000
    );
}

#[test]
fn collections_have_a_json_form() {
    let json = |value: Value| to_json(&value, 0).expect("it is a collection");
    let mut hash = Hash::default();
    hash.insert(b"b", b"\"text\"");
    hash.insert(b"a\xff", b"\xff");
    assert_eq!(
        json(hash.into_value()),
        r#"{"b":"\"text\"","�base64:Yf8=":{"base64":"/w=="}}"#
    );
    let mut list = List::default();
    list.push_back(b"b");
    list.push_back(b"\xff");
    assert_eq!(json(list.into_value()), r#"["b",{"base64":"/w=="}]"#);
    let mut stream = Stream::default();
    let parts = ["a", "1", "b", "2", "a", "3", "a", "1"];
    stream.add(stream::StreamId::MAX, &parts);
    let entries = json(stream.into_value());
    assert!(
        entries.ends_with(r#"":{"a":["1","3","1"],"b":"2"}}"#),
        "{entries}"
    );
    let mut set = SortedSet::default();
    set.insert(b"most", f64::INFINITY);
    set.insert(b"some", 1.5);
    set.insert(b"least", f64::NEG_INFINITY);
    assert_eq!(
        json(set.into_value()),
        r#"{"least":"-inf","some":1.5,"most":"inf"}"#
    );
}
