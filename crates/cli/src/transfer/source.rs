//! The sources of an import.
//!
//! - `location`: what the user has typed. `access`: credentials and certificates.
//! - For a [`Server`]: `calls`: connections and retries. `setback`: their failures. `topology`: its shards and databases.
//!   `scan`: the names of its keys. `reads`: their values. `history`: whether it has kept its data. `replica`: its lag.
//! - `snapshot`: an RDB file.

mod access;
mod calls;
mod history;
mod location;
mod reads;
mod replica;
mod scan;
mod setback;
mod snapshot;
mod topology;

use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(super) use self::{
    access::SourceArguments, history::Doubt, location::Location, reads::Query, scan::Scan,
    snapshot::Snapshot, topology::Shard,
};
use self::{
    history::Histories, location::Url, reads::Reads, replica::Replication, topology::Topology,
};
use super::link::{Access, Link};
use crate::clock::{Monotonic, SystemClock};

/// A running Redis or Valkey, alone, behind Sentinels or as a cluster.
pub(super) struct Server {
    url: Url,
    pub(super) access: Access,
    pub(super) topology: Topology,
    /// The databases to copy.
    pub(super) databases: BTreeSet<u64>,
    /// Number of events that can make a scan miss keys.
    disturbances: u64,
    /// The servers at which a scan has found keys, with their run ids.
    filled: BTreeMap<String, Option<String>>,
    histories: Histories,
    /// Set if the source may have lost data since the last audit.
    pub(super) doubt: Option<Doubt>,
    /// Whether values are discarded while `doubt` is set.
    pub(super) withholds_values: bool,
    replication: Replication,
    links: HashMap<String, Link>,
    /// The id of the last connection to each server.
    connection_ids: HashMap<String, i64>,
    reads: Reads,
    /// Since when all attempts have failed.
    failing_since: Option<Monotonic>,
    clock: SystemClock,
}
