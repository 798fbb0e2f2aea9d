//! Copies slots from their present owners to new ones.
//!
//! - `copier`: copies some slots from one source, page by page.
//! - [`pull`]: the bulk pull, in which a joining node copies its future slots before it owns them.
//! - `moves`: the schedule on which slots move after a change of the ring.
//! - [`polling`]: asks peers about the state of unsettled slots, in which an owner may still lack acknowledged writes.
//! - [`rounds`]: slot handoff, in which this node copies the data that it lacks after the owners of a slot have
//!   changed.
//! - `queued`: the copies of slot handoff.
//! - `sources`: which sources and marks a copy relies on if a node evicts.
//! - [`slots`]: this node's state of each slot, and the effects of its changes, such as deleting data.

pub(crate) mod copier;
mod moves;
pub mod polling;
pub mod pull;
mod queued;
pub mod rounds;
pub mod slots;
mod sources;
