use std::collections::BTreeSet;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{
    store::{Body, Form, Value},
    version::Stamp,
};

const TARGET: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const LIMITS: HintLimits = HintLimits {
    target_bytes_max: 4096,
    total_bytes_max: 6144,
    window_millis: 100,
};

fn key(name: u8) -> Key {
    Key::new(Bytes::from(vec![name]))
}

fn record(version: u64, length: usize) -> Record {
    let bytes = Bytes::from(vec![0; length]);
    Record {
        version: Version::new(Stamp::from_raw(version), 0),
        expires_at: None,
        body: Body::Value(Value::of_flat(bytes, Form::Bytes)),
    }
}

fn version(version: u64) -> Version {
    Version::new(Stamp::from_raw(version), 0)
}

/// Keys and versions that a batch of fresh hints would deliver.
fn pending(store: &HintStore, target: NodeId, now_millis: u64) -> Vec<(u8, u64)> {
    pending_in(store, target, HintQueue::Fresh, now_millis)
}

fn pending_in(
    store: &HintStore,
    target: NodeId,
    which: HintQueue,
    now_millis: u64,
) -> Vec<(u8, u64)> {
    let batch = store.take_batch(target, which, usize::MAX, now_millis);
    batch
        .iter()
        .map(|(key, record)| (key.bytes()[0], record.version.stamp.raw()))
        .collect()
}

fn lost(dropped: &[DroppedHint]) -> Vec<(u64, u8)> {
    dropped
        .iter()
        .map(|lost| (lost.target.0, lost.key.bytes()[0]))
        .collect()
}

#[test]
fn a_batch_is_limited_but_not_empty_while_hints_are_pending() {
    let mut store = HintStore::new(LIMITS);
    for (name, length) in [(1, 900), (2, 99), (3, 99), (4, 99)] {
        store.add(TARGET, key(name), record(1, length), 0);
    }
    let sizes = [(0, 1), (1_000, 1), (1_001, 2), (1_200, 3), (1_201, 4)];
    for (bytes_max, count) in sizes {
        assert_eq!(
            store
                .take_batch(TARGET, HintQueue::Fresh, bytes_max, 0)
                .len(),
            count.min(4),
            "{bytes_max}"
        );
    }
    assert!(
        store
            .take_batch(OTHER, HintQueue::Fresh, 1_000, 0)
            .is_empty()
    );
}

#[test]
fn the_window_counts_from_the_first_undelivered_write_of_a_key() {
    let mut store = HintStore::new(LIMITS);
    store.add(TARGET, key(1), record(1, 10), 0);
    store.add(TARGET, key(2), record(1, 10), 50);
    store.add(TARGET, key(1), record(2, 10), 90);
    assert_eq!(pending(&store, TARGET, 100), [(1, 2), (2, 1)]);
    // A hint that is older than the window is not delivered, even before `expire` drops it.
    assert_eq!(pending(&store, TARGET, 101), [(2, 1)]);
    assert_eq!(lost(&store.expire(101)), [(1, 1)]);
    assert_eq!(store.stats(101)[0].oldest_age_millis, 51);
}

#[test]
fn a_wall_clock_that_is_set_back_does_not_prolong_the_window() {
    let mut store = HintStore::new(LIMITS);
    store.add(TARGET, key(1), record(1, 10), 1_000_000);
    store.add(OTHER, key(2), record(1, 10), 500);
    assert_eq!(store.expire(600), []);
    assert_eq!(lost(&store.expire(601)), [(1, 1), (2, 2)]);
}

#[test]
fn a_limit_may_be_reached_exactly() {
    let mut store = HintStore::new(LIMITS);
    let half = LIMITS.target_bytes_max / 2 - HINT_OVERHEAD_BYTES - 1;
    for name in [1, 2] {
        assert_eq!(store.add(TARGET, key(name), record(1, half), 0).dropped, []);
    }
    assert_eq!(store.bytes, LIMITS.target_bytes_max);
    assert_eq!(
        lost(&store.add(TARGET, key(3), record(1, 0), 0).dropped),
        [(1, 1)]
    );
}

#[test]
fn hints_of_a_departed_target_are_moved_with_their_age() {
    let mut store = HintStore::new(LIMITS);
    store.add(OTHER, key(1), record(1, 10), 0);
    store.add(OTHER, key(2), record(2, 10), 60);
    for hint in store.drain_target(OTHER, usize::MAX) {
        assert_eq!(
            store.add_since(NodeId(3), hint, 90).status,
            AddStatus::Added
        );
    }
    assert_eq!(store.stats(90)[0].oldest_age_millis, 90);
    assert_eq!(lost(&store.expire(101)), [(3, 1)]);
}

