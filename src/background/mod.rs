//! Pacing of background work: hints, slot copies and repair.
//!
//! - `rate_limiter`: transfer rates.
//! - `backoff`: pauses between failed attempts.

mod backoff;
mod rate_limiter;

pub(crate) use backoff::Backoff;
pub use rate_limiter::Budget;
pub(crate) use rate_limiter::{Ramp, RateLimiter};
