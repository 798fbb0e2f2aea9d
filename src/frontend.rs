//! What all client protocols share: gRPC, HTTP and Redis.
//!
//! - [`request_guard`]: admission, deadlines and metrics of every client request; `access`: authentication and
//!   authorisation.
//! - [`convert`], `limits`, [`deadline`]: conversion and validation of requests; `keyspace`: scans and flushes;
//!   `prefixes`: deletes by prefix.
//! - [`fills`]: fill tokens, and the reads that wait for fills.
//! - [`status`]: errors as gRPC and HTTP statuses; `rejections`: encoded responses to requests that are shed.
//! - [`transit`]: memory budget for large messages and responses.
//! - `connections`: accepts the connections of all ports; [`idle`]: closes idle connections; `socket`: connections that
//!   carry HTTP/2.
//! - [`admin`], [`cluster`]: the interfaces by which the node executes operator commands and reports its status.

mod access;
pub mod admin;
pub mod cluster;
pub(crate) mod connections;
pub mod convert;
pub mod deadline;
pub mod fills;
pub mod idle;
pub(crate) mod key_events;
pub(crate) mod keyspace;
pub(crate) mod limits;
mod prefixes;
pub(crate) mod rebalance;
pub(crate) mod rejections;
pub mod request_guard;
mod rewrites;
pub(crate) mod socket;
pub(crate) mod stable_changes;
pub mod status;
pub(crate) mod summary;
pub mod transit;
pub(crate) mod wrong_ports;

pub use admin::{AdminActions, AdminError, HintTarget, is_local};
pub use cluster::{ClusterQueries, Condition, NodeHealth, hide_keys};
pub use connections::OtherProtocol;
pub(crate) use connections::{AcceptedConnection, accept};
pub use convert::Invalid;
pub(crate) use idle::OpenConnection;
pub use idle::OpenConnections;
pub(crate) use keyspace::ScanParameters;
pub use limits::{Limits, MessageLimit};
pub use request_guard::RequestGuard;
pub(crate) use request_guard::{Origin, SingleOwnerRequests};
pub use status::ApiError;
pub(crate) use status::http_status;
pub use transit::{Reservation, Transit};
