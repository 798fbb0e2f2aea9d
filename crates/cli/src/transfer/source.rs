//! The sources of an import.
//!
//! - `location`: what the user has typed. `access`: credentials and certificates.
//! - For a [`Server`]: `calls`: connections and retries. `setback`: their failures. `topology`: its shards and databases.
//!   `scan`: the names of its keys. `reads`: their values.
//! - `snapshot`: an RDB file.

mod access;
mod calls;
mod location;
mod reads;
mod scan;
mod setback;
mod snapshot;
mod topology;

use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(super) use self::{
    access::SourceArguments, location::Location, reads::Query, scan::Scan, snapshot::Snapshot,
    topology::Shard,
};
use self::{location::Url, reads::Reads, topology::Topology};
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
    links: HashMap<String, Link>,
    reads: Reads,
    /// Since when all attempts have failed.
    failing_since: Option<Monotonic>,
    clock: SystemClock,
}
