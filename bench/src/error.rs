//! Errors that prevent or end a run.

use std::time::Duration;

use thiserror::Error;

/// The plan (the parameters of the run) is invalid. Nothing was sent.
#[derive(Clone, PartialEq, Debug, Error)]
pub enum PlanError {
    #[error("{name} is {value}, expected {least} to {most}{unit}")]
    Range {
        name: &'static str,
        value: f64,
        least: f64,
        most: f64,
        /// Empty, or a unit with a leading space.
        unit: &'static str,
    },
    #[error("{name} is {value:?}, expected {least:?} to {most:?}")]
    Time {
        name: &'static str,
        value: Duration,
        least: Duration,
        most: Duration,
    },
    /// The key size is too small for the key's prefix and number.
    #[error(
        "a key size of {bytes} bytes is too small for {keys} keys, expected at least {least} bytes"
    )]
    KeySize {
        bytes: usize,
        keys: u64,
        least: usize,
    },
    #[error("the range of value sizes is reversed: {least} to {most} bytes")]
    SizeOrder { least: u32, most: u32 },
    #[error("no endpoint given")]
    NoEndpoint,
    /// The limit of outstanding requests is below the number of connections, so some connections would never send a
    /// request.
    #[error(
        "a concurrency of {in_flight} requests is too small for {connections} connections, expected at least one each"
    )]
    FewRequests {
        in_flight: usize,
        connections: usize,
    },
    /// A certificate or private key is missing or invalid.
    #[error("invalid TLS credentials: {message}")]
    Tls { message: String },
    /// An endpoint cannot be parsed or resolved. With `--to-owners`, this is also the error if no member advertises the
    /// endpoint, or if its node is not the highest-ranked owner of any key.
    #[error("invalid endpoint `{endpoint}`: {message}")]
    Endpoint { endpoint: String, message: String },
}

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BenchError {
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// No endpoint accepted a connection. Nothing was sent.
    #[error("cannot reach {endpoints}: {message}")]
    Unreachable { endpoints: String, message: String },
    /// The run was to write all keys before the measurement, but more than 1 % of them were not acknowledged. Keys
    /// already written stay.
    #[error(
        "{failed} of {keys} keys were not acknowledged while loading; most frequent cause: {cause}"
    )]
    Load {
        failed: u64,
        keys: u64,
        cause: String,
    },
    /// The caller stopped the run before the measurement.
    #[error("stopped while loading keys, before the measurement began")]
    Stopped,
    /// The operating system returned an error, for example for a timer.
    #[error("cannot send requests: {0}")]
    System(#[from] std::io::Error),
}
