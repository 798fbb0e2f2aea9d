//! A node as a separate process.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};
use serde_json::Value;
use shard_cache::node::Node;
use shard_cache_client::{CallOptions, Client, ClientOptions, Ttl, cluster::Member};
use shard_cache_launcher::{
    Addresses, Ports, arguments,
    process::{Process, log_end},
};

use super::{PATIENCE, RESPONSE_TIMEOUT, group, http, until};

/// How much of a node's log is printed when a test fails, in bytes.
const LOG_END_BYTES: u64 = 6_000;

/// Options for starting a node.
#[derive(Clone, Debug)]
pub(crate) struct LaunchOptions {
    pub(crate) name: String,
    pub(crate) seeds: Vec<String>,
    pub(crate) min_members: usize,
    /// Configuration fields by their dotted paths, and their values. Passed as environment variables.
    pub(crate) settings: Vec<(String, String)>,
    /// Additional environment variables.
    pub(crate) variables: Vec<(String, String)>,
    /// Additional arguments.
    pub(crate) arguments: Vec<String>,
    /// The port for gossip and for connections of other nodes, if the test must know it in advance. 0 selects a free
    /// one.
    pub(crate) peer_port: u16,
    pub(crate) style: Style,
}

/// Style of the command line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Style {
    /// `shard-cache serve --flag=value`.
    Serve,
    /// `shard-cache -flag=value`, the older style without a subcommand.
    Go,
}

impl LaunchOptions {
    pub(crate) fn new(name: &str, min_members: usize) -> Self {
        Self {
            name: name.to_owned(),
            seeds: Vec::new(),
            min_members,
            settings: vec![
                ("server.threads".to_owned(), "1".to_owned()),
                // With the default number of slots, unoptimised builds need three times as long to form a cluster.
                ("cluster.slots".to_owned(), "512".to_owned()),
                // Large enough for the keys of all tests.
                ("server.cache.capacity".to_owned(), "200000".to_owned()),
                // Turns off load shedding by CPU usage, because other processes use this machine as well. Load shedding
                // has its own tests.
                ("server.limits.cpu_threshold".to_owned(), "1".to_owned()),
                // Limits follow this size, which by default depends on the machine.
                ("server.cache.max_memory".to_owned(), "2GiB".to_owned()),
                // On a busy machine, a node can get no CPU time for a while, so connecting to it can take long.
                ("server.peer.connect_timeout".to_owned(), "5s".to_owned()),
                // Applies to HTTP requests that specify no timeout of their own.
                (
                    "server.limits.request_timeout".to_owned(),
                    format!("{}s", RESPONSE_TIMEOUT.as_secs()),
                ),
            ],
            variables: Vec::new(),
            arguments: Vec::new(),
            peer_port: 0,
            style: Style::Serve,
        }
    }

    pub(crate) fn seed(mut self, seed: impl ToString) -> Self {
        self.seeds.push(seed.to_string());
        self
    }

    pub(crate) fn setting(mut self, path: &str, value: impl ToString) -> Self {
        self.settings.push((path.to_owned(), value.to_string()));
        self
    }

    pub(crate) fn variable(mut self, name: &str, value: impl ToString) -> Self {
        self.variables.push((name.to_owned(), value.to_string()));
        self
    }

    pub(crate) fn argument(mut self, argument: impl ToString) -> Self {
        self.arguments.push(argument.to_string());
        self
    }

    /// Starts the node, and waits until it reports its addresses.
    pub(crate) async fn start(self) -> NodeProcess {
        let log = scratch_file(&format!("{}.log", self.name));
        // Choose the ports in advance, so that a restart can use them again. If the system assigned them, outgoing
        // connections could take them while the node is down.
        let mut ports = Ports::free().expect("ports are free");
        if self.peer_port != 0 {
            ports.gossip = self.peer_port;
        }
        let mut process = self.spawn(ports, &log);
        let addresses = told(&mut process).await;
        NodeProcess {
            launch: self,
            process,
            addresses,
            log,
        }
    }

    /// Starts a node that is expected to exit before it joins, because its name or address is taken. Returns its exit
    /// status and log. Returns `None` if the node joined, because no member reported the conflict in time.
    pub(crate) async fn refused(&self) -> Option<(ExitStatus, String)> {
        self.refused_after("", || ()).await
    }

