//! Reuses connections for unary calls between nodes. Calls come in bursts, for example when a node joins, and a TLS
//! handshake costs more than most calls.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use crate::{
    clock::Monotonic,
    sync::{Mutex, lock},
};

/// Maximum age of a connection that is reused. It is short, because a call on a reused connection skips the attempt to
/// connect, which would reveal that the peer has become unreachable.
const USED_FOR: Duration = Duration::from_secs(1);

/// Recently opened connections by address. Clones share them.
pub(super) struct ConnectionCache<C>(Arc<Mutex<HashMap<SocketAddr, (C, Monotonic)>>>);

impl<C> Default for ConnectionCache<C> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<C> Clone for ConnectionCache<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: Clone> ConnectionCache<C> {
    pub(super) fn get(&self, address: SocketAddr, now: Monotonic) -> Option<C> {
        let opened = lock(&self.0);
        let (connection, at) = opened.get(&address)?;
        is_recent(*at, now).then(|| connection.clone())
    }

    pub(super) fn insert(&self, address: SocketAddr, connection: C, now: Monotonic) {
        let mut opened = lock(&self.0);
        opened.retain(|_, (_, at)| is_recent(*at, now));
        opened.insert(address, (connection, now));
    }
}

fn is_recent(opened: Monotonic, now: Monotonic) -> bool {
    now.saturating_sub(opened) < USED_FOR
}

#[cfg(all(test, not(feature = "race")))]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_reused_until_it_expires() {
        let cache = ConnectionCache::default();
        let [first, second] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        cache.insert(first, 'a', Duration::from_millis(100));
        assert_eq!(cache.get(first, Duration::from_millis(1099)), Some('a'));
        assert_eq!(cache.get(second, Duration::from_millis(1099)), None);
        assert_eq!(cache.get(first, Duration::from_millis(1100)), None);
        cache.insert(second, 'b', Duration::from_millis(1100));
        assert_eq!(lock(&cache.0).len(), 1);
    }
}
