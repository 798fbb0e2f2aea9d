use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::collections::{Kind, flatten, kind_of};
use crate::value::Form;

const ALL: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;
/// Names that begin with each other, and contain the bytes that end a name in the index.
const NAMES: [&[u8]; 5] = [b"", b"\0", b"\0\0", b"\0\xff", b"a"];

fn id(number: u64) -> StreamId {
    StreamId {
        millis: number / 3,
        sequence: number % 3,
    }
}

proptest! {
    #[test]
    fn a_stream_behaves_like_sorted_maps(steps in prop::collection::vec((0..6_u8, 0..60_u64, 0..5_usize, 0..5_usize), 0..150)) {
        let (mut stream, mut entries, mut pending, mut added) = (Stream::default(), BTreeMap::new(), BTreeMap::new(), 0);
        for (step, number, group, consumer) in steps {
            let (group, consumer, target) = (NAMES[group], NAMES[consumer], id(number));
            match step {
                0 => {
                    added += 1;
                    stream.add(id(added), &[group, consumer]);
                    entries.insert(id(added), vec![group, consumer]);
                }
                1 => prop_assert_eq!(stream.delete(target), entries.remove(&target).is_some()),
                2 | 3 => {
                    let new = Pending { consumer: consumer.to_vec(), delivered_at: number, deliveries: 1 };
                    prop_assert_eq!(stream.set_pending(group, target, Some(&new)), pending.insert((group, target), new).is_some());
                }
                4 => {
                    stream.remove_consumer(group, consumer);
                    pending.retain(|key, it| key.0 != group || it.consumer != consumer);
                }
                _ => {
                    stream.remove_group(group);
                    pending.retain(|key, _| key.0 != group);
                }
            }
            stream = Stream::read(&stream.into_value()).unwrap();
            let listed = stream.range(target..=StreamId::MAX).rev().map(|it| (it.id, Vec::from_iter(it.parts())));
            prop_assert!(listed.eq(entries.range(target..).rev().map(|(id, parts)| (*id, parts.clone()))));
            let of_group = pending.iter().filter(|(key, _)| key.0 == group);
            let found = stream.pending_ids(group, None, ALL).map(|id| (id, stream.pending(group, id).unwrap()));
            prop_assert!(found.eq(of_group.clone().map(|(key, it)| (key.1, it.clone()))));
            let of_consumer = of_group.filter(|(_, it)| it.consumer == consumer).map(|(key, _)| key.1);
            prop_assert!(stream.pending_ids(group, Some(consumer), ALL).eq(of_consumer));
        }
        prop_assert_eq!(stream.counters().entries_added, added);
    }
}

#[test]
fn groups_are_listed_in_the_order_of_their_names() {
    let mut stream = Stream::default();
    for name in NAMES.iter().rev() {
        stream.set_group(
            name,
            Group {
                last_delivered_id: StreamId::MIN,
                entries_read: None,
            },
        );
    }
    assert_eq!(Vec::from_iter(stream.groups().map(|it| it.0)), NAMES);
}

#[test]
fn a_large_stream_is_a_tree_and_survives_an_owner_without_trees() {
    let mut stream = Stream::default();
    (1..100).for_each(|number| stream.add(id(number), &["name", "value"]));
    let value = stream.into_value();
    assert!(value.tree().is_some());
    let flat = Value::of_flat(flatten(value.clone()), Form::Bytes);
    assert_eq!(kind_of(&flat), Some(Kind::Stream));
    assert_eq!(Stream::read(&flat).unwrap().into_value(), value);
}
