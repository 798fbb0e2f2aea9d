//! The systems and loads to measure. A *row* of the results table is one system under one load.

use std::time::Duration;

use shard_cache_bench::{LoadLoop, Mix, Plan, SizeRange};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Name {
    /// A gRPC server (tonic) without a cache, which returns fixed responses.
    Echo,
    Single,
    Cluster,
    /// Three nodes with data directories and `persistence.sync: batch`.
    Synced,
    Six,
    Redis,
    /// A Redis primary with two replicas. Writes wait for one replica.
    RedisReplicated,
    Memcached,
    Etcd,
}

impl Name {
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Echo => "echo",
            Self::Single => "single",
            Self::Cluster => "cluster",
            Self::Synced => "synced",
            Self::Six => "six",
            Self::Redis => "redis",
            Self::RedisReplicated => "redis-wait",
            Self::Memcached => "memcached",
            Self::Etcd => "etcd",
        }
    }

    /// The program to start. `None` for shard-cache and `Echo`.
    pub(crate) const fn program(self, redis: &str) -> Option<&str> {
        match self {
            Self::Echo | Self::Single | Self::Cluster | Self::Synced | Self::Six => None,
            Self::Redis | Self::RedisReplicated => Some(redis),
            Self::Memcached => Some("memcached"),
            Self::Etcd => Some("etcd"),
        }
    }
}

/// A Redis command other than GET and SET.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum RedisCommand {
    /// A command with its arguments. `redis-benchmark` sends it, and replaces each `__rand_int__` by a random number.
    RedisBenchmark(&'static [&'static str]),
    /// HSET, sent by the load generator, because `redis-benchmark` cannot send WAIT after each write.
    HashSet,
    /// PUBLISH to a channel with 50 subscribers, sent by `redis-benchmark`.
    Publish,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Row {
    pub(crate) system: Name,
    pub(crate) reads: bool,
    pub(crate) connections: usize,
    pub(crate) in_flight: usize,
    pub(crate) value_bytes: u32,
    /// Requests per second of an open loop (a fixed rate). `None` for a closed loop, in which each answer triggers the
    /// next request.
    pub(crate) rate: Option<f64>,
    /// Whether to send each request directly to the highest-ranked owner of its key.
    pub(crate) to_owners: bool,
    /// Whether to use the Redis protocol with shard-cache.
    pub(crate) as_redis: bool,
    /// The command to measure. `None` for reads and writes of plain values.
    pub(crate) command: Option<RedisCommand>,
}

/// Default value size, in bytes.
pub(crate) const VALUE_BYTES: u32 = 100;
/// 6 connections with 64 outstanding requests in all.
const MANY: (usize, usize) = (6, 64);
/// 64 connections with one outstanding request each.
const ONE_EACH: (usize, usize) = (64, 64);
/// 6 connections with 16 outstanding requests each.
const SIXTEEN_EACH: (usize, usize) = (6, 96);
/// One request at a time.
const ALONE: (usize, usize) = (1, 1);
/// 6 connections with 32 outstanding requests in all.
const HALF: (usize, usize) = (6, 32);
/// 2 connections and 24 outstanding requests per node.
const PER_NODE: (usize, usize) = (2, 24);

const KEY: &str = "k:__rand_int__";
const ELEMENT: &str = "element:__rand_int__";
const SADD: &[&str] = &["sadd", KEY, ELEMENT];
const LPUSH: &[&str] = &["lpush", KEY, "value"];
const ZADD: &[&str] = &["zadd", KEY, "__rand_int__", ELEMENT];
const INCR_ONE_KEY: &[&str] = &["incr", "counter"];
const EVAL: &[&str] = &[
    "eval",
    "redis.call('incr',KEYS[1]) return redis.call('expire',KEYS[1],ARGV[1])",
    "1",
    KEY,
    "60",
];
const HSET_ONE_KEY: &[&str] = &["hset", "hash", ELEMENT, "__rand_int__"];

