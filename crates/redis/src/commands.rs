//! What each command means. No code here waits or sends requests.
//!
//! - `table`, `row`: the list of all commands. Each family of commands has a file with its parsers, such as `strings`,
//!   `hashes` or `pubsub`.
//! - `call`, `entry`: commands as functions that compute a reply and new values from the current values of their keys.
//! - `command`: the parsed form of all other commands. `plain`: a faster parser for the most frequent ones.
//! - `expiry`, `scanning`, `members`: what several families have in common.
//! - `full_store`: which writes succeed in a store that is full and evicts nothing.
//! - `events`: the keyspace events of commands. `documentation`: COMMAND DOCS and HELP. `unsupported`: advice for other commands.

mod bits;
mod blocking;
pub mod call;
mod client_list;
pub mod command;
pub mod command_info;
mod discovery;
mod documentation;
pub mod dumps;
pub mod entry;
pub mod events;
mod expiry;
mod expiry_commands;
pub mod full_store;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
mod listing;
mod lists;
mod members;
pub mod monitoring;
mod objects;
pub mod plain;
mod pubsub;
#[cfg(test)]
mod reference;
pub mod row;
pub mod scanning;
mod scripts;
mod server;
mod sets;
mod sort;
mod sorted_sets;
pub mod streams;
mod strings;
pub mod table;
pub mod tracking;
mod transactions;
mod unsupported;
