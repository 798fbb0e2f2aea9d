//! Describes the machine and the installed programs for the results.

use std::{
    collections::BTreeMap, fs, hint::black_box, path::Path, process::Command, thread, time::Instant,
};

use xxhash_rust::xxh3::xxh3_64;

/// Properties of the machine, and versions of the programs.
pub(crate) fn describe(
    binary: &Path,
    [redis, valkey]: [&str; 2],
    realtime: bool,
) -> BTreeMap<&'static str, String> {
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'))
        .map_or("unknown", |(_, model)| model.trim());
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: Vec<&str> = load.split_ascii_whitespace().take(3).collect();
    let scheduler = if realtime {
        "SCHED_RR, priority 1, for servers and clients alike"
    } else {
        "default"
    };
    BTreeMap::from([
        ("cpu", model.to_owned()),
        ("cores", cores.to_string()),
        ("memory", memory()),
        ("kernel", kernel.trim().to_owned()),
        ("shard-cache", version(&binary.to_string_lossy(), "version")),
        ("redis", version(redis, "--version")),
        ("valkey", version(valkey, "--version")),
        ("memcached", version("memcached", "--version")),
        ("etcd", version("etcd", "--version")),
        ("load before", load.join(" ")),
        ("scheduling", scheduler.to_owned()),
    ])
}

/// Runs a fixed computation on all processors at once. Returns the time of the slowest processor, in microseconds.
///
/// The time grows if other programs or other virtual machines use the processors. Inside a virtual machine, this is the
/// only way to detect load from other virtual machines.
pub(crate) fn load_loop() -> f64 {
    const ROUNDS: usize = 2000;
    let hash = || {
        let block = [1; 16 << 10];
        let began = Instant::now();
        for _ in 0..ROUNDS {
            black_box(xxh3_64(black_box(&block)));
        }
        began.elapsed().as_secs_f64() * 1e6
    };
    let processors = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let threads: Vec<_> = (0..processors).map(|_| scope.spawn(hash)).collect();
        let times = threads.into_iter().filter_map(|one| one.join().ok());
        times.fold(0.0, f64::max)
    })
}

fn memory() -> String {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))
        .unwrap_or("unknown");
    total.trim().to_owned()
}

/// The first line that a program prints about its version.
fn version(program: &str, argument: &str) -> String {
    match Command::new(program).arg(argument).output() {
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stdout);
            text.lines().next().unwrap_or_default().trim().to_owned()
        }
        Err(_) => "not installed".to_owned(),
    }
}
