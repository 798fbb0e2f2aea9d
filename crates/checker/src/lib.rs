//! The checker of recorded histories. The simulator uses it, and so does `chaos/check`, which tests real clusters. It
//! does not depend on the crate `shard-cache`, so that it compiles in seconds.
//!
//! - [`history`]: what clients and nodes did, as JSON lines.
//! - [`check`](mod@check): which promises a history violates.

#![allow(
    missing_docs,
    reason = "only this repository calls it: a comment is for what a name does not say"
)]

pub mod check;
pub mod history;