#[test]
fn hints_that_are_refused_again_move_to_the_end_of_the_queue() {
    let mut store = HintStore::new(LIMITS);
    let keys = [1, 2, 3, 4].map(key);
    for key in &keys {
        store.add(TARGET, key.clone(), record(1, 10), 0);
    }
    store.refused(TARGET, &keys);
    let first_two = |store: &HintStore| -> Vec<Key> {
        let batch = store
            .take_batch(TARGET, HintQueue::Refused, 22, 0)
            .into_iter();
        batch.map(|(key, _)| key).collect()
    };
    for expected in [[1, 2], [3, 4], [1, 2]] {
        let batch = first_two(&store);
        assert_eq!(batch, expected.map(key));
        store.refused(TARGET, &batch);
    }
    // A hint that is refused for the first time does not change where the next batch starts.
    store.add(TARGET, key(5), record(1, 10), 0);
    store.refused(TARGET, &[key(5)]);
    assert_eq!(first_two(&store), [3, 4].map(key));
}

#[test]
fn refused_hints_age_and_are_dropped_like_others() {
    let mut store = HintStore::new(LIMITS);
    for name in 0..4 {
        store.add(TARGET, key(name), record(1, 700), u64::from(name));
    }
    store.refused(TARGET, &[key(0), key(1)]);
    let outcome = store.add(TARGET, key(4), record(1, 700), 4);
    assert_eq!(lost(&outcome.dropped), [(1, 0)]);
    assert_eq!(
        pending_in(&store, TARGET, HintQueue::Refused, 101),
        [(1, 1)]
    );
    assert_eq!(pending_in(&store, TARGET, HintQueue::Refused, 102), []);
    assert_eq!(lost(&store.expire(102)), [(1, 1)]);
    // After the clock is set back to 0, all hints have the timestamp 0 and expire one window later.
    store.refused(TARGET, &[key(2)]);
    store.add(TARGET, key(6), record(1, 10), 0);
    assert_eq!(lost(&store.expire(101)), [(1, 2), (1, 3), (1, 4), (1, 6)]);
}

#[test]
fn a_moved_hint_passes_its_age_to_a_pending_one() {
    let mut store = HintStore::new(LIMITS);
    store.add(TARGET, key(1), record(1, 10), 50);
    let moved = MovedHint {
        key: key(1),
        record: record(2, 10),
        since_millis: 0,
    };
    assert_eq!(store.add_since(TARGET, moved, 60).status, AddStatus::Added);
    assert_eq!(lost(&store.expire(101)), [(1, 1)]);
}

#[test]
fn tombstones_are_kept_like_values() {
    let mut store = HintStore::new(LIMITS);
    store.add(TARGET, key(1), record(1, 100), 0);
    let tombstone = Record {
        body: Body::Tombstone,
        ..record(2, 0)
    };
    store.add(TARGET, key(1), tombstone.clone(), 0);
    assert_eq!(
        store.take_batch(TARGET, HintQueue::Fresh, 0, 0),
        [(key(1), tombstone)]
    );
    assert_eq!(store.bytes, HINT_OVERHEAD_BYTES + 1);
}

/// A simple model of the same rules, with one list and linear searches.
#[derive(Default)]
struct Model {
    hints: Vec<ModelHint>,
    changes: u64,
}

#[derive(Clone)]
struct ModelHint {
    target: u64,
    key: u8,
    record: Record,
    since: (u64, u64),
    changed: (u64, u64),
    is_refused: bool,
}

impl Model {
    fn bytes(&self, is_included: impl Fn(u64) -> bool) -> usize {
        let is_included = self.hints.iter().filter(|hint| is_included(hint.target));
        is_included
            .map(|hint| cost(&key(hint.key), &hint.record))
            .sum()
    }

    fn take_oldest(&mut self, is_included: impl Fn(u64) -> bool) -> ModelHint {
        let oldest = (0..self.hints.len())
            .filter(|&index| is_included(self.hints[index].target))
            .min_by_key(|&index| self.hints[index].since);
        self.hints.remove(oldest.expect("a hint is pending"))
    }

