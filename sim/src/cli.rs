//! The command line of `shard-cache-sim`.

pub mod check;
pub mod cpu_time;
pub mod judged;
pub mod mutants;
pub mod report_file;
pub mod run;
pub mod scale;
pub mod scenario;
pub mod shrink;
pub mod sweep;
pub mod traffic;
