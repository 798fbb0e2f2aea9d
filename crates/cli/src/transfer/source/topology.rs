//! Finds the servers and the databases of a source. INFO is optional, because many users may not run it.

use std::{net::IpAddr, ops::RangeInclusive};

use super::{
    Server,
    access::credentials,
    history::{Histories, History, doubt_between},
    setback::Setback,
};
use crate::{
    exit::Failure,
    key::{DATABASES, hash_slot},
    transfer::link::{Access, Link, Refusal, Reply, address, command, host_of},
};

const HASH_SLOTS: usize = 16_384;
/// Without INFO, the import tries this many databases.
const DATABASES_MAX: u64 = 1024;

/// A server with its own part of the keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::transfer) struct Shard {
    pub(in crate::transfer) address: String,
    /// Changes when the server restarts. `None` without INFO.
    pub(super) run_id: Option<String>,
}

#[derive(Default, PartialEq)]
pub(in crate::transfer) struct Topology {
    pub(in crate::transfer) shards: Vec<Shard>,
    /// The hash slots of a cluster in ascending order, with the addresses of their primaries.
    ranges: Vec<(RangeInclusive<u16>, String)>,
    /// Whether a cluster moves a slot.
    pub(super) is_moving: bool,
    /// How often the servers have executed SWAPDB, which causes no invalidation. `None` without INFO.
    pub(in crate::transfer) swaps: Option<u64>,
}

impl Topology {
    /// The address of the server that has a key.
    pub(in crate::transfer) fn owner(&self, key: &[u8]) -> &str {
        let slot = if self.ranges.is_empty() {
            0
        } else {
            hash_slot(key)
        };
        let range = self
            .ranges
            .get(self.ranges.partition_point(|it| *it.0.end() < slot));
        range.map_or(&self.shards[0].address, |it| &it.1)
    }
}

/// What a server says about itself.
struct Description {
    /// The replies to INFO. Empty if it was refused.
    info: String,
    hello: Reply,
}

impl Description {
    fn field(&self, name: &str) -> Option<&str> {
        self.info
            .lines()
            .find_map(|it| it.strip_prefix(name)?.strip_prefix(':'))
    }

    fn mode(&self) -> Option<String> {
        let mode = self.field("redis_mode").or(self.field("server_mode"));
        mode.map(str::to_owned).or(self.hello.field("mode"))
    }

    fn is_replica(&self) -> bool {
        self.field("role") == Some("slave")
            || self.hello.field("role").is_some_and(|it| it == "replica")
    }

    fn swaps(&self) -> Option<u64> {
        let calls = self
            .field("cmdstat_swapdb")
            .and_then(|it| it.strip_prefix("calls=")?.split(',').next()?.parse().ok());
        self.info.contains("cmdstat_").then_some(calls.unwrap_or(0))
    }

    /// `server` is the address of the server itself.
    fn history(&self, server: &str) -> History {
        let text = |name| self.field(name).unwrap_or_default().to_owned();
        let number = |name| self.field(name).and_then(|it| it.parse().ok());
        let primary = self.field("master_host").map(|host| {
            let is_local =
                host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
            let is_remote = !server.starts_with('/')
                && !host_of(server)
                    .parse()
                    .is_ok_and(|it: IpAddr| it.is_loopback());
            address(
                if is_local && is_remote {
                    host_of(server)
                } else {
                    host
                },
                text("master_port"),
            )
        });
        History {
            run_id: text("run_id"),
            now_seconds: number("server_time_usec").map(|it: i64| it / 1_000_000),
            uptime_seconds: number("uptime_in_seconds").unwrap_or(0),
            id: text("master_replid"),
            offset: number("slave_repl_offset")
                .or(number("master_repl_offset"))
                .unwrap_or(0),
            former: (
                text("master_replid2"),
                number("second_repl_offset").unwrap_or(-1),
            ),
            primary,
        }
    }

    /// The databases that have keys.
    fn databases(&self) -> impl Iterator<Item = u64> {
        self.info
            .lines()
            .filter_map(|it| it.strip_prefix("db")?.split_once(':')?.0.parse().ok())
    }
}