    /// Returns what happened to the hint, and the targets and keys of dropped hints.
    fn add(
        &mut self,
        target: u64,
        name: u8,
        record: Record,
        now: u64,
    ) -> (AddStatus, Vec<(u64, u8)>) {
        let hints = &mut self.hints;
        let at = hints
            .iter()
            .position(|hint| (hint.target, hint.key) == (target, name));
        if at.is_some_and(|at| hints[at].record.version >= record.version) {
            return (AddStatus::Superseded, Vec::new());
        }
        if cost(&key(name), &record) > LIMITS.target_bytes_max {
            return (AddStatus::Overflowed, vec![(target, name)]);
        }
        self.changes += 1;
        let changed = (now, self.changes);
        match at {
            Some(at) => {
                hints[at].record = record;
                hints[at].changed = changed;
            }
            None => hints.push(ModelHint {
                target,
                key: name,
                record,
                since: changed,
                changed,
                is_refused: false,
            }),
        }
        let mut dropped = Vec::new();
        while self.bytes(|other| other == target) > LIMITS.target_bytes_max {
            dropped.push(self.take_oldest(|other| other == target));
        }
        while self.bytes(|_| true) > LIMITS.total_bytes_max {
            dropped.push(self.take_oldest(|_| true));
        }
        let dropped: Vec<_> = dropped.iter().map(|hint| (hint.target, hint.key)).collect();
        let status = if dropped.contains(&(target, name)) {
            AddStatus::Overflowed
        } else {
            AddStatus::Added
        };
        (status, dropped)
    }

    fn confirm(&mut self, target: u64, name: u8, confirmed: u64) {
        for hint in &mut self.hints {
            if (hint.target, hint.key) == (target, name) && hint.record.version > version(confirmed)
            {
                hint.since = hint.changed;
                hint.is_refused = false;
            }
        }
        self.hints.retain(|hint| {
            (hint.target, hint.key) != (target, name) || hint.record.version > version(confirmed)
        });
    }

    /// Returns the targets and keys of expired hints.
    fn expire(&mut self, now: u64) -> BTreeSet<(u64, u8)> {
        let is_expired = |hint: &mut ModelHint| now > hint.since.0 + LIMITS.window_millis;
        let expired = self.hints.extract_if(.., is_expired);
        expired.map(|hint| (hint.target, hint.key)).collect()
    }

    fn refuse(&mut self, target: u64, name: u8) {
        let hints = self.hints.iter_mut();
        hints
            .filter(|hint| (hint.target, hint.key) == (target, name))
            .for_each(|hint| hint.is_refused = true);
    }

    fn pending(&self, target: u64) -> Vec<(u8, u64)> {
        self.pending_if(|hint| hint.target == target)
    }

    fn pending_if(&self, is_included: impl Fn(&ModelHint) -> bool) -> Vec<(u8, u64)> {
        let mut hints: Vec<_> = self.hints.iter().filter(|hint| is_included(hint)).collect();
        hints.sort_by_key(|hint| hint.since);
        hints
            .iter()
            .map(|hint| (hint.key, hint.record.version.stamp.raw()))
            .collect()
    }
}

#[derive(Clone, Debug)]
enum Step {
    Add {
        target: u64,
        name: u8,
        version: u64,
        length: usize,
    },
    Confirm {
        target: u64,
        name: u8,
        version: u64,
    },
    Refuse {
        target: u64,
        name: u8,
    },
    Expire,
    Forget {
        name: u8,
    },
    Moved {
        target: u64,
        count_max: usize,
    },
    Wait {
        millis: u64,
    },
}

