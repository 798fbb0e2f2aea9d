use super::*;
use crate::{
    store::{Eviction, Form, Limits, Policy},
    version::Stamp,
};

fn staging(backlog_bytes_max: usize) -> Staging {
    let store = Store::new(Limits {
        capacity_entries: usize::MAX,
        memory_bytes: 1 << 20,
        eviction: Eviction::All,
        policy: Policy::Lru,
        tombstone_bytes: 1 << 20,
        tombstone_life_millis: 1000,
        ghosts: 100,
        promises: 100,
        slots: 1,
        key_hash: Default::default(),
    });
    let limits = StagingLimits {
        backlog_bytes_max,
        ..StagingLimits::default()
    };
    Staging::new(Arc::new(store), limits)
}

fn key() -> Key {
    Key::new(Bytes::from_static(b"key"))
}

/// Versions of a string, each one byte longer than the previous one.
fn history(count: u64) -> Vec<Record> {
    let mut value = Value::string(vec![b'a'; 100].into(), Form::Text);
    let next = |millis| {
        value = value.overwritten(value.size(), b"b", Form::Text, 0);
        Record {
            version: Version::new(Stamp::new(millis, 0), 1),
            expires_at: Some(1000 + millis),
            body: Body::Value(value.clone()),
        }
    };
    (1..=count).map(next).collect()
}

/// Receives the write of a version as a patch.
fn receive(staging: &Staging, history: &[Record], index: usize) -> Option<Record> {
    let (base, new) = (&history[index - 1], &history[index]);
    let patch = Patch::between((base.version, base.value()?), new.value()?).expect("a patch");
    staging.construct_patched(&key(), new, &patch)
}

#[test]
fn patches_may_arrive_in_any_order() {
    let (staging, history) = (staging(1 << 20), history(4));
    staging.store.write(&key(), &history[0], 0);
    assert_eq!(receive(&staging, &history, 2), None);
    assert_eq!(receive(&staging, &history, 1).as_ref(), Some(&history[1]));
    assert_eq!(receive(&staging, &history, 3).as_ref(), Some(&history[3]));
    assert_eq!(
        staging.store.newest_version(&key()),
        Some(history[0].version)
    );
}

#[test]
fn patches_that_arrive_during_a_fetch_apply_to_its_result() {
    let (staging, history) = (staging(1 << 20), history(5));
    (1..4).for_each(|index| assert_eq!(receive(&staging, &history, index), None));
    staging.end_fetch(&key(), Ok(history[1].clone()), None);
    assert_eq!(staging.store.newest_version(&key()), None);
    assert_eq!(receive(&staging, &history, 4).as_ref(), Some(&history[4]));
}

#[test]
fn the_backlog_drops_its_oldest_patches() {
    let (staging, history) = (staging(500), history(5));
    (1..5).for_each(|index| assert_eq!(receive(&staging, &history, index), None));
    let has_chain =
        |base: &Record| (staging.chain(&key(), history[4].version, &[base.version])).is_some();
    assert_eq!(
        Vec::from_iter(history.iter().map(has_chain)),
        [false, false, true, true, false]
    );
}

#[test]
fn new_offers_do_not_displace_a_value_that_is_being_fetched() {
    let (staging, history) = (staging(0), history(100));
    staging.offer(&key(), &history[0]);
    for record in &history {
        assert_eq!(
            staging.snapshot(&key(), history[0].version).as_ref(),
            Some(&history[0])
        );
        staging.offer(&key(), record);
    }
    assert_eq!(staging.held(&key()).len(), VERSIONS_MAX);
}

#[test]
fn short_fetches_displace_neither_a_long_one_nor_recent_offers() {
    let (staging, history) = (staging(0), history(100));
    let is_fetched = |record: &Record| staging.snapshot(&key(), record.version).is_some();
    history[..3].iter().for_each(|it| staging.offer(&key(), it));
    for recent in history.windows(3).skip(1) {
        staging.offer(&key(), &recent[2]);
        assert!(is_fetched(&history[0]) && is_fetched(&recent[0]));
    }
}

#[test]
fn memory_returns_to_zero() {
    let (staging, history) = (staging(1 << 20), history(2));
    staging.end_fetch(&key(), Ok(history[0].clone()), None);
    receive(&staging, &history, 1);
    let (staged, backlog) = staging.tick();
    assert!(staged > 0 && backlog > 0);
    assert_eq!(
        (0..BACKLOG_TICKS).map(|_| staging.tick()).last(),
        Some((0, 0))
    );
}
