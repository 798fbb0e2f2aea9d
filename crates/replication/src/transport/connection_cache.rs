//! Reuses connections for unary calls between nodes. Calls come in bursts, for example when a node joins, and a TLS
//! handshake costs more than most calls.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use crate::{
    clock::Monotonic,
    sync::{Mutex, lock},
};

/// Recently opened connections by address. Clones share them.
#[derive(Clone)]
pub(super) struct ConnectionCache<C> {
    opened: Arc<Mutex<HashMap<SocketAddr, (C, Monotonic)>>>,
    /// Maximum age of a connection that is reused.
    used_for: Duration,
}

impl<C: Clone> ConnectionCache<C> {
    pub(super) fn new(used_for: Duration) -> Self {
        Self {
            opened: Arc::default(),
            used_for,
        }
    }

    pub(super) fn get(&self, address: SocketAddr, now: Monotonic) -> Option<C> {
        let opened = lock(&self.opened);
        let (connection, at) = opened.get(&address)?;
        self.is_recent(*at, now).then(|| connection.clone())
    }

    pub(super) fn insert(&self, address: SocketAddr, connection: C, now: Monotonic) {
        let mut opened = lock(&self.opened);
        opened.retain(|_, (_, at)| self.is_recent(*at, now));
        opened.insert(address, (connection, now));
    }

    fn is_recent(&self, opened: Monotonic, now: Monotonic) -> bool {
        now.saturating_sub(opened) < self.used_for
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_reused_until_it_expires() {
        let cache = ConnectionCache::new(Duration::from_secs(1));
        let [first, second] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        cache.insert(first, 'a', Duration::from_millis(100));
        assert_eq!(cache.get(first, Duration::from_millis(1099)), Some('a'));
        assert_eq!(cache.get(second, Duration::from_millis(1099)), None);
        assert_eq!(cache.get(first, Duration::from_millis(1100)), None);
        cache.insert(second, 'b', Duration::from_millis(1100));
        assert_eq!(lock(&cache.opened).len(), 1);
    }
}
