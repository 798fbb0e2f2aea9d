//! Watched keys that WATCH found without a value. Their versions alone do not show whether they have changed.
//!
//! - WATCH and EXEC can both miss a value that the client has read in between, if only some owners have evicted it. A read of
//!   the connection that finds a value therefore counts as a change.
//! - A mark can replace the version of a value that was created and removed. A mark therefore counts as a change if it has
//!   reached the time at which the key was last *verified*: read, and found unchanged. `transactions::watch_checks`
//!   makes these reads.
//! - A flush gives all keys a new version, and hides whether they had a value. It therefore counts as a change, unless the
//!   connection sends it and can check its keys first.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use crate::{
    coordinator::CommandResult,
    key::Key,
    resp::commands::call::WatchedState,
    sync::{Mutex, lock},
};

/// No key is in this state, because each value has a version.
const CHANGED: WatchedState = WatchedState {
    newest: None,
    has_value: true,
    verified_millis: 0,
};

/// What a connection knows of a watched key.
#[derive(Default)]
pub(super) struct State {
    /// What WATCH has read. `None` if that read failed.
    pub(super) found: Mutex<Option<WatchedState>>,
}

impl State {
    /// Records the read of WATCH, which began at this hybrid time. A key that is already watched keeps its state.
    pub(super) fn begin(&self, read: &CommandResult, began_millis: u64) {
        lock(&self.found).get_or_insert(WatchedState {
            newest: read.version,
            has_value: read.found,
            verified_millis: began_millis,
        });
    }

    pub(super) fn needs_check(&self, now_millis: u64) -> bool {
        lock(&self.found).is_some_and(|it| it.needs_check(now_millis))
    }

    /// Judges a later read, which began at this hybrid time. Returns whether it verifies the key.
    ///
    /// A newer version is left for EXEC to judge, because it can stem from the connection's own flush or transaction.
    pub(super) fn verify(&self, read: &CommandResult, began_millis: u64) -> bool {
        let Some(found) = &mut *lock(&self.found) else {
            return false;
        };
        if found.is_reached_by(read.mark_millis) {
            *found = CHANGED;
        }
        let is_unchanged = !read.found && found.holds(read.version, false);
        if is_unchanged {
            found.verified_millis = found.verified_millis.max(began_millis);
        }
        is_unchanged
    }
}

/// The keys of one connection. Clones share them.
#[derive(Clone, Default)]
pub(super) struct AbsentWatches(Arc<Shared>);

#[derive(Default)]
struct Shared {
    states: Mutex<HashMap<Key, Weak<State>>>,
    /// How many background checks are left. `None` while no task runs them.
    checks_left: Mutex<Option<u32>>,
}

impl AbsentWatches {
    /// Sets the number of further background checks. Returns whether the caller has to start a task for them.
    pub(super) fn schedule_checks(&self, count: u32) -> bool {
        lock(&self.0.checks_left).replace(count).is_none()
    }

    /// Whether another background check is due. If not, the task has to end.
    pub(super) fn take_check(&self) -> bool {
        let mut left = lock(&self.0.checks_left);
        *left = left
            .and_then(|it| it.checked_sub(1))
            .filter(|_| !self.is_empty());
        left.is_some()
    }

    pub(super) fn add(&self, key: &Key, state: &Arc<State>) {
        let mut states = lock(&self.0.states);
        // The limit of watched keys bounds the map, because it first drops the keys that are no longer watched.
        if states.len() == states.capacity() {
            states.retain(|_, state| state.strong_count() > 0);
        }
        states.insert(key.clone(), Arc::downgrade(state));
    }

    /// Call this after each read of the connection.
    pub(super) fn note_read(&self, key: &Key, has_value: bool) {
        if !has_value {
            return;
        }
        let mut states = lock(&self.0.states);
        if !states.is_empty()
            && let Some(state) = states.remove(key).and_then(|it| it.upgrade())
        {
            *lock(&state.found) = Some(CHANGED);
        }
    }

    /// Whether [`Self::note_read`] would ignore all reads.
    pub(super) fn is_empty(&self) -> bool {
        let mut states = lock(&self.0.states);
        // A connection unwatches all its keys at once.
        if !states.is_empty() && states.values().all(|it| it.strong_count() == 0) {
            *states = HashMap::new();
        }
        states.is_empty()
    }

