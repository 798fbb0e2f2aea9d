//! Rules for single fields. Each returns an error message with the accepted values if the value is invalid.

use std::{
    ffi::OsStr,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use shard_cache_membership::record::{NAME_BYTES_MAX, ZONE_BYTES_MAX};

use super::{
    advertise::Advertise, credentials::redact_url, durations::format_duration, units::format_size,
};

/// Longest cluster id, in bytes.
const CLUSTER_ID_BYTES_MAX: usize = 64;
/// Longest name of the master on the Sentinel port, in bytes.
const SENTINEL_NAME_BYTES_MAX: usize = 64;
/// Largest number of seeds.
const SEEDS_MAX: usize = 128;
/// Shortest `node.drain_timeout`: the default `node.drain_notice` of 1 s, plus 4 s that the rest of a graceful shutdown
/// needs even if the node has no data to hand over.
pub(super) const DRAIN_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// Lowest value that can be configured as the rate limit for copying records, in bytes per second.
const COPY_BYTES_PER_SECOND_MIN: usize = 64 * 1024;
/// Smallest `persistence.max_size`, in bytes. It has room for several values of the largest size.
pub const LOG_BYTES_MIN: u64 = 256 << 20;

pub(super) fn positive_duration(duration: &Duration) -> Option<String> {
    duration
        .is_zero()
        .then(|| "must be longer than 0s".to_owned())
}

pub(super) fn drain_timeout(timeout: &Duration) -> Option<String> {
    (*timeout < DRAIN_TIMEOUT_MIN).then(|| {
        format!(
            "{} is too short: a graceful shutdown takes at least {}",
            format_duration(*timeout),
            format_duration(DRAIN_TIMEOUT_MIN)
        )
    })
}

pub(super) fn script_timeout(timeout: &Duration) -> Option<String> {
    let allowed = Duration::from_millis(1)..=Duration::from_secs(5);
    (!allowed.contains(timeout))
        .then(|| format!("{} is not between 1ms and 5s", format_duration(*timeout)))
}

pub(super) fn positive_size(size: &usize) -> Option<String> {
    (*size == 0).then(|| "must be at least 1B".to_owned())
}

pub(super) fn log_size(bytes: &Option<u64>) -> Option<String> {
    let (bytes, least) = (
        bytes.filter(|it| *it < LOG_BYTES_MIN)?,
        format_size(LOG_BYTES_MIN),
    );
    Some(format!(
        "{} is too small: the log needs at least {least}",
        format_size(bytes)
    ))
}

pub(super) fn copy_rate(bytes_per_second: &usize) -> Option<String> {
    (*bytes_per_second < COPY_BYTES_PER_SECOND_MIN).then(|| {
        format!(
            "{} is too low: copies need at least {} per second",
            format_size(*bytes_per_second as u64),
            format_size(COPY_BYTES_PER_SECOND_MIN as u64)
        )
    })
}

pub(super) fn bind_addresses(bind: &[IpAddr]) -> Option<String> {
    bind.is_empty()
        .then(|| "must have at least one address, such as 127.0.0.1 or ::".to_owned())
}

pub(super) fn advertised_address(advertise: &Option<Advertise>) -> Option<String> {
    let advertise = advertise.as_ref()?;
    let address: IpAddr = advertise.host.parse().ok()?;
    address
        .is_unspecified()
        .then(|| format!("`{advertise}` is not an address to connect to: use one that other nodes and clients can reach"))
}

pub(super) fn seeds(seeds: &[String]) -> Vec<String> {
    let is_host_and_port = |seed: &&String| {
        let address = seed.parse::<Advertise>();
        address.is_ok_and(|address| address.port.is_some_and(|port| port != 0))
    };
    let too_many = (seeds.len() > SEEDS_MAX).then(|| {
        format!(
            "{} seeds are too many: at most {SEEDS_MAX} are allowed",
            seeds.len()
        )
    });
    let invalid = seeds.iter().filter(|seed| !is_host_and_port(seed));
    let invalid = invalid.map(|seed| match seed.parse::<Advertise>() {
        _ if seed.parse::<u16>().is_ok() => {
            format!("`{seed}` has no host: write it as localhost:{seed}, for example")
        }
        Ok(Advertise { port: None, .. }) => {
            let host = seed
                .parse::<Ipv6Addr>()
                .map_or(seed.clone(), |ip| format!("[{ip}]"));
            format!(
                "`{seed}` has no port: add the gossip port of that node, by default {host}:7946"
            )
        }
        _ => format!("`{seed}` is not a host:port, such as node1:7946 or [::1]:7946"),
    });
    too_many.into_iter().chain(invalid).collect()
}

pub(super) fn allowed_hosts(hosts: &[String]) -> Vec<String> {
    let is_host = |host: &&String| *host == "*" || host.parse::<Advertise>().is_ok();
    let invalid = hosts.iter().filter(|host| !is_host(host));
    invalid
        .map(|host| {
            format!(
                "`{host}` is neither a host name, such as cache.example.com, nor * for all names"
            )
        })
        .collect()
}

pub(super) fn cluster_id(id: &str) -> Option<String> {
    identifier(id, 1, CLUSTER_ID_BYTES_MAX)
}

pub(super) fn node_name(name: &Option<String>) -> Option<String> {
    identifier(name.as_ref()?, 1, NAME_BYTES_MAX)
}

pub(super) fn keyspace_events(letters: &str) -> Option<String> {
    let unknown = letters
        .parse::<shard_cache_core::event::EventFlags>()
        .err()?;
    Some(format!(
        "`{unknown}` in `{letters}` is not one of the letters KEAg$lshzxetdnm"
    ))
}

/// Spaces separate the fields of `+switch-master`. Commas and `=` separate those of INFO.
pub(super) fn sentinel_name(name: &str) -> Option<String> {
    identifier(name, 1, SENTINEL_NAME_BYTES_MAX).or_else(|| {
        name.contains([',', '='])
            .then(|| format!("`{name}` must contain neither `,` nor `=`"))
    })
}

pub(super) fn zone(zone: &str) -> Option<String> {
    identifier(zone, 0, ZONE_BYTES_MAX)
}

pub(super) fn replica_set(name: &str) -> Option<String> {
    identifier(
        name,
        0,
        shard_cache_core::ring::attachment::REPLICA_SET_BYTES_MAX,
    )
}

fn identifier(text: &str, min: usize, max: usize) -> Option<String> {
    let is_clean = !text.chars().any(|c| c.is_control() || c.is_whitespace());
    let least = if min > 0 {
        format!("{min} to")
    } else {
        "at most".to_owned()
    };
    (!is_clean || !(min..=max).contains(&text.len())).then(|| {
        format!(
            "has {} bytes, and must have {least} {max} bytes without whitespace or control characters",
            text.len()
        )
    })
}

pub(super) fn otlp_endpoint(endpoint: &Option<String>) -> Option<String> {
    let endpoint = endpoint.as_ref()?;
    let is_collector = endpoint.parse::<http::Uri>().is_ok_and(|uri| {
        let has_host = uri.host().is_some_and(|host| !host.is_empty());
        matches!(uri.scheme_str(), Some("http" | "https")) && has_host
    });
    (!is_collector).then(|| {
        format!(
            "`{}` is not an http or https URL, such as http://127.0.0.1:4317",
            redact_url(endpoint)
        )
    })
}

pub(super) fn not_empty<T: AsRef<OsStr>>(value: &Option<T>) -> Option<String> {
    let value = value.as_ref()?.as_ref();
    value.is_empty().then(|| "must not be empty".to_owned())
}
