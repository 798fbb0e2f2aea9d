//! Sends commands to the shards of a source. After a failure, it finds them again.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use super::{
    Doubt, Server, SourceArguments,
    location::Url,
    reads::Reads,
    replica::Replication,
    setback::{Setback, is_transient},
    topology::Topology,
};
use crate::{
    clock::{Clock as _, SystemClock},
    exit::{Exit, Failure},
    output,
    transfer::{
        cluster::{RETRY_PAUSE, RETRY_TIME},
        link::{Link, Reply, command},
    },
};

impl Server {
    pub(in crate::transfer) async fn connect(
        url: Url,
        arguments: &SourceArguments,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let mut server = Self {
            access: arguments.access(&url, timeout)?,
            topology: Topology::default(),
            databases: BTreeSet::from([url.database.unwrap_or(0)]),
            disturbances: 0,
            filled: BTreeMap::new(),
            histories: BTreeMap::new(),
            doubt: None,
            withholds_values: false,
            replication: Replication::default(),
            connection_ids: HashMap::new(),
            links: HashMap::new(),
            reads: Reads::default(),
            failing_since: None,
            clock: SystemClock::new(),
            url,
        };
        let found = async {
            server.discover().await?;
            server.check_primary().await?;
            server.warn_of_touches().await?;
            server.choose_expiry_command().await?;
            server.find_databases().await
        };
        match found.await {
            Ok(()) => Ok(server),
            Err(Setback::Fatal(failure)) => Err(failure),
            Err(Setback::Transient(error)) => {
                let hint = match error.contains("certificate") {
                    true => {
                        "set --source-ca-file, or add ?ssl_check_hostname=false or ?ssl_cert_reqs=none to the URL"
                    }
                    false => "check the address, and whether the source needs rediss://",
                };
                Err(Failure::new(Exit::Unreachable, "UNREACHABLE", error).with_hint(hint))
            }
        }
    }

    /// Opens a connection whose reads do not change the server's order of eviction, if the server supports that.
    async fn open(&mut self, address: &str) -> Result<Link, Setback> {
        let link = Link::open(address, &self.access).await;
        let mut link = link.map_err(|it| Setback::of_refusal(address, it))?;
        if let Ok(Reply::Integer(id)) = link.call(&["CLIENT", "ID"]).await {
            self.note_connection(address, id);
        }
        let reply = link.call(&["CLIENT", "NO-TOUCH", "ON"]).await;
        match reply.map_err(|error| Setback::Transient(format!("{address}: {error}")))? {
            Reply::Error(error) if is_transient(&error) => {
                Err(Setback::of_error(address, "CLIENT NO-TOUCH", &error))
            }
            _ => Ok(link),
        }
    }

    /// Warns if the reads of the import change which keys the source evicts.
    async fn warn_of_touches(&mut self) -> Result<(), Setback> {
        let address = self.topology.shards[0].address.clone();
        let probe = [command(&["CLIENT", "NO-TOUCH", "ON"])];
        if self.call(&address, &probe).await?[0].error().is_some() {
            let info = self.call(&address, &[command(&["INFO", "memory"])]).await?[0].string();
            if ["-lru\r", "-lfu\r"].iter().any(|it| info.contains(it)) {
                output::warn([
                    "the source refuses CLIENT NO-TOUCH, which needs Redis 7.2, so the import changes its order of eviction. To avoid that, import from a replica or a snapshot",
                ]);
            }
        }
        Ok(())
    }

    /// A server numbers its connections from its start, so a lower id shows a restart even without INFO.
    fn note_connection(&mut self, address: &str, id: i64) {
        let is_lower = self.connection_ids.insert(address.to_owned(), id) >= Some(id);
        if is_lower && self.topology.shards.iter().any(|it| it.run_id.is_none()) {
            self.doubt = Some(Doubt::Restarted);
        }
    }

    /// Call this after a connection has failed. Without INFO, a restart can look the same.
    pub(super) fn note_failure(&mut self) {
        if self.topology.shards.iter().any(|it| it.run_id.is_none()) {
            self.doubt = self.doubt.max(Some(Doubt::Unknown));
        }
    }

    /// Sends commands to a server, and connects to it first if necessary.
    pub(super) async fn send(&mut self, address: &str, commands: &[u8]) -> Result<(), Setback> {
        let mut link = match self.links.remove(address) {
            Some(link) => link,
            None => self.open(address).await?,
        };
        link.send(commands)
            .await
            .map_err(|error| Setback::Transient(format!("{address}: {error}")))?;
        self.links.insert(address.to_owned(), link);
        Ok(())
    }

    pub(super) async fn receive(&mut self, address: &str) -> Result<Reply, Setback> {
        let reply = match self.links.get_mut(address) {
            Some(link) => link.receive().await,
            None => Err("not connected".to_owned()),
        };
        reply.map_err(|error| {
            self.links.remove(address);
            Setback::Transient(format!("{address}: {error}"))
        })
    }

