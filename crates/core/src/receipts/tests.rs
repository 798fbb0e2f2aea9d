use super::*;
use crate::version::Stamp;

const fn at(millis: u64, writer: u64) -> Version {
    Version::new(Stamp::new(millis, 0), writer)
}

const fn ballot(millis: u64) -> Version {
    at(millis, 9).to_ballot()
}

/// A list that has applied the request `at(10, 1)` to the plain write `at(5, 2)`.
fn first() -> ReceiptList {
    let mut list = ReceiptList::default().inherit(ballot(11), Some(at(5, 2)));
    list.add(at(10, 1));
    list
}

#[test]
fn a_receipt_outlasts_a_plain_write() {
    let list = first().inherit(ballot(30), Some(at(20, 2)));
    assert!(
        matches!(list.state_of(at(10, 1)), RequestState::Applied(it) if it.ballot == ballot(11))
    );
    assert_eq!(list.state_of(at(10, 2)), RequestState::New);
    assert_eq!(Vec::from_iter(list.plain_writes()), [at(5, 2), at(20, 2)]);
}

#[test]
fn a_later_request_of_the_origin_outdates_an_earlier_one() {
    assert_eq!(first().state_of(at(9, 1)), RequestState::Outdated);
    assert_eq!(first().state_of(at(12, 1)), RequestState::New);
}

#[test]
fn a_request_stays_outdated_after_its_receipt_is_dropped() {
    let mut list = first().inherit(ballot(11 + RETENTION_MILLIS), Some(ballot(11)));
    list.prune(ReceiptRetention::default().kept_since(11 + RETENTION_MILLIS));
    assert_eq!(list.receipts, []);
    assert_eq!(list.state_of(at(10, 1)), RequestState::Outdated);
}

#[test]
fn an_update_without_its_list_makes_earlier_outcomes_unknown() {
    let list = first().inherit(ballot(30), Some(ballot(20)));
    assert_eq!(list.state_of(at(10, 1)), RequestState::Outdated);
    assert_eq!(list.state_of_plain(at(15, 2)), PlainState::Forgotten);
    assert!(first().rank() > ReceiptList::unknown_up_to(ballot(11)).rank());
}

#[test]
fn a_newer_update_does_not_count_as_overwriting_a_plain_write() {
    let list = first().inherit(ballot(30), Some(ballot(11)));
    assert_eq!(list.state_of_plain(at(5, 2)), PlainState::Reached);
    assert_eq!(list.state_of_plain(at(7, 2)), PlainState::Unseen);
}
