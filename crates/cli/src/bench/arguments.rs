//! The flags of `shard-cache bench`.

use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum, builder::StringValueParser};
use shard_cache_bench::{
    Credentials, Distribution, Generator, LoadLoop, Mix, Plan, Report, SizeRange, Threshold,
};
use shard_cache_client::Ttl;

use super::{
    super::{
        connection::{CredentialArguments, Level},
        forms::{self, Trimmed},
        output::Format,
    },
    Failure, output, render,
};
use crate::config::{parse_boolean, parse_duration, parse_size, parse_timeout};

/// Default of `--outstanding` in a closed loop, which sends the next request when one is answered.
const OUTSTANDING_CLOSED: usize = 16;
/// Default of `--outstanding` in an open loop, which sends requests at a fixed rate. It is high, so that slow answers
/// do not delay further requests.
const OUTSTANDING_OPEN: usize = 1024;
/// Time between two lines of progress.
const INTERVAL: Duration = Duration::from_secs(1);

/// Measure throughput and latency under load. The outcome of a request is OK, FAILED (not applied) or UNKNOWN (may have
/// been applied).
#[derive(Debug, Args)]
pub struct BenchArguments {
    /// Workload: reads, writes, both (see --reads), increments of counters (add), or a core workload of YCSB (a: 50 %
    /// writes, b: 5 %, c: none).
    #[arg(value_enum, default_value_t = Workload::Mixed)]
    shape: Workload,
    /// Addresses of the nodes. The connections are spread evenly over them.
    #[arg(
        long = "endpoint",
        alias = "endpoints",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        value_parser = Trimmed(StringValueParser::new()),
        default_value = "localhost:8080",
        env = "SHARD_CACHE_ENDPOINT"
    )]
    endpoints: Vec<String>,
    #[command(flatten)]
    credentials: CredentialArguments,
    /// Load generator: `wire` uses little CPU time, `client` is the Rust client, as an application uses it.
    #[arg(long, value_enum, default_value_t = GeneratorKind::Wire)]
    generator: GeneratorKind,
    /// Send each request to the first owner of its key. With `wire`, each connection uses only keys whose first owner
    /// is the node that it connects to.
    #[arg(long)]
    to_owners: bool,
    /// Run an open loop with this fixed rate, in requests per second over all connections. Latency counts from the time
    /// at which a request was due. Without this option, a closed loop sends the next request when one is answered.
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Total number of connections. [default: 2 per endpoint]
    #[arg(long, value_name = "N")]
    connections: Option<usize>,
    /// Maximum number of unanswered requests per connection. [default: 16, or 1024 with --rate]
    #[arg(long, value_name = "N", conflicts_with = "concurrency")]
    outstanding: Option<usize>,
    /// Maximum number of unanswered requests over all connections. Each connection gets an equal share.
    #[arg(long, value_name = "N")]
    concurrency: Option<usize>,
    /// Duration of the measurement.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// How long to send requests before the measurement begins.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    warm_up: Duration,
    /// Number of different keys that the requests use.
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    keys: u64,
    /// Size of every key.
    #[arg(long, value_name = "SIZE", default_value = "32", value_parser = parse_size)]
    key_size: u64,
    /// Size of values, or a range such as 100..4KiB with uniform distribution.
    #[arg(long, value_name = "SIZE[..SIZE]", default_value = "100", value_parser = parse_sizes)]
    value_size: SizeRange,
    /// Distribution of the requests over the keys.
    #[arg(long, value_enum, default_value_t = KeyDistribution::Uniform)]
    distribution: KeyDistribution,
    /// Exponent of the Zipf distribution. A higher one concentrates the requests on fewer keys.
    #[arg(long, value_name = "EXPONENT", default_value_t = 0.99)]
    zipf_exponent: f64,
    /// Share of reads in `mixed`.
    #[arg(long, value_name = "SHARE", default_value_t = 0.9)]
    reads: f64,
    /// Time to live of written values; 0 disables expiry. [default: server.cache.default_ttl of the node]
    #[arg(long, value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Consistency level of the requests. [default: quorum]
    #[arg(long, value_enum, value_parser = forms::keyword::<Level>(), env = "SHARD_CACHE_CONSISTENCY")]
    consistency: Option<Level>,
    /// Deadline of each request.
    #[arg(long, default_value = "500ms", value_parser = parse_timeout, env = "SHARD_CACHE_TIMEOUT")]
    timeout: Duration,
    /// Write every key once before the measurement. [default: true for workloads with reads]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", value_parser = parse_boolean)]
    load: Option<bool>,
    /// Seed of the random generator. Equal seeds produce equal requests on each connection.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Verify the values that reads return.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value = "on", value_parser = parse_boolean)]
    verify: bool,
    /// Id of a process whose CPU time counts as that of a node; repeatable. [default: local processes that listen at
    /// the endpoints]
    #[arg(long = "pid", value_name = "PID", value_delimiter = ',')]
    pids: Vec<u32>,
    /// Exit with code 8 if this condition is true, such as 'p99>10ms', 'error-ratio>0.1%' or 'throughput<30k';
    /// repeatable. Metrics: p50, p90, p95, p99, p999, max, mean, errors, error-ratio, failed, unknown, shed, corrupt,
    /// misses, throughput. The prefixes reads. and writes. select one kind of request.
    #[arg(long = "fail-if", value_name = "CONDITION")]
    fail_if: Vec<Threshold>,
    /// Output format.
    #[arg(
        id = "format",
        short = 'o',
        long = "output",
        value_name = "FORM",
        value_enum,
        default_value_t,
        value_parser = forms::keyword::<ReportFormat>(),
        env = "SHARD_CACHE_OUTPUT"
    )]
    form: ReportFormat,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Workload {
    Get,
    Set,
    Mixed,
    YcsbA,
    YcsbB,
    YcsbC,
    Add,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum GeneratorKind {
    Wire,
    Client,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum KeyDistribution {
    Uniform,
    Zipf,
}

/// The output format of a measurement.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
enum ReportFormat {
    /// Aligned tables.
    #[default]
    Table,
    /// One JSON document.
    Json,
    /// One JSON document on a single line.
    Jsonl,
    /// A header, and one line each for all requests, reads and writes.
    Csv,
}

impl BenchArguments {
    pub(super) fn thresholds(&self) -> &[Threshold] {
        &self.fail_if
    }

    pub(super) fn plan(&self) -> Result<Plan, Failure> {
        let mix = match self.shape {
            Workload::Get => Mix::Get,
            Workload::Set => Mix::Set,
            Workload::Mixed => Mix::Mixed { reads: self.reads },
            Workload::YcsbA => Mix::YcsbA,
            Workload::YcsbB => Mix::YcsbB,
            Workload::YcsbC => Mix::YcsbC,
            Workload::Add => Mix::Add,
        };
        let outstanding = self.outstanding.unwrap_or(match self.rate {
            None => OUTSTANDING_CLOSED,
            Some(_) => OUTSTANDING_OPEN,
        });
        let plan = Plan {
            endpoints: self.endpoints.clone(),
            generator: match self.generator {
                GeneratorKind::Wire => Generator::Wire,
                GeneratorKind::Client => Generator::Client,
            },
            mix,
            to_owners: self.to_owners,
            load_loop: self
                .rate
                .map_or(LoadLoop::Closed, |rate| LoadLoop::Open { rate }),
            connections: self.connections.unwrap_or(2 * self.endpoints.len()),
            outstanding,
            in_flight: self.concurrency,
            duration: self.duration,
            warm_up: self.warm_up,
            interval: INTERVAL,
            keys: self.keys,
            key_bytes: usize::try_from(self.key_size).unwrap_or(usize::MAX),
            value_size: self.value_size,
            distribution: match self.distribution {
                KeyDistribution::Uniform => Distribution::Uniform,
                KeyDistribution::Zipf => Distribution::Zipf {
                    exponent: self.zipf_exponent,
                },
            },
            ttl: match self.ttl {
                None => Ttl::Default,
                Some(Duration::ZERO) => Ttl::Never,
                Some(ttl) => Ttl::After(ttl),
            },
            consistency: Level::consistency(self.consistency),
            timeout: self.timeout,
            load: self.load.unwrap_or(mix.reads() > 0.0),
            seed: self.seed,
            verify: self.verify,
            pids: self.pids.clone(),
            credentials: Credentials {
                tls: self.credentials.tls()?,
                token: self.credentials.token()?,
            },
        };
        plan.check()
            .map_err(|error| Failure::from(shard_cache_bench::BenchError::from(error)))?;
        Ok(plan)
    }

    pub(super) fn write(&self, report: &Report) -> Result<(), Failure> {
        match self.form {
            ReportFormat::Table => output::write_line(&render::table(report)),
            ReportFormat::Csv => output::write_line(&render::csv(report)),
            ReportFormat::Json => {
                output::write_json(Format::Json, &render::document(report, &self.fail_if)?)
            }
            ReportFormat::Jsonl => {
                output::write_json(Format::Jsonl, &render::document(report, &self.fail_if)?)
            }
        }
    }
}

/// Parses a size or a range of sizes, such as `100`, `4KiB` or `100..4KiB`.
fn parse_sizes(text: &str) -> Result<SizeRange, String> {
    let size = |text: &str| {
        let bytes = parse_size(text)?;
        u32::try_from(bytes).map_err(|_| {
            let most = shard_cache_bench::VALUE_BYTES_MAX;
            format!("value size `{text}` is too large, expected at most {most} bytes")
        })
    };
    let (least, most) = text.split_once("..").unwrap_or((text, text));
    Ok(SizeRange {
        least: size(least)?,
        most: size(most)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_one_or_a_range() {
        let range = |least, most| Ok(SizeRange { least, most });
        assert_eq!(parse_sizes("100"), range(100, 100));
        assert_eq!(parse_sizes("100..4KiB"), range(100, 4096));
        assert!(parse_sizes("100..").is_err());
        assert!(parse_sizes("5GiB").unwrap_err().contains("5GiB"));
    }
}
