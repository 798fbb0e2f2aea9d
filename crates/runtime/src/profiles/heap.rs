//! Heap profiles: which functions have allocated the memory in use.

use std::{io::Read as _, path::Path, sync::Once};

use flate2::read::GzDecoder;
use jemalloc_pprof::PROF_CTL;
use prost::Message as _;
use shard_cache_proto::profile::Profile;

use super::{ProfileError, encoded, forget_names};

/// Pattern for the allocator's own functions, which are on top of every stack. pprof removes these frames, so that
/// memory is attributed to their callers.
const ALLOCATOR_FRAMES: &str =
    "_rjem_.*|prof_backtrace_impl|do_rallocx|.*tikv_jemallocator::.*|.*__rust_.*alloc.*";

/// Directory for the allocator's dump file if the default directory for temporary files is read-only, as in containers
/// with a read-only root file system.
const SHARED_MEMORY: &str = "/dev/shm";

/// Returns the memory in use, grouped by the stack that allocated it.
///
/// Sampling is always on: the allocator takes one sample for every 2 MiB allocated. Resolving function names takes
/// about a second of CPU time. Call this on a thread that serves no requests.
///
/// # Errors
/// [`ProfileError`] if the allocator takes no samples or cannot write them.
pub fn heap() -> Result<Vec<u8>, ProfileError> {
    static CHOOSE: Once = Once::new();
    CHOOSE.call_once(|| {
        if tempfile::tempfile().is_err() {
            // Fails only if the directory was overridden before.
            tempfile::env::override_temp_dir(Path::new(SHARED_MEMORY)).ok();
        }
    });
    let profiler = PROF_CTL.as_ref().ok_or(ProfileError::NoSamples)?;
    let dumped = profiler.blocking_lock().dump_pprof();
    forget_names();
    let dumped = dumped.map_err(|error| ProfileError::Heap(format!("{error:#}")))?;
    let mut bytes = Vec::new();
    GzDecoder::new(dumped.as_slice()).read_to_end(&mut bytes)?;
    let mut profile = Profile::decode(bytes.as_slice()).map_err(std::io::Error::other)?;
    for mapping in &mut profile.mapping {
        // Marks the names as complete. Otherwise pprof resolves them again if it finds the binary, and the function
        // names then lack their module paths.
        mapping.has_functions = true;
        mapping.has_filenames = true;
        mapping.has_line_numbers = true;
        mapping.has_inline_frames = true;
    }
    profile.drop_frames = i64::try_from(profile.string_table.len()).unwrap_or_default();
    profile.string_table.push(ALLOCATOR_FRAMES.to_owned());
    encoded(&profile)
}
