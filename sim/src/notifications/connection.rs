//! A long-lived RESP3 connection from a client to a node. The network between them has no latency and no faults.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rand::{rngs::SmallRng, seq::IndexedRandom as _};
use shard_cache_node::resp::Port;

use crate::{cluster::Cluster, redis_client::RedisClient, redis_reply::Reply};

/// Number of the Redis database that the connections select.
const DATABASE: &str = "10";
/// A client disconnects if a reply takes longer. Connections thus survive most pauses of their node.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) struct Connection {
    cluster: Cluster,
    pub(super) node: u16,
    /// Identifies the process of the node.
    port: Arc<Port>,
    /// `None` after a command has got no reply.
    client: Option<RedisClient>,
}

/// A random node whose process runs.
pub(super) fn any_node(cluster: &Cluster, rng: &mut SmallRng) -> u16 {
    cluster.running().choose(rng).copied().unwrap_or_default()
}

impl Connection {
    pub(super) async fn open(cluster: &Cluster, node: u16) -> Option<Self> {
        let port = cluster.redis(node)?;
        let mut connection = Self {
            cluster: cluster.clone(),
            node,
            client: Some(RedisClient::new(cluster, node, &port)),
            port,
        };
        connection.ask("HELLO 3").await?;
        connection.ask(&format!("SELECT {DATABASE}")).await?;
        Some(connection)
    }

    /// Whether the node's process still runs, and has replied to all commands.
    pub(super) fn is_open(&self) -> bool {
        let port = self.cluster.redis(self.node);
        self.client.is_some() && port.is_some_and(|it| Arc::ptr_eq(&it, &self.port))
    }

    /// Whether the node has closed the connection, because it may have missed a message.
    pub(super) fn has_missed_messages(&self) -> bool {
        (self.client.as_ref()).is_some_and(RedisClient::has_missed_pushes)
    }

    /// Executes a command, whose arguments are separated by spaces. `None` if the reply is missing or an error.
    pub(super) async fn ask(&mut self, command: &str) -> Option<Reply> {
        let is_open = self.is_open();
        let mut client = self.client.take().filter(|_| is_open)?;
        let words = command.split(' ');
        let words: Vec<Bytes> = words.map(|it| it.to_owned().into()).collect();
        let execution = async move { (client.execute(&words).await, client) };
        let executed = self.cluster.request(self.node, PATIENCE, execution).await;
        let (mut encoded, client) = executed.ok()?;
        self.client = Some(client);
        let reply = Reply::decode(&mut encoded);
        let (world, node) = (self.cluster.world(), self.node);
        world.note(|| format!("{command} at node-{node}: {reply:?}"));
        reply.filter(|it| !matches!(it, Reply::Error(_)))
    }

    /// Removes all pushes that have arrived. Returns the last element of each push of this kind.
    pub(super) fn take_pushes(&mut self, kind: &'static str) -> Vec<Reply> {
        let pushes = self.client.iter_mut().flat_map(RedisClient::take_pushes);
        let of_kind = pushes.filter_map(|mut encoded| match Reply::decode(&mut encoded)? {
            Reply::Array(mut parts) if parts.first() == Some(&Reply::Bytes(kind.into())) => {
                parts.pop()
            }
            _ => None,
        });
        of_kind.collect()
    }
}

/// The number that a reply contains, as an integer or as a string.
pub(super) fn number_of(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Integer(number) => Some(*number),
        Reply::Bytes(digits) => str::from_utf8(digits).ok()?.parse().ok(),
        Reply::Status | Reply::Error(_) | Reply::Null | Reply::Array(_) => None,
    }
}
