//! Starts the systems to measure.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::Result;
use shard_cache_bench::{System as Protocol, cpu_time_of};
use shard_cache_launcher::{
    self as launcher, Addresses, Ports, free_port,
    health::{Health, agree},
    process::Process,
    until,
};

use crate::rows::Name;

/// Timeout for the start of a system.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of an HTTP request to a node.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A running system. Dropping it kills its processes.
#[derive(Debug)]
pub(crate) struct System {
    pub(crate) protocol: Protocol,
    pub(crate) endpoints: Vec<String>,
    /// HTTP addresses of shard-cache nodes. Empty for other systems.
    pub(crate) http: Vec<SocketAddr>,
    pub(crate) processes: Vec<Process>,
    /// The command that started the system, as the results show it.
    pub(crate) command: String,
}

/// Parameters for the start of systems.
#[derive(Debug)]
pub(crate) struct Testbed<'a> {
    pub(crate) binary: PathBuf,
    /// Folder for logs and data.
    pub(crate) folder: &'a Path,
    /// Folder for data directories, which unlike `folder` is on a disk.
    pub(crate) disk: &'a Path,
    /// The programs of Redis and Valkey.
    pub(crate) redis: &'a str,
    pub(crate) valkey: &'a str,
}

/// Settings of the nodes that differ from the defaults.
///
/// They give each node one thread, disable load shedding by CPU usage, and make room for all keys. The higher limit of
/// concurrent requests lets a node accept the burst that an open loop sends after a short stall of the machine.
const SETTINGS: [&str; 4] = [
    "server.threads=1",
    "server.cache.capacity=4000000",
    "server.limits.cpu_threshold=1",
    "server.limits.max_concurrent_requests=5000",
];

/// The setting of nodes that get a data directory.
const SYNCED: &str = "persistence.sync=batch";

impl System {
    /// A system without processes.
    fn new(protocol: Protocol, command: &str) -> Self {
        Self {
            protocol,
            endpoints: Vec::new(),
            http: Vec::new(),
            processes: Vec::new(),
            command: command.to_owned(),
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::id).collect()
    }

    /// The CPU time that all processes have used so far.
    pub(crate) fn cpu_time(&self) -> Duration {
        self.pids().into_iter().filter_map(cpu_time_of).sum()
    }
}

