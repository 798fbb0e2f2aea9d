//! The receipt lists of copied records.

use super::*;

/// A store that has accepted an update, with the update's record and list.
fn updated() -> (Store, Record, Arc<ReceiptList>) {
    let (store, ballot) = (Store::new(AMPLE), version(NOW).to_ballot());
    let mut list = ReceiptList::default().inherit(ballot, None);
    list.add(version(NOW - 1));
    let record = Record {
        version: ballot,
        ..value(NOW)
    };
    let list = Arc::new(list);
    store.receive(&key("queue"), &record, (Origin::Update, Some(&list)), NOW);
    (store, record, list)
}

#[test]
fn a_copied_update_has_its_receipts_before_the_copy_is_finished() {
    let ((source, record, list), key) = (updated(), key("queue"));
    let slots = (0..SLOTS).map(Slot).collect();
    let page = source.scan(&slots, 0, 1 << 20, &Inventory::default(), NOW);
    for copy in [Store::merge_from, Store::take_over_from] {
        let store = Store::new(AMPLE);
        copy(&store, &page.remnants, &key, &record, NOW);
        let promised = store.promise_to(None, &key, (version(NOW + 1).to_ballot(), true), NOW);
        assert_eq!(promised.unwrap().1.as_ref(), Some(&list));
    }
}

#[test]
fn a_hinted_update_leaves_its_slot_different_from_one_with_the_receipts() {
    let ((source, record, _), key, store) = (updated(), key("queue"), Store::new(AMPLE));
    store.merge(&key, record, NOW);
    let slot = store.probe(&key).position.slot();
    assert_eq!(store.slot_digest(slot), source.slot_digest(slot));
    assert_ne!(store.slot_summary(slot), source.slot_summary(slot));
}
