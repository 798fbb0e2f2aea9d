//! The results of a run.

use serde::Serialize;

/// The outcome of a request that did not succeed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureKind {
    /// The request was certainly not applied.
    Failed,
    /// The request may have been applied, or may still be applied later.
    Unknown,
}

/// Latencies in microseconds. Includes requests with an unknown outcome, and excludes failed ones.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
pub struct Latency {
    pub count: u64,
    pub mean_us: f64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p95_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub max_us: f64,
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
pub struct Operations {
    /// All requests that were due (scheduled to be sent) within the measurement.
    pub ended: u64,
    /// Hits, misses and acknowledged writes.
    pub ok: u64,
    pub hits: u64,
    pub misses: u64,
    pub stored: u64,
    /// Requests that were not applied.
    pub failed: u64,
    /// Requests that an overloaded node rejected (load shedding). They also count as `failed`.
    pub shed: u64,
    /// Requests that may have been applied, or may still be.
    pub unknown: u64,
    /// Reads that returned a value that was never written under their key.
    pub corrupt: u64,
    /// `ok` per second.
    pub throughput: f64,
    /// Latency from the time at which a request was scheduled to be sent, even if it was sent later.
    pub latency: Latency,
}

impl Operations {
    /// The sum of failed, unknown and corrupt requests.
    pub const fn errors(&self) -> u64 {
        self.failed + self.unknown + self.corrupt
    }

    /// Share of [`Self::errors`] in all requests, from 0 to 1. 0 without requests.
    pub fn error_ratio(&self) -> f64 {
        self.errors() as f64 / self.ended.max(1) as f64
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Failures {
    pub outcome: FailureKind,
    /// The gRPC code, or `UNREACHABLE` or `NOT_SENT` if no request was sent.
    pub code: String,
    pub reason: String,
    pub count: u64,
}

/// The requests that ended within one reporting interval, whose length is `Plan::interval`. The last interval of a run
/// may be shorter.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct IntervalStats {
    /// Start of the interval, in seconds since the start of the measurement.
    pub at_seconds: f64,
    /// `ok` per second.
    pub throughput: f64,
    /// Hits, misses and acknowledged writes.
    pub ok: u64,
    /// Requests that were not applied.
    pub failed: u64,
    /// Requests that may have been applied, or may still be.
    pub unknown: u64,
    pub corrupt: u64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub max_us: f64,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct ServerCpu {
    pub pid: u32,
    pub name: String,
    /// User and system time within the measurement.
    pub seconds: f64,
    /// This server's CPU time, divided by the number of requests that all nodes answered, in microseconds.
    pub us_per_op: f64,
}

/// User and system time of the generator and of the servers.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct Cpu {
    /// CPU time of this process, in seconds.
    pub client_seconds: f64,
    /// CPU time of this process per answered request, in microseconds.
    pub client_us_per_op: f64,
    /// Server processes found on this machine.
    pub servers: Vec<ServerCpu>,
    /// CPU time of all servers per answered request, in microseconds. `None` if no server was found.
    pub server_us_per_op: Option<f64>,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Report {
    /// The parameters of the run, as JSON.
    pub plan: serde_json::Value,
    pub seconds: f64,
    /// Whether the caller ended the run early.
    pub interrupted: bool,
    pub all: Operations,
    pub reads: Operations,
    pub writes: Operations,
    /// Latency from the time at which a request was actually sent. Unlike `Operations::latency`, it excludes
    /// `lateness`.
    pub service: Latency,
    /// Delay between the time for which a request was scheduled and the time at which it was sent.
    pub lateness: Latency,
    /// Failed and unknown requests by outcome, code and reason.
    pub failures: Vec<Failures>,
    /// Problems such as protocol errors of a server, and how often each occurred.
    pub notes: std::collections::BTreeMap<String, u64>,
    pub cpu: Cpu,
    pub series: Vec<IntervalStats>,
}
