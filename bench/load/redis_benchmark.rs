//! Measures commands with `redis-benchmark`. Needs Redis 7.0 or later, whose `redis-benchmark` exits at the first error
//! response, so that errors cannot count as throughput.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use tokio::process::Command;

use crate::{
    results::Sample,
    rows::Row,
    subscribers::{Subscribers, publish_command},
    systems::System,
};

/// Number of requests to each node in a trial run, which estimates the throughput.
const ESTIMATE_REQUESTS: f64 = 20_000.0;

/// Measures a command for about `duration`. `row` describes the load, whose connections are spread evenly over the
/// nodes.
pub(crate) async fn measure(
    row: &Row,
    words: &[&str],
    system: &System,
    duration: Duration,
) -> Result<Sample> {
    let trial = vec![ESTIMATE_REQUESTS; system.endpoints.len()];
    let estimates = send(row, words, system, &trial).await?;
    let requests = requests_for(duration, &estimates, pipeline(row));
    let samples = send(row, words, system, &requests).await?;
    combine(&samples, &requests).context("no endpoint")
}

/// Sends a command about `requests` times, on connections that are spread evenly over the nodes. Returns the exact number,
/// and the time that the requests took.
pub(crate) async fn send_count(
    system: &System,
    (connections, pipeline): (usize, usize),
    requests: u64,
    words: &[&str],
) -> Result<(u64, Duration)> {
    let nodes = system.endpoints.len();
    let requests = vec![whole_pipelines(requests as f64 / nodes as f64, pipeline); nodes];
    let (connections, pipeline) = ((connections / nodes).to_string(), pipeline.to_string());
    let arguments = [
        &["-c", &connections, "-P", &pipeline, "-r", "100000"],
        words,
    ]
    .concat();
    let samples = run(&system.endpoints, &requests, &arguments).await?;
    let (sent, sample) = (
        requests.iter().sum::<f64>(),
        combine(&samples, &requests).context("no endpoint")?,
    );
    Ok((
        sent as u64,
        Duration::try_from_secs_f64(sent / sample.throughput)
            .context("the run was too short to be timed")?,
    ))
}

/// Measures PUBLISH for about `duration`. The throughput counts the time until the last message has arrived. Fails
/// unless every subscriber receives every message.
pub(crate) async fn measure_publish(
    row: &Row,
    system: &System,
    duration: Duration,
) -> Result<Sample> {
    let trial = vec![whole_pipelines(ESTIMATE_REQUESTS, pipeline(row)); system.endpoints.len()];
    let (estimates, _) = publish(row, system, &trial).await?;
    let requests = requests_for(duration, &estimates, pipeline(row));
    let (samples, elapsed) = publish(row, system, &requests).await?;
    Ok(Sample {
        throughput: requests.iter().sum::<f64>() / elapsed.as_secs_f64(),
        ..combine(&samples, &requests).context("no endpoint")?
    })
}

/// Publishes messages to new subscribers. Returns a sample for each endpoint, and the time from the start of the
/// publishers to the arrival of the last message.
async fn publish(row: &Row, system: &System, requests: &[f64]) -> Result<(Vec<Sample>, Duration)> {
    let published = requests.iter().sum::<f64>() as u64;
    let subscribers = Subscribers::start(&system.endpoints, published).await?;
    let began = Instant::now();
    let samples = send(row, &publish_command(), system, requests).await?;
    let ended = subscribers.last_arrival().await?;
    Ok((samples, ended.duration_since(began)))
}

/// Number of outstanding requests on each connection.
const fn pipeline(row: &Row) -> usize {
    row.in_flight / row.connections
}

/// The number of requests for each endpoint. It is proportional to the endpoint's speed, so that all connections are
/// active for about `duration`.
fn requests_for(duration: Duration, estimates: &[Sample], pipeline: usize) -> Vec<f64> {
    estimates
        .iter()
        .map(|it| whole_pipelines(it.throughput * duration.as_secs_f64(), pipeline))
        .collect()
}

/// The number of requests that `redis-benchmark` sends if it is asked for `requests`. It sends only full pipelines.
fn whole_pipelines(requests: f64, pipeline: usize) -> f64 {
    let pipeline = pipeline as f64;
    (requests / pipeline).ceil().max(1.0) * pipeline
}

/// Sends a command with the connections and the pipeline of `row`. `requests` has one element for each endpoint.
async fn send(row: &Row, words: &[&str], system: &System, requests: &[f64]) -> Result<Vec<Sample>> {
    let connections = (row.connections / system.endpoints.len()).to_string();
    let pipeline = pipeline(row).to_string();
    let numbers = row.random_numbers().to_string();
    let mut arguments = vec!["-c", &connections, "-P", &pipeline, "-r", &numbers];
    arguments.extend(words);
    run(&system.endpoints, requests, &arguments).await
}

