//! A model of slot reconfiguration, which changes the owners of a slot. It runs two parts of the production code: the
//! state machine of one slot, and the code that counts the answers of owners. The model has 3 to 6 nodes, 1 or 2 keys
//! and a set of messages in flight, and does not model time. `docs/internals/slots.md` explains the terms, and the
//! rules that comments refer to by number.
//!
//! ```text
//! explore (random schedules) ──┐
//! exhaustive (all, bounded) ───┼─► world (one method per step, checks) ─► shard_cache_core: ring::slot, quorum
//! tests/scenarios (by hand) ───┘     └─ planted (planted bugs)
//! ```
//!
//! Checked guarantees:
//!
//! - G1, G4: a read returns no older version than one that was acknowledged or read before it started
//! - G3, G4: a value that an acknowledged write or delete has replaced never returns, not even after the slot was
//!   declared lost
//! - G5: an acknowledged write has a higher version than all writes that were acknowledged before it started
//!
//! Not modelled: eviction, expiry, pulls that take several responses (pages), the merge of two clusters that formed
//! separately, and malicious nodes.

#![allow(
    missing_docs,
    reason = "only this repository uses this crate, so self-explanatory items need no comment"
)]

pub mod bug;
pub mod exhaustive;
pub mod explore;
pub mod names;
pub mod random;
pub mod sweep;
pub mod world;
