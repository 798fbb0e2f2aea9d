//! Memory, cores and host name of the machine, and limits of the process's cgroup. Some defaults of the configuration
//! depend on them.

use std::{
    fs,
    num::NonZero,
    path::{Path, PathBuf},
    thread,
};

/// Assumed memory if the files of the kernel cannot be read: 1 GiB.
const MEMORY_BYTES_FALLBACK: u64 = 1 << 30;

/// Files with the memory limits of a cgroup, in cgroup v2 and v1.
const MEMORY_LIMITS: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// Memory that this process may use, in bytes: the smallest of the machine's memory and the limits of the process's
/// cgroup (version 2 or 1) and its ancestors. `memory.high` counts as a limit, because the kernel throttles a group
/// above it and reclaims its memory.
pub fn memory_bytes() -> u64 {
    memory_bytes_below(Path::new("/"))
}

/// Cores that this process may use, at least 1.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Lowest CPU quota of the process's cgroup (version 2 or 1) and its ancestors, in CPUs. `None` without a quota.
pub fn cpu_quota() -> Option<f64> {
    cpu_quota_below(Path::new("/"))
}

/// Host name of the machine, without the domain.
pub fn hostname() -> String {
    let uname = rustix::system::uname();
    let name = uname.nodename().to_string_lossy();
    let short = name.split('.').next().unwrap_or_default();
    if short.is_empty() {
        "localhost".to_owned()
    } else {
        short.to_owned()
    }
}

/// Whether this process runs in a Kubernetes pod. The kubelet sets this variable in every container.
pub(super) fn is_pod() -> bool {
    super::environment::variable("KUBERNETES_SERVICE_HOST").is_some()
}

/// As [`cpu_quota`], but reads `proc` and `sys` from the directory `root` instead of `/`.
fn cpu_quota_below(root: &Path) -> Option<f64> {
    let cgroups = read(&root.join("proc/self/cgroup"))?;
    let quota = |group: PathBuf| {
        let read = |file| read(&root.join(&group).join(file));
        let legacy = || Some(read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?);
        let limit = read("cpu.max").or_else(legacy)?;
        // Without a quota, the file contains "max" in cgroup v2, which does not parse, and -1 in cgroup v1.
        let mut limit = limit.split_whitespace().map(str::parse::<f64>);
        let (quota, period) = (limit.next()?.ok()?, limit.next()?.ok()?);
        (quota > 0.0 && period > 0.0).then_some(quota / period)
    };
    let groups = groups(&cgroups, "cpu").into_iter();
    groups.filter_map(quota).reduce(f64::min)
}

/// As [`memory_bytes`], but reads `proc` and `sys` from the directory `root` instead of `/`.
fn memory_bytes_below(root: &Path) -> u64 {
    let machine = read(&root.join("proc/meminfo")).and_then(|text| total_memory(&text));
    let cgroups = read(&root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = groups(&cgroups, "memory")
        .into_iter()
        .flat_map(|group| MEMORY_LIMITS.map(|file| group.join(file)))
        .filter_map(|file| read(&root.join(file)))
        .filter_map(|text| text.trim().parse::<u64>().ok());
    // Without a limit, the file contains "max" in cgroup v2, which does not parse, and a huge number in cgroup v1.
    machine
        .into_iter()
        .chain(limits)
        .min()
        .unwrap_or(MEMORY_BYTES_FALLBACK)
}

fn read(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok()
}

/// `MemTotal` of /proc/meminfo, in bytes.
fn total_memory(meminfo: &str) -> Option<u64> {
    let line = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

/// Directories of the process's cgroups and their ancestors that can limit `controller`, from the text of
/// /proc/self/cgroup.
fn groups(cgroups: &str, controller: &str) -> Vec<PathBuf> {
    let mut groups = Vec::new();
    for line in cgroups.lines() {
        let mut parts = line.splitn(3, ':');
        let (Some(_), Some(controllers), Some(path)) = (parts.next(), parts.next(), parts.next())
        else {
            continue;
        };
        let base = if controllers.is_empty() {
            Path::new("sys/fs/cgroup").to_owned()
        } else if controllers.split(',').any(|name| name == controller) {
            Path::new("sys/fs/cgroup").join(controller)
        } else {
            continue;
        };
        let relative = Path::new(path.trim_start_matches('/'));
        // The last item of `ancestors` is the empty path, which stands for the root group. Inside a container, the root
        // group is the container's own group.
        groups.extend(relative.ancestors().map(|group| base.join(group)));
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_include_all_ancestors_in_both_cgroup_versions() {
        let groups = groups("0::/a/b\n4:cpu,memory:/c\n5:pids:/d\n", "memory");
        let names: Vec<_> = groups.iter().map(|group| group.to_str().unwrap()).collect();
        assert_eq!(
            names,
            [
                "sys/fs/cgroup/a/b",
                "sys/fs/cgroup/a",
                "sys/fs/cgroup/",
                "sys/fs/cgroup/memory/c",
                "sys/fs/cgroup/memory/",
            ]
        );
    }

    /// Writes the files one by one into a new folder, and calls `read` after each file. Returns the results.
    fn after_each<T>(name: &str, files: &[(&str, &str)], read: fn(&Path) -> T) -> Vec<T> {
        let root = std::env::temp_dir().join(format!("shard-cache-{name}-{}", std::process::id()));
        let limits = files.iter().map(|(path, text)| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            read(&root)
        });
        let limits = limits.collect();
        fs::remove_dir_all(&root).unwrap();
        limits
    }

    #[test]
    fn the_lowest_quota_of_all_ancestors_counts() {
        let groups = "2:cpu,cpuacct:/docker/abc\n0::/pod/box\n";
        let files = [
            ("proc/self/cgroup", groups),
            ("sys/fs/cgroup/pod/box/cpu.max", "max 100000\n"),
            ("sys/fs/cgroup/pod/cpu.max", "150000 100000\n"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n"),
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n"),
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "20000\n"),
        ];
        let quotas = after_each("quota", &files, cpu_quota_below);
        let of_pod = Some(1.5);
        assert_eq!(quotas, [None, None, of_pod, of_pod, of_pod, Some(0.2)]);
    }

    #[test]
    fn total_memory_is_read_in_bytes() {
        let meminfo = "MemTotal:       16303428 kB\nMemFree:  1 kB\n";
        assert_eq!(total_memory(meminfo), Some(16_303_428 * 1024));
        assert_eq!(total_memory("nonsense"), None);
    }

    #[test]
    fn the_smallest_limit_wins_and_max_is_none() {
        let files = [
            ("proc/meminfo", "MemTotal: 4096 kB\n"),
            ("proc/self/cgroup", "0::/a\n"),
            ("sys/fs/cgroup/a/memory.max", "max\n"),
            ("sys/fs/cgroup/a/memory.max", "1048576\n"),
            ("sys/fs/cgroup/memory.high", "524288\n"),
        ];
        let limits = after_each("machine", &files, memory_bytes_below);
        let machine = 4096 * 1024;
        assert_eq!(limits, [machine, machine, machine, 1_048_576, 524_288]);
    }

    #[test]
    fn this_machine_has_a_name_a_core_and_some_memory() {
        assert!(!hostname().is_empty());
        assert!(cores() >= 1);
        assert!(memory_bytes() > 0);
    }
}
