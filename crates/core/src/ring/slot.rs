//! Slot reconfiguration: changes the owners of a slot without losing an acknowledged write, without consensus, and
//! without assumptions about time. `docs/internals/slots.md` states the rules, and comments refer to these rules by
//! number.
//!
//! - [`configuration`]: numbered owner lists of a slot, their order, and the size of a cover. A *cover* is enough
//!   owners of one configuration to intersect every write quorum and every other cover.
//! - [`state`]: what a node knows about one slot, as a pure state machine with one method per atomic step.
//! - [`walk`]: for an owner that is not full, decides whether the peers that answered its pull together hold every
//!   acknowledged write (rules 11, 16 and 19).
//!
//! The approach follows reconfigurable atomic storage (Lynch and Shvartsman, "RAMBO", DISC 2002; Aguilera, Keidar,
//! Malkhi and Shraer, "Dynamic atomic storage without consensus", J. ACM 2011). Every operation names a configuration,
//! and only owners in this configuration answer it. A node only moves to higher configurations, and then rejects
//! operations that name a lower one. An owner is *full* if it has every write that was acknowledged in earlier
//! configurations. A new owner becomes full only after it has copied from a full owner, or from a cover of each earlier
//! configuration.

pub mod configuration;
pub mod state;
#[cfg(test)]
mod tests;
mod walk;

pub use configuration::{Configuration, Quorums, Root, SlotConfiguration};
pub use state::{Carry, JoinState, LossEvidence, OnSettled, PullReply, SlotState, Vote};
pub use walk::HasEnded;