    /// Like [`Self::refused`], and calls `then` when the node has logged `words`.
    pub(crate) async fn refused_after(
        &self,
        words: &str,
        then: impl FnOnce(),
    ) -> Option<(ExitStatus, String)> {
        let log = scratch_file(&format!("{}.log", self.name));
        let mut process = self.spawn(Ports::default(), &log);
        until(&format!("the node logs {words:?}"), PATIENCE, async || {
            let text = read(&log);
            text.contains(words).then_some(()).ok_or(text)
        })
        .await;
        then();
        let ended = match process.addresses(PATIENCE).await {
            Ok(_) => None,
            Err(_) => Some((end_of(&mut process, PATIENCE).await, read(&log))),
        };
        drop(fs::remove_file(&log));
        ended
    }

    fn spawn(&self, ports: Ports, log: &Path) -> Process {
        let mut arguments = arguments(&self.name, ports, &self.seeds, self.min_members);
        arguments.push("--print-addresses".to_owned());
        if self.style == Style::Go {
            arguments.remove(0);
            for argument in &mut arguments {
                argument.remove(0);
            }
        }
        let mut command = binary();
        for (path, value) in &self.settings {
            let variable = path.to_uppercase().replace('.', "__");
            command.env(format!("SHARD_CACHE__{variable}"), value);
        }
        command
            .envs(self.variables.iter().cloned())
            .args(arguments)
            .args(&self.arguments);
        Process::start(&self.name, command, log).expect("the binary can be started")
    }
}

/// Waits until the process prints the addresses of its ports, and returns them.
async fn told(process: &mut Process) -> Addresses {
    let told = process.addresses(PATIENCE).await;
    told.unwrap_or_else(|error| panic!("{error}"))
}

async fn end_of(process: &mut Process, deadline: Duration) -> ExitStatus {
    let ended = process.ended(deadline).await;
    ended.unwrap_or_else(|error| panic!("{error}"))
}

fn read(log: &Path) -> String {
    log_end(log, u64::MAX)
}

/// A running node. Dropping it kills the process, and prints the end of its log if the test has failed.
pub(crate) struct NodeProcess {
    launch: LaunchOptions,
    process: Process,
    addresses: Addresses,
    log: PathBuf,
}

impl NodeProcess {
    pub(crate) fn name(&self) -> &str {
        &self.launch.name
    }

    pub(crate) const fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The log so far.
    pub(crate) fn log(&self) -> String {
        read(&self.log)
    }

    /// Prints the end of the log, for a failed test.
    pub(super) fn show_log(&self) {
        eprintln!(
            "--- the end of the log of {} ---\n{}",
            self.name(),
            log_end(&self.log, LOG_END_BYTES)
        );
    }

