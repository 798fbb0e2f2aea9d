//! Runs a plan: writes all keys if requested, warms up, and measures.

use std::{
    error::Error,
    future::Future,
    io,
    pin::Pin,
    rc::Rc,
    time::{Duration, Instant},
};

use futures_util::{
    future::{LocalBoxFuture, join},
    stream::{FuturesUnordered, StreamExt as _},
};
use serde_json::{Value, json};
use shard_cache_client::{ClientOptions, Consistency, Ring, Ttl};
use tokio::{sync::Notify, time::sleep_until};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use crate::{
    client, cpu,
    error::{BenchError, PlanError},
    http2,
    load_loop::Schedule,
    plan::{self, Distribution, Generator, LoadLoop, Plan},
    report::{IntervalStats, Report},
    service::Cache,
    wire::{self, Connector, Protocol},
    worker::{Shared, Worker},
    workload::{NodeKeys, Workload},
};

/// Maximum number of intervals in `Report::series`. Requests of later intervals count only in the totals.
const MOMENTS_MAX: usize = 100_000;
/// Time to wait for outstanding requests at the end of a run, in addition to the request timeout.
const GRACE: Duration = Duration::from_millis(200);
/// Maximum of outstanding requests per connection while keys are *loaded*: written once before the measurement.
const LOAD_OUTSTANDING_MAX: usize = 32;
/// Share of keys that may fail to load. Above it, the run fails.
const LOAD_FAILED_MAX: f64 = 0.01;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Progress<'a> {
    Loading {
        keys: u64,
    },
    Loaded {
        /// Number of acknowledged keys.
        keys: u64,
        seconds: f64,
    },
    WarmingUp,
    Interval(&'a IntervalStats),
}

/// A resolved endpoint.
#[derive(Clone)]
struct Target {
    endpoint: String,
    authority: String,
    connector: Connector,
    protocol: Protocol,
    /// The keys of which this node is the first (highest-ranked) owner, if `Plan::to_owners` is set. `None` uses all
    /// keys.
    share: Option<NodeKeys>,
}

/// Runs a plan on the caller's current-thread runtime and reports progress to `observer`.
///
/// `stop` waits for a request to stop, such as a signal. The first time that it returns, the measurement ends early and
/// the run waits for outstanding requests. The second time, the run abandons these requests.
///
/// # Errors
/// See [`BenchError`]. A failed request does not cause an error, but is counted in the report.
pub async fn run(
    plan: &Plan,
    observer: &mut dyn FnMut(Progress<'_>),
    stop: impl AsyncFn(),
) -> Result<Report, BenchError> {
    boxed(plan, observer, &|| Box::pin(stop())).await
}

/// The compiler generates a future's code in the crate that boxes or polls it. This function keeps that of the load
/// generator in this crate, because the command line is optimised for size.
#[inline(never)]
fn boxed<'a, 'stop>(
    plan: &'a Plan,
    observer: &'a mut dyn FnMut(Progress<'_>),
    stop: &'a dyn Fn() -> LocalBoxFuture<'stop, ()>,
) -> LocalBoxFuture<'a, Result<Report, BenchError>> {
    let protocol: Protocol = Rc::new(|socket, authority, plan| {
        http2::handshake(Cache::new(plan), socket, authority, plan)
    });
    Box::pin(run_with(plan, protocol, observer, async move || {
        stop().await
    }))
}

