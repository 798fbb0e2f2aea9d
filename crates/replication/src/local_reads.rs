//! The state of local reads that requests share with the tasks of `coordinator::permits`. `docs/internals/local-reads.md` has the
//! rules.
//!
//! - [`Grantor`]: the permits that this node has given, and the readers that its answers name.
//! - [`Reader`]: the slots that this node may read locally, and what its reads have found lacking.
//! - [`Sharing`]: the slots that this node shares with each peer.

mod grantor;
mod reader;
mod sharing;

pub use self::{
    grantor::Grantor,
    reader::{Readable, Reader},
    sharing::{Share, Sharing},
};
