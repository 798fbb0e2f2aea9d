//! Marks, seals, cutoffs and the limit for tombstones.

use super::*;

const SLOT: Slot = Slot(0);
const STORED: Applied = Applied::Stored { replaced: false };

fn one_slot(tombstone_bytes: usize) -> Store {
    Store::new(Limits {
        tombstone_bytes,
        slots: 1,
        ..AMPLE
    })
}

#[test]
fn deletes_at_the_limit_wait_for_a_mark_and_remove_no_other_key() {
    let store = one_slot(TOMBSTONE_OVERHEAD_BYTES);
    store.write(&key("kept"), value(3), 0);
    assert_eq!(store.write(&key("a"), tombstone(5), 0), STORED);
    assert_eq!(store.pressure(), Pressure::AtLimit);
    assert_eq!(
        store.write(&key("b"), tombstone(6), 0),
        Applied::OutOfMemory
    );
    assert_eq!(
        store.promise(&key("b"), version(6), 0),
        Err(NotPromised::TombstonesFull)
    );
    store.raise_mark(SLOT, version(5));
    assert_eq!(store.pressure(), Pressure::None);
    assert_eq!(store.write(&key("b"), tombstone(6), 0), STORED);
    assert_eq!(store.read(&key("kept"), 0), Lookup::Hit(value(3)));
    store.audit();
}

#[test]
fn no_source_revives_a_key_whose_tombstone_was_dropped() {
    let (store, deleted, mark) = (one_slot(1 << 20), key("a"), version(5));
    store.write(&deleted, tombstone(5), 0);
    store.raise_mark(SLOT, mark);
    assert_eq!(store.merge(&deleted, value(4), 0), Applied::BelowMark);
    assert_eq!(store.take_over(&deleted, value(4), 0), Applied::BelowMark);
    assert_eq!(
        store.write_back(&deleted, value(4), 0),
        Applied::Promised { version: mark }
    );
    assert_eq!(
        store.write(&deleted, value(4), 0),
        Applied::Newer { version: mark }
    );
    assert_eq!(store.peek(&deleted, 0), Lookup::Miss(Absence::Unsure(mark)));
}

#[test]
fn a_promise_lets_no_handoff_revive_a_key_whose_tombstone_was_dropped() {
    let (store, deleted) = (one_slot(1 << 20), key("a"));
    store.write(&deleted, tombstone(5), 0);
    store.raise_mark(SLOT, version(5));
    assert!(store.promise(&deleted, version(6), 0).is_ok());
    assert_eq!(store.take_over(&deleted, value(4), 0), Applied::BelowMark);
}

#[test]
fn a_seal_rejects_writes_but_not_copies() {
    let (store, seal) = (one_slot(1 << 20), version(5));
    store.raise_seal(seal);
    assert_eq!(
        store.write(&key("a"), value(4), 0),
        Applied::Newer { version: seal }
    );
    assert_eq!(
        store.promise(&key("a"), version(4), 0),
        Err(NotPromised::Newer(seal))
    );
    assert_eq!(store.merge(&key("a"), value(4), 0), STORED);
    assert_eq!(store.write(&key("b"), value(6), 0), STORED);
}

#[test]
fn a_copy_up_to_the_cutoff_puts_its_key_in_doubt() {
    let (store, cutoff) = (one_slot(1 << 20), version(5));
    store.write(&key("early"), value(3), 0);
    store.raise_cutoff(SLOT, cutoff);
    assert_eq!(store.merge(&key("early"), value(3), 0), Applied::Same);
    assert_eq!(store.merge(&key("late"), value(4), 0), STORED);
    assert_eq!(store.take_over(&key("handed over"), value(4), 0), STORED);
    assert_eq!(store.merge(&key("newer"), value(6), 0), STORED);
    assert_eq!(store.peek(&key("early"), 0), Lookup::Hit(value(3)));
    assert_eq!(store.peek(&key("newer"), 0), Lookup::Hit(value(6)));
    for name in ["late", "handed over"] {
        assert_eq!(store.read(&key(name), 0), Lookup::InDoubt);
        assert_eq!(
            store.write(&key(name), value(4), 0),
            Applied::Promised { version: cutoff }
        );
    }
}

