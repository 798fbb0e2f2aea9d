//! The `shard-cache` program. [`shard_cache::cli`] has the commands.

use std::process::ExitCode;

use shard_cache::telemetry::Allocator;
use shard_cache_client::HostAddresses;
use shard_cache_membership::resolver::HostResolver;

/// jemalloc takes half the time of glibc's allocator for the many small allocations of a request.
#[cfg(feature = "profiling")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Options of jemalloc. It requests huge pages, which speed up key lookups if the kernel grants them. It returns unused
/// pages within a second. It uses only two arenas, so that free memory is not spread over many arenas. For heap
/// profiles, it takes one sample per 2 MiB allocated. `cache_oblivious` would add 4 KiB to each page of the store.
#[cfg(feature = "profiling")]
#[expect(
    unsafe_code,
    reason = "jemalloc reads its options from a symbol with this name"
)]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 125] =
    b"cache_oblivious:false,thp:always,narenas:2,dirty_decay_ms:1000,muzzy_decay_ms:0,prof:true,prof_active:true,lg_prof_sample:21\0";

fn main() -> ExitCode {
    #[cfg(feature = "profiling")]
    let allocator = Some(Allocator {
        read: allocator_figures,
        purge,
    });
    #[cfg(not(feature = "profiling"))]
    let allocator: Option<Allocator> = None;
    // Replaces the resolver of the C library, which would load the machine's NSS modules. A static binary crashes if
    // these modules belong to another version of the C library.
    shard_cache_client::install_resolver(resolve);
    shard_cache::cli::run(std::env::args_os(), allocator)
}

fn resolve(host: String, port: u16) -> HostAddresses {
    Box::pin(async move { Ok(HostResolver::default().lookup(&host, port).await?) })
}

#[cfg(feature = "profiling")]
fn allocator_figures() -> Option<shard_cache::telemetry::AllocatorFigures> {
    use tikv_jemalloc_ctl::{epoch, stats};
    // This updates the statistics, which jemalloc caches.
    epoch::advance().ok()?;
    Some(shard_cache::telemetry::AllocatorFigures {
        allocated_bytes: stats::allocated::read().ok()? as u64,
        active_bytes: stats::active::read().ok()? as u64,
        metadata_bytes: stats::metadata::read().ok()? as u64,
        resident_bytes: stats::resident::read().ok()? as u64,
        mapped_bytes: stats::mapped::read().ok()? as u64,
        retained_bytes: stats::retained::read().ok()? as u64,
    })
}

/// Makes every jemalloc arena return its unused pages to the system, by briefly setting its decay time (how long it
/// keeps unused pages) to 0.
#[cfg(feature = "profiling")]
#[expect(
    unsafe_code,
    reason = "the library cannot check the types of jemalloc's controls"
)]
fn purge() {
    use tikv_jemalloc_ctl::{Access as _, Name};
    // SAFETY: These controls are an `ssize_t` and an `unsigned`, and any thread may read them.
    let (decay, arenas) = unsafe {
        (
            Name::<isize>::from_c_str(c"arenas.dirty_decay_ms"),
            Name::<u32>::from_c_str(c"arenas.narenas"),
        )
    };
    // Afterwards, each arena gets the default decay time for new arenas. Saving and restoring the arena's own value
    // would be wrong, because a concurrent purge may have just set it to 0.
    let Ok(default_decay) = decay.and_then(|it| it.read()) else {
        return;
    };
    for arena in 0..arenas.and_then(|it| it.read()).unwrap_or_default() {
        let name = format!("arena.{arena}.dirty_decay_ms\0");
        // SAFETY: This control is an `ssize_t`. Any thread may write it, and jemalloc rejects invalid values.
        let decay = unsafe { Name::<isize>::new(name.as_bytes()) };
        // This fails for arenas that are not in use yet.
        if let Ok(decay) = decay
            && decay.write(0).is_ok()
        {
            let _ = decay.write(default_decay);
        }
    }
}
