//! A Redis client inside a node's process. In runs that judge G13, it reports each command to the judge.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use shard_cache_node::resp::{InProcessClient, Port};

use crate::{cluster::Cluster, redis_reply::Reply};

/// Reports show this many words of a command, and this many bytes of each.
const WORDS_MAX: usize = 8;
const WORD_BYTES_MAX: usize = 24;

pub(crate) struct RedisClient {
    cluster: Cluster,
    node: u16,
    client: InProcessClient,
    /// The commands since MULTI, which reports show with EXEC.
    queued: Option<Vec<String>>,
}

impl RedisClient {
    pub(crate) fn new(cluster: &Cluster, node: u16, port: &Arc<Port>) -> Self {
        Self {
            cluster: cluster.clone(),
            node,
            client: InProcessClient::new(port),
            queued: None,
        }
    }

    /// Executes a command, and returns the encoded reply.
    pub(crate) async fn execute(&mut self, command: &[Bytes]) -> Bytes {
        if !self.cluster.options().has_one_fault {
            return self.client.execute(command).await;
        }
        let (text, blocks) = (
            self.describe(command),
            timeout_of(command).unwrap_or_default(),
        );
        let id = self.cluster.judge().begin(self.node, text, blocks);
        let encoded = self.client.execute(command).await;
        let reply = Reply::decode(&mut encoded.clone());
        self.cluster.judge().end(
            id,
            reply.as_ref().map_or(Some("malformed reply"), Reply::error),
        );
        encoded
    }

    /// Executes updates of different keys, and returns the encoded array of their replies.
    pub(crate) async fn execute_pipeline(&mut self, commands: &[Vec<Bytes>]) -> Bytes {
        if !self.cluster.options().has_one_fault {
            return self.client.execute_pipeline(commands).await;
        }
        let text = Vec::from_iter(commands.iter().map(|it| self.describe(it))).join(", ");
        let id = self.cluster.judge().begin(self.node, text, Duration::ZERO);
        let encoded = self.client.execute_pipeline(commands).await;
        let reply = Reply::decode(&mut encoded.clone());
        self.cluster.judge().end(
            id,
            reply.as_ref().map_or(Some("malformed reply"), Reply::error),
        );
        encoded
    }

    pub(crate) fn take_pushes(&mut self) -> Vec<Bytes> {
        self.client.take_pushes()
    }

    pub(crate) fn has_missed_pushes(&self) -> bool {
        self.client.has_missed_pushes()
    }

    fn describe(&mut self, command: &[Bytes]) -> String {
        let word = |it: &Bytes| {
            it[..it.len().min(WORD_BYTES_MAX)]
                .escape_ascii()
                .to_string()
        };
        let text = Vec::from_iter(command.iter().take(WORDS_MAX).map(word)).join(" ");
        match (&*text, &mut self.queued) {
            ("MULTI", queued) => *queued = Some(Vec::new()),
            ("EXEC", queued) => {
                return format!("EXEC ({})", queued.take().unwrap_or_default().join(", "));
            }
            (_, Some(queued)) => queued.push(text.clone()),
            (_, None) => {}
        }
        text
    }
}

/// The timeout of a blocking list command.
fn timeout_of(command: &[Bytes]) -> Option<Duration> {
    command.first().filter(|name| name.starts_with(b"BL"))?;
    Duration::try_from_secs_f64(str::from_utf8(command.last()?).ok()?.parse().ok()?).ok()
}
