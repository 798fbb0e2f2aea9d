//! Eviction policies that protect values.

use proptest::prelude::*;

use super::*;

const STORED: Applied = Applied::Stored { replaced: false };
const REPLACED: Applied = Applied::Stored { replaced: true };
const LATER: u64 = NOW + 1000;
/// The cost of `value` under a `padded` key.
const COST: usize = 8 + 5 + ENTRY_OVERHEAD_BYTES;

/// A store whose memory is used up by the keys `0..count`, which have no expiry.
fn filled(eviction: Eviction, count: usize) -> Store {
    let store = Store::new(Limits {
        capacity_entries: 1 << 20,
        memory_bytes: count * COST,
        eviction,
        ..AMPLE
    });
    for number in 0..count {
        assert_eq!(store.write(&padded(number), value(1), NOW), STORED);
    }
    store
}

fn has(store: &Store, number: usize) -> bool {
    matches!(store.peek(&padded(number), NOW), Lookup::Hit(_))
}

#[test]
fn a_write_that_needs_room_is_rejected_and_changes_nothing() {
    for eviction in [Eviction::None, Eviction::Expiring] {
        let store = filled(eviction, 10);
        let before = store.stats();
        for (number, record) in [(10, value(2)), (0, sized(2, 6)), (0, sized(2, 1 << 20))] {
            let key = padded(number);
            assert_eq!(store.write(&key, &record, NOW), Applied::OutOfMemory);
            assert_eq!(store.update(&key, record, NOW), Applied::OutOfMemory);
        }
        assert_eq!(store.peek(&padded(0), NOW), Lookup::Hit(value(1)));
        assert_eq!((store.stats(), store.ghosts()), (before, 0));
        store.audit();
    }
}

#[test]
fn writes_that_do_not_grow_succeed_at_the_limit() {
    let store = filled(Eviction::None, 10);
    assert_eq!(store.write(&padded(0), value(2), NOW), REPLACED);
    assert_eq!(store.write(&padded(1), expiring(2, LATER), NOW), REPLACED);
    assert_eq!(store.stats().memory_bytes, 10 * COST);
    assert_eq!(store.write(&padded(2), sized(2, 4), NOW), REPLACED);
    for number in [3, 4] {
        assert_eq!(store.write(&padded(number), tombstone(NOW), NOW), REPLACED);
    }
    assert_eq!(store.write(&padded(10), value(2), NOW), STORED);
    store.audit();
}

#[test]
fn the_protected_values_are_those_that_the_policy_may_not_evict() {
    for (eviction, count) in [(Eviction::None, 10), (Eviction::Expiring, 9)] {
        let store = filled(eviction, 10);
        assert_eq!(store.write(&padded(1), expiring(2, LATER), NOW), REPLACED);
        assert_eq!(store.protected_values(), (count, count * COST));
    }
}

#[test]
fn copies_are_stored_above_the_limit() {
    for eviction in [Eviction::None, Eviction::Expiring] {
        let store = filled(eviction, 10);
        assert_eq!(store.take_over(&padded(10), value(2), NOW), STORED);
        assert_eq!(store.merge(&padded(11), value(2), NOW), STORED);
        assert_eq!(store.write_back(&padded(12), value(2), NOW), STORED);
        assert_eq!(store.merge(&padded(0), sized(2, 6), NOW), REPLACED);
        assert_eq!(store.shrink(100), 0);
        assert!((0..13).all(|number| has(&store, number)));
        assert_eq!(store.stats().memory_bytes, 13 * COST + 1);
        assert_eq!(
            store.write(&padded(13), value(2), NOW),
            Applied::OutOfMemory
        );
        store.audit();
    }
}

#[test]
fn expired_and_flushed_values_make_room_at_once() {
    let store = filled(Eviction::None, 10);
    store.write(&padded(0), expiring(2, LATER), NOW);
    assert_eq!(
        store.write(&padded(10), value(3), NOW),
        Applied::OutOfMemory
    );
    assert_eq!(store.write(&padded(10), value(3), LATER), STORED);
    store.flush(&[(Database::new(0).unwrap(), version(4))]);
    assert_eq!(store.write(&padded(11), sized(5, 300), LATER), STORED);
    store.audit();
}

