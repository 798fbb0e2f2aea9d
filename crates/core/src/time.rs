//! Points in time. This crate reads no clock: callers pass the current time as a parameter.

use std::time::Duration;

/// Monotonic time since an arbitrary origin. Only differences are meaningful.
pub type Monotonic = Duration;
