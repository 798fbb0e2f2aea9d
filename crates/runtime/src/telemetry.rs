//! Metrics, logs and traces.

mod constant;
pub mod exposition;
mod journal;
pub mod labels;
pub mod latencies;
mod log_limiter;
mod log_queue;
mod log_targets;
pub mod logs;
pub mod machine;
pub mod metrics;
pub mod peers;
pub mod process;
pub mod recent_logs;
pub mod reference;
pub mod snapshot;
pub mod start;
pub mod striped;
pub mod traces;

pub use exposition::Format;
pub use labels::{
    AccessDenial, Api, BreakerState, BufferPart, Code, ConnectionEnd, Direction, FillOutcome,
    HedgeOutcome, HintDropReason, Lookup, NonLocalCause, Op, OperationOutcome, PeerRefusal,
    RemovalReason, RepairMode, ReplicaOp, ReplicaOutcome, RetryReason, ShedReason, WalSource,
};
pub use latencies::{Exemplar, LATENCY_BUCKETS, Latencies};
pub use log_limiter::LogLimiter;
pub use machine::{Allocator, AllocatorFigures, Machine};
pub use metrics::Metrics;
pub use peers::PeerRequests;
pub use process::ProcessFigures;
pub use snapshot::{PeerHints, Snapshot};
pub use start::StartOutcome;