#[test]
fn only_values_with_an_expiry_are_evicted_and_the_least_recently_used_first() {
    let store = Store::new(Limits {
        capacity_entries: 5,
        eviction: Eviction::Expiring,
        ..AMPLE
    });
    store.write(&padded(0), value(1), NOW);
    for number in 1..5 {
        store.write(&padded(number), expiring(1, LATER), NOW);
    }
    // Key 0 gets an expiry, key 1 loses its expiry, and key 2 is used.
    store.write(&padded(0), expiring(2, LATER), NOW);
    store.write(&padded(1), value(2), NOW);
    store.read(&padded(2), NOW);
    for (number, victim) in (5..).zip([3, 4, 0]) {
        assert!(has(&store, victim));
        assert_eq!(store.write(&padded(number), value(3), NOW), STORED);
        assert!(!has(&store, victim));
    }
    // A copy displaces a value only if the copy itself may not be evicted.
    assert_eq!(
        store.merge(&padded(8), expiring(3, LATER), NOW),
        Applied::Full
    );
    assert_eq!(store.merge(&padded(9), value(3), NOW), STORED);
    assert!(has(&store, 1) && !has(&store, 2));
    assert_eq!(
        store.write(&padded(10), value(3), NOW),
        Applied::OutOfMemory
    );
    assert_eq!(store.stats().entries, 5);
    store.audit();
}

#[test]
fn a_lowered_limit_evicts_only_what_the_policy_allows() {
    for (eviction, evicted) in [(Eviction::None, 0), (Eviction::Expiring, 1)] {
        let store = filled(eviction, 10);
        store.write(&padded(0), expiring(2, LATER), NOW);
        store.allow_bytes(1);
        assert_eq!(store.shrink(100), evicted);
        assert_eq!(store.write(&padded(1), value(2), NOW), REPLACED);
        assert_eq!(store.stats().entries, 10 - evicted);
        store.audit();
    }
}

#[test]
fn the_ghost_of_a_rejected_update_ends_its_promise_and_adds_no_tombstone() {
    let store = filled(Eviction::None, 1);
    store.write(&key("deleted"), tombstone(NOW - 1), NOW);
    for (name, expected) in [("new", ghost_of(NOW)), ("deleted", missed(NOW))] {
        store.promise(&key(name), version(NOW), NOW).unwrap();
        store.update(&key(name), Record::ghost(version(NOW)), NOW);
        assert_eq!(store.peek(&key(name), NOW), expected);
    }
    assert_eq!((store.promises(), store.stats().tombstones), (0, 1));
}

proptest! {
    #[test]
    fn a_stored_value_that_the_policy_protects_is_never_lost(
        eviction in prop::sample::select(vec![Eviction::None, Eviction::Expiring]),
        steps in prop::collection::vec((0..20usize, 0..5u8), 1..200),
    ) {
        let store = filled(eviction, 8);
        let mut stored: BTreeMap<_, _> = (0..8).map(|number| (number, value(1))).collect();
        for (millis, (number, source)) in (2..).zip(steps) {
            let key = padded(number);
            let record = drawn(&key, version(millis));
            let applied = match source {
                0 => store.merge(&key, record.clone(), 0),
                1 => store.take_over(&key, record.clone(), 0),
                2 => store.write_back(&key, record.clone(), 0),
                _ => store.write(&key, &record, 0),
            };
            if applied == Applied::OutOfMemory {
                prop_assert!(source > 2);
            } else {
                stored.insert(number, record);
            }
            store.shrink(4);
            for (number, record) in &stored {
                if record.is_live(0) && (eviction == Eviction::None || record.expires_at.is_none()) {
                    prop_assert_eq!(store.peek(&padded(*number), 0), Lookup::Hit(record.clone()));
                }
            }
        }
        store.audit();
    }
}
