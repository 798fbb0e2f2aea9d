//! Pacing of background work: hints, slot copies and repair.
//!
//! - `rate_limiter`: transfer rates.
//! - `backoff`: pauses between failed attempts.

mod backoff;
mod rate_limiter;

pub use backoff::Backoff;
pub use rate_limiter::Budget;
pub use rate_limiter::{Ramp, RateLimiter};
