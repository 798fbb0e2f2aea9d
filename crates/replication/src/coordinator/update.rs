//! Atomic updates of one key.
//!
//! - `queue`: queues the updates of each key. `request`: decides by receipts which of them to apply. No I/O.
//! - `rounds`: executes them with CASPaxos. `proposals`: saves the prepare round. `accept`: what a round stores.
//! - `batch`: updates of different keys that are proposed together. `batch_accepts`: their shared exchange.
//! - `forwarding`: lets another node execute the updates of a contended key.
//! - `settle`: empty updates that decide earlier writes with an unknown outcome.
//! - `leases`: renews and ends leases and reservations.

pub(super) mod accept;
mod batch;
mod batch_accepts;
pub(super) mod forwarding;
mod leases;
mod proposals;
pub(super) mod queue;
pub(super) mod request;
pub(super) mod rounds;
mod settle;