    /// Removes the node's log when the tests end. Call it for a node in a `static` variable, because `Drop` never runs
    /// there.
    pub(super) fn keep(&self) {
        group::remove_with_tests(&self.log);
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub(crate) fn kill9(&mut self) {
        self.process.kill();
    }

    /// Restarts the node after it has ended, with the same name, ports and settings.
    pub(crate) async fn restart(&mut self) {
        assert!(
            self.process.still_runs().is_err(),
            "{} still runs",
            self.name()
        );
        self.process = self.launch.spawn(self.addresses.ports(), &self.log);
        assert_eq!(
            told(&mut self.process).await,
            self.addresses,
            "a restarted node has the ports that it had"
        );
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGHUP, which reloads the configuration.
    pub(crate) fn hang_up(&self) {
        self.signal(Signal::HUP);
    }

    /// Sends SIGSTOP. The process is paused, and its sockets stay open.
    pub(crate) fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    /// Sends SIGCONT.
    pub(crate) fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Limits the number of open files of the process.
    pub(crate) fn limit_files(&self, files: u64) {
        let limit = Rlimit {
            current: Some(files),
            maximum: Some(files),
        };
        let pid = Pid::from_raw(self.process.id().cast_signed());
        prlimit(pid, Resource::Nofile, limit).expect("a child can be limited");
    }

    fn signal(&self, signal: Signal) {
        self.process
            .signal(signal)
            .expect("a child can be signalled");
    }

    /// Waits until the process ends.
    pub(crate) async fn ended(&mut self, deadline: Duration) -> ExitStatus {
        end_of(&mut self.process, deadline).await
    }

    /// A client of this node, with `RESPONSE_TIMEOUT` as the timeout of its calls.
    pub(crate) async fn client(&self) -> Client {
        self.client_with(RESPONSE_TIMEOUT).await
    }

    pub(crate) async fn client_with(&self, timeout: Duration) -> Client {
        let endpoint = self.addresses.grpc.to_string();
        until(
            &format!("a connection to {}", self.name()),
            PATIENCE,
            async || {
                Client::connect(&endpoint, client_options(timeout))
                    .await
                    .map_err(|error| error.to_string())
            },
        )
        .await
    }

    /// Writes 100 keys with this prefix, which never expire.
    pub(crate) async fn write_keys(&self, prefix: &str) {
        let (client, options) = (self.client().await, CallOptions::default());
        for key in (0..100).map(|it| format!("{prefix}{it}")) {
            until("a write", PATIENCE, async || {
                let written = client.set(&key, "v".into(), Ttl::Never, &options).await;
                written.map_err(|error| error.to_string())
            })
            .await;
        }
    }

    /// Counts the keys of [`write_keys`](Self::write_keys) that exist. Waits while they are unavailable.
    pub(crate) async fn count_keys(&self, prefix: &str) -> usize {
        let (client, options, mut count) = (self.client().await, CallOptions::default(), 0);
        for key in (0..100).map(|it| format!("{prefix}{it}")) {
            let read = until("a read", PATIENCE, async || {
                (client.get(&key, &options).await).map_err(|error| error.to_string())
            });
            count += usize::from(read.await.hit.is_some());
        }
        count
    }

    pub(crate) async fn http(&self, path: &str) -> Result<http::Response, String> {
        http::get(self.addresses.http, path).await
    }

    /// The response of `/health`.
    pub(crate) async fn health(&self) -> Result<Value, String> {
        let response = self.http("/health").await?;
        if response.status == 200 {
            Ok(response.json())
        } else {
            Err(format!(
                "/health says {}: {}",
                response.status,
                response.text()
            ))
        }
    }

    /// The members as this node sees them.
    pub(crate) async fn members(&self) -> Result<Vec<Member>, String> {
        let endpoint = self.addresses.grpc.to_string();
        let client = Client::connect(&endpoint, client_options(RESPONSE_TIMEOUT)).await;
        let members = client
            .map_err(|error| error.to_string())?
            .cluster_members()
            .await;
        members
            .map(|response| response.members)
            .map_err(|error| error.to_string())
    }

    /// The sum of all series of a metric that have these labels.
    pub(crate) async fn metric(&self, name: &str, labels: &[(&str, &str)]) -> Result<u64, String> {
        let response = self.http("/metrics?format=json").await?.json();
        let series = response[name]
            .as_array()
            .ok_or_else(|| format!("no metric {name}"))?;
        let matching = series.iter().filter(|one| {
            labels
                .iter()
                .all(|(label, value)| one["labels"][label].as_str() == Some(value))
        });
        Ok(matching.filter_map(|one| one["value"].as_u64()).sum())
    }

    /// Same as [`Self::metric`], but panics instead of returning an error.
    pub(crate) async fn figure(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        self.metric(name, labels)
            .await
            .unwrap_or_else(|error| panic!("{}: {error}", self.name()))
    }

    /// Number of requests that the node has shed for this reason.
    pub(crate) async fn shed(&self, reason: &str) -> u64 {
        self.figure("shardcache_requests_shed_total", &[("reason", reason)])
            .await
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.process.kill();
        if thread::panicking() {
            self.show_log();
        } else {
            drop(fs::remove_file(&self.log));
        }
    }
}

/// Client options with `RESPONSE_TIMEOUT` for connecting, and `timeout` for calls.
pub(crate) fn client_options(timeout: Duration) -> ClientOptions {
    ClientOptions {
        connect_timeout: RESPONSE_TIMEOUT,
        timeout,
        ..ClientOptions::default()
    }
}

/// A client of a node in the test's process, with `RESPONSE_TIMEOUT` as the timeout of its calls.
pub(crate) async fn client_of(node: &Node) -> Client {
    let endpoint = node.addresses().grpc.to_string();
    let client = Client::connect(&endpoint, client_options(RESPONSE_TIMEOUT)).await;
    client.expect("the node serves")
}

/// The command for the tested binary, without the variables of the test's own environment that would configure it.
pub(crate) fn binary() -> Command {
    let mut command = shard_cache_launcher::command(env!("CARGO_BIN_EXE_shard-cache"));
    group::end_with_tests(&mut command);
    command
}

/// Returns a unique path in cargo's directory for temporary files of tests. Does not create the file.
pub(crate) fn scratch_file(name: &str) -> PathBuf {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("blackbox");
    fs::create_dir_all(&directory).expect("the directory for the files of tests can be made");
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    directory.join(format!("{}-{count}-{name}", std::process::id()))
}