fn any_step() -> impl Strategy<Value = Step> {
    let target = 1..4_u64;
    let name = 0..12_u8;
    let length = prop_oneof![8 => 0..1_500_usize, 1 => 1_500..5_000_usize];
    let add = (target.clone(), name.clone(), 0..50_u64, length).prop_map(
        |(target, name, version, length)| Step::Add {
            target,
            name,
            version,
            length,
        },
    );
    let refuse =
        (target.clone(), name.clone()).prop_map(|(target, name)| Step::Refuse { target, name });
    let confirm =
        (target.clone(), name, 0..50_u64).prop_map(|(target, name, version)| Step::Confirm {
            target,
            name,
            version,
        });
    prop_oneof![
        20 => add,
        5 => confirm,
        5 => refuse,
        2 => Just(Step::Expire),
        1 => (0..12_u8).prop_map(|name| Step::Forget { name }),
        1 => (target, 0..8_usize).prop_map(|(target, count_max)| Step::Moved { target, count_max }),
        4 => (0..60_u64).prop_map(|millis| Step::Wait { millis }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Applies each step to the store and to the model.
    #[test]
    fn the_store_behaves_like_a_simple_model(steps in prop::collection::vec(any_step(), 1..150)) {
        let mut store = HintStore::new(LIMITS);
        let mut model = Model::default();
        let mut now = 0;
        for step in steps {
            match step {
                Step::Add { target, name, version, length } => {
                    let record = record(version, length);
                    let outcome = store.add(NodeId(target), key(name), record.clone(), now);
                    let expected = model.add(target, name, record, now);
                    prop_assert_eq!((outcome.status, lost(&outcome.dropped)), expected);
                }
                Step::Confirm { target, name, version: confirmed } => {
                    store.delivered(NodeId(target), &[(key(name), version(confirmed))]);
                    model.confirm(target, name, confirmed);
                }
                Step::Refuse { target, name } => {
                    store.refused(NodeId(target), &[key(name)]);
                    model.refuse(target, name);
                }
                Step::Expire => {
                    let expired = lost(&store.expire(now)).into_iter().collect();
                    prop_assert_eq!(model.expire(now), expired);
                }
                Step::Forget { name } => {
                    let count = store.forget(|it| *it == key(name));
                    let forgotten = model.hints.extract_if(.., |hint| hint.key == name);
                    prop_assert_eq!(count, forgotten.count());
                }
                Step::Moved { target, count_max } => {
                    let moved = store.drain_target(NodeId(target), count_max);
                    prop_assert_eq!(moved.len(), count_max.min(model.pending(target).len()));
                    for hint in moved {
                        let ModelHint { key: name, record, since, .. } = model.take_oldest(|it| it == target);
                        let expected = MovedHint { key: key(name), record, since_millis: since.0 };
                        prop_assert_eq!(hint, expected);
                    }
                }
                Step::Wait { millis } => now += millis,
            }
            // At time 0, no hint is older than the window, so a batch includes all.
            for target in 1..4 {
                let fresh = model.pending_if(|hint| hint.target == target && !hint.is_refused);
                prop_assert_eq!(pending(&store, NodeId(target), 0), fresh);
                // The order of refused hints depends on earlier refusals, which the model does not track.
                let mut refused = pending_in(&store, NodeId(target), HintQueue::Refused, 0);
                refused.sort_unstable();
                let mut expected = model.pending_if(|hint| hint.target == target && hint.is_refused);
                expected.sort_unstable();
                prop_assert_eq!(refused, expected);
            }
            prop_assert_eq!(store.bytes, model.bytes(|_| true));
            prop_assert!(store.bytes <= LIMITS.total_bytes_max);
            for target in store.stats(now) {
                prop_assert_eq!(target.pending, model.pending(target.target.0).len());
                prop_assert_eq!(target.bytes, model.bytes(|other| other == target.target.0));
                prop_assert!(target.bytes <= LIMITS.target_bytes_max);
            }
        }
    }
}

#[test]
fn an_operator_drops_the_hints_of_one_target_only() {
    let mut store = HintStore::new(LIMITS);
    for name in [1, 2, 3] {
        store.add(TARGET, key(name), record(1, 10), 0);
    }
    store.refused(TARGET, &[key(2)]);
    store.add(OTHER, key(9), record(1, 10), 0);
    assert_eq!(store.stats(0)[0].refused, 1);
    assert_eq!(lost(&store.discard(TARGET)), [(1, 1), (1, 2), (1, 3)]);
    assert_eq!(store.discard(TARGET), []);
    assert_eq!(pending(&store, OTHER, 0), [(9, 1)]);
}

#[test]
fn expired_values_are_pending_as_ghosts_until_the_window_ends() {
    let window_millis = 10_000;
    let mut store = HintStore::new(HintLimits {
        window_millis,
        ..LIMITS
    });
    let (stamped, expires_at) = (1_000, 2_000);
    let expiring = Record {
        version: Version::new(Stamp::new(stamped, 3), 7),
        expires_at: Some(expires_at),
        ..record(0, 100)
    };
    store.add(TARGET, key(1), expiring.clone(), stamped);
    let only = |now_millis| {
        let batch = store.take_batch(TARGET, HintQueue::Fresh, usize::MAX, now_millis);
        assert_eq!(batch.len(), 1);
        batch[0].1.clone()
    };
    let last = expires_at + DRIFT_MAX_MILLIS;
    assert_eq!(only(last - 1), expiring, "some clock may be behind");
    for now_millis in [last, stamped + window_millis] {
        let ghost = only(now_millis);
        assert_eq!(ghost.version, expiring.version);
        assert_eq!(ghost.payload_bytes(), 0);
        assert!(matches!(ghost.body, Body::Value(_)));
        assert!(ghost.is_expired(ghost.version.stamp.millis()), "{ghost:?}");
    }
    assert_eq!(store.expire(stamped + window_millis), []);
    assert_eq!(lost(&store.expire(stamped + window_millis + 1)), [(1, 1)]);
}

#[test]
fn ghosts_count_without_their_value_in_a_batch() {
    let mut store = HintStore::new(HintLimits {
        window_millis: 1 << 40,
        ..LIMITS
    });
    for name in 0..8 {
        let expiring = Record {
            expires_at: Some(1),
            ..record(1, 100)
        };
        store.add(TARGET, key(name), expiring, 0);
    }
    let count = |now_millis| {
        store
            .take_batch(TARGET, HintQueue::Fresh, 101, now_millis)
            .len()
    };
    assert_eq!((count(0), count(1 + DRIFT_MAX_MILLIS)), (1, 8));
}