const fn row(system: Name, reads: bool, (connections, in_flight): (usize, usize)) -> Row {
    Row {
        system,
        reads,
        connections,
        in_flight,
        value_bytes: VALUE_BYTES,
        rate: None,
        to_owners: false,
        as_redis: false,
        command: None,
    }
}

const fn as_redis(row: Row) -> Row {
    Row {
        as_redis: true,
        ..row
    }
}

const fn nodes(system: Name, count: usize) -> Row {
    let (connections, in_flight) = PER_NODE;
    row(system, false, (connections * count, in_flight * count))
}

const fn sized(reads: bool, value_bytes: u32) -> Row {
    Row {
        value_bytes,
        ..row(Name::Cluster, reads, MANY)
    }
}

const fn command(system: Name, shape: (usize, usize), words: &'static [&'static str]) -> Row {
    Row {
        command: Some(RedisCommand::RedisBenchmark(words)),
        ..row(system, false, shape)
    }
}

const fn hash_set(system: Name) -> Row {
    Row {
        command: Some(RedisCommand::HashSet),
        value_bytes: 10,
        ..row(system, false, ONE_EACH)
    }
}

const fn publish(system: Name) -> Row {
    Row {
        command: Some(RedisCommand::Publish),
        ..row(system, false, SIXTEEN_EACH)
    }
}

/// A row with an open loop at `rate` requests per second. Its limit of 1024 outstanding requests per connection is
/// high, so that it does not delay requests.
const fn open(system: Name, connections: usize, rate: f64) -> Row {
    Row {
        rate: Some(rate),
        ..row(system, false, (connections, connections * 1024))
    }
}

/// All rows, in the order of their measurement. Rows that `goals.rs` compares with each other are close together, so
/// that they are measured under similar conditions.
pub(crate) const ROWS: [Row; 49] = [
    row(Name::Echo, false, MANY),
    row(Name::Cluster, false, MANY),
    row(Name::Etcd, false, MANY),
    row(Name::Echo, true, MANY),
    row(Name::Cluster, true, MANY),
    row(Name::Etcd, true, MANY),
    row(Name::Synced, false, MANY),
    row(Name::Echo, false, ALONE),
    row(Name::Cluster, false, ALONE),
    as_redis(row(Name::Cluster, false, ALONE)),
    row(Name::RedisReplicated, false, ALONE),
    row(Name::Cluster, false, HALF),
    row(Name::Cluster, false, ONE_EACH),
    row(Name::RedisReplicated, false, ONE_EACH),
    as_redis(row(Name::Cluster, false, ONE_EACH)),
    row(Name::Cluster, false, SIXTEEN_EACH),
    row(Name::RedisReplicated, false, SIXTEEN_EACH),
    as_redis(row(Name::Cluster, false, SIXTEEN_EACH)),
    row(Name::Single, false, ONE_EACH),
    row(Name::Redis, false, ONE_EACH),
    row(Name::Memcached, false, ONE_EACH),
    row(Name::Single, true, ONE_EACH),
    row(Name::Redis, true, ONE_EACH),
    row(Name::Memcached, true, ONE_EACH),
    sized(false, 512),
    sized(false, 1024),
    sized(true, 512),
    sized(true, 1024),
    nodes(Name::Cluster, 3),
    nodes(Name::Six, 6),
    Row {
        to_owners: true,
        ..nodes(Name::Six, 6)
    },
    as_redis(command(Name::Single, SIXTEEN_EACH, SADD)),
    command(Name::Redis, SIXTEEN_EACH, SADD),
    as_redis(command(Name::Single, SIXTEEN_EACH, LPUSH)),
    command(Name::Redis, SIXTEEN_EACH, LPUSH),
    as_redis(command(Name::Single, SIXTEEN_EACH, ZADD)),
    command(Name::Redis, SIXTEEN_EACH, ZADD),
    as_redis(command(Name::Single, SIXTEEN_EACH, INCR_ONE_KEY)),
    command(Name::Redis, SIXTEEN_EACH, INCR_ONE_KEY),
    as_redis(command(Name::Single, SIXTEEN_EACH, EVAL)),
    command(Name::Redis, SIXTEEN_EACH, EVAL),
    as_redis(hash_set(Name::Cluster)),
    hash_set(Name::RedisReplicated),
    as_redis(command(Name::Cluster, (30, 30), HSET_ONE_KEY)),
    as_redis(publish(Name::Single)),
    publish(Name::Redis),
    as_redis(publish(Name::Cluster)),
    open(Name::Single, 2, 10_000.0),
    open(Name::Cluster, 6, 30_000.0),
];

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct RunSize {
    pub(crate) keys: u64,
    pub(crate) warm_up: Duration,
    pub(crate) duration: Duration,
}

