//! The sources of an import.
//!
//! - `location`: what the user has typed. `access`: credentials. `tls`: certificates.
//! - `server`: connections to a Redis, with retries. `topology`: its servers. `scan`: the names of its keys. `reads`: their values.
//! - `snapshot`: an RDB file.

mod access;
mod location;
mod reads;
mod scan;
mod server;
mod snapshot;
mod tls;
mod topology;

pub(super) use self::{
    access::SourceArguments, location::Location, reads::Query, scan::Scan, server::Server,
    snapshot::Snapshot, tls::Tls, topology::Shard,
};
