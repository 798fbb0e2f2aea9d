//! Learns which keys change, from the invalidations of `CLIENT TRACKING ON BCAST`. An invalidation names no database.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashSet},
    convert::Infallible,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;

use crate::{
    clock::{Clock as _, Monotonic, SystemClock},
    transfer::{
        link::{Access, Link, Refusal, Reply, command},
        source::Shard,
    },
};

/// The pause between two readings of the invalidations.
pub(super) const INTERVAL: Duration = Duration::from_millis(50);
/// If the changed keys need more memory, they are forgotten, and all keys are copied again.
const KEYS_BYTES_MAX: usize = 64 << 20;
const KEY_OVERHEAD_BYTES: usize = 64;

#[derive(Default)]
pub(super) struct Changes {
    /// The servers to listen to.
    pub(super) shards: Vec<Shard>,
    keys: HashSet<Bytes>,
    bytes: usize,
    /// All changes before this time are in `keys`, or have caused a `gap`.
    pub(super) heard_until: Option<Monotonic>,
    /// Why `keys` may lack changes.
    pub(super) gap: Option<&'static str>,
    /// The latest error of a connection since `heard_until`.
    pub(super) error: String,
    /// Set if the source refuses tracking.
    pub(super) refusal: Option<String>,
}

impl Changes {
    pub(super) fn add(&mut self, key: &[u8]) {
        if self.bytes > KEYS_BYTES_MAX {
            self.take();
            self.gap = Some("the source changes faster than the cluster takes the changes");
        }
        if !self.contains(key) {
            self.keys.insert(Bytes::copy_from_slice(key));
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    pub(super) fn take(&mut self) -> HashSet<Bytes> {
        self.bytes = 0;
        std::mem::take(&mut self.keys)
    }
}

/// Keeps `changes` up to date. Connects again after each failure.
pub(super) async fn listen(
    changes: &RefCell<Changes>,
    access: Access,
    clock: &SystemClock,
) -> Infallible {
    let (mut links, mut previous) = (BTreeMap::new(), None);
    while changes.borrow().refusal.is_none() {
        let (shards, began) = (changes.borrow().shards.clone(), clock.monotonic());
        let polls = shards
            .iter()
            .map(|shard| poll(changes, &access, shard, links.remove(shard)));
        let polled = join_all(polls).await;
        links = shards
            .iter()
            .cloned()
            .zip(polled)
            .filter_map(|(shard, link)| Some((shard, link?)))
            .collect();
        // A server sends invalidations at the end of its event loop, so they can follow one PONG, but not the next.
        let is_complete = links.len() == shards.len();
        if let Some(until) =
            std::mem::replace(&mut previous, is_complete.then_some(began)).filter(|_| is_complete)
        {
            let changes = &mut *changes.borrow_mut();
            changes.heard_until = Some(until);
            changes.error.clear();
        }
        clock.sleep(INTERVAL).await;
    }
    drop(links);
    std::future::pending().await
}

/// Reads the invalidations that a server has sent. Returns the connection unless it has failed.
async fn poll(
    changes: &RefCell<Changes>,
    access: &Access,
    shard: &Shard,
    link: Option<Link>,
) -> Option<Link> {
    let polled = async {
        let mut link = match link {
            Some(link) => link,
            None => track(changes, access, &shard.address).await?,
        };
        link.send(&command(&["PING"])).await?;
        while let Reply::Array(push) = link.receive().await? {
            let changes = &mut *changes.borrow_mut();
            match &push[..] {
                [_, Reply::Array(keys)] => keys
                    .iter()
                    .filter_map(Reply::text)
                    .for_each(|it| changes.add(it)),
                _ => changes.gap = Some("a database of the source was flushed"),
            }
        }
        Ok::<_, String>(link)
    };
    polled
        .await
        .map_err(|error| changes.borrow_mut().error = format!("{}: {error}", shard.address))
        .ok()
}

async fn track(changes: &RefCell<Changes>, access: &Access, address: &str) -> Result<Link, String> {
    let mut link = Link::open(address, access)
        .await
        .map_err(|(Refusal::Unreachable(error) | Refusal::Denied(error))| error)?;
    for words in [&["HELLO", "3"][..], &["CLIENT", "TRACKING", "ON", "BCAST"]] {
        if let Reply::Error(error) = link.call(words).await? {
            if ["ERR", "NOPERM", "NOPROTO"]
                .iter()
                .any(|it| error.starts_with(it))
            {
                changes.borrow_mut().refusal = Some(error.clone());
            }
            return Err(error);
        }
    }
    changes.borrow_mut().gap = Some("the connection that reports changes is new");
    Ok(link)
}
