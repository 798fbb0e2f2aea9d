//! Copies slots from their present owners to new ones.
//!
//! - `copier`: copies some slots from one source, page by page.
//! - [`pull`]: the bulk pull, in which a joining node copies its future slots before it owns them.
//! - [`polling`]: asks peers about the state of unsettled slots, in which an owner may still lack acknowledged writes.
//! - [`rounds`]: slot handoff, which copies the data that this node lacks.
//! - [`slots`]: the slots of one node, and the effects of their changes.

pub(crate) mod copier;
pub mod polling;
pub mod pull;
pub mod rounds;
pub mod slots;
