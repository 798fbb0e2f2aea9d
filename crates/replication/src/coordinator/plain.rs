//! Reads and plain writes: Get, Exists, Set and Delete.
//!
//! - `write`, `read`: the two kinds of request. `preference`: the order in which they contact owners. `hedge`: the
//!   delay and the limit of hedged reads. `pauses`: how they wait for a transaction or for room.
//! - `batch`: several reads or Sets that share one exchange.
//! - `once`: Sets and Deletes that take effect once. `notes`: decides a proposal that a peer has not answered.
//! - `fences`: orders a write with an unknown outcome before this node's later requests.
//! - `large_values`: patches, references and fetches instead of whole values.
//! - `restore`: copies a popular value to an owner that has evicted it.

pub(super) mod batch;
pub(super) mod fences;
pub(super) mod hedge;
mod large_values;
mod notes;
mod once;
pub(super) mod pauses;
pub(super) mod preference;
pub(super) mod read;
mod restore;
pub(super) mod write;
