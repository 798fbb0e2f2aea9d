//! Timings and limits of the gossip protocol, as profiles.
//!
//! Invariant: the SWIM library foca accepts a configuration that passed `validate`. The only value that changes at run
//! time is the suspicion timeout, which grows while this node is slow (see `health`). The maximum payload size is the
//! constant `PAYLOAD_BYTES_MAX`. It must not change at run time, because foca never resizes its send buffer.

use std::time::Duration;

/// Maximum size of a foca payload in bytes. With the header that `envelope` adds and the encryption overhead, the
/// datagram is within the minimum MTU of IPv6.
pub const PAYLOAD_BYTES_MAX: usize = 1100;

/// The configuration of an agent. Normally the same on all nodes of a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AgentConfig {
    /// Datagrams and push-pulls with another cluster id are rejected and counted.
    pub cluster_id: String,
    /// Interval between probes. Each goes to one random member.
    pub probe_period: Duration,
    /// How long to wait for a direct answer before other members are asked to probe. Must be less than half of
    /// `probe_period`, so that the indirect probes can finish in the same period.
    pub probe_rtt: Duration,
    /// Number of other members that are asked to probe.
    pub indirect_probes: usize,
    /// Time for which a member stays suspect before it is declared down. The agent multiplies it by (1 + the health
    /// score). This score is 0 on a healthy node, and rises while the node is slow.
    pub suspect_timeout: Duration,
    /// Number of times that this node gossips each membership update, such as a suspicion.
    ///
    /// The number does not depend on the size of the cluster, because SWIM's usual formula, which grows with the
    /// logarithm of the size, would give only 2 transmissions for three nodes.
    pub max_transmissions: u8,
    /// Gossip of the membership updates that have not yet been sent `max_transmissions` times.
    pub gossip: PeriodicFanout,
    /// Requests for the member lists of random members.
    pub announce: PeriodicFanout,
    /// Announcements (requests to join) to members that are down. They determine how soon a healed partition is
    /// detected.
    pub announce_down: PeriodicFanout,
    /// How long members that are down are remembered.
    pub down_memory: Duration,
    /// Interval of announcements (requests to join) to seed nodes and former members that are neither alive nor
    /// suspect. The announcements never stop.
    pub seed_interval: Duration,
    /// Shortest time between two periodic push-pulls (exchanges of the complete member state).
    pub push_pull_min: Duration,
    /// Longest time between two periodic push-pulls (exchanges of the complete member state).
    pub push_pull_max: Duration,
}

/// A periodic action with `fanout` random members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeriodicFanout {
    /// Time between two rounds.
    pub every: Duration,
    /// Members per round.
    pub fanout: usize,
}

/// A named set of timings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Profile {
    /// One data centre with 3 to 50 nodes. Works with up to 100.
    #[default]
    Lan,
    /// Round trips of up to several hundred milliseconds.
    Wan,
    /// Several nodes on one machine.
    Local,
}

/// Why a configuration is rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// `down_memory` is zero or above its limit.
    #[error("down_memory is {down_memory:?}; it must be above 0 and at most {DOWN_MEMORY_MAX:?}")]
    DownMemoryOutOfRange {
        /// The configured `down_memory`.
        down_memory: Duration,
    },
    /// A member that is down would be forgotten before all nodes know that it is down.
    #[error(
        "down_memory is {down_memory:?}; it must be at least ten times suspect_timeout ({suspect_timeout:?})"
    )]
    DownMemoryTooShort {
        /// The configured `down_memory`.
        down_memory: Duration,
        /// The `suspect_timeout` of the profile.
        suspect_timeout: Duration,
    },
}

/// Default of `down_memory`.
const DOWN_MEMORY: Duration = Duration::from_hours(24);
/// Upper limit of `down_memory`.
pub const DOWN_MEMORY_MAX: Duration = Duration::from_hours(30 * 24);

