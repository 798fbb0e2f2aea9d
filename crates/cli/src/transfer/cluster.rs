//! Sends commands to the cluster. If a node fails, it repeats them at another one, so they must be safe to repeat.

use std::{
    cell::{Cell, OnceCell, RefCell},
    time::Duration,
};

use bytes::Bytes;
use shard_cache_client::raw::Dialer;

use super::{
    PAGE_KEYS,
    abandoned::Abandoned,
    link::{Access, Link, Refusal, Reply, command},
};
use crate::{
    clock::{Clock as _, Monotonic, SystemClock},
    connection::QueryArguments,
    exit::{Exit, Failure},
    output,
};

/// A command fails if no attempt has made progress for this long.
pub(super) const RETRY_TIME: Duration = Duration::from_secs(60);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);
const DATA_LOST: &str = "the cluster was flushed, has lost slots or has restarted without its data";
/// After a node has exited, the writes that it has sent get this long to reach their owners.
const EXIT_TIME: Duration = Duration::from_secs(2);

/// Whether a pipeline changes keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Reads,
    Writes,
}

pub(super) struct Cluster {
    access: Access,
    /// The endpoints of the command line, and then the other nodes.
    addresses: RefCell<Vec<String>>,
    /// The index of the node to connect to.
    preferred: Cell<usize>,
    idle: RefCell<Vec<Link>>,
    /// After [`Cluster::pin_data`], the reply to DATAID that each node must give.
    data_id: OnceCell<Reply>,
    /// Whether pipelines get a deadline. Set this before the first write.
    pub(super) has_deadlines: bool,
    pub(super) abandoned: RefCell<Abandoned>,
    clock: SystemClock,
}

/// Bounds the attempts of one operation.
pub(super) struct Retries<'a> {
    clock: &'a SystemClock,
    progressed_at: Monotonic,
}

