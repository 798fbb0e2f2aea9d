//! Warnings about settings that exceed what the machine or the environment allows. They are not errors, because a node
//! may never use as much memory or time as its settings allow.

use std::time::Duration;

use super::{durations::format_duration, fields::Config, units::format_size};

/// A node may use more memory than `server.cache.max_memory`. The excess is up to `max_memory / OVERHEAD_DIVISOR +
/// OVERHEAD_BYTES`.
const OVERHEAD_DIVISOR: u64 = 20;
const OVERHEAD_BYTES: u64 = 64 << 20;
/// Longest time between the end of a graceful shutdown and the exit of the process. The last traces are exported in
/// this time.
const EXIT_TIME_MAX: Duration = Duration::from_secs(5);

/// Warnings at the start of a node. Each says which field to change. `memory_bytes` is the memory of the machine or
/// container.
pub fn startup_warnings(config: &Config, memory_bytes: u64) -> Vec<String> {
    [memory(config, memory_bytes), grace(config)]
        .into_iter()
        .flatten()
        .collect()
}

fn memory(config: &Config, allowed: u64) -> Option<String> {
    let entries = config.server.cache.max_memory?;
    let needed = entries
        .saturating_add(entries / OVERHEAD_DIVISOR)
        .saturating_add(OVERHEAD_BYTES);
    if needed <= allowed {
        return None;
    }
    let fitting =
        allowed.saturating_sub(OVERHEAD_BYTES) / (OVERHEAD_DIVISOR + 1) * OVERHEAD_DIVISOR;
    // Whole MiB are easier to read.
    let fitting = fitting >> 20 << 20;
    Some(format!(
        "server.cache.max_memory {} needs up to {} of memory, but this machine or container has only {}, so the kernel may \
         kill the node. Provide more memory, or set max_memory to at most {}",
        format_size(entries),
        format_size(needed >> 20 << 20),
        format_size(allowed >> 20 << 20),
        format_size(fitting)
    ))
}

fn grace(config: &Config) -> Option<String> {
    let (drain, grace) = (config.node.drain_timeout, config.node.stop_grace_period);
    let needed = drain.saturating_add(EXIT_TIME_MAX);
    (!grace.is_zero() && grace < needed).then(|| {
        format!(
            "node.drain_timeout {} is too long, because the node is killed {} after SIGTERM (node.stop_grace_period). Allow {}, \
             or set drain_timeout to at most {}",
            format_duration(drain),
            format_duration(grace),
            format_duration(needed),
            format_duration(grace.saturating_sub(EXIT_TIME_MAX))
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn warnings_of(change: impl FnOnce(&mut Config)) -> Vec<String> {
        let mut config = Config::default();
        change(&mut config);
        startup_warnings(&config, GIB)
    }

    #[test]
    fn the_defaults_cause_no_warning() {
        assert_eq!(startup_warnings(&Config::default(), 1), [""; 0]);
    }

    #[test]
    fn too_much_memory_for_entries_is_reported_with_a_suitable_size() {
        let with = |bytes| warnings_of(|config| config.server.cache.max_memory = Some(bytes));
        let [warning] = &with(GIB)[..] else {
            panic!("one line")
        };
        assert!(
            warning.contains("max_memory 1GiB needs up to 1139MiB")
                && warning.ends_with("to at most 914MiB"),
            "{warning}"
        );
        assert_eq!(with(914 << 20), [""; 0]);
    }

    #[test]
    fn a_drain_timeout_beyond_the_grace_period_is_reported_with_a_suitable_one() {
        let within = |seconds| {
            warnings_of(|config| config.node.stop_grace_period = Duration::from_secs(seconds))
        };
        assert_eq!(within(65), [""; 0]);
        let [warning] = &within(30)[..] else {
            panic!("one line")
        };
        assert!(warning.contains("killed 30s after SIGTERM"), "{warning}");
        assert!(
            warning.ends_with("Allow 65s, or set drain_timeout to at most 25s"),
            "{warning}"
        );
    }
}
