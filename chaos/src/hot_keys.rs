//! Clients at each node that contend for one counter and one queue, over gRPC, HTTP and the Redis protocol. They never
//! repeat a command. [`crate::one_fault`] judges what they record.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context as _, ensure};
use futures_util::future::join_all;
use shard_cache_client::{CallOptions, Update};
use shard_cache_launcher::http;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    bank::Connection,
    history::Note,
    increments::{Failure, Increments},
    session::Session,
};

const PAUSE: Duration = Duration::from_millis(20);
const HTTP_TIMEOUT: Duration = Duration::from_secs(5);
const SCRIPT: &str = "redis.call('LLEN', KEYS[2]) return redis.call('INCR', KEYS[1])";

/// Each command adds 1 to the counter.
#[derive(Clone, Copy, Debug)]
enum Command {
    Grpc,
    Http,
    Incr,
    Script,
    Transaction,
    /// A pipeline that also pushes an element, and pops one with BLPOP.
    Queue,
}

const COMMANDS: [Command; 6] = [
    Command::Grpc,
    Command::Http,
    Command::Incr,
    Command::Script,
    Command::Transaction,
    Command::Queue,
];

pub(crate) struct HotKeys<'a> {
    session: Session,
    http: &'a [SocketAddr],
    counter: String,
    queue: String,
}

impl<'a> HotKeys<'a> {
    pub(crate) fn new(session: Session, http: &'a [SocketAddr], run: &str) -> Self {
        Self {
            session,
            http,
            counter: format!("{run}-hot-counter"),
            queue: format!("{run}-hot-queue"),
        }
    }

    /// Runs all clients until `stop` is cancelled, and then deletes their keys.
    pub(crate) async fn run(&self, stop: &CancellationToken) {
        let addresses = self.session.addresses();
        let nodes = addresses.iter().enumerate();
        join_all(nodes.map(|(node, address)| self.run_client(node, address, stop))).await;
        self.session.delete(&self.counter).await;
        self.session.delete(&self.queue).await;
    }

    async fn run_client(&self, node: usize, address: &str, stop: &CancellationToken) {
        let (mut connection, mut results) = (Connection::to(address), Increments::default());
        let recorder = self.session.recorder();
        for command in COMMANDS.into_iter().cycle().skip(node) {
            if stop.run_until_cancelled(sleep(PAUSE)).await.is_none() {
                break;
            }
            let begun_us = recorder.now_us();
            match self.execute(node, command, &mut connection).await {
                Ok(sum) => results.sums.push(sum),
                Err(error) => results.failures.push(Failure {
                    node,
                    begun_us,
                    ended_us: recorder.now_us(),
                    what: format!("{command:?} on a hot key: {error:#}"),
                }),
            }
        }
        recorder.note(&Note::Increments(results));
    }

    /// Returns the new value of the counter.
    async fn execute(
        &self,
        node: usize,
        command: Command,
        connection: &mut Connection<'_>,
    ) -> anyhow::Result<i64> {
        let (counter, queue, mut commands) = (&self.counter, &self.queue, redis::pipe());
        match command {
            Command::Grpc => {
                let client = self.session.client(node).context("no connection")?;
                let updated = client
                    .update(counter, Update::add(1), &CallOptions::default())
                    .await?;
                return updated.number.context("the response has no sum");
            }
            Command::Http => {
                let path = format!("/v1/keys/{counter}?add=1");
                let response =
                    http::request(self.http[node], "POST", &path, &[], b"", HTTP_TIMEOUT);
                let response = response.await.map_err(anyhow::Error::msg)?;
                ensure!(
                    response.status == 200,
                    "{} {}",
                    response.status,
                    response.text()
                );
                return Ok(response.text().trim().parse()?);
            }
            Command::Incr => commands.incr(counter, 1),
            Command::Script => commands
                .cmd("EVAL")
                .arg(SCRIPT)
                .arg(2)
                .arg(counter)
                .arg(queue),
            Command::Transaction => commands.atomic().llen(queue).incr(counter, 1),
            Command::Queue => commands
                .rpush(queue, node)
                .blpop(queue, 1.0)
                .incr(counter, 1),
        };
        match connection.query(&commands).await?.pop() {
            Some(redis::Value::Int(sum)) => Ok(sum),
            other => anyhow::bail!("unexpected reply {other:?}"),
        }
    }
}
