//! Redis clients that write during an incident, and read all keys after it. All clusters use the same key names.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;
use shard_cache_node::{key::Key, resp::InProcessClient};

use super::{OUTSIDE, deployment::Deployment, ledger::Content};
use crate::{
    history::{Event, Invariant},
    redis_reply::Reply,
    world::{clock::EPOCH_MILLIS, nanos},
};

/// Number of keys. An even key and the next one have the same hash tag.
pub(super) const KEYS: usize = 96;
/// The background client changes only the keys below this number, so that no later write hides the loss of the others.
const CHANGED_KEYS: usize = 32;
/// It deletes only the keys below this number, because a delete with an unknown outcome excuses every later miss.
const DELETED_KEYS: usize = 8;
const REQUEST_INTERVAL: Duration = Duration::from_millis(150);
const PATIENCE: Duration = Duration::from_secs(1);
/// Time limit for a settled cluster to answer the reads or writes of all keys.
const SERVE_TIMEOUT: Duration = Duration::from_secs(60);

fn key_name(key: usize) -> String {
    format!("{{{}}}:{key}", key / 2)
}

impl Deployment {
    /// Executes commands on one connection, and returns the last reply.
    async fn execute(&self, index: usize, commands: Vec<Vec<String>>) -> Option<Reply> {
        let mut client = InProcessClient::new(&self.port(index)?);
        let request = async move {
            let mut reply = Bytes::new();
            for command in commands {
                let words = Vec::from_iter(command.into_iter().map(Bytes::from));
                reply = client.execute(&words).await;
            }
            Reply::decode(&mut reply)
        };
        self.request(index, PATIENCE, request).await?
    }

    /// Sets or deletes keys, several of them in a transaction. Returns whether the cluster has acknowledged the write.
    ///
    /// The acknowledgement of a ring that restarted members have formed does not count, because they may rejoin the
    /// cluster's ring.
    pub(super) async fn write(&self, index: usize, keys: Range<usize>, is_delete: bool) -> bool {
        let writes = Vec::from_iter(keys.map(|key| self.state().ledger.begin(key, is_delete)));
        let mut commands = Vec::from_iter(writes.iter().map(|it| match it.content.clone() {
            Some(value) => vec!["SET".to_owned(), key_name(it.key), value],
            None => vec!["DEL".to_owned(), key_name(it.key)],
        }));
        if commands.len() > 1 {
            commands.insert(0, vec!["MULTI".to_owned()]);
            commands.push(vec!["EXEC".to_owned()]);
        }
        let root = self.node(index).and_then(|it| Some(it.ring()?.root()));
        let reply = self.execute(index, commands).await;
        let is_acknowledged = reply.is_some_and(|it| it.error().is_none() && it != Reply::Null)
            && root == self.state().root;
        for write in writes.into_iter().filter(|_| is_acknowledged) {
            self.state().ledger.acknowledge(write);
            self.site.count("acknowledged write");
        }
        is_acknowledged
    }

    async fn read(&self, index: usize, key: usize) -> Option<Content> {
        let get = vec!["GET".to_owned(), key_name(key)];
        match self.execute(index, vec![get]).await? {
            Reply::Bytes(value) => Some(Some(String::from_utf8_lossy(&value).into_owned())),
            Reply::Null => Some(None),
            _ => None,
        }
    }

    /// Sets keys, each at the next node.
    pub(super) async fn fill(&self, keys: Range<usize>) -> Result<(), String> {
        let (world, running) = (&self.site.world, self.running());
        let deadline = world.now() + nanos(SERVE_TIMEOUT);
        for key in keys {
            while !(self.write(running[key % running.len()], key..key + 1, false)).await {
                if world.now() >= deadline {
                    return Err(self.unsettled("for its first writes"));
                }
                world.sleep(REQUEST_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Starts the background client, which runs until the audit.
    pub(super) fn start_client(&self) {
        self.state().is_writing = true;
        let this = self.clone();
        self.site.world.spawn(OUTSIDE, async move {
            while this.state().is_writing {
                this.send_request().await;
                this.site.world.sleep(REQUEST_INTERVAL).await;
            }
        });
    }

    async fn send_request(&self) {
        let (site, running) = (&self.site, self.running());
        let Some(&index) = running.get(site.below(running.len().max(1))) else {
            return;
        };
        let key = site.below(CHANGED_KEYS);
        let (keys, is_delete) = match site.below(4) {
            0 => {
                let key = site.below(KEYS);
                let found = self.read(index, key).await.flatten();
                if self.state().ledger.is_foreign(&found) {
                    self.judge(index, key, &found);
                }
                return;
            }
            1 if key < DELETED_KEYS => (key..key + 1, true),
            1 => (key & !1..(key | 1) + 1, false),
            _ => (key..key + 1, false),
        };
        self.write(index, keys, is_delete).await;
    }

    /// The keys of which a write quorum of the owners is among these nodes. The cluster must be settled.
    pub(super) fn keys_of(&self, indexes: &[usize]) -> BTreeSet<usize> {
        let Some(ring) = self.node(indexes[0]).and_then(|it| it.ring()) else {
            return BTreeSet::new();
        };
        let topology = &self.site.options.topology;
        let is_theirs = |key: &usize| {
            let owners = ring.owners(Key::new(key_name(*key).into()).slot(topology.partitioner()));
            let position = |it: &usize| owners.position(NodeId::of_name(&self.node_name(*it)));
            indexes.iter().filter_map(position).count() >= usize::from(topology.write_quorum())
        };
        (0..KEYS).filter(is_theirs).collect()
    }

    /// Ends the background client, and judges a read of each key.
    pub(super) async fn audit(&self) {
        let (world, running) = (&self.site.world, self.running());
        if std::mem::take(&mut self.state().is_writing) {
            world.sleep(PATIENCE + REQUEST_INTERVAL).await;
        }
        let deadline = world.now() + nanos(SERVE_TIMEOUT);
        for key in 0..KEYS {
            loop {
                let index = running.get(self.site.below(running.len().max(1)));
                if let Some(&index) = index
                    && let Some(found) = self.read(index, key).await
                {
                    self.site.count("key judged");
                    break self.judge(index, key, &found);
                }
                if world.now() >= deadline {
                    let what = format!("{} does not serve {}", self.name, key_name(key));
                    return self.record(Invariant::Durability, what);
                }
                world.sleep(REQUEST_INTERVAL).await;
            }
        }
    }

    fn judge(&self, index: usize, key: usize, found: &Content) {
        let Some((invariant, expected)) = self.state().ledger.judge(key, found) else {
            return;
        };
        let (node, copies, key) = (self.node_name(index), self.copies(key), key_name(key));
        let [found, expected] = [found, &expected].map(|it| it.as_deref().unwrap_or("a miss"));
        let what = format!(
            "{node} of {} returns {found} for {key}, instead of {expected}{copies}",
            self.name
        );
        self.record(invariant, what);
    }

    /// Describes what each store has of a key, for the report.
    fn copies(&self, key: usize) -> String {
        let key = Key::new(key_name(key).into());
        let now_millis = EPOCH_MILLIS + self.site.world.now() / 1_000_000;
        let mut text = String::new();
        for node in self.running().into_iter().filter_map(|it| self.node(it)) {
            let copy = node.store().peek(&key, now_millis);
            text.push_str(&format!("\n  {}: {copy:?}", node.name()));
        }
        text
    }

    fn record(&self, invariant: Invariant, what: String) {
        self.site.recorder.mark(Event::Broken {
            invariant,
            written_ns: None,
            what,
        });
    }
}