#[test]
fn late_copies_leave_half_of_the_promises_to_updates() {
    let store = Store::new(Limits {
        promises: 10,
        slots: 1,
        ..AMPLE
    });
    store.raise_cutoff(SLOT, version(5));
    let stored = (0..20).filter(|id| store.merge(&padded(*id), value(4), 0) == STORED);
    assert_eq!(stored.count(), 5);
    assert!(store.promise(&key("updated"), version(6), 0).is_ok());
}

/// Adopts what the source has besides records, as at the end of a handoff.
fn finish_handoff(store: &Store, source: &Store) {
    let all = SlotSet::all(1);
    let mut page = source.scan(&all, 0, 1 << 20, &store.held(&all, 10).unwrap(), 0);
    store.complete_listing(&mut page.remnants, &page.records);
    store.take_remnants(&page.remnants, |_, _| true, |_| true);
}

#[test]
fn a_new_owner_doubts_the_values_that_its_source_lacks_below_its_cutoff() {
    let (store, source) = (one_slot(1 << 20), one_slot(1 << 20));
    source.write(&key("shared"), value(3), 0);
    source.raise_cutoff(SLOT, version(5));
    for (name, millis) in [("shared", 3), ("late", 4), ("newer", 9)] {
        store.write(&key(name), value(millis), 0);
    }
    finish_handoff(&store, &source);
    assert_eq!(store.read(&key("shared"), 0), Lookup::Hit(value(3)));
    assert_eq!(store.read(&key("late"), 0), Lookup::InDoubt);
    assert_eq!(store.read(&key("newer"), 0), Lookup::Hit(value(9)));
    assert_eq!(store.cutoff_and_digest(SLOT).0, version(5).stamp);
}

#[test]
fn a_new_owner_removes_the_values_whose_tombstones_its_source_has_dropped() {
    let (store, source) = (one_slot(1 << 20), one_slot(1 << 20));
    for name in ["kept", "deleted"] {
        store.write(&key(name), value(3), 0);
        source.write(&key(name), value(3), 0);
    }
    store.write(&key("newer"), value(9), 0);
    source.write(&key("deleted"), tombstone(5), 0);
    source.raise_mark(SLOT, version(5));
    finish_handoff(&store, &source);
    assert_eq!(store.peek(&key("kept"), 0), Lookup::Hit(value(3)));
    assert_eq!(store.peek(&key("newer"), 0), Lookup::Hit(value(9)));
    assert_eq!(store.peek(&key("deleted"), 0), ghost_of(5));
    store.audit();
}

#[test]
fn a_mark_neither_hides_nor_removes_a_decision_record() {
    let (store, source) = (one_slot(1 << 20), one_slot(1 << 20));
    let decision = Key::new(crate::key::Database::of_decision(b"name"));
    store.write(&decision, value(3), 0);
    source.raise_mark(SLOT, version(5));
    assert_eq!(source.peek(&decision, 0), Lookup::Miss(Absence::Untraced));
    finish_handoff(&store, &source);
    assert_eq!(store.peek(&decision, 0), Lookup::Hit(value(3)));
    assert_eq!(source.merge(&decision, value(3), 0), STORED);
    store.audit();
}

#[test]
fn excess_ghosts_of_a_store_that_does_not_evict_wait_for_the_marks_of_their_slots() {
    let store = Store::new(Limits { ghosts: 1, ..AMPLE });
    for id in 0..20 {
        store.write(&padded(id), expiring(5, 10), 20);
    }
    assert_eq!((store.ghosts(), store.pressure()), (20, Pressure::Low));
    let blocked = padded(0).slot(SLOTS);
    for slot in store
        .slots_to_mark()
        .into_iter()
        .filter(|it| *it != blocked)
    {
        store.raise_mark(slot, version(5));
    }
    store.drop_covered_ghosts();
    let waiting = (0..20).filter(|id| padded(*id).slot(SLOTS) == blocked);
    assert_eq!(store.ghosts(), waiting.count());
    store.audit();
}
