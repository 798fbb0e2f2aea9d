//! Black-box tests: real processes on loopback, used through gRPC, HTTP, the Redis protocol and the command line. There
//! is one file per behaviour. `harness` starts the processes, waits for conditions and generates load.
//!
//! Tests do not sleep for a fixed time. They wait for conditions with a deadline. Nodes listen on any free ports.

#![allow(
    clippy::disallowed_methods,
    reason = "tests of real nodes use the real clock and network"
)]

#[allow(dead_code, reason = "the timings use the rest of it")]
mod harness;

mod any_node;
mod backup;
mod batch;
mod bench;
mod browsers;
mod capture;
mod cli;
mod clocks;
mod closing;
mod console;
mod cpu;
mod data_directory;
mod deadlines;
mod deletes;
mod drain;
mod eviction;
mod explain;
mod fills;
mod first_mistakes;
mod foreign;
mod freeze;
mod http;
mod http_connections;
mod identity;
mod import;
mod keyspace;
mod limits;
mod local_reads;
mod lost_owners;
mod operator_commands;
mod overload;
mod pressure;
mod profiles;
mod protocol;
mod rebalance;
mod reload;
mod resp;
mod restart_copies;
mod restart_seed;
mod routing;
mod secret;
mod settings;
mod split;
mod start_order;
mod text_files;
mod tls;
mod trace_export;
mod traces;
mod ttl;
mod two_rings;
mod unattended;
mod updates;
mod uploads;
mod usage;
mod users;
mod whole_cluster;
mod zones;
