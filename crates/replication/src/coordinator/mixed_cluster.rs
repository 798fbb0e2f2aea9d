//! What only *mixed clusters* need: clusters in which a member runs an older release, as during a rolling upgrade.
//!
//! - `features`: whether all members support a feature.
//! - `replies`: replies in forms that older members can decode.

mod features;
mod replies;
