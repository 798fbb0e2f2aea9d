//! Common parts of the black-box tests.
//!
//! - `node`: a node as a process: start, kill, stop, freeze, restart on the same ports.
//! - `cluster`: several nodes, conditions to wait for, and the cluster that tests share.
//! - `command`: the command line.
//! - `load`: concurrent writers that record acknowledged writes and read them back.
//! - `callers`: closed-loop clients that overload a node.
//! - `shedding`: requests to a node whose CPU usage is above its threshold.
//! - `wait`: conditions with deadlines.
//! - `relay`: a UDP and TCP proxy that can simulate a network partition.
//! - `zones`: clusters with several zones.
//! - `inside`: a node in the test's process.
//! - `controlled_clocks`: nodes whose wall clock the test controls.
//! - `http`: a minimal HTTP/1.1 client.
//! - `wire`: gRPC calls as raw bytes.
//! - `collector`: a trace collector.
//! - `exporting`: load on nodes that export every span.
//! - `gossip`: waits until gossip has spread.
//! - `bootstrap_wait`: waits until a node has formed a ring of its own.
//! - `member_monitor`: checks that no node is declared down.
//! - `files`: temporary files.
//! - `group`: ends all started processes when the test process ends.

pub(crate) mod bootstrap_wait;
pub(crate) mod callers;
pub(crate) mod cluster;
pub(crate) mod collector;
pub(crate) mod command;
pub(crate) mod controlled_clocks;
pub(crate) mod exporting;
pub(crate) mod files;
pub(crate) mod gossip;
pub(crate) mod group;
pub(crate) mod http;
pub(crate) mod inside;
pub(crate) mod load;
pub(crate) mod member_monitor;
pub(crate) mod node;
pub(crate) mod relay;
pub(crate) mod shedding;
pub(crate) mod wait;
pub(crate) mod wire;
pub(crate) mod zones;

pub(crate) use cluster::{Cluster, Options};
pub(crate) use node::{LaunchOptions, NodeProcess};
pub(crate) use wait::{met, until};

use std::time::Duration;

/// Time limit for any condition in a small cluster on a slow machine. Only failing tests wait this long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Timeout for calls that do not test timeouts: the longest that nodes allow by default
/// (`server.limits.max_request_timeout`).
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
