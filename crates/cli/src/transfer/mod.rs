//! `shard-cache import` and `backup`, which move all keys over the Redis protocol.
//!
//! - `link`: a connection. `cluster`: connections to the cluster, with retries and failover.
//! - `import`: writes keys from a `server` or a `snapshot`. `writes`: the commands for one key. `url`: addresses of Redis.
//! - `backup`: writes a snapshot. `tally`: progress and results.

mod backup;
mod cluster;
mod import;
mod link;
mod server;
mod snapshot;
mod tally;
mod url;
mod writes;

pub use self::{
    backup::{BackupArguments, backup},
    import::{ImportArguments, import},
};

/// Number of keys that SCAN should return at a time.
const PAGE_KEYS: &[u8] = b"1000";