impl Row {
    /// The number of values that `redis-benchmark` chooses from for `__rand_int__`.
    ///
    /// The number is lower for the row that writes to a single hash, because a hash with 100 000 fields would exceed
    /// `server.cache.max_value_size`, which limits the whole hash.
    pub(crate) fn random_numbers(&self) -> u32 {
        if self.command == Some(RedisCommand::RedisBenchmark(HSET_ONE_KEY)) {
            1000
        } else {
            100_000
        }
    }

    /// The row's name in the results and for `--only`.
    pub(crate) fn id(&self) -> String {
        let (kind, one_key) = match self.command {
            Some(RedisCommand::RedisBenchmark(words)) if words.contains(&KEY) => (words[0], ""),
            Some(RedisCommand::RedisBenchmark(words)) => (words[0], " one key"),
            Some(RedisCommand::HashSet) => ("hset", ""),
            Some(RedisCommand::Publish) => ("publish", ""),
            None if self.reads => ("get", ""),
            None => ("set", ""),
        };
        let shape = match self.rate {
            Some(rate) => format!("{}k/s", rate / 1000.0),
            None => format!("{}x{}", self.connections, self.in_flight),
        };
        let size = match self.value_bytes {
            VALUE_BYTES => String::new(),
            bytes => format!(" {bytes}B"),
        };
        let owners = if self.to_owners { " to owners" } else { "" };
        let protocol = if self.as_redis { " resp" } else { "" };
        format!(
            "{}{protocol} {kind} {shape}{size}{owners}{one_key}",
            self.system.text()
        )
    }

    /// The parameters of the load generator for one measurement. The caller must add the endpoints.
    pub(crate) fn plan(&self, effort: RunSize) -> Plan {
        Plan {
            mix: if self.reads { Mix::Get } else { Mix::Set },
            to_owners: self.to_owners,
            load_loop: self
                .rate
                .map_or(LoadLoop::Closed, |rate| LoadLoop::Open { rate }),
            connections: self.connections,
            in_flight: Some(self.in_flight),
            duration: effort.duration,
            warm_up: effort.warm_up,
            keys: effort.keys,
            value_size: SizeRange {
                least: self.value_bytes,
                most: self.value_bytes,
            },
            timeout: Duration::from_secs(5),
            // Writes all keys before reads are measured, because earlier rows may have left values of other sizes.
            load: self.reads && self.system != Name::Echo,
            // The echo server returns a fixed value instead of the written one, so verification would count every read
            // as corrupt.
            verify: self.system != Name::Echo,
            ..Plan::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn rows_have_unique_names_and_valid_plans() {
        let effort = RunSize {
            keys: 1000,
            warm_up: Duration::ZERO,
            duration: Duration::from_secs(1),
        };
        let ids: BTreeSet<String> = ROWS.iter().map(Row::id).collect();
        assert_eq!(ids.len(), ROWS.len());
        for row in ROWS {
            assert_eq!(row.plan(effort).check(), Ok(()), "{}", row.id());
        }
    }
}