    /// The keys that are still watched. They are sorted, so that simulations are repeatable.
    pub(super) fn watched(&self) -> Vec<(Key, Arc<State>)> {
        let upgraded = |(key, state): (&Key, &Weak<State>)| Some((key.clone(), state.upgrade()?));
        let mut watched = Vec::from_iter(lock(&self.0.states).iter().filter_map(upgraded));
        watched.sort_unstable_by(|a, b| a.0.bytes().cmp(b.0.bytes()));
        watched
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::version::{DRIFT_MAX_MILLIS, Stamp, Version};

    const WATCHED_AT: u64 = 10_000;

    fn marked(mark_millis: u64) -> CommandResult {
        CommandResult {
            mark_millis,
            ..CommandResult::default()
        }
    }

    fn missed(watches: &AbsentWatches, name: String) -> (Key, Arc<State>) {
        let key = Key::new(Bytes::from(name));
        let state = Arc::new(State::default());
        state.begin(&CommandResult::default(), WATCHED_AT);
        watches.add(&key, &state);
        (key, state)
    }

    #[test]
    fn a_read_that_finds_the_value_fails_an_exec_that_misses_it_again() {
        let watches = AbsentWatches::default();
        let holds_after_read = [true, false].map(|has_value| {
            let (key, state) = missed(&watches, has_value.to_string());
            watches.note_read(&key, has_value);
            lock(&state.found).is_some_and(|it| it.holds(None, false))
        });
        assert_eq!(holds_after_read, [false, true]);
    }

    #[test]
    fn keys_that_are_no_longer_watched_do_not_pile_up() {
        let watches = AbsentWatches::default();
        let watched = missed(&watches, "kept".into());
        for number in 0..1000 {
            drop(missed(&watches, number.to_string()));
        }
        assert!(lock(&watches.0.states).len() < 16);
        assert_eq!(watches.watched().len(), 1);
        assert!(!watches.is_empty());
        drop(watched);
        assert!(watches.is_empty());
    }

    #[test]
    fn rising_marks_count_as_a_change_only_if_they_reach_the_last_check() {
        let (_, state) = missed(&AbsentWatches::default(), "key".into());
        assert!(!state.needs_check(WATCHED_AT + 1) && state.needs_check(WATCHED_AT + 500));
        for now in (WATCHED_AT..=20_000).step_by(500) {
            assert!(state.verify(&marked(now - 2000), now));
        }
        assert!(!state.verify(&marked(20_000 - DRIFT_MAX_MILLIS), 22_000));
        assert_eq!(*lock(&state.found), Some(CHANGED));
    }

    #[test]
    fn a_delayed_exec_is_in_doubt_only_after_a_recent_mark() {
        let (_, state) = missed(&AbsentWatches::default(), "key".into());
        let found = lock(&state.found).expect("a state");
        let cases = [
            (WATCHED_AT, 1),
            (0, 600),
            (WATCHED_AT - 2000, 600),
            (WATCHED_AT, 600),
        ];
        assert_eq!(
            cases.map(|(mark, delay)| found.is_in_doubt(mark, WATCHED_AT + delay)),
            [false, false, false, true]
        );
    }

    #[test]
    fn neither_a_tombstone_nor_a_second_watch_verifies_a_key() {
        let (_, state) = missed(&AbsentWatches::default(), "key".into());
        let version = Some(Version::new(Stamp::new(11_000, 0), 1));
        assert!(!state.verify(
            &CommandResult {
                version,
                ..marked(0)
            },
            13_000
        ));
        state.begin(&marked(11_000), 14_000);
        assert!(!state.verify(&marked(11_000), 15_000));
    }

    #[test]
    fn one_task_runs_the_checks_until_none_is_left_or_no_key_is_watched() {
        let watches = AbsentWatches::default();
        let watched = missed(&watches, "key".into());
        assert_eq!([9, 1].map(|it| watches.schedule_checks(it)), [true, false]);
        assert_eq!([watches.take_check(), watches.take_check()], [true, false]);
        assert!(watches.schedule_checks(9));
        drop(watched);
        assert!(!watches.take_check());
    }
}
