//! `shard-cache serve`: runs a node until a signal stops it.

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::{
    exit::{Exit, Failure},
    io_threads::IoThreads,
    output,
    reload::ReloadRequests,
    supervisor::Supervisor,
    variables,
    version::UNOPTIMISED,
    yield_before_park,
};
#[cfg(feature = "planted-bugs")]
use crate::planted;
use crate::{
    config::{self, Config, Loaded, Override, Problem, TelemetryConfig},
    node::{Addresses, Dependencies, Drained, Node, StartError},
    telemetry::{Allocator, logs},
    wal::DirectoryError,
};

/// Run a node. This is the default command.
///
/// SIGTERM and SIGINT shut the node down gracefully, and a second signal ends it immediately. SIGHUP reloads the
/// configuration.
#[derive(Debug, Default, Args)]
pub(super) struct ServeArguments {
    /// Configuration file. Variables and flags override it. [env: SHARD_CACHE_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// TCP port for gRPC and Redis clients. 0 selects a free port. [env: SHARD_CACHE_GRPC_PORT] [default: 8080]
    #[arg(long, value_name = "PORT")]
    grpc_port: Option<String>,
    /// TCP port for HTTP. 0 selects a free port. [env: SHARD_CACHE_HTTP_PORT] [default: 8081]
    #[arg(long, value_name = "PORT")]
    http_port: Option<String>,
    /// Port between nodes: UDP for gossip, TCP for peer links. 0 selects a free port. [env: SHARD_CACHE_GOSSIP_PORT]
    /// [default: 7946]
    #[arg(long, value_name = "PORT")]
    gossip_port: Option<String>,
    /// IP addresses to listen on. "::" means all addresses. [env: SHARD_CACHE_BIND] [default: 127.0.0.1]
    #[arg(long, value_name = "IP", value_delimiter = ',')]
    bind: Vec<String>,
    /// Address that other nodes and clients connect to. [env: SHARD_CACHE_ADVERTISE]
    #[arg(long, value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// Gossip address of a node to join through. Repeat the flag or use commas for several. [env: SHARD_CACHE_SEED]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    seed: Vec<String>,
    /// Name of the cluster. Nodes of other clusters are rejected. [env: SHARD_CACHE_CLUSTER_ID] [default: shard-cache]
    #[arg(long, value_name = "NAME")]
    cluster_id: Option<String>,
    /// Number of members that must be present before they form the first ring, the set of nodes that store data. [env:
    /// SHARD_CACHE_MIN_MEMBERS] [default: 1 without seeds, 2 with seeds]
    #[arg(long, value_name = "N")]
    min_members: Option<String>,
    /// Unique name of this node in the cluster. [env: SHARD_CACHE_NODE_NAME] [default: hostname:gossip-port]
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// File with the secret of the cluster. Nodes without it cannot join. [env: SHARD_CACHE_SECRET_FILE]
    #[arg(long, value_name = "FILE")]
    secret_file: Option<String>,
    /// Directory in which the node keeps its data across restarts. [env: SHARD_CACHE_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Least severe level that is logged: off, error, warn, info, debug or trace. [env: SHARD_CACHE_LOG_LEVEL]
    /// [default: info]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Format of log lines: auto, pretty or json. [env: SHARD_CACHE_LOG_FORMAT] [default: auto]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Set any configuration field, such as server.cache.max_memory=4GiB. Repeat the flag for several. [env:
    /// SHARD_CACHE__SERVER__CACHE__MAX_MEMORY etc.]
    #[arg(long, value_name = "FIELD=VALUE")]
    set: Vec<String>,
    /// Print the bound addresses to stdout as one line of JSON when the node has started.
    #[arg(long)]
    print_addresses: bool,
}

impl ServeArguments {
    /// Converts the command-line flags to values that override configuration fields.
    fn flags(&self) -> Result<Vec<Override>, Failure> {
        let list = |list: &[String]| (!list.is_empty()).then(|| list.join(","));
        let named = [
            ("grpc-port", self.grpc_port.clone()),
            ("http-port", self.http_port.clone()),
            ("gossip-port", self.gossip_port.clone()),
            ("bind", list(&self.bind)),
            ("advertise", self.advertise.clone()),
            ("seed", list(&self.seed)),
            ("cluster-id", self.cluster_id.clone()),
            ("min-members", self.min_members.clone()),
            ("node-name", self.node_name.clone()),
            ("secret-file", self.secret_file.clone()),
            ("data-dir", self.data_dir.clone()),
            ("log-level", self.log_level.clone()),
            ("log-format", self.log_format.clone()),
        ];
        let mut flags: Vec<_> = named
            .into_iter()
            .filter_map(|(name, text)| Override::of_short_name(name, text?))
            .collect();
        for assignment in &self.set {
            let Some((path, text)) = assignment.split_once('=') else {
                return Err(Failure::new(
                    Exit::Usage,
                    "USAGE",
                    format!(
                        "--set {}: expected FIELD=VALUE",
                        config::redact_url(assignment)
                    ),
                ));
            };
            flags.push(Override::of_flag("set", path.trim(), text));
        }
        Ok(flags)
    }
}

