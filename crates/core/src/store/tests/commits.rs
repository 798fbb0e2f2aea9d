//! Commits of several keys.

use std::sync::mpsc;

use super::*;

/// Overwrites keys with values of this size.
fn overwrite(store: &Store, keys: &[Key], millis: u64, bytes: usize) {
    let content = (sized(millis, bytes).value().unwrap().clone(), None);
    let local = keys.iter().map(|key| LocalKey {
        key,
        newest: None,
        change: Some(Some(&content)),
        keeps_expiry: false,
    });
    let committed = store.commit(&Vec::from_iter(local), version(millis), None);
    assert_eq!(committed, Ok(()));
}

#[test]
fn a_commit_finds_records_that_its_earlier_changes_have_moved() {
    let store = Store::new(AMPLE);
    // This order leaves live records in each page that a compaction picks.
    let keys = Vec::from_iter((0..500).map(|number| numbered(number * 7 % 500)));
    for number in 0..keys.len() {
        store.write(&numbered(number), sized(NOW, 1000), NOW);
    }
    overwrite(&store, &keys, NOW + 1, 900);
    store.audit();
    for key in &keys {
        assert_eq!(store.read(key, NOW + 1), Lookup::Hit(sized(NOW + 1, 900)));
    }
}

struct Ends(mpsc::Sender<(Vec<u8>, End)>);

impl ChangeSink for Ends {
    fn changed(&self, _: &[u8], _: Revision) {}

    fn ended(&self, key: &[u8], _: Version, end: End) {
        self.0.send((key.to_vec(), end)).unwrap();
    }

    fn flushed(&self, _: Database, _: Version) {}
}

#[test]
fn a_commit_reports_the_expiry_of_each_expired_value_that_it_replaces() {
    let (store, (sender, ends)) = (Store::new(AMPLE), mpsc::channel());
    store.observer().connect(Box::new(Ends(sender)));
    store.observer().set_reports_ends(true);
    let keys = ["a", "b", "live"].map(key);
    for (key, expires_at) in keys.iter().zip([NOW + 1, NOW + 2, NOW + 9]) {
        store.write(key, expiring(NOW, expires_at), NOW);
    }
    overwrite(&store, &keys, NOW + 5, 5);
    let expired =
        [(b"a", NOW + 1), (b"b", NOW + 2)].map(|(key, at)| (key.to_vec(), End::Expired(at)));
    assert_eq!(Vec::from_iter(ends.try_iter()), expired);
}
