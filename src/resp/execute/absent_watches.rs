//! Watched keys that WATCH found without a value. Their versions alone do not show whether they have changed.
//!
//! - WATCH and EXEC can both miss a value that the client has read in between: only some owners have evicted it, or it was
//!   deleted and marks have replaced its tombstone. A read of the connection that finds a value therefore counts as a change.
//! - A flush gives all keys a new version, and hides whether they had a value. It therefore counts as a change, unless the
//!   connection sends it and can check its keys first.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use crate::{
    key::Key,
    resp::commands::call::WatchedState,
    sync::{Mutex, lock},
};

/// No key is in this state, because each value has a version.
const CHANGED: WatchedState = WatchedState {
    newest: None,
    has_value: true,
};

pub(super) type State = Mutex<Option<WatchedState>>;

/// The keys of one connection. Clones share them.
#[derive(Clone, Default)]
pub(super) struct AbsentWatches(Arc<Mutex<HashMap<Key, Weak<State>>>>);

impl AbsentWatches {
    pub(super) fn add(&self, key: &Key, state: &Arc<State>) {
        let mut states = lock(&self.0);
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
        let mut states = lock(&self.0);
        if !states.is_empty()
            && let Some(state) = states.remove(key).and_then(|it| it.upgrade())
        {
            *lock(&state) = Some(CHANGED);
        }
    }

    /// Whether [`Self::note_read`] would ignore all reads.
    pub(super) fn is_empty(&self) -> bool {
        let mut states = lock(&self.0);
        // A connection unwatches all its keys at once.
        if !states.is_empty() && states.values().all(|it| it.strong_count() == 0) {
            *states = HashMap::new();
        }
        states.is_empty()
    }

    /// The keys that are still watched. They are sorted, so that simulations are repeatable.
    pub(super) fn watched(&self) -> Vec<(Key, Arc<State>)> {
        let upgraded = |(key, state): (&Key, &Weak<State>)| Some((key.clone(), state.upgrade()?));
        let mut watched = Vec::from_iter(lock(&self.0).iter().filter_map(upgraded));
        watched.sort_unstable_by(|a, b| a.0.bytes().cmp(b.0.bytes()));
        watched
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn missed(watches: &AbsentWatches, name: String) -> (Key, Arc<State>) {
        let key = Key::new(Bytes::from(name));
        let state = Arc::new(Mutex::new(Some(WatchedState {
            newest: None,
            has_value: false,
        })));
        watches.add(&key, &state);
        (key, state)
    }

    #[test]
    fn a_read_that_finds_the_value_fails_an_exec_that_misses_it_again() {
        let watches = AbsentWatches::default();
        let holds_after_read = [true, false].map(|has_value| {
            let (key, state) = missed(&watches, has_value.to_string());
            watches.note_read(&key, has_value);
            lock(&state).is_some_and(|it| it.holds(None, false))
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
        assert!(lock(&watches.0).len() < 16);
        assert_eq!(watches.watched().len(), 1);
        assert!(!watches.is_empty());
        drop(watched);
        assert!(watches.is_empty());
    }
}
