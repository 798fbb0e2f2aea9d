//! Which values a full store keeps, and its reserve.

use super::*;
use crate::collections::{Collection as _, List};

/// The limits are 16 384 values of [`sized`]`(_, 5)` under [`padded`] keys. By entries, the store has four shards.
const VALUES: usize = 16_384;
const COST: usize = 8 + 5 + ENTRY_OVERHEAD_BYTES;

fn stores() -> impl Iterator<Item = Store> {
    let policies = [Policy::S3Fifo, Policy::Lru].into_iter();
    let limits = [
        (VALUES, 1 << 30),
        (1 << 20, VALUES * COST),
        (usize::MAX, VALUES * COST),
    ];
    let stores = policies.flat_map(move |policy| {
        limits.map(|(capacity_entries, memory_bytes)| {
            Store::new(Limits {
                capacity_entries,
                memory_bytes,
                policy,
                slots: 1024,
                ghosts: 1 << 20,
                ..AMPLE
            })
        })
    });
    // One store with LRU is enough.
    stores.take(4)
}

fn classed(class: Class) -> Record {
    let mut record = expiring(1, 2 * NOW);
    record.set_retention(Retention::of(class));
    record
}

fn write_all(store: &Store, numbers: impl Iterator<Item = usize>, record: &Record) {
    for number in numbers {
        let applied = store.write(&padded(number), record, NOW);
        assert_eq!(applied, Applied::Stored { replaced: false });
    }
}

fn held(store: &Store, numbers: impl Iterator<Item = usize>) -> usize {
    let values = numbers.filter_map(|it| store.held_value(&padded(it), None));
    values.count()
}

#[test]
fn ordinary_values_evict_no_others_within_half_of_the_limits() {
    for store in stores() {
        let script = Key::new(Database::of_script("digest"));
        store.write(&script, value(1), NOW);
        write_all(&store, 0..100, &classed(Class::Lock));
        write_all(&store, 100..VALUES / 2, &classed(Class::Protected));
        write_all(&store, VALUES..3 * VALUES, &value(1));
        assert_eq!(held(&store, 0..VALUES), VALUES / 2);
        assert!(store.held_value(&script, None).is_some());
        assert_eq!(store.protected_evictions(), ProtectedEvictions::default());
        assert_eq!(store.protected_bytes(), VALUES / 2 * COST);
        store.shards.iter().for_each(|it| lock(it).audit());
    }
}

#[test]
fn above_half_protected_values_compete_with_ordinary_ones_and_locks_stay() {
    for store in stores() {
        let mut list = List::default();
        list.push_back(b"job");
        let queue = Record::of_content(version(1), Some((list.into_value(), None)));
        write_all(&store, 0..100, &classed(Class::Lock));
        write_all(&store, 100..VALUES / 2, &value(1));
        store.write(&key("queue"), &queue, NOW);
        write_all(&store, VALUES..4 * VALUES, &classed(Class::Protected));
        assert!(
            held(&store, 100..VALUES) < VALUES / 50,
            "old pages make room"
        );
        write_all(&store, 4 * VALUES..6 * VALUES, &value(1));
        let left = held(&store, 0..4 * VALUES);
        assert!(
            (VALUES / 2 - 2..VALUES / 2 + VALUES / 50).contains(&left),
            "{left}"
        );
        assert_eq!(held(&store, 0..100), 100);
        let evictions = store.protected_evictions();
        assert_eq!((evictions.locks, evictions.lists), (0, 1));
    }
}

#[test]
fn a_store_that_is_full_of_locks_evicts_and_counts_them() {
    for store in stores() {
        write_all(&store, 0..2 * VALUES, &classed(Class::Lock));
        assert_eq!(store.protected_evictions().locks, VALUES as u64);
        write_all(
            &store,
            2 * VALUES..2 * VALUES + 100,
            &classed(Class::Protected),
        );
        write_all(&store, 3 * VALUES..3 * VALUES + VALUES / 4, &value(1));
        assert_eq!(held(&store, 2 * VALUES..3 * VALUES), 100);
        assert!(held(&store, 0..2 * VALUES) >= VALUES / 2);
        store.clear();
        assert_eq!(store.victims().exempt, Amount::default());
    }
}

#[test]
fn protected_values_in_one_shard_stay_and_leave_it_room_for_others() {
    let store = stores().next().unwrap();
    let is_first = |it: &usize| store.home(store.probe(&padded(*it)).position.slot()) == 0;
    write_all(&store, 0..VALUES, &value(1));
    let protected = (VALUES..10 * VALUES).filter(is_first).take(VALUES / 2);
    write_all(&store, protected.clone(), &classed(Class::Protected));
    write_all(&store, 10 * VALUES..12 * VALUES, &value(1));
    assert_eq!(held(&store, protected), VALUES / 2);
    assert!(held(&store, (10 * VALUES..12 * VALUES).filter(is_first)) > VALUES / 20);
}

#[test]
fn the_copy_of_a_lock_evicts_an_ordinary_value_and_keeps_its_class() {
    for store in stores() {
        write_all(&store, 0..VALUES, &value(1));
        assert_eq!(store.merge(&key("page"), value(1), NOW), Applied::Full);
        store.merge(&key("hint"), classed(Class::Lock), NOW);
        store.take_over(&key("copy"), classed(Class::Lock), NOW);
        for name in ["hint", "copy"] {
            let record = store.held_value(&key(name), None).unwrap();
            assert_eq!(record.retention().class, Class::Lock);
        }
    }
}

#[test]
fn the_reserve_is_a_sixteenth_of_the_limits() {
    for eviction in [Eviction::None, Eviction::Expiring] {
        let store = Store::new(Limits {
            capacity_entries: 32,
            eviction,
            ..AMPLE
        });
        write_all(&store, 0..32, &value(1));
        assert_eq!(
            store.write(&padded(32), value(1), NOW),
            Applied::OutOfMemory
        );
        let mut record = value(1);
        record.set_retention(Retention {
            may_use_reserve: true,
            ..Retention::ORDINARY
        });
        write_all(&store, 32..34, &record);
        assert_eq!(store.write(&padded(34), &record, NOW), Applied::OutOfMemory);
        let stored = store.held_value(&padded(32), None).unwrap();
        assert_eq!(stored.retention(), Retention::ORDINARY);
    }
}