pub(super) fn run(
    arguments: ServeArguments,
    allocator: Option<Allocator>,
) -> Result<Exit, Failure> {
    let flags = arguments.flags()?;
    let file = arguments.config;
    let load = move || variables::load(file.clone(), flags.clone());
    let Loaded {
        config, ignored, ..
    } = load()?;
    // Raises the limit on open files before the node starts, because the node derives its connection limit from it.
    let files_warning = raise_file_limit();
    init_logs(&config.telemetry)?;
    if let Some(name) = &config.node.name {
        logs::name_node(name);
    }
    if let Some(warning) = UNOPTIMISED {
        tracing::info!("{warning}");
    }
    #[cfg(feature = "planted-bugs")]
    plant()?;
    warn(&ignored);
    if let Some(warning) = files_warning {
        tracing::warn!("{warning}");
    }
    for warning in config::startup_warnings(&config, config::machine::memory_bytes()) {
        tracing::warn!("{warning}");
    }
    let reload_config = move || {
        let loaded = load()?;
        warn(&loaded.ignored);
        Ok(loaded.config)
    };
    let io_threads = IoThreads::start(config.worker_threads())?;
    // The main thread runs gossip and background work. If `server.threads` results in one thread, the main thread also
    // serves the connections.
    let runtime = yield_before_park::runtime()
        .map_err(|error| Failure::system("cannot start the runtime", &error))?;
    let dependencies = Dependencies {
        io_threads: io_threads.runtimes(),
        config: Some(Box::new(reload_config)),
        allocator,
        ..Dependencies::system()
    };
    let result = runtime.block_on(serve(config, dependencies, arguments.print_addresses));
    // Remaining tasks must not keep the process alive.
    runtime.shutdown_background();
    result
}

/// The node warns if its limit on open files is below this number, because clients with connection pools soon exhaust a
/// lower limit.
const FILES_LOW: u64 = 4096;

/// Raises the soft limit on open files to the hard limit. Shells and containers often set the soft limit to 1024 for
/// programs that use select(2). Returns a warning if the limit is still below [`FILES_LOW`].
fn raise_file_limit() -> Option<String> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = if current == maximum {
        Ok(())
    } else {
        let current = maximum;
        setrlimit(Resource::Nofile, Rlimit { current, maximum })
    };
    let files = getrlimit(Resource::Nofile).current?;
    let reason = match raised {
        Ok(()) => "this is the hard limit".to_owned(),
        Err(error) => format!("the limit could not be raised: {error}"),
    };
    (files < FILES_LOW).then(|| {
        format!(
            "the node can open only {files} files, including connections: {reason}. Raise the limit with `ulimit -n`, LimitNOFILE \
             of the service, or the ulimits of the container"
        )
    })
}

fn warn(ignored: &[Problem]) {
    for problem in ignored {
        tracing::warn!("{problem}");
    }
}

/// Activates a planted bug: an intentional bug that tests must detect. A build with planted bugs does not start unless
/// the environment variable `SHARD_CACHE_PLANT` names one of them.
#[cfg(feature = "planted-bugs")]
fn plant() -> Result<(), Failure> {
    let name = config::environment::variable(planted::VARIABLE);
    let bug = planted::plant(name.as_deref())
        .map_err(|error| Failure::new(Exit::ConfigInvalid, "CONFIG_INVALID", error.to_string()))?;
    tracing::warn!(%bug, "THIS NODE HAS AN INTENTIONAL BUG AND WILL LOSE DATA: it was built with the feature planted-bugs, for tests only");
    Ok(())
}

fn init_logs(telemetry: &TelemetryConfig) -> Result<(), Failure> {
    logs::init(telemetry.log_level.as_str(), telemetry.log_format)
        .map_err(|error| Failure::failed(format!("cannot set up logs: {error}")))
}

/// Signals that stop a node.
struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    fn new() -> Result<Self, Failure> {
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal. Cancel-safe.
    async fn next(&mut self) {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::system("cannot listen for signals", &error))
}

