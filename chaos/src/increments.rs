//! The results of the clients that increment a hot key.

use serde::{Deserialize, Serialize};

/// A request that was refused or has an unknown outcome.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) node: usize,
    pub(crate) begun_us: u64,
    pub(crate) ended_us: u64,
    /// The request and its error.
    pub(crate) what: String,
}

/// The results of one client.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Increments {
    pub(crate) sums: Vec<i64>,
    pub(crate) failures: Vec<Failure>,
}
