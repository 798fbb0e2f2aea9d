//! The gRPC services of the client port.
//!
//! - [`serve`]: the client port; `router`: dispatch of calls by their path; [`cache`]: the cache service; `services`:
//!   all other services.
//! - `call`, `receive`, `encoding`: headers, request messages and compression of calls; `respond`: encoding of
//!   responses; `large_responses`: responses that reserve memory in the transit budget.
//! - `recovery`: limits the running calls after the permits of local reads have lapsed.
//! - `health`, `reflection`, `descriptors`: standard gRPC services.

pub mod cache;
mod call;
mod descriptors;
mod encoding;
mod health;
mod large_responses;
mod receive;
mod recovery;
mod reflection;
mod respond;
mod router;
pub mod serve;
mod services;

pub use health::Readiness;
pub use router::Router;
pub use serve::{Reflection, router};
