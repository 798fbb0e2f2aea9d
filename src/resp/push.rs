//! Pushes: data that clients receive without a command.
//!
//! - `pubsub`: published messages.
//! - `tracking`: invalidations for client-side caches.

pub(super) mod pubsub;
pub(super) mod tracking;
