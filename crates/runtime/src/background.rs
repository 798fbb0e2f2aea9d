//! Pacing of background work: hints, slot copies and repair.
//!
//! - `rate_limiter`: transfer rates.
//! - `cpu_share`: CPU time, while client requests pile up.
//! - `backoff`: pauses between failed attempts.

mod backoff;
mod cpu_share;
mod rate_limiter;

pub use backoff::Backoff;
pub use cpu_share::CpuShare;
pub use rate_limiter::Budget;
pub use rate_limiter::{Ramp, RateLimiter};
