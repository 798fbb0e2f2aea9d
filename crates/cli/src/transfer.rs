//! `shard-cache import` and `backup`, which move all keys over the Redis protocol.
//!
//! - `link`: a connection. `tls`: its encryption. `cluster`: connections to the cluster, with retries and failover.
//!   `abandoned`: the pipelines of failed connections.
//! - `source`: Redis servers and snapshots.
//! - `import`: the steps of an import. `room`: checks that the keys fit. `importer`: writes them in batches, and verifies that
//!   they have arrived. `writes`: the commands for one key. `large`: a key in parts. `ledger`: the names of the written keys.
//!   `key_set`: a set of keys. `audit`: checks that a source has kept its keys.
//! - `follow`: applies the changes of a source.
//! - `backup`: writes a snapshot. `tally`: progress and results. `signals`: the signals that stop a command.

mod abandoned;
mod audit;
mod backup;
mod cluster;
mod follow;
mod import;
mod importer;
mod key_set;
mod large;
mod ledger;
mod link;
mod room;
mod signals;
mod source;
mod tally;
mod tls;
mod writes;

pub use self::{
    backup::{BackupArguments, backup},
    import::{ImportArguments, import},
};

/// Number of keys that SCAN should return at a time.
const PAGE_KEYS: &[u8] = b"1000";
