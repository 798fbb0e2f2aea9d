use std::sync::Mutex;

use super::*;
use crate::version::Stamp;

const KEY: Bytes = Bytes::from_static(b"key");

/// A listener that keeps what it is told.
#[derive(Default)]
pub(in crate::notifications) struct Log(Mutex<Vec<Change>>);

impl Listener for Log {
    fn changed(&self, change: &Change) {
        self.0.lock().unwrap().push(change.clone());
    }
}

impl Log {
    pub(in crate::notifications) fn take(&self) -> Vec<Change> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

pub(in crate::notifications) const fn written(number: u64) -> Revision {
    Revision::written(Version::new(Stamp::from_raw(number), 1))
}

/// Begins a watch at `asked` of three owners, with a write quorum of two.
fn watch(keys: &mut WatchedKeys, key: Bytes, asked: u64, log: &Arc<Log>) -> u64 {
    let registration = Registration {
        slot: Slot(0),
        configuration: SlotConfiguration {
            root: 1,
            number: 1,
            owners: 1,
        },
        asked: (0..asked).map(NodeId).collect(),
        owners: 3,
        write_quorum: 2,
    };
    let number = keys.begin(key.clone(), registration);
    keys.listen(&key, 1, &(Arc::clone(log) as _));
    number
}

/// A watch whose owners have answered with these versions.
fn answered(asked: u64, versions: &[u64]) -> (WatchedKeys, Arc<Log>) {
    let (mut keys, log) = (WatchedKeys::new(2), Arc::default());
    let number = watch(&mut keys, KEY, asked, &log);
    for version in versions {
        keys.confirm(&KEY, number, Some(written(*version)));
    }
    (keys, log)
}

#[test]
fn only_the_first_report_above_the_baseline_is_a_change() {
    let (mut keys, log) = answered(3, &[5, 5]);
    for version in [4, 5, 6, 6, 7] {
        keys.report(&KEY, written(version));
    }
    assert_eq!(log.take(), [Change::of(KEY, written(6))]);
    assert_eq!((keys.len(), keys.ended.len()), (0, 1));
}

#[test]
fn an_expiry_of_the_baseline_is_a_change() {
    let (mut keys, log) = answered(3, &[5, 5]);
    keys.report(&KEY, Revision::ended(written(5).version));
    assert_eq!(log.take(), [Change::Key(KEY, None)]);
}

#[test]
fn the_expiry_of_a_value_that_two_owners_have_evicted_is_a_change() {
    let (mut keys, log) = answered(3, &[]);
    let ended = Revision::ended(written(5).version);
    (0..2).for_each(|_| keys.confirm(&KEY, 1, Some(ended)));
    keys.report(&KEY, ended);
    assert_eq!(log.take(), [Change::Key(KEY, None)]);
}

#[test]
fn a_write_that_only_one_owner_had_at_the_registration_is_a_change_when_it_spreads() {
    let (mut keys, log) = answered(3, &[6, 5]);
    assert!(
        keys.listen(&KEY, 1, &(Arc::clone(&log) as _)).is_some(),
        "unconfirmed"
    );
    keys.confirm(&KEY, 1, Some(written(5)));
    assert_eq!(log.take(), []);
    keys.report(&KEY, written(6));
    assert_eq!(log.take(), [Change::of(KEY, written(6))]);
}

#[test]
fn a_watch_is_lost_if_the_reachable_owners_disagree() {
    let (keys, log) = answered(2, &[6, 5]);
    assert_eq!(log.take(), [Change::Key(KEY, None)]);
    assert!(keys.ended[0].is_lost);
}

#[test]
fn a_report_that_overtakes_the_answers_is_a_change() {
    let (mut keys, log) = answered(3, &[5]);
    keys.report(&KEY, written(6));
    keys.confirm(&KEY, 1, Some(written(5)));
    assert_eq!(log.take(), [Change::of(KEY, written(6))]);
}

#[test]
fn answers_to_an_earlier_watch_do_not_count() {
    let (mut keys, log) = answered(3, &[]);
    keys.lose(&KEY);
    watch(&mut keys, KEY, 3, &log);
    (0..3).for_each(|_| keys.confirm(&KEY, 1, None));
    assert!(keys.listen(&KEY, 1, &(log as _)).is_some(), "unconfirmed");
}

#[test]
fn a_flush_concerns_older_watches_of_its_database() {
    let (mut keys, log) = answered(3, &[5, 5]);
    keys.flush(Database::DEFAULT, written(5).version);
    keys.flush(Database::new(1).unwrap(), written(9).version);
    assert_eq!(log.take(), []);
    keys.flush(Database::DEFAULT, written(9).version);
    assert_eq!(log.take(), [Change::All]);
}

#[test]
fn the_oldest_watch_is_lost_at_the_limit() {
    let (mut keys, log) = answered(3, &[5, 5]);
    for key in ["second", "third"] {
        watch(&mut keys, key.into(), 3, &log);
    }
    assert_eq!(log.take(), [Change::Key(KEY, None)]);
    keys.remove_listener(1);
    assert_eq!((keys.len(), keys.ended.len()), (0, 3));
    assert_eq!(log.take(), []);
}
