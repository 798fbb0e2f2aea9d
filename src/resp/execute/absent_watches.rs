//! Watched keys that WATCH found without a value, perhaps only because the owners that answered had evicted it.
//!
//! A later read of the connection can find the value on another owner, and EXEC can then miss it again. WATCH and EXEC
//! would see the same state, although the client relies on another. Such a read therefore counts as a change.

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

type State = Mutex<Option<WatchedState>>;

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

    /// Drops the keys that are no longer watched, and returns the number of the others.
    pub(super) fn prune(&self) -> usize {
        let mut states = lock(&self.0);
        states.retain(|_, state| state.strong_count() > 0);
        states.len()
    }

    /// Whether [`Self::note_read`] would ignore all reads.
    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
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
        let _watched = missed(&watches, "kept".into());
        for number in 0..1000 {
            drop(missed(&watches, number.to_string()));
        }
        assert!(lock(&watches.0).len() < 16);
        assert_eq!(watches.prune(), 1);
    }
}
