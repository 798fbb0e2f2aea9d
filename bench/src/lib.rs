//! The load engine of `shard-cache bench`.
//!
//! ```text
//! Plan ─► run ─► workers, one per connection: wire (a minimal gRPC client) or client (the Rust client)
//!           │       │  └─ workload (chooses requests), load_loop (schedules them), value (writes and verifies values)
//!           │       └─► recorder ─► Report ─► Threshold
//!           └─► cpu (CPU time of this process and of the servers)
//! ```
//!
//! Latency counts from the time at which a request was *due*. In a closed loop (each answer triggers the next request),
//! a request is due when it is sent. In an open loop (a fixed request rate), it is due at its scheduled time, even if
//! it is sent later. This avoids coordinated omission. The results include the requests that were due during the
//! measurement.
//!
//! Everything runs on the caller's current-thread runtime.

#![allow(
    missing_docs,
    reason = "internal crate: items with clear names need no comment"
)]
#![allow(
    clippy::disallowed_methods,
    reason = "measures real nodes, so it uses the real clock and network"
)]

mod client;
mod cpu;
mod credentials;
mod error;
mod http2;
mod load_loop;
mod operation;
mod plan;
mod recorder;
mod report;
mod run;
mod service;
mod threshold;
mod timer;
mod value;
mod wire;
mod worker;
mod workload;

pub use credentials::Credentials;
pub use error::{BenchError, PlanError};
pub use plan::{Distribution, Generator, LoadLoop, Mix, Plan, SizeRange, VALUE_BYTES_MAX};
pub use report::{
    Cpu, FailureKind, Failures, IntervalStats, Latency, Operations, Report, ServerCpu,
};
pub use run::{Progress, run, run_with};
pub use threshold::{Threshold, ThresholdError};

/// What another protocol needs for [`run_with`]. `bench/driver` has those of other systems.
pub mod protocol {
    pub use crate::{
        http2::handshake as grpc_handshake,
        operation::{Completed, FailureCause, Kind, Operation, Outcome, ResponseKind, Ticket},
        service::{Field, Fields, Service, put_bytes, put_head, put_number},
        value::{Keys, write as write_value},
        wire::{Disconnect, Handshake, Protocol, ReadWrite, Session, Socket},
    };
}
