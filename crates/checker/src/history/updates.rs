//! What `chaos/check` recorded of atomic updates on a real cluster: additions to counters, and a lock that protects a
//! resource.

use serde::{Deserialize, Serialize};

/// The field `updates` of a `note` line in a history. The checker ignores the other fields of notes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Updates {
    pub counters: Vec<Counter>,
    pub lock: Contest,
}

/// The results of all requests that added 1 to one counter.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Counter {
    pub key: String,
    /// The new value of the counter that each acknowledged addition returned.
    pub sums: Vec<i64>,
    /// Additions that were certainly not applied.
    pub failed: usize,
    /// Additions of unknown outcome.
    pub unknown: usize,
    /// The value that each node returned after the run.
    pub read: Vec<CounterRead>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CounterRead {
    /// Index of the node in `Cluster::nodes`.
    pub node: usize,
    /// The value that the node returned. Empty if the key did not exist. `None` if the node did not respond.
    pub found: Option<String>,
}

/// The acquisitions of a lock, and the writes to the resource that it protects.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Contest {
    pub takings: Vec<Acquisition>,
    /// In the order in which they reached the resource.
    pub writes: Vec<GuardedWrite>,
}

/// An acquisition of the lock: the times of the request and of the reply, and the fencing token that the client got.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Acquisition {
    pub asked_us: u64,
    pub answered_us: u64,
    pub token: u64,
    /// Whether the holder released the lock. Otherwise the lock had to expire before the next acquisition.
    pub released: bool,
}

/// A write to the resource, by a current or former holder of the lock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GuardedWrite {
    pub token: u64,
    /// Whether the client still considered itself the holder of the lock after the write.
    pub held: bool,
    /// Whether the resource accepted the write. It rejects tokens lower than the highest that it has seen.
    pub taken: bool,
}