/// Like [`run`], but the generator `wire` uses this protocol instead of the gRPC service of a node.
///
/// # Errors
/// See [`run`].
pub async fn run_with(
    plan: &Plan,
    protocol: Protocol,
    observer: &mut dyn FnMut(Progress<'_>),
    stop: impl AsyncFn(),
) -> Result<Report, BenchError> {
    plan.check()?;
    let targets = reach(plan, &protocol).await?;
    let mut unloaded = 0;
    if plan.load {
        unloaded = load(plan, &targets, observer, &stop).await?;
    }
    let mut report = measure(plan, &targets, observer, &stop).await?;
    if unloaded > 0 {
        report.notes.insert(
            "a key was not acknowledged while loading".to_owned(),
            unloaded,
        );
    }
    Ok(report)
}

/// Resolves all endpoints. Fails unless at least one accepts a connection.
async fn reach(plan: &Plan, protocol: &Protocol) -> Result<Vec<Target>, BenchError> {
    let mut targets = Vec::with_capacity(plan.endpoints.len());
    let mut causes = Vec::new();
    let mut reached = false;
    let tls_connector = plan.credentials.connector()?;
    for endpoint in &plan.endpoints {
        let invalid = |error: &dyn Error| PlanError::Endpoint {
            endpoint: endpoint.clone(),
            message: error.to_string(),
        };
        let authority = plan::authority(endpoint, tls_connector.is_some())?;
        let found = plan::resolve(&authority).await;
        let addresses = found.map_err(|error| invalid(&error))?;
        let named = |connector: &TlsConnector| {
            let name = ServerName::try_from(plan::host(&authority).to_owned());
            Ok::<_, PlanError>((connector.clone(), name.map_err(|error| invalid(&error))?))
        };
        let tls = tls_connector.as_ref().map(named).transpose()?;
        let connector = Connector { addresses, tls };
        match connector.connect().await {
            Ok(_stream) => reached = true,
            Err(error) => causes.push(format!("{endpoint}: {error}")),
        }
        targets.push(Target {
            endpoint: endpoint.clone(),
            authority,
            connector,
            protocol: Rc::clone(protocol),
            share: None,
        });
    }
    if !reached {
        return Err(BenchError::Unreachable {
            endpoints: plan.endpoints.join(", "),
            message: causes.join("; "),
        });
    }
    if plan.to_owners && plan.generator == Generator::Wire {
        share(plan, &mut targets).await?;
    }
    Ok(targets)
}

/// Determines, for each target, the keys of which it is the first owner.
async fn share(plan: &Plan, targets: &mut [Target]) -> Result<(), BenchError> {
    let options = ClientOptions {
        timeout: plan.timeout,
        ..ClientOptions::default()
    };
    let members = async {
        let client = plan.credentials.connect(&plan.endpoints, options).await?;
        client.cluster_members().await
    };
    let members = members.await.map_err(|error| BenchError::Unreachable {
        endpoints: plan.endpoints.join(", "),
        message: error.to_string(),
    })?;
    let ring = Ring::of_members(members).map(Rc::new);
    for target in targets {
        let share = ring.as_ref().and_then(|ring| {
            let is_here = |address: &str| {
                let address = address.parse();
                address.is_ok_and(|address| target.connector.addresses.contains(&address))
            };
            let mut members = ring.members().iter();
            let member = members.find(|member| {
                member.grpc_address == target.authority || is_here(&member.grpc_address)
            })?;
            Some(NodeKeys::new(Rc::clone(ring), member.node_id, plan.keys()))
        });
        let refuse = |message: &str| PlanError::Endpoint {
            endpoint: target.endpoint.clone(),
            message: message.to_owned(),
        };
        let mut share = share.ok_or_else(|| {
            refuse("no member advertises this address, so --to-owners cannot determine the node's keys")
        })?;
        if !share.is_of_any(plan.keys) {
            return Err(refuse(
                "this node is the first owner of no key; increase the number of keys",
            )
            .into());
        }
        target.share = Some(share);
    }
    Ok(())
}

type WorkerFuture = Pin<Box<dyn Future<Output = io::Result<()>>>>;
type WorkerFutures = FuturesUnordered<WorkerFuture>;

/// Creates the workers of a run, one per connection.
fn workers(
    plan: &Plan,
    targets: &[Target],
    shared: &Rc<Shared>,
    worker_of: impl Fn(usize) -> Worker,
) -> WorkerFutures {
    let workers = WorkerFutures::new();
    for number in 0..plan.connections {
        let target = targets[number % targets.len()].clone();
        let (shared, worker) = (Rc::clone(shared), worker_of(number));
        let of = plan.clone();
        workers.push(match plan.generator {
            Generator::Client => Box::pin(client::drive(shared, worker, of, target.endpoint)),
            Generator::Wire => {
                let handshake = move |socket| (target.protocol)(socket, &target.authority, &of);
                Box::pin(wire::drive(shared, worker, target.connector, handshake))
            }
        });
    }
    workers
}

async fn finish(mut workers: WorkerFutures) -> Result<(), BenchError> {
    while let Some(ended) = workers.next().await {
        ended?;
    }
    Ok(())
}

/// Writes all keys. Returns how many writes were not acknowledged.
async fn load(
    plan: &Plan,
    targets: &[Target],
    observer: &mut dyn FnMut(Progress<'_>),
    stop: &impl AsyncFn(),
) -> Result<u64, BenchError> {
    observer(Progress::Loading { keys: plan.keys });
    let start = Instant::now();
    let shared = Rc::new(Shared::new(plan, start));
    let workers = workers(plan, targets, &shared, |worker| {
        let outstanding = plan.outstanding_of(worker).min(LOAD_OUTSTANDING_MAX);
        let workload = Workload::load(plan, worker);
        Worker::new(plan, workload, Schedule::Closed, outstanding, start)
    });
    tokio::select! {
        biased;
        () = stop() => return Err(BenchError::Stopped),
        ended = finish(workers) => ended?,
    }
    let time = start.elapsed();
    let recorder = shared.recorder.borrow();
    let written = recorder.writes(time);
    let failed = plan.keys.saturating_sub(written.stored);
    if failed as f64 > plan.keys as f64 * LOAD_FAILED_MAX {
        let failures = recorder.failures();
        let most = failures.iter().max_by_key(|failures| failures.count);
        return Err(BenchError::Load {
            failed,
            keys: plan.keys,
            cause: most.map_or_else(String::new, |most| format!("{} {}", most.code, most.reason)),
        });
    }
    observer(Progress::Loaded {
        keys: written.stored,
        seconds: time.as_secs_f64(),
    });
    Ok(failed)
}

async fn measure(
    plan: &Plan,
    targets: &[Target],
    observer: &mut dyn FnMut(Progress<'_>),
    stop: &impl AsyncFn(),
) -> Result<Report, BenchError> {
    let addresses = targets
        .iter()
        .flat_map(|target| &target.connector.addresses);
    let servers = cpu::servers(&plan.pids, &Vec::from_iter(addresses.copied()));
    let start = Instant::now();
    let from = start + plan.warm_up;
    let shared = Rc::new(Shared::new(plan, from));
    shared.end.set(Some(from + plan.duration));
    let workers = workers(plan, targets, &shared, |worker| {
        let share = targets[worker % targets.len()].share.clone();
        let workload = Workload::mix(plan, worker, share);
        let schedule = Schedule::new(plan, worker, start);
        Worker::new(plan, workload, schedule, plan.outstanding_of(worker), start)
    });
    let idle = Notify::new();
    let work = async {
        let ended = finish(workers).await;
        idle.notify_one();
        ended
    };
    let watch = async {
        let mut watch = IntervalSampler {
            shared: &shared,
            from,
            interval: plan.interval,
            series: Vec::new(),
            interrupted: false,
        };
        let cpu = watch.until_the_end(&servers, observer, stop).await;
        watch.drain(plan.timeout, &idle, stop).await;
        (watch.series, watch.interrupted, cpu)
    };
    let (ended, (series, interrupted, (before, after))) = join(work, watch).await;
    ended?;
    let recorder = shared.recorder.borrow();
    let end = shared.end.get().unwrap_or(from);
    let time = end.saturating_duration_since(from);
    let all = recorder.all(time);
    Ok(Report {
        plan: document(plan),
        seconds: time.as_secs_f64(),
        interrupted,
        all,
        reads: recorder.reads(time),
        writes: recorder.writes(time),
        service: recorder.service(),
        lateness: recorder.lateness(),
        failures: recorder.failures(),
        notes: shared.notes(),
        cpu: cpu::used(&servers, &before, &after, all.ok + all.corrupt),
        series,
    })
}

struct IntervalSampler<'a> {
    shared: &'a Shared,
    from: Instant,
    interval: Duration,
    series: Vec<IntervalStats>,
    interrupted: bool,
}

impl IntervalSampler<'_> {
    /// Reports each interval until the end of the measurement. Returns snapshots of the CPU time from the start and the
    /// end of the measurement.
    async fn until_the_end(
        &mut self,
        servers: &[cpu::Server],
        observer: &mut dyn FnMut(Progress<'_>),
        stop: &impl AsyncFn(),
    ) -> (cpu::Snapshot, cpu::Snapshot) {
        if Instant::now() < self.from {
            observer(Progress::WarmingUp);
            self.wait(self.from, stop).await;
        }
        let before = cpu::snapshot(servers);
        let mut at = self.from;
        while let Some(end) = self.shared.end.get().filter(|end| at < *end) {
            let next = (at + self.interval).min(end);
            self.wait(next, stop).await;
            let next = self.shared.end.get().map_or(next, |end| next.min(end));
            if next > at {
                self.notify(at, next, observer);
            }
            at = next;
            if self.interrupted {
                break;
            }
        }
        (before, cpu::snapshot(servers))
    }

    /// Waits until this time. If `stop` returns earlier, ends the measurement at once.
    async fn wait(&mut self, until: Instant, stop: &impl AsyncFn()) {
        tokio::select! {
            biased;
            () = stop() => {
                self.interrupted = true;
                self.shared.end.set(Some(Instant::now()));
            }
            () = sleep_until(until.into()) => {}
        }
    }

    fn notify(&mut self, at: Instant, next: Instant, observer: &mut dyn FnMut(Progress<'_>)) {
        let mut recorder = self.shared.recorder.borrow_mut();
        let interval_stats = recorder.interval_stats(at - self.from, next - at);
        drop(recorder);
        observer(Progress::Interval(&interval_stats));
        if self.series.len() < MOMENTS_MAX {
            self.series.push(interval_stats);
        }
    }

    /// Waits for outstanding requests until all have ended, `timeout` + `GRACE` has passed, or `stop` returns. Then
    /// abandons the rest.
    async fn drain(&mut self, timeout: Duration, idle: &Notify, stop: &impl AsyncFn()) {
        let limit = Instant::now() + timeout + GRACE;
        tokio::select! {
            biased;
            () = idle.notified() => {}
            () = stop() => self.interrupted = true,
            () = sleep_until(limit.into()) => {}
        }
        self.shared.abandon.set(true);
    }
}

fn document(plan: &Plan) -> Value {
    let (distribution, exponent) = match plan.distribution {
        Distribution::Uniform => ("uniform", None),
        Distribution::Zipf { exponent } => ("zipf", Some(exponent)),
    };
    json!({
        "endpoints": plan.endpoints,
        "generator": match plan.generator {
            Generator::Wire => "wire",
            Generator::Client => "client",
        },
        "to_owners": plan.to_owners,
        "mix": plan.mix.name(),
        "reads": plan.mix.reads(),
        "loop": match plan.load_loop {
            LoadLoop::Closed => "closed",
            LoadLoop::Open { .. } => "open",
        },
        "rate": match plan.load_loop {
            LoadLoop::Closed => None,
            LoadLoop::Open { rate } => Some(rate),
        },
        "connections": plan.connections,
        "outstanding_in_all": plan.outstanding_in_all(),
        "duration_seconds": plan.duration.as_secs_f64(),
        "warm_up_seconds": plan.warm_up.as_secs_f64(),
        "keys": plan.keys,
        "key_bytes": plan.key_bytes,
        "value_bytes": [plan.value_size.least, plan.value_size.most],
        "distribution": distribution,
        "zipf_exponent": exponent,
        "ttl_seconds": match plan.ttl {
            Ttl::Default => None,
            Ttl::Never => Some(0.0),
            Ttl::After(time) => Some(time.as_secs_f64()),
        },
        "consistency": match plan.consistency {
            Consistency::Default => "default",
            Consistency::One => "one",
            Consistency::Quorum => "quorum",
            Consistency::All => "all",
        },
        "timeout_seconds": plan.timeout.as_secs_f64(),
        "load": plan.load,
        "seed": plan.seed,
        "verify": plan.verify,
    })
}