impl Retries<'_> {
    /// Pauses after an attempt has failed with this error.
    pub(super) async fn pause(&mut self, error: &str) -> Result<(), Failure> {
        if self.clock.monotonic() > self.progressed_at + RETRY_TIME {
            let exit = if error.contains("no_quorum") {
                Exit::NoQuorum
            } else {
                Exit::Unreachable
            };
            return Err(Failure::new(
                exit,
                "UNAVAILABLE",
                format!("the cluster has failed for {RETRY_TIME:?}: {error}"),
            ));
        }
        self.clock.sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

/// Whether a command with this error may succeed later.
pub(super) fn is_transient(error: &str) -> bool {
    [
        "MASTERDOWN",
        "LOADING",
        "ERR shard-cache: outcome not known",
    ]
    .iter()
    .any(|it| error.starts_with(it))
}

/// The failure for an error that ends the whole command.
pub(super) fn refusal(error: &str) -> Failure {
    let failure = Failure::failed(format!("the cluster has replied: {error}"));
    match error.split([' ', '\'']).take(3).collect::<Vec<_>>()[..] {
        ["NOAUTH" | "WRONGPASS" | "NOPERM", ..] => {
            failure.with_hint("set --token-file to the token of a user who may use all keys")
        }
        ["ERR", "unknown", "command"] => failure.with_hint("upgrade all nodes first"),
        _ => failure,
    }
}

pub(super) fn unexpected(reply: &Reply) -> Failure {
    match reply {
        Reply::Error(error) => refusal(error),
        _ => Failure::failed("the cluster has sent a malformed reply"),
    }
}

/// Makes a new connection serve all keys. Returns the reply to CLUSTER SLOTS, whose addresses can be cluster ports.
async fn prepare(link: &mut Link) -> Result<Reply, String> {
    if let Reply::Error(error) = link.call(&["ALLKEYS"]).await? {
        let mode = link.call(&["HELLO", "2"]).await?.field("mode");
        if mode.is_some_and(|it| it == "cluster") {
            return Err(format!("this cluster port may not serve all keys: {error}"));
        }
    }
    link.call(&["CLUSTER", "SLOTS"]).await
}

impl Cluster {
    /// Connects to the first reachable endpoint, and asks it for the other nodes.
    pub(super) async fn connect(query: &QueryArguments) -> Result<Self, Failure> {
        let dialer = Dialer::new(query.timeout, query.credentials.tls()?.as_ref())
            .map_err(Failure::failed)?;
        let credentials = Vec::from_iter(
            query
                .credentials
                .token()?
                .map(|it| it.trim_start_matches('\u{feff}').trim().into()),
        );
        let cluster = Self {
            access: Access {
                dialer,
                tls: None,
                credentials,
                timeout: query.timeout,
            },
            addresses: RefCell::new(query.endpoints.clone()),
            preferred: Cell::new(0),
            idle: RefCell::default(),
            data_id: OnceCell::new(),
            has_deadlines: false,
            abandoned: RefCell::default(),
            clock: SystemClock::new(),
        };
        let mut errors = Vec::new();
        for _ in &query.endpoints {
            match cluster.open().await? {
                Ok(link) => {
                    cluster.idle.borrow_mut().push(link);
                    return Ok(cluster);
                }
                Err(error) => errors.push(error),
            }
        }
        let failure = Failure::new(
            Exit::Unreachable,
            "UNREACHABLE",
            format!("cannot connect to {}", errors.join("; ")),
        );
        Err(failure.with_hint("check that this is the client port of a running node (--grpc-port, by default 8080), or set another address with --endpoint or SHARD_CACHE_ENDPOINT"))
    }

    /// Connects to the preferred node. After the inner error, the next node is preferred.
    async fn open(&self) -> Result<Result<Link, String>, Failure> {
        let index = self.preferred.get();
        let address = self.addresses.borrow()[index].clone();
        let error = match Link::open(&address, &self.access).await {
            Err(Refusal::Denied(error)) => return Err(refusal(&error)),
            Err(Refusal::Unreachable(error)) => error,
            Ok(mut link) => match prepare(&mut link).await {
                Ok(slots) => {
                    let mut addresses = self.addresses.borrow_mut();
                    let new = Vec::from_iter(
                        slots
                            .shards("")
                            .concat()
                            .into_iter()
                            .filter(|it| !addresses.contains(it)),
                    );
                    addresses.extend(new);
                    return Ok(Ok(link));
                }
                Err(error) => error,
            },
        };
        self.prefer_after(index);
        Ok(Err(format!("{address}: {error}")))
    }

    /// The first call notes which data the cluster has. Later calls and new connections fail if it has been flushed, has lost
    /// slots or has restarted empty since.
    pub(super) async fn pin_data(&self) -> Result<(), Failure> {
        let pin = |_, reply| match reply {
            Reply::Error(error) => Err(refusal(&error)),
            reply if *self.data_id.get_or_init(|| reply.clone()) == reply => Ok(()),
            _ => Err(Failure::failed(DATA_LOST)),
        };
        self.execute(0, &[command(&["DATAID"])], pin).await?;
        Ok(())
    }

    /// Checks that a new connection leads to the pinned data. After the inner error, another node may.
    async fn check_node(&self, link: &mut Link) -> Result<Result<(), String>, Failure> {
        let Some(pinned) = self.data_id.get() else {
            return Ok(Ok(()));
        };
        if pinned.text().is_none() {
            let failure = Failure::failed(
                "a node has failed, and its release cannot tell whether keys were lost",
            );
            return Err(failure.with_hint("repeat the command"));
        }
        match link.call(&["DATAID"]).await {
            Err(error) | Ok(Reply::Error(error)) => Ok(Err(error)),
            Ok(id) if id == *pinned => Ok(Ok(())),
            Ok(_) => Err(Failure::failed(DATA_LOST)),
        }
    }

    /// The address of the node in use.
    pub(super) fn address(&self) -> String {
        self.addresses.borrow()[self.preferred.get()].clone()
    }

    fn prefer_after(&self, failed: usize) {
        self.preferred
            .set((failed + 1) % self.addresses.borrow().len());
    }

    pub(super) fn retries(&self) -> Retries<'_> {
        Retries {
            clock: &self.clock,
            progressed_at: self.clock.monotonic(),
        }
    }

    /// An idle connection, or a new one. After the inner error, the next node is preferred.
    pub(super) async fn take_link(&self) -> Result<Result<Link, String>, Failure> {
        let (idle, node) = (self.idle.borrow_mut().pop(), self.preferred.get());
        if let Some(link) = idle {
            return Ok(Ok(link));
        }
        let mut link = match self.open().await? {
            Ok(link) => link,
            failed => return Ok(failed),
        };
        let checked = self.check_node(&mut link).await?;
        Ok(checked
            .map(|()| link)
            .inspect_err(|_| self.prefer_after(node)))
    }

    /// Sends encoded commands to one node as a pipeline, and passes each reply to `handle` with the index of its command.
    /// Returns an inner error if the connection fails.
    pub(super) async fn attempt(
        &self,
        effect: Effect,
        database: u8,
        commands: &[&[u8]],
        mut handle: impl FnMut(usize, Reply) -> Result<(), Failure>,
    ) -> Result<Result<(), String>, Failure> {
        let node = self.preferred.get();
        let mut link = match self.take_link().await? {
            Ok(link) => link,
            Err(error) => return Ok(Err(error)),
        };
        let select = command(&["SELECT", &database.to_string()]);
        let pipeline = [&[&select[..]], commands].concat().concat();
        let deadline = match self.set_deadline(&mut link, effect, pipeline.len()).await? {
            Ok(deadline) => deadline,
            Err(error) => {
                self.idle.borrow_mut().clear();
                self.prefer_after(node);
                return Ok(Err(error));
            }
        };
        let mut state = link.send(&pipeline).await;
        let mut is_healthy = true;
        for index in 0..=commands.len() {
            let reply = if state.is_ok() {
                link.receive().await
            } else {
                break;
            };
            is_healthy &= !matches!(&reply, Ok(Reply::Error(error)) if error.starts_with("LOADING") || error.contains("no_quorum"));
            match (reply, index.checked_sub(1)) {
                (Err(error), _) => state = Err(error),
                (Ok(Reply::Error(error)), None) => return Err(refusal(&error)),
                (Ok(_), None) => {}
                (Ok(reply), Some(index)) => handle(index, reply)?,
            }
        }
        if is_healthy && state.is_ok() {
            self.idle.borrow_mut().push(link);
        } else {
            self.idle.borrow_mut().clear();
            self.prefer_after(node);
            if let Some(last_effect) = deadline.filter(|_| state.is_err()) {
                let has_exited = self.refuses_connections(&link.address).await;
                let until = if has_exited {
                    self.clock.monotonic() + EXIT_TIME
                } else {
                    last_effect
                };
                self.abandoned.borrow_mut().add(link, until);
            }
        }
        Ok(state)
    }

    /// Sets the deadline for a pipeline of this size. If it writes, returns the time until which its writes can take effect.
    async fn set_deadline(
        &self,
        link: &mut Link,
        effect: Effect,
        bytes: usize,
    ) -> Result<Result<Option<Monotonic>, String>, Failure> {
        let millis = match effect {
            _ if !self.has_deadlines => return Ok(Ok(None)),
            // Replaces the deadline of earlier writes on this connection.
            Effect::Reads => u32::MAX.into(),
            Effect::Writes => self.abandoned.borrow().time_for(bytes).as_millis(),
        };
        // The pipeline must not be sent before this reply, because the time counts from the arrival of the command.
        match link.call(&["DEADLINE", &millis.to_string()]).await {
            Ok(Reply::Integer(left)) => {
                let until = self.clock.monotonic() + Duration::from_millis(left.unsigned_abs());
                Ok(Ok((effect == Effect::Writes).then_some(until)))
            }
            Ok(reply) => Err(unexpected(&reply)),
            Err(error) => Ok(Err(error)),
        }
    }

    async fn refuses_connections(&self, address: &str) -> bool {
        // A process that exits can close its connections before its listener.
        self.clock.sleep(RETRY_PAUSE).await;
        let link = Link::open(address, &self.access).await;
        matches!(link, Err(Refusal::Unreachable(error)) if error.contains("refused"))
    }

    /// Waits until no write of an abandoned pipeline can take effect.
    pub(super) async fn await_abandoned(&self) {
        let left = self
            .abandoned
            .borrow()
            .until
            .saturating_sub(self.clock.monotonic());
        if !left.is_zero() {
            output::note(&format!(
                "waiting {:.0} s, until a node that has failed can execute no more writes",
                left.as_secs_f64().ceil()
            ));
            self.clock.sleep(left).await;
        }
    }

    /// A page of SCAN: the next cursor, and keys.
    pub(super) async fn scan(
        &self,
        database: u8,
        cursor: &[u8],
    ) -> Result<(Bytes, Vec<Bytes>), Failure> {
        let (mut page, scan) = (
            Default::default(),
            [command(&[b"SCAN", cursor, b"COUNT", PAGE_KEYS])],
        );
        let handle = |_, reply: Reply| {
            reply
                .page()
                .map(|it| page = it)
                .ok_or_else(|| unexpected(&reply))
        };
        self.execute(database, &scan, handle).await?;
        Ok(page)
    }

    /// For each group of keys, the number of those that exist.
    pub(super) async fn count_existing(
        &self,
        database: u8,
        groups: impl Iterator<Item = &[Bytes]>,
    ) -> Result<Vec<usize>, Failure> {
        let commands =
            Vec::from_iter(groups.map(|keys| command(&[&[Bytes::from("EXISTS")], keys].concat())));
        let mut counts = vec![0; commands.len()];
        let handle = |index: usize, reply| match reply {
            Reply::Integer(count) => {
                counts[index] = count as usize;
                Ok(())
            }
            reply => Err(unexpected(&reply)),
        };
        self.execute(database, &commands, handle).await?;
        Ok(counts)
    }

    /// Like [`Self::execute_with`], for commands that change no keys.
    pub(super) async fn execute(
        &self,
        database: u8,
        commands: &[Vec<u8>],
        handle: impl FnMut(usize, Reply) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.execute_with(Effect::Reads, database, commands, handle)
            .await
    }

    /// Executes independent commands, and repeats those that fail for a transient reason. Calls `handle` once for each.
    pub(super) async fn execute_with(
        &self,
        effect: Effect,
        database: u8,
        commands: &[Vec<u8>],
        mut handle: impl FnMut(usize, Reply) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (mut is_done, mut retries) = (vec![false; commands.len()], self.retries());
        loop {
            let (indexes, open): (Vec<_>, Vec<_>) = commands
                .iter()
                .map(Vec::as_slice)
                .enumerate()
                .filter(|(index, _)| !is_done[*index])
                .unzip();
            if open.is_empty() {
                return Ok(());
            }
            let mut last_error = None;
            let attempt = self.attempt(effect, database, &open, |index, reply| match reply {
                Reply::Error(error) if is_transient(&error) => {
                    last_error = Some(error);
                    Ok(())
                }
                reply => {
                    is_done[indexes[index]] = true;
                    handle(indexes[index], reply)
                }
            });
            if let Some(error) = attempt.await?.err().or(last_error) {
                if indexes.iter().any(|it| is_done[*it]) {
                    retries = self.retries();
                }
                retries.pause(&error).await?;
            }
        }
    }
}
