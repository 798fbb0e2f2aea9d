//! Executes commands on the cluster.
//!
//! - `step`: a command that is ready to be executed. `access_set`: which steps must wait for each other.
//!   `batches`: executes commands of a pipeline together. `pipelines`: commits commands of a pipeline together.
//!   `runs`: executes consecutive writes so that they become visible in their order.
//! - `requests`, `multi_key`, `cluster`, `node_commands`: commands on one key, on several keys, on the cluster, and about
//!   the node.
//! - `backup`: the steps of a backup. `sample`: the keys from which RANDOMKEY picks.
//! - `errors`: the error replies to failed requests.
//! - `single_owner`: commands on keys that only this node owns.
//! - `remote`: decodes commands that another node forwards.
//! - `transactions`, `scripts`: commands that are executed together. `workspace`: the values that they use.
//!   `pending_keys`: the keys that a script has created or deleted. `think_time`: how soon a client sends its next one.
//!   `transaction_limits`: their limits. `queued_memory`: the limit of all queued commands.
//! - `absent_watches`: watched keys that had no value.
//! - `blocking`: BLPOP and its relatives.
//! - `traced`: the span of a sampled command.

mod absent_watches;
pub(super) mod access_set;
mod backup;
mod batches;
pub(super) mod blocking;
mod cluster;
pub(super) mod copies;
pub(super) mod errors;
pub(super) mod multi_key;
pub(super) mod node_commands;
mod pending_keys;
mod pipelines;
pub(super) mod queued_memory;
pub(super) mod remote;
pub(in crate::resp) mod reply_order;
mod reply_room;
pub(super) mod requests;
pub(super) mod runs;
mod sample;
pub(super) mod scripts;
pub(super) mod single_owner;
pub(super) mod step;
mod think_time;
pub(super) mod traced;
pub(super) mod transaction_limits;
pub(super) mod transactions;
mod workspace;