impl Server {
    /// Updates the topology.
    pub(super) async fn discover(&mut self) -> Result<(), Setback> {
        let known = self
            .topology
            .ranges
            .iter()
            .map(|it| &it.1)
            .filter(|_| self.url.master.is_none());
        let mut entries = Vec::from_iter(self.url.addresses.iter().chain(known).cloned());
        entries.dedup();
        let mut first_error = None;
        for entry in entries {
            let linked = Vec::from_iter(self.links.keys().cloned());
            match self.discover_at(&entry).await {
                Ok((topology, histories)) => {
                    let doubt = doubt_between(&self.histories, &histories);
                    self.doubt = self.doubt.max(doubt);
                    self.disturbances += u64::from(doubt.is_some());
                    self.histories = histories;
                    self.disturbances += u64::from(topology != self.topology);
                    self.topology = topology;
                    return Ok(());
                }
                Err(Setback::Transient(error)) => {
                    if linked.iter().any(|it| !self.links.contains_key(it)) {
                        self.note_failure();
                    }
                    first_error = first_error.or(Some(error));
                }
                Err(fatal) => return Err(fatal),
            }
        }
        Err(Setback::Transient(first_error.unwrap_or_default()))
    }

    async fn discover_at(&mut self, entry: &str) -> Result<(Topology, Histories), Setback> {
        let mut histories = Histories::new();
        let (mut topology, mut addresses) = (Topology::default(), vec![entry.to_owned()]);
        let mode = match self.url.master.is_some() || self.url.is_sentinel {
            true => Some("sentinel".to_owned()),
            false => self.describe(entry).await?.mode(),
        };
        match mode.as_deref() {
            Some("sentinel") => addresses = vec![self.ask_sentinel(entry).await?],
            Some("cluster") | None => match self
                .call(entry, &[command(&["CLUSTER", "SLOTS"])])
                .await?
                .remove(0)
            {
                Reply::Error(error) if mode.is_some() => {
                    return Err(Setback::of_error(entry, "CLUSTER SLOTS", &error));
                }
                Reply::Error(_) => {}
                slots => addresses = self.read_cluster(entry, &slots, &mut topology).await?,
            },
            Some(_) => {}
        }
        for address in addresses {
            let description = self.describe(&address).await?;
            if description.is_replica()
                && (mode.as_deref() == Some("sentinel") || !topology.ranges.is_empty())
            {
                return Err(Setback::Transient(format!(
                    "{address} is no longer a primary"
                )));
            }
            check_replica(&address, &description)?;
            self.databases.extend(
                description
                    .databases()
                    .filter(|_| self.url.database.is_none()),
            );
            topology.swaps = description
                .swaps()
                .map(|it| it + topology.swaps.unwrap_or(0));
            let run_id = description.field("run_id").map(str::to_owned);
            histories.insert(address.clone(), description.history(&address));
            topology.shards.push(Shard { address, run_id });
        }
        Ok((topology, histories))
    }

    pub(super) async fn history_at(&mut self, address: &str) -> Result<History, Setback> {
        Ok(self.describe(address).await?.history(address))
    }

    async fn describe(&mut self, address: &str) -> Result<Description, Setback> {
        let sections =
            ["server", "replication", "commandstats", "keyspace"].map(|it| command(&["INFO", it]));
        let info = String::from_iter(
            self.call(address, &sections)
                .await?
                .iter()
                .map(Reply::string),
        );
        let hello = match info.contains("_mode:") {
            true => Reply::Null,
            false => self
                .call(address, &[command(&["HELLO", "2"])])
                .await?
                .remove(0),
        };
        Ok(Description { info, hello })
    }