impl AgentConfig {
    /// The values of a profile.
    #[must_use]
    pub fn of_profile(profile: Profile, cluster_id: &str) -> Self {
        let lan = Self {
            cluster_id: cluster_id.to_owned(),
            probe_period: Duration::from_millis(500),
            probe_rtt: Duration::from_millis(150),
            indirect_probes: 4,
            suspect_timeout: Duration::from_secs(3),
            max_transmissions: 20,
            gossip: PeriodicFanout::new(200, 3),
            announce: PeriodicFanout::new(5_000, 1),
            announce_down: PeriodicFanout::new(2_000, 2),
            down_memory: DOWN_MEMORY,
            seed_interval: Duration::from_secs(2),
            push_pull_min: Duration::from_secs(10),
            push_pull_max: Duration::from_secs(30),
        };
        match profile {
            Profile::Lan => lan,
            Profile::Wan => Self {
                probe_period: Duration::from_secs(2),
                probe_rtt: Duration::from_millis(800),
                suspect_timeout: Duration::from_secs(12),
                gossip: PeriodicFanout::new(500, 4),
                announce: PeriodicFanout::new(15_000, 2),
                announce_down: PeriodicFanout::new(5_000, 2),
                seed_interval: Duration::from_secs(5),
                push_pull_min: Duration::from_secs(20),
                push_pull_max: Duration::from_secs(60),
                ..lan
            },
            Profile::Local => Self {
                probe_period: Duration::from_millis(300),
                probe_rtt: Duration::from_millis(100),
                suspect_timeout: Duration::from_millis(1_500),
                gossip: PeriodicFanout::new(100, 3),
                announce: PeriodicFanout::new(2_000, 1),
                announce_down: PeriodicFanout::new(1_000, 2),
                seed_interval: Duration::from_millis(500),
                push_pull_min: Duration::from_secs(5),
                push_pull_max: Duration::from_secs(10),
                ..lan
            },
        }
    }

    /// Lower limit of `down_memory`.
    #[must_use]
    pub fn down_memory_min(&self) -> Duration {
        self.suspect_timeout * 10
    }

    /// Checks `down_memory`, the only timing that operators can set apart from choosing a profile. A test checks the
    /// values of the profiles.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let (down_memory, suspect_timeout) = (self.down_memory, self.suspect_timeout);
        if down_memory.is_zero() || down_memory > DOWN_MEMORY_MAX {
            return Err(ConfigError::DownMemoryOutOfRange { down_memory });
        }
        if down_memory < self.down_memory_min() {
            return Err(ConfigError::DownMemoryTooShort {
                down_memory,
                suspect_timeout,
            });
        }
        Ok(())
    }
}

impl PeriodicFanout {
    const fn new(every_millis: u64, fanout: usize) -> Self {
        Self {
            every: Duration::from_millis(every_millis),
            fanout,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_leaves_time_for_indirect_probes_and_refutations() {
        for profile in [Profile::Lan, Profile::Wan, Profile::Local] {
            let config = AgentConfig::of_profile(profile, "c");
            assert_eq!(config.validate(), Ok(()), "{profile:?}");
            assert!(config.probe_rtt * 2 < config.probe_period, "{profile:?}");
            assert!(config.suspect_timeout >= config.probe_period * 2);
            assert!(config.push_pull_min <= config.push_pull_max);
        }
    }

    #[test]
    fn members_that_are_down_are_remembered_neither_too_briefly_nor_too_long() {
        let refusal = |down_memory| {
            let config = AgentConfig::of_profile(Profile::Lan, "c");
            let config = AgentConfig {
                down_memory,
                ..config
            };
            config.validate().unwrap_err().to_string()
        };
        let day = Duration::from_hours(24);
        assert!(refusal(Duration::from_secs(29)).contains("ten times suspect_timeout"));
        assert!(refusal(31 * day).contains("at most 2592000s"));
    }
}
