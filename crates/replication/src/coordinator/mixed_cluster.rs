//! What only *mixed clusters* need: clusters in which a member runs an older release, as during a rolling upgrade.
//!
//! - `features`: whether all members support a feature.
//! - `replies`: replies in forms that older members can decode.
//! - `per_key`: transactions that store their keys one by one. `leases`: their leases.
//! - `deletes`: deletes a key if an atomic update cannot.

mod deletes;
mod features;
pub(super) mod leases;
pub(super) mod per_key;
mod replies;
