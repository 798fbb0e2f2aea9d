//! The limits of transactions and scripts.

use std::{ops::RangeInclusive, time::Duration};

// Limits that clients can reach.

/// Maximum size of the commands of a transaction that are queued before EXEC, in bytes.
pub(in crate::resp) const TRANSACTION_BYTES_MAX: usize = 65 * 1024 * 1024;
/// Maximum number of keys that a connection watches.
pub(in crate::resp) const WATCHED_MAX: usize = 10_000;
/// Bounds of the limit for the values that were read, plus all that commands have added to them, in bytes. Between them,
/// the limit is `server.resp.max_value_size`.
pub(in crate::resp) const VALUE_BYTES_MAX: RangeInclusive<usize> = 64 << 20..=128 << 20;
/// Maximum size of the messages that the scripts of a transaction publish, in bytes.
pub(in crate::resp) const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// A transaction may have one key for each this many bytes of `server.cache.max_memory`, within `KEYS_MAX`.
pub(in crate::resp) const MEMORY_BYTES_PER_KEY: u64 = 16 << 10;
pub(in crate::resp) const KEYS_MAX: RangeInclusive<u64> = 16_384..=100_000;
/// A transaction that may run in parts can have this many times as many commands as other transactions can have keys.
pub(in crate::resp) const PARTS_MAX: usize = 4;
/// Maximum number of commands on all keys, such as KEYS and FLUSHDB, in a transaction that also uses or watches keys.
pub(in crate::resp) const QUESTIONS_MAX: usize = 256;
/// The time for the runs of an attempt, apart from `LOAD_TIME`. Each key that its scripts need adds to it.
pub(in crate::resp) const RUNS_TIME: Duration = Duration::from_secs(10);
pub(in crate::resp) const TIME_PER_KEY: Duration = Duration::from_millis(1);
/// The time that an attempt may wait for the replies to questions, and for the single keys of a long run. The error message repeats
/// it. The time of its longest SCAN iteration, and of its waits for keys with a value, adds to it `LOAD_TIME_FACTOR` times.
pub(in crate::resp) const LOAD_TIME: Duration = Duration::from_secs(10);
pub(in crate::resp) const LOAD_TIME_FACTOR: u32 = 4;
/// A node retries a transaction whose keys other clients keep changing for this long, and at least `ATTEMPTS_MIN` times. The
/// client then gets `Fault::Contended`, whose message repeats this time.
pub(in crate::resp) const RETRY_TIME: Duration = Duration::from_secs(10);
pub(in crate::resp) const ATTEMPTS_MIN: u32 = 8;

// Estimates of memory.

/// The memory of a queued command beyond its arguments, and of a key during an attempt beyond its value, in bytes.
pub(in crate::resp) const COMMAND_BYTES: usize = 512;
pub(in crate::resp) const KEY_BYTES: usize = 1536;

// Limits beyond which a transaction takes a slower path.

/// A transaction with more keys shares the budget of large transactions.
pub(in crate::resp) const SMALL_KEYS_MAX: usize = 1024;
/// Limits for the runs and the keys on the single-owner path. A larger transaction would hold up the other
/// connections of the thread.
pub(in crate::resp) const SINGLE_OWNER_RUNS_MAX: usize = 3;
pub(in crate::resp) const SINGLE_OWNER_KEYS_MAX: usize = 1024;
/// A transaction that only reads takes leases after this many conflicts.
pub(in crate::resp) const UNLEASED_ATTEMPTS_MAX: u32 = 2;
/// A run of more commands, or on more keys, is long.
pub(in crate::resp) const SHORT_RUN_MAX: usize = 2048;
/// After this many runs with missing keys, a run is long, and waits for each further key. Its cost thus stays linear.
pub(in crate::resp) const RESTARTS_MAX: u32 = 16;
/// Maximum number of long runs at a time. Each has a thread, and the memory of a script.
pub(in crate::resp) const LONG_RUNS_MAX: usize = 2;
/// If a script declares more keys, the node reads only those that a first run uses. It may only delete them.
pub(in crate::resp) const PRELOADED_KEYS_MAX: usize = 64;
/// Keys that scripts find get a lease only while the workspace has at most this many. Otherwise the commit or the next
/// attempt leases them.
pub(in crate::resp) const LEASED_KEYS_MAX: usize = 64;
/// Maximum number of requests that one transaction or WATCH has in progress at a time.
pub(in crate::resp) const CONCURRENT_REQUESTS: usize = 64;

// Limits of groups and forwards.

/// Limits for a group: the number of its transactions, and of their distinct keys.
pub(in crate::resp) const GROUP_MEMBERS_MAX: usize = 128;
pub(in crate::resp) const GROUP_KEYS_MAX: usize = 1024;
/// Only this many keys of a transaction decide for which others it waits.
pub(in crate::resp) const SCHEDULED_KEYS_MAX: usize = 256;
/// Limits for a forward: the number of its transactions, their commands, and the size of their arguments in bytes.
pub(in crate::resp) const FORWARD_MEMBERS_MAX: usize = 32;
pub(in crate::resp) const FORWARD_ITEMS_MAX: usize = 512;
pub(in crate::resp) const FORWARD_BYTES_MAX: usize = 1 << 20;
/// The origin of a forward with larger results executes it itself.
pub(in crate::resp) const FORWARD_RESULTS_BYTES_MAX: usize = 256 << 10;
/// The sequencer declines forwards after this many consecutive attempts that have found a lease.
pub(in crate::resp) const LEASED_FORWARDS_MAX: u32 = 12;