    /// Executes a pipeline. Errors are among the replies.
    pub(super) async fn call(
        &mut self,
        address: &str,
        commands: &[Vec<u8>],
    ) -> Result<Vec<Reply>, Setback> {
        self.send(address, &commands.concat()).await?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(self.receive(address).await?);
        }
        Ok(replies)
    }

    /// The command that selects a database. `None` if the source has only database 0, and so may refuse SELECT.
    pub(super) fn select(&self, database: u64) -> Option<Vec<u8>> {
        (self.databases.last() != Some(&0)).then(|| command(&["SELECT", &database.to_string()]))
    }

    /// Executes a command in each of these databases.
    pub(super) async fn call_in(
        &mut self,
        address: &str,
        databases: &[u64],
        parts: &[&[u8]],
    ) -> Result<Vec<Reply>, Setback> {
        let commands = Vec::from_iter(
            databases
                .iter()
                .flat_map(|it| self.select(*it).into_iter().chain([command(parts)])),
        );
        let (replies, mut results) = (self.call(address, &commands).await?, Vec::new());
        for (database, replies) in databases
            .iter()
            .zip(replies.chunks(commands.len() / databases.len().max(1)))
        {
            if let [Reply::Error(error), _] = replies {
                return Err(Setback::of_error(
                    address,
                    &format!("database {database}"),
                    error,
                ));
            }
            results.extend(replies.last().cloned());
        }
        Ok(results)
    }

    /// Repeats an attempt until it succeeds, or the source has failed for too long.
    pub(super) async fn retry<T>(
        &mut self,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, Setback>,
    ) -> Result<T, Failure> {
        loop {
            match attempt(self).await {
                Ok(result) => {
                    self.failing_since = None;
                    return Ok(result);
                }
                Err(setback) => Box::pin(self.recover(setback)).await?,
            }
        }
    }

    /// Connects again after a failed attempt.
    async fn recover(&mut self, mut setback: Setback) -> Result<(), Failure> {
        loop {
            let error = match setback {
                Setback::Fatal(failure) => return Err(failure),
                Setback::Transient(error) => error,
            };
            let now = self.clock.monotonic();
            if self.failing_since.is_none() {
                output::warn([format!("{error}; trying again")]);
            }
            if now > *self.failing_since.get_or_insert(now) + RETRY_TIME {
                return Err(Failure::new(
                    Exit::Unreachable,
                    "SOURCE_FAILED",
                    format!("the source has failed for {RETRY_TIME:?}: {error}"),
                ));
            }
            // A cursor is valid only in the same process and for the same data.
            let is_same = self.topology.shards.iter().all(|it| it.run_id.is_some())
                && !error.contains("LOADING");
            self.disturbances += u64::from(!is_same);
            self.note_failure();
            self.links.clear();
            self.reads.resend();
            self.clock.sleep(RETRY_PAUSE).await;
            let recovered = async {
                self.discover().await?;
                self.check_not_emptied().await
            };
            match recovered.await {
                Ok(()) => return Ok(()),
                Err(next) => setback = next,
            }
        }
    }

    /// Fails if a server has restarted without its data, so that its loss does not reach the cluster.
    async fn check_not_emptied(&mut self) -> Result<(), Setback> {
        for shard in self.topology.shards.clone() {
            let may_have_restarted = self
                .filled
                .get(&shard.address)
                .is_some_and(|it| it.is_none() || *it != shard.run_id);
            if may_have_restarted && self.sizes_at(&shard.address).await?.is_empty() {
                let message = format!(
                    "{} has come back without its keys. The cluster keeps those that it has",
                    shard.address
                );
                return Err(Failure::failed(message).into());
            }
        }
        Ok(())
    }

    /// Asks the source for its servers again.
    pub(in crate::transfer) async fn refresh(&mut self) -> Result<(), Failure> {
        self.retry(async |it| it.discover().await).await
    }

    /// The number of keys in each database of a server that has any.
    pub(super) async fn sizes_at(&mut self, address: &str) -> Result<Vec<(u64, u64)>, Setback> {
        let databases = Vec::from_iter(self.databases.iter().copied());
        let mut sizes = Vec::new();
        for (database, reply) in databases
            .iter()
            .zip(self.call_in(address, &databases, &[b"DBSIZE"]).await?)
        {
            match reply {
                Reply::Integer(size) => {
                    sizes.extend((size > 0).then_some((*database, size.unsigned_abs())))
                }
                Reply::Error(error) if is_transient(&error) => {
                    return Err(Setback::of_error(address, "DBSIZE", &error));
                }
                // The user may not ask, so the database may have keys.
                _ => sizes.push((*database, 1)),
            }
        }
        Ok(sizes)
    }

    /// The address, the database and the number of keys, for each database of each server that has keys.
    pub(in crate::transfer) async fn sizes(&mut self) -> Result<Vec<(String, u64, u64)>, Failure> {
        self.retry(async |server| {
            let mut all = Vec::new();
            for shard in server.topology.shards.clone() {
                let sizes = server.sizes_at(&shard.address).await?;
                all.extend(
                    sizes
                        .into_iter()
                        .map(|(database, size)| (shard.address.clone(), database, size)),
                );
            }
            Ok(all)
        })
        .await
    }
}
