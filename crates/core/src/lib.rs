//! The data structures and state machines of a node: the store, the ring, quorums and versions.
//!
//! This crate has no I/O, no tasks and no clock, so that the simulator and the slot model can run it in virtual time.
//! Callers pass the current time as a parameter.

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

pub mod collections;
pub mod envelope;
pub mod event;
pub mod intent;
pub mod key;
mod named;
pub mod operation;
pub mod owner_set;
pub mod patch;
pub mod pattern;
pub mod permits;
#[cfg(feature = "planted-bugs")]
pub mod planted;
pub mod proposal;
pub mod protocol;
pub mod quorum;
pub mod receipts;
pub mod retention;
pub mod ring;
pub mod scale;
pub mod slot_set;
pub mod store;
pub mod subscription;
pub mod survey;
pub mod sync;
pub mod time;
pub mod trace;
pub mod tree;
pub mod update;
pub mod value;
pub mod version;
