//! Load shedding by CPU usage: a node reacts to its own work only, and sheds writes first.

use std::{
    net::SocketAddr,
    ops::Range,
    process::{Child, Command},
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use shard_cache::{
    node::{Dependencies, Drained, Node},
    overload::system::{CpuReading, CpuSource},
};

use crate::harness::{
    Cluster, Options, PATIENCE, http, inside, met,
    node::client_of,
    shedding::{Tally, pressure},
    until,
};

/// The nodes' `cpu_threshold` of 0.9, in tenths.
const THRESHOLD: u8 = 9;
/// Range of the load shedding pressure in which a node sheds writes but no reads, with a safety margin. The pressure
/// goes from 0 (nothing is shed) to 1.
const WRITES_ONLY: Range<f64> = 0.05..0.45;

/// A CPU source that reports the usage that the test sets, in tenths.
struct Dialled {
    tenths: Arc<AtomicU8>,
    read_at: Instant,
    busy: Duration,
}

impl CpuSource for Dialled {
    fn read(&mut self) -> CpuReading {
        let now = Instant::now();
        let tenths = u32::from(self.tenths.load(Ordering::Relaxed));
        self.busy += (now - self.read_at) * tenths / 10;
        self.read_at = now;
        CpuReading {
            busy: self.busy,
            quota_cpus: f64::INFINITY,
        }
    }
}

/// Starts one busy-looping process per CPU. Each runs until it has used `cpu_seconds` of CPU time.
fn busy_programs(cpu_seconds: u32) -> Vec<Child> {
    let script = format!("ulimit -t {cpu_seconds}; while :; do :; done");
    let cpus = thread::available_parallelism().expect("the number of CPUs");
    let program = |_| Command::new("sh").args(["-c", &script]).spawn();
    let programs: Result<_, _> = (0..cpus.get()).map(program).collect();
    programs.expect("the programs start")
}

#[tokio::test]
async fn cpu_usage_of_other_programs_causes_no_load_shedding() {
    let options = Options::default()
        .setting("server.limits.cpu_threshold", "0.9")
        .setting("server.limits.cpu_window", "1s");
    let cluster = Cluster::start(1, options).await;
    let client = cluster.client(0).await;
    // Starting the node has used CPU time too, so wait until the node sheds nothing.
    nothing_is_shed(cluster[0].addresses().http).await;
    // The programs run for at least 5 s, which is five times `cpu_window`.
    let mut programs = busy_programs(5);
    let mut tally = Tally::default();
    while programs
        .iter_mut()
        .any(|program| program.try_wait().expect("its state").is_none())
    {
        tally.ask(&client).await.expect("served or shed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(tally.shed, [0, 0], "{tally:?}");
}

/// The test sets the CPU usage that the node reads: first high, then zero.
#[tokio::test]
async fn a_busy_node_sheds_grpc_and_http_requests_until_it_is_idle() {
    let busy = Arc::new(AtomicU8::new(0));
    let cpu = Dialled {
        tenths: Arc::clone(&busy),
        read_at: Instant::now(),
        busy: Duration::ZERO,
    };
    let dependencies = Dependencies {
        cpu: Some(Box::new(cpu)),
        ..Dependencies::system()
    };
    let node = Node::start(
        inside::configuration(&[
            ("server.limits.cpu_threshold", "0.9"),
            ("server.limits.cpu_window", "1s"),
            // A node does not shed for CPU usage while its requests in flight are fewer than 1/16 of this limit. With a
            // limit of 15, this minimum rounds down to 0, so the node can shed even a single request.
            ("server.limits.max_concurrent_requests", "15"),
            ("cluster.bootstrap_wait", "100ms"),
        ]),
        dependencies,
    )
    .await
    .expect("the node starts");
    let at = node.addresses();
    until("it is ready", PATIENCE, async || {
        match http::get(at.http, "/readyz").await?.status {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    })
    .await;
    let client = client_of(&node).await;
    let mut calm = Tally::default();
    for _ in 0..20 {
        calm.ask(&client).await.expect("it is served");
    }
    assert_eq!((calm.ok, calm.shed), ([20, 20], [0, 0]));

    // The pressure rises while the CPU usage is above the threshold, and stays constant exactly at the threshold. Raise
    // it into `WRITES_ONLY`, and hold it there.
    until(
        "only writes are shed at constant pressure",
        PATIENCE,
        async || {
            busy.store(10, Ordering::Relaxed);
            until("it sheds", PATIENCE, async || {
                let pressure = pressure(at.http).await?;
                let is_enough = pressure >= WRITES_ONLY.start;
                met(is_enough, pressure)
            })
            .await;
            busy.store(THRESHOLD, Ordering::Relaxed);
            let before = pressure(at.http).await?;
            let mut tally = Tally::default();
            for _ in 0..50 {
                tally.ask(&client).await?;
            }
            let pressure = pressure(at.http).await?;
            if !WRITES_ONLY.contains(&pressure) || !WRITES_ONLY.contains(&before) {
                // The pressure has left `WRITES_ONLY`, because the test was delayed while the usage was above the
                // threshold. Start again.
                busy.store(0, Ordering::Relaxed);
                nothing_is_shed(at.http).await;
                return Err(format!("{before}, then {pressure}"));
            }
            assert_eq!(tally.shed[0], 0, "writes are shed before reads: {tally:?}");
            assert!(tally.shed[1] > 0 && tally.ok[1] > 0, "{tally:?}");
            Ok(())
        },
    )
    .await;

    busy.store(10, Ordering::Relaxed);
    Tally::default().until_shed(&client).await;
    until("HTTP requests are shed", PATIENCE, async || {
        shed_over_http(at.http).await
    })
    .await;
    for path in ["/health", "/readyz", "/metrics"] {
        let response = http::get(at.http, path).await.expect("an answer");
        assert_eq!(response.status, 200, "{path}");
    }

    busy.store(0, Ordering::Relaxed);
    nothing_is_shed(at.http).await;
    let mut served = Tally::default();
    for _ in 0..20 {
        served.ask(&client).await.expect("it is served");
    }
    assert_eq!((served.ok, served.shed), ([20, 20], [0, 0]));
    assert_eq!(node.drain().await, Drained::Clean);
}

async fn shed_over_http(address: SocketAddr) -> Result<(), String> {
    let response = http::request(address, "PUT", "/v1/keys/key", &[], b"value").await?;
    match (response.status, response.header("retry-after")) {
        (429, Some(_)) => Ok(()),
        other => Err(format!("{other:?}: {}", response.text())),
    }
}

async fn nothing_is_shed(address: SocketAddr) {
    until("nothing is shed", PATIENCE, async || {
        match pressure(address).await? {
            0.0 => Ok(()),
            pressure => Err(pressure.to_string()),
        }
    })
    .await;
}
