//! Stores with many pages, and keys that have the same position.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::*;

/// A store with one slot, and two keys that have the same position in it.
fn colliding() -> (Store, Key, Key) {
    let store = Store::new(Limits { slots: 1, ..AMPLE });
    let (first, second) = (key("key-02845117"), key("key-29667216"));
    assert_eq!(store.place_of(&first), store.place_of(&second));
    (store, first, second)
}

#[test]
fn keys_with_the_same_position_are_told_apart() {
    let (store, first, second) = colliding();
    store.write(&first, value(1), NOW);
    assert_eq!(store.peek(&second, NOW), Lookup::Miss(Absence::Untraced));
    store.write(&second, value(2), NOW);
    store.write(&first, tombstone(NOW), NOW);
    assert_eq!(store.peek(&first, NOW), missed(NOW));
    assert_eq!(store.peek(&second, NOW), Lookup::Hit(value(2)));
    store.audit();
}

#[test]
fn scans_and_sweeps_handle_keys_with_the_same_position_together() {
    let (store, first, second) = colliding();
    store.write(&first, value(1), NOW);
    store.write(&second, value(2), NOW);
    let page = store.scan(&SlotSet::all(1), 0, 1, &Inventory::nothing(), NOW);
    assert_eq!(page.records.len(), 2);
    store.flush(&[(Database::new(0).unwrap(), version(3))]);
    assert_eq!(store.expire(NOW, 1), 2);
    store.audit();
}

#[test]
fn a_key_can_be_larger_than_a_page() {
    let (store, long) = (Store::new(AMPLE), key(&"k".repeat(200_000)));
    store.write(&long, value(1), NOW);
    assert_eq!(store.read(&long, NOW), Lookup::Hit(value(1)));
    store.write(&long, tombstone(NOW), NOW);
    assert_eq!(store.read(&long, NOW), missed(NOW));
    store.audit();
}

#[test]
fn ghosts_do_not_make_the_count_of_a_few_keys_an_estimate() {
    let store = Store::new(Limits {
        capacity_entries: 7,
        ghosts: 40_000,
        ..AMPLE
    });
    for id in 0..40_000 {
        store.write(&numbered(id), value(1), NOW);
    }
    let slots = Vec::from_iter((0..SLOTS).map(Slot));
    assert_eq!(store.count(&slots, Database::new(0).unwrap(), NOW), 7);
}

/// A value whose bytes depend on its version, or sometimes a tombstone. A few values are too large for a page.
fn random_record(rng: &mut SmallRng, now: u64) -> Record {
    let length = match rng.random_range(0..20) {
        0 | 1 => return tombstone(now),
        2 => rng.random_range(3000..6000),
        3..10 => 100,
        _ => rng.random_range(0..600),
    };
    let bytes = vec![now as u8; length].into();
    Record {
        version: version(now),
        expires_at: rng
            .random_bool(0.5)
            .then(|| now + rng.random_range(1..9000)),
        body: Body::Value(Value::of_flat(bytes, Form::Bytes)),
    }
}

#[test]
fn reads_return_the_last_write_while_pages_are_compacted_and_evicted() {
    let cases = [
        (1 << 30, Policy::S3Fifo),
        (1 << 19, Policy::S3Fifo),
        (1 << 19, Policy::Lru),
    ];
    for (seed, (memory_bytes, policy)) in (0..).zip(cases) {
        let store = Store::new(Limits {
            capacity_entries: 10_000,
            ghosts: 10_000,
            memory_bytes,
            policy,
            ..AMPLE
        });
        let (mut rng, mut model) = (SmallRng::seed_from_u64(seed), BTreeMap::new());
        for now in NOW..NOW + 30_000 {
            let (written, read) = (rng.random_range(0..4000), rng.random_range(0..4000));
            let record = random_record(&mut rng, now);
            store.write(&numbered(written), &record, now);
            model.insert(written, record);
            let live = model.get(&read).filter(|it| it.is_live(now));
            match store.read(&numbered(read), now) {
                Lookup::Hit(record) => assert_eq!(Some(&record), live),
                _ => assert!(live.is_none() || store.stats().evictions_memory > 0),
            }
            if now % 100 == 0 {
                store.expire(now, usize::MAX);
            }
            if now % 3000 == 0 {
                store.audit();
                let live = model.values().filter(|it| it.is_live(now)).count();
                assert!(store.stats().entries <= live, "no expired value is left");
            }
        }
        assert_eq!(store.stats().evictions_memory > 0, memory_bytes < 1 << 30);
    }
}
