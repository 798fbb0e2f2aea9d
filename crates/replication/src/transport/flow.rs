//! The state that the monitor of the links maintains for the coordinator.
//!
//! - `admission`: lets large writes wait until the links can carry them.
//! - `confirmations`: tells owners which receipts this node no longer needs.
//! - `delays`: remembers when this node or its links have delayed requests.

mod admission;
mod confirmations;
mod delays;

pub use self::{
    admission::{LARGE_WRITE_BYTES, LinkAdmission, LinkPermit},
    confirmations::{Confirmations, OpenWrites},
    delays::Delays,
};

#[derive(Default)]
pub struct FlowControl {
    pub admission: LinkAdmission,
    pub confirmations: Confirmations,
    pub delays: Delays,
}