/// Returns the latencies of the slowest endpoint. The throughput is the number of all requests, divided by the time of
/// the endpoint that finished last.
fn combine(samples: &[Sample], requests: &[f64]) -> Option<Sample> {
    let seconds = samples
        .iter()
        .zip(requests)
        .map(|(sample, requests)| requests / sample.throughput);
    let slowest = samples
        .iter()
        .min_by(|one, other| one.throughput.total_cmp(&other.throughput))?;
    Some(Sample {
        throughput: requests.iter().sum::<f64>() / seconds.fold(0.0, f64::max),
        ..*slowest
    })
}

pub(crate) async fn delete_all_keys(system: &System) -> Result<()> {
    run(&system.endpoints[..1], &[1.0], &["-c", "1", "flushall"]).await?;
    Ok(())
}

/// Sends requests to all endpoints at the same time. `requests` and the result have one element for each endpoint.
async fn run(endpoints: &[String], requests: &[f64], arguments: &[&str]) -> Result<Vec<Sample>> {
    let mut processes = Vec::new();
    for (endpoint, requests) in endpoints.iter().zip(requests) {
        let (host, port) = endpoint.rsplit_once(':').context("endpoint without port")?;
        let process = Command::new("redis-benchmark")
            .args(["-h", host, "-p", port, "--csv"])
            .args(["-n", &format!("{requests:.0}")])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start redis-benchmark")?;
        processes.push(process);
    }
    let mut samples = Vec::new();
    for process in processes {
        let output = process.wait_with_output().await?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!(
                "redis-benchmark: {}",
                errors.lines().last().unwrap_or_default()
            );
        }
        samples.push(parse(&String::from_utf8_lossy(&output.stdout))?);
    }
    Ok(samples)
}

/// Parses the last line of the CSV output. Its columns are the command, requests per second, and the mean, minimum,
/// p50, p95, p99 and maximum of the latency in milliseconds.
fn parse(csv: &str) -> Result<Sample> {
    let line = csv.lines().last().unwrap_or_default();
    let unexpected = || format!("unexpected output of redis-benchmark: {line}");
    // Parses from the end, because the command may contain commas.
    let columns = line.rsplit(',').take(7);
    let figures: Vec<f64> = columns
        .map(|column| column.trim_matches('"').parse())
        .collect::<Result<_, _>>()
        .with_context(unexpected)?;
    let [max, p99, p95, p50, _minimum, _mean, throughput] = figures[..] else {
        bail!(unexpected());
    };
    Ok(Sample {
        throughput,
        p50_us: p50 * 1e3,
        p95_us: p95 * 1e3,
        p99_us: p99 * 1e3,
        max_us: max * 1e3,
        error_ratio: 0.0,
        p999_us: f64::NAN,
        server_us_per_op: f64::NAN,
        client_us_per_op: f64::NAN,
        machine_us: f64::NAN,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_throughput_of_several_endpoints_counts_until_the_last_one_ends() {
        let sample = |throughput, p50_us| Sample {
            throughput,
            p50_us,
            ..Sample::default()
        };
        let combined = combine(&[sample(300.0, 1.0), sample(100.0, 3.0)], &[600.0, 400.0]).unwrap();
        assert_eq!((combined.throughput, combined.p50_us), (250.0, 3.0));
    }

    #[test]
    fn each_endpoint_gets_whole_pipelines_in_proportion_to_its_speed() {
        let estimates = [0.0, 16.0, 16.1, 800.0].map(|throughput| Sample {
            throughput,
            ..Sample::default()
        });
        let requests = requests_for(Duration::from_secs(2), &estimates, 16);
        assert_eq!(requests, [16.0, 32.0, 48.0, 1600.0]);
    }

    #[test]
    fn figures_follow_a_command_with_commas() {
        let header = r#""test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_latency_ms""#;
        let line = r#""eval redis.call('expire',KEYS[1],ARGV[1]) 1 k 60","85333.34","1.023","0.280","0.831","2.719","2.720","2.721""#;
        let sample = parse(&format!("{header}\n{line}\n")).unwrap();
        assert_eq!(sample.throughput, 85_333.34);
        assert_eq!((sample.p50_us, sample.max_us), (831.0, 2721.0));
        for output in ["", header, r#""incr k","85333.34""#] {
            assert!(parse(output).is_err(), "{output}");
        }
    }
}
