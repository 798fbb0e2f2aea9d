//! What a witness answers about a plain write.

use super::*;
use crate::receipts::Note;

#[test]
fn a_list_that_derives_from_an_unknown_one_can_hide_earlier_plain_writes() {
    let (store, key) = (Store::new(AMPLE), key("counter"));
    let (forgotten, ballot) = (version(NOW - 2).to_ballot(), version(NOW).to_ballot());
    let list = Arc::new(ReceiptList::unknown_up_to(forgotten).inherit(ballot, Some(forgotten)));
    let record = Record {
        version: ballot,
        ..value(NOW)
    };
    store.receive(&key, &record, (Origin::Update, Some(&list)), NOW);

    let note_of = |millis| store.note_of(&key, version(millis), ballot);
    assert_eq!(note_of(NOW - 3), Note::Forgotten);
    assert_eq!(note_of(NOW - 1), Note::Absent);
}