async fn serve(
    config: Config,
    dependencies: Dependencies,
    print_addresses: bool,
) -> Result<Exit, Failure> {
    let (io_threads, clock) = (
        dependencies.io_threads.clone(),
        Arc::clone(&dependencies.clock),
    );
    let mut stop = Stop::new()?;
    let mut reload = listen(SignalKind::hangup())?;
    let node = tokio::select! {
        biased;
        () = stop.next() => return Ok(Exit::Ok),
        started = Node::start(config, dependencies) => {
            started.map_err(start_failure)?
        }
    };
    let addresses = node.addresses();
    logs::name_node(node.name());
    let Addresses {
        grpc, http, peer, ..
    } = addresses;
    let [resp, resp_cluster, sentinel] =
        [addresses.resp, addresses.resp_cluster, addresses.sentinel]
            .map(|address| address.map(|address| address.to_string()));
    tracing::info!(%grpc, %http, resp, resp_cluster, sentinel, %peer, "started");
    if print_addresses {
        output::write_line(&addresses_line(addresses))?;
    }
    // Listens before notifying systemd, which can send a reload request as soon as it knows that the node is ready.
    let requests = ReloadRequests::listen();
    let supervisor = Supervisor::from_environment();
    supervisor.notify(&format!(
        "READY=1\nSTATUS=gRPC at {}, HTTP at {}",
        addresses.grpc, addresses.http
    ));
    let watchdog = supervisor.send_watchdog(&io_threads, &*clock);
    tokio::pin!(watchdog);
    let stays = loop {
        tokio::select! {
            biased;
            () = &mut watchdog => {}
            () = stop.next() => break node.stays_on_stop(),
            () = node.drain_requested() => break false,
            // Another process has taken over this node's name or address. Other nodes ignore this process, so it exits
            // without a graceful shutdown.
            duplicate = node.superseded() => {
                return Err(Failure::failed(format!("the node ended: {duplicate}")));
            }
            error = node.start_failure() => return Err(start_failure(error)),
            // `reload` logs its own result.
            _ = reload.recv() => drop(node.reload()),
            request = requests.next(&*clock) => request.response(|| node.reload()),
        }
    };
    // Disconnects waiting `shard-cache reload` commands.
    drop(requests);
    supervisor.notify("STOPPING=1\nSTATUS=shutting down");
    let extension = supervisor.extend_timeout(node.shutdown_end(), &*clock);
    let shutdown = async {
        match stays {
            true => node.stop().await,
            false => node.drain().await,
        }
    };
    let drained = tokio::select! {
        biased;
        () = stop.next() => Drained::Unsafe { reason: "a second signal interrupted the shutdown".to_owned() },
        drained = shutdown => drained,
        never = extension => match never {},
    };
    match drained {
        Drained::Clean => Ok(Exit::Ok),
        Drained::Unsafe { reason } => {
            tracing::warn!(%reason, "the shutdown was not clean");
            Ok(Exit::UNSAFE)
        }
    }
}

fn start_failure(error: StartError) -> Failure {
    let message = format!("the node did not start: {error}");
    match error {
        StartError::Mismatch(_) | StartError::Directory(DirectoryError::Unusable(..)) => {
            Failure::new(Exit::ConfigInvalid, "CONFIG_INVALID", message)
        }
        _ => Failure::failed(message),
    }
}

fn addresses_line(addresses: Addresses) -> String {
    let Addresses { grpc, http, .. } = addresses;
    let mut line = json!({ "grpc": grpc, "http": http, "peer": addresses.peer });
    for (name, address) in [
        ("resp", addresses.resp),
        ("resp_cluster", addresses.resp_cluster),
        ("sentinel", addresses.sentinel),
    ] {
        if let Some(address) = address {
            line[name] = json!(address);
        }
    }
    line.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_that_set_a_field_reach_the_configuration() {
        let arguments = ServeArguments {
            grpc_port: Some("9090".to_owned()),
            seed: vec!["a:1".to_owned(), "b:2".to_owned()],
            set: vec!["server.cache.capacity=7".to_owned()],
            ..ServeArguments::default()
        };
        let sources = config::Sources {
            flags: arguments.flags().unwrap(),
            ..config::Sources::default()
        };
        let config = config::load(sources).unwrap().config;
        assert_eq!(config.server.grpc.port, 9090);
        assert_eq!(config.cluster.seeds, ["a:1", "b:2"]);
        assert_eq!(config.server.cache.capacity, 7);
    }

    #[test]
    fn an_assignment_without_a_value_is_rejected() {
        let arguments = ServeArguments {
            set: vec!["x".to_owned()],
            ..ServeArguments::default()
        };
        assert_eq!(arguments.flags().unwrap_err().exit, Exit::Usage);
    }
}
