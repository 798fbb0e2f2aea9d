//! Requests on different keys that share one exchange.

mod sets;

pub use sets::Set;