    /// Sets the ranges of a cluster. Returns its primaries, including those that are receiving their first slot.
    async fn read_cluster(
        &mut self,
        entry: &str,
        slots: &Reply,
        topology: &mut Topology,
    ) -> Result<Vec<String>, Setback> {
        let mut ids = Vec::new();
        for (range, nodes) in slots.items().iter().zip(slots.shards(host_of(entry))) {
            if let ([Reply::Integer(first), Reply::Integer(last), node, ..], Some(primary)) =
                (range.items(), nodes.into_iter().next())
            {
                topology
                    .ranges
                    .push((*first as u16..=*last as u16, primary));
                ids.extend(node.items().get(2).map(Reply::string));
            }
        }
        topology.ranges.sort_by_key(|it| *it.0.start());
        let lacking = HASH_SLOTS.saturating_sub(topology.ranges.iter().map(|it| it.0.len()).sum());
        if lacking > 0 {
            return Err(Setback::Transient(format!(
                "{entry} knows no primary for {lacking} slots of its cluster"
            )));
        }
        let mut addresses =
            std::collections::BTreeSet::from_iter(topology.ranges.iter().map(|it| it.1.clone()));
        for primary in addresses.clone() {
            let nodes = self
                .call(&primary, &[command(&["CLUSTER", "NODES"])])
                .await?[0]
                .string();
            topology.is_moving |= nodes.contains("->-") || nodes.contains("-<-");
            let receivers = nodes
                .split("->-")
                .skip(1)
                .filter_map(|it| it.split(']').next());
            for id in receivers.filter(|id| !ids.iter().any(|it| it == id)) {
                let line = nodes.lines().find(|it| it.starts_with(id));
                let endpoint = line.and_then(|it| it.split([' ', '@']).nth(1)?.rsplit_once(':'));
                addresses.extend(endpoint.map(|(host, port)| address(host, port)));
            }
        }
        Ok(addresses.into_iter().collect())
    }

    /// Returns the address of the primary.
    async fn ask_sentinel(&self, sentinel: &str) -> Result<String, Setback> {
        let own = Access {
            credentials: credentials(
                self.url.sentinel_user.clone(),
                self.url.sentinel_password.clone(),
            ),
            ..self.access.clone()
        };
        let link = match Link::open(sentinel, &own).await {
            Err(Refusal::Denied(_)) if own.credentials.is_empty() => {
                Link::open(sentinel, &self.access).await
            }
            link => link,
        };
        let mut link = link.map_err(|it| Setback::of_refusal(sentinel, it))?;
        let masters = match link.call(&["SENTINEL", "MASTERS"]).await {
            Err(error) => return Err(Setback::Transient(format!("{sentinel}: {error}"))),
            Ok(Reply::Error(error)) => {
                return Err(Setback::of_error(sentinel, "SENTINEL MASTERS", &error));
            }
            Ok(masters) => masters,
        };
        let wanted = Vec::from_iter(
            masters
                .items()
                .iter()
                .filter(|it| self.url.master.is_none() || it.field("name") == self.url.master),
        );
        match wanted[..] {
            [master] => Ok(address(
                &master.field("ip").unwrap_or_default(),
                master.field("port").unwrap_or_default(),
            )),
            _ => {
                let names =
                    Vec::from_iter(masters.items().iter().filter_map(|it| it.field("name")))
                        .join(", ");
                let failure = Failure::failed(format!(
                    "the Sentinel {sentinel} has these masters: {names}"
                ));
                Err(failure
                    .with_hint("name one of them: redis+sentinel://HOST:PORT/NAME")
                    .into())
            }
        }
    }

    /// Adds the databases that the source lets its clients select, because INFO may be refused or incomplete.
    pub(super) async fn find_databases(&mut self) -> Result<(), Setback> {
        let (address, has_info) = (
            self.topology.shards[0].address.clone(),
            self.topology.shards[0].run_id.is_some(),
        );
        let end = if has_info {
            DATABASES.into()
        } else {
            DATABASES_MAX
        };
        for database in (1..end)
            .filter(|_| self.url.database.is_none())
            .collect::<Vec<_>>()
        {
            match self
                .call(&address, &[command(&["SELECT", &database.to_string()])])
                .await?[0]
                .error()
            {
                None => drop(self.databases.insert(database)),
                Some(error)
                    if error.starts_with("NOPERM")
                        && !has_info
                        && self.topology.ranges.is_empty() =>
                {
                    let failure = Failure::failed(format!(
                        "{address} has refused INFO and SELECT, so its other databases are unknown: {error}"
                    ));
                    return Err(failure
                        .with_hint("to copy only database 0, end the URL with /0")
                        .into());
                }
                Some(_) => break,
            }
        }
        Ok(())
    }
}

/// Fails for a replica that may lack changes of its primary.
fn check_replica(address: &str, description: &Description) -> Result<(), Failure> {
    let cause = match description.field("master_link_status") {
        _ if !description.is_replica() => return Ok(()),
        Some("up") => return Ok(()),
        Some(_) => "its link to the primary is down",
        None => "without INFO, the state of its link to the primary is unknown",
    };
    Err(
        Failure::failed(format!("{address} is a replica, and {cause}"))
            .with_hint("import from the primary"),
    )
}