impl Testbed<'_> {
    pub(crate) async fn start(&self, name: Name) -> Result<System> {
        match name {
            Name::Echo => self.echo().await,
            Name::Single => self.nodes("single", 1, &[]).await,
            Name::Cluster => self.nodes("cluster", 3, &[]).await,
            Name::Synced => self.nodes("synced", 3, &[SYNCED]).await,
            Name::Six => self.nodes("six", 6, &[]).await,
            Name::Redis => self.redis(("redis", self.redis), 0).await,
            Name::RedisReplicated => self.redis(("redis-replicated", self.redis), 2).await,
            Name::Memcached => self.memcached(),
            Name::Etcd => self.etcd(),
        }
    }

    async fn echo(&self) -> Result<System> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("echo");
        let (process, at) = self.start_telling("echo", command).await?;
        let mut system = System::new(Protocol::ShardCache, "shard-cache-bench-load echo");
        system.endpoints.push(at.grpc.to_string());
        system.processes.push(process);
        Ok(system)
    }

    /// Starts a cluster of shard-cache, and waits until its nodes agree on the ring.
    pub(crate) async fn nodes(
        &self,
        name: &str,
        count: usize,
        settings: &[&str],
    ) -> Result<System> {
        let mut system = System::new(Protocol::ShardCache, "");
        let mut seeds = Vec::new();
        for number in 1..=count {
            let label = format!("{name}-{number}");
            let arguments = launcher::arguments(&label, Ports::default(), &seeds, count.min(2));
            let mut command = launcher::command(&self.binary);
            command
                .args(arguments)
                .args(["--print-addresses", "--log-level=warn"])
                .arg(format!("--cluster-id=bench-{name}"));
            for setting in SETTINGS.iter().chain(settings) {
                command.args(["--set", setting]);
            }
            if settings.contains(&SYNCED) {
                command.arg("--data-dir").arg(self.disk.join(&label));
            }
            let (process, at) = self.start_telling(&label, command).await?;
            system.processes.push(process);
            system.endpoints.push(at.grpc.to_string());
            system.http.push(at.http);
            if seeds.is_empty() {
                seeds.push(at.peer.to_string());
            }
        }
        let all: Vec<&str> = SETTINGS.iter().chain(settings).copied().collect();
        system.command = format!("{count} x shard-cache serve --set {}", all.join(" --set "));
        until("all nodes agree", START_TIMEOUT, async || {
            let mut all = Vec::new();
            for http in &system.http {
                all.push(Health::of(*http, RESPONSE_TIMEOUT).await?);
            }
            agree(&all, count)
        })
        .await?;
        Ok(system)
    }

    fn start_process(&self, label: &str, command: Command) -> Result<Process> {
        Process::start(label, command, &self.folder.join(format!("{label}.log")))
    }

    /// An empty folder. A run starts some systems several times.
    fn data_folder(&self, label: &str) -> Result<PathBuf> {
        let folder = self.folder.join(label);
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir(&folder)?;
        Ok(folder)
    }

    /// Starts a process that prints its addresses, and waits for them.
    async fn start_telling(&self, label: &str, command: Command) -> Result<(Process, Addresses)> {
        let mut process = self.start_process(label, command)?;
        let at = process.addresses(START_TIMEOUT).await?;
        Ok((process, at))
    }

    /// Starts Redis or Valkey without persistence, and waits until it answers.
    async fn redis_process(
        &self,
        (label, program): (&str, &str),
        port: u16,
        arguments: &[&str],
    ) -> Result<Process> {
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string()]);
        command.args(["--save", "", "--appendonly", "no", "--daemonize", "no"]);
        command
            .arg("--dir")
            .arg(self.data_folder(label)?)
            .args(arguments);
        let process = self.start_process(label, command)?;
        until(label, START_TIMEOUT, async || ask(port, "PING").await).await?;
        Ok(process)
    }

    pub(crate) async fn redis(
        &self,
        (name, program): (&str, &str),
        replicas: u16,
    ) -> Result<System> {
        let mut system = System::new(
            Protocol::Redis {
                replicas: u32::from(replicas.min(1)),
                hashes: false,
            },
            "redis-server --save '' --appendonly no",
        );
        let primary = free_port()?;
        for number in 0..=replicas {
            let port = if number == 0 { primary } else { free_port()? };
            let label = format!("{name}-{number}");
            let primary = format!("127.0.0.1 {primary}");
            let mut arguments = vec![
                "--repl-diskless-sync",
                "yes",
                "--repl-diskless-sync-delay",
                "0",
            ];
            if number > 0 {
                arguments.extend(["--replicaof", &primary]);
            }
            system.processes.push(
                self.redis_process((&label, program), port, &arguments)
                    .await?,
            );
        }
        if replicas > 0 {
            system.command += &format!(", and {replicas} with --replicaof; SET then WAIT 1");
        }
        system.endpoints.push(format!("127.0.0.1:{primary}"));
        Ok(system)
    }

    fn memcached(&self) -> Result<System> {
        let port = free_port()?.to_string();
        let mut command = Command::new("memcached");
        command.args(["-l", "127.0.0.1", "-p", &port, "-U", "0"]);
        command.args(["-t", "1", "-m", "1024"]);
        if is_root() {
            command.args(["-u", "root"]);
        }
        let mut system = System::new(Protocol::Memcached, "memcached -t 1 -m 1024");
        system.endpoints.push(format!("127.0.0.1:{port}"));
        system
            .processes
            .push(self.start_process("memcached", command)?);
        Ok(system)
    }

    fn etcd(&self) -> Result<System> {
        let mut ports = Vec::new();
        for number in 0..3 {
            ports.push((number, free_port()?, free_port()?));
        }
        let peers: Vec<String> = ports
            .iter()
            .map(|(number, _, peer)| format!("e{number}=http://127.0.0.1:{peer}"))
            .collect();
        let mut system = System::new(Protocol::Etcd, "3 x etcd, data on tmpfs");
        for (number, client, peer) in ports {
            let label = format!("etcd-{number}");
            let (client_url, peer_url) = (
                format!("http://127.0.0.1:{client}"),
                format!("http://127.0.0.1:{peer}"),
            );
            let mut command = Command::new("etcd");
            command.args(["--name", &format!("e{number}")]);
            command.arg("--data-dir").arg(self.data_folder(&label)?);
            command.args(["--listen-client-urls", &client_url]);
            command.args(["--advertise-client-urls", &client_url]);
            command.args(["--listen-peer-urls", &peer_url]);
            command.args(["--initial-advertise-peer-urls", &peer_url]);
            command.args(["--initial-cluster", &peers.join(",")]);
            command.args(["--initial-cluster-state", "new", "--log-level", "error"]);
            system.processes.push(self.start_process(&label, command)?);
            system.endpoints.push(format!("127.0.0.1:{client}"));
        }
        Ok(system)
    }
}

/// Sends a command to Redis or Valkey on a port of this machine.
async fn ask(port: u16, command: &str) -> Result<String, String> {
    let asked = async {
        let client = redis::Client::open(("127.0.0.1", port))?;
        let mut connection = client.get_multiplexed_async_connection().await?;
        redis::Cmd::new()
            .arg(Vec::from_iter(command.split(' ')))
            .query_async(&mut connection)
            .await
    };
    asked.await.map_err(|error| error.to_string())
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
