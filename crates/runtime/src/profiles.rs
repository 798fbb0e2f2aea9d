//! CPU, heap and task profiles of this process, in the format of [pprof](https://github.com/google/pprof).
//!
//! Function names are resolved here, so `go tool pprof` does not need the binary.

#[cfg(not(feature = "profiling"))]
mod absent;
mod builder;
#[cfg(feature = "profiling")]
mod cpu;
#[cfg(feature = "profiling")]
mod heap;
mod tasks;

use std::io::{self, Write as _};

use flate2::{Compression, write::GzEncoder};
use prost::Message as _;
use shard_cache_proto::profile::Profile;

#[cfg(not(feature = "profiling"))]
pub use absent::{CpuProfiler, heap};
#[cfg(feature = "profiling")]
pub use cpu::CpuProfiler;
#[cfg(feature = "profiling")]
pub use heap::heap;
pub use tasks::{describe, tasks};

#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[cfg(not(feature = "profiling"))]
    #[error("this build has no CPU and heap profiles: compile the node with `make build`")]
    Absent,
    #[cfg(feature = "profiling")]
    #[error("no CPU profile: {0}")]
    Cpu(String),
    #[cfg(feature = "profiling")]
    #[error("no heap profile: the allocator does not take samples")]
    NoSamples,
    #[cfg(feature = "profiling")]
    #[error("no heap profile: {0}")]
    Heap(String),
    #[error("the profile cannot be encoded: {0}")]
    Encoding(#[from] io::Error),
}

/// Encodes a profile and compresses it with gzip, as the format requires.
fn encoded(profile: &Profile) -> Result<Vec<u8>, ProfileError> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&profile.encode_to_vec())?;
    Ok(encoder.finish()?)
}

/// Frees the debug information that was loaded to resolve function names, about 70 MB. The next profile loads it again.
#[cfg(feature = "profiling")]
fn forget_names() {
    backtrace::clear_symbol_cache();
}
