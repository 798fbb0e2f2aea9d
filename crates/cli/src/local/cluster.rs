//! The directory with the state of a local cluster: `cluster.json` with the nodes, the secret if there is one, and a
//! process id and a log for each node.
//!
//! Commands only write and remove files with these names. They remove the directory only if it has no other files.

use std::{
    fs,
    fs::File,
    io::{self, Write as _},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use shard_cache_client::{Client, ClientError, ClientOptions};
use shard_cache_launcher::{Ports, health::Health, process::log_end};
use tonic::Code;

use super::{
    process::{self, ProcessId, ProcessState},
    redis_ports::RedisPorts,
};
use crate::exit::{Exit, Failure};

const CLUSTER_FILE: &str = "cluster.json";
/// File with the secret of the cluster. Only `local up --secure` creates it.
const SECRET_FILE: &str = "cluster.secret";
/// Number of bytes to read from the end of a log.
const LOG_TAIL_BYTES_MAX: u64 = 1024 * 1024;

/// One node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LocalNode {
    pub(super) name: String,
    pub(super) ports: Ports,
    pub(super) redis_ports: RedisPorts,
    /// Arguments of its process.
    pub(super) arguments: Vec<String>,
}

impl LocalNode {
    /// Address for clients.
    pub(super) fn endpoint(&self) -> String {
        format!("localhost:{}", self.ports.grpc)
    }

    /// Connects to the node. `timeout` applies to the connection and to each response.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<Client, ClientError> {
        let options = ClientOptions {
            connect_timeout: timeout,
            timeout,
            ..ClientOptions::default()
        };
        Client::connect(&self.endpoint(), options).await
    }

    /// Queries the node's health over HTTP, which needs no token.
    pub(super) async fn health(&self, timeout: Duration) -> Result<Health, String> {
        Health::of((Ipv4Addr::LOCALHOST, self.ports.http).into(), timeout).await
    }
}

/// Whether the error says that the node requires a token.
pub(super) const fn requires_token(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Rejected {
            code: Code::Unauthenticated,
            ..
        }
    )
}

/// A local cluster and its directory.
#[derive(Debug)]
pub(super) struct LocalCluster {
    directory: PathBuf,
    pub(super) nodes: Vec<LocalNode>,
}

impl LocalCluster {
    /// Saves a new cluster. Fails if the directory already has one.
    pub(super) fn create(directory: &Path, nodes: Vec<LocalNode>) -> Result<Self, Failure> {
        let failed =
            |error| Failure::system(&format!("cannot use {}", directory.display()), &error);
        fs::create_dir_all(directory).map_err(failed)?;
        let text = serde_json::to_string_pretty(&nodes).map_err(|error| failed(error.into()))?;
        // `create_new` ensures that only one of two concurrent commands succeeds.
        let mut file = match File::create_new(directory.join(CLUSTER_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(already_running(directory));
            }
            result => result.map_err(failed)?,
        };
        file.write_all(text.as_bytes()).map_err(failed)?;
        Ok(Self {
            directory: directory.to_owned(),
            nodes,
        })
    }

    /// Loads the cluster of a directory. `None` if there is none.
    pub(super) fn find(directory: &Path) -> Result<Option<Self>, Failure> {
        let file = directory.join(CLUSTER_FILE);
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Failure::system(&file.display().to_string(), &error)),
            Ok(text) => text,
        };
        let nodes = serde_json::from_str(&text).map_err(|error| {
            Failure::failed(format!("{} is damaged: {error}", file.display()))
                .with_hint("end the processes of its nodes, and remove the directory")
        })?;
        Ok(Some(Self {
            directory: directory.to_owned(),
            nodes,
        }))
    }

    /// Loads the cluster of a directory. Fails if there is none.
    pub(super) fn open(directory: &Path) -> Result<Self, Failure> {
        Self::find(directory)?.ok_or_else(|| {
            Failure::failed(format!("no local cluster in {}", directory.display()))
                .with_hint("start one with: shard-cache local up")
        })
    }

    pub(super) fn node(&self, number: usize) -> Result<&LocalNode, Failure> {
        let node = number
            .checked_sub(1)
            .and_then(|index| self.nodes.get(index));
        node.ok_or_else(|| {
            let count = self.nodes.len();
            Failure::new(
                Exit::Usage,
                "USAGE",
                format!("there is no node {number}, only 1 to {count}"),
            )
        })
    }

    /// Starts the process of a node, and saves its id.
    pub(super) fn start(&self, node: &LocalNode) -> Result<ProcessId, Failure> {
        let failed = |error| Failure::system(&format!("cannot start {}", node.name), &error);
        let process = process::spawn(&node.arguments, &self.log_file(node)).map_err(failed)?;
        fs::write(self.process_file(node), format!("{process}\n")).map_err(failed)?;
        Ok(process)
    }

    /// Process of a node. `None` if it has not been started, or its file is unreadable.
    pub(super) fn process(&self, node: &LocalNode) -> Option<ProcessId> {
        fs::read_to_string(self.process_file(node))
            .ok()?
            .parse()
            .ok()
    }

    /// State of a node's process.
    pub(super) fn state(&self, node: &LocalNode) -> ProcessState {
        self.process(node)
            .map_or(ProcessState::Gone, ProcessId::state)
    }

    /// Whether the process of any node exists.
    pub(super) fn is_running(&self) -> bool {
        self.nodes
            .iter()
            .any(|node| self.state(node) != ProcessState::Gone)
    }

    /// Last lines of a node's log. Empty if there is no log.
    pub(super) fn log_tail(&self, node: &LocalNode, lines: usize) -> String {
        let text = log_end(&self.log_file(node), LOG_TAIL_BYTES_MAX);
        let all: Vec<_> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Removes the files of the cluster, and the directory if it is then empty.
    pub(super) fn remove(&self) -> Result<(), Failure> {
        let mut files: Vec<_> = self
            .nodes
            .iter()
            .flat_map(|node| [self.process_file(node), self.log_file(node)])
            .collect();
        files.extend([SECRET_FILE, CLUSTER_FILE].map(|name| self.directory.join(name)));
        for file in files {
            match fs::remove_file(&file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Failure::system(&file.display().to_string(), &error));
                }
                Ok(()) | Err(_) => {}
            }
        }
        match fs::remove_dir(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => Err(Failure::system(
                &self.directory.display().to_string(),
                &error,
            )),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Absolute path of the secret of a cluster in this directory.
    pub(super) fn secret_file(directory: &Path) -> Result<PathBuf, Failure> {
        std::path::absolute(directory.join(SECRET_FILE))
            .map_err(|error| Failure::system(&directory.display().to_string(), &error))
    }

    fn process_file(&self, node: &LocalNode) -> PathBuf {
        self.directory.join(format!("{}.pid", node.name))
    }

    fn log_file(&self, node: &LocalNode) -> PathBuf {
        self.directory.join(format!("{}.log", node.name))
    }
}

/// Error of `local up` if there already is a cluster.
pub(super) fn already_running(directory: &Path) -> Failure {
    Failure::failed(format!(
        "a local cluster is running already (in {})",
        directory.display()
    ))
    .with_hint("use `shard-cache local status` to see it, or `shard-cache local down` to end it")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<LocalNode> {
        let ports = Ports {
            grpc: 1,
            http: 2,
            gossip: 3,
        };
        vec![LocalNode {
            name: "node1".to_owned(),
            ports,
            redis_ports: RedisPorts::default(),
            arguments: Vec::new(),
        }]
    }

    /// Runs a test with a new directory, which the test must remove.
    fn with_directory(name: &str, test: impl FnOnce(&Path)) {
        let process = std::process::id();
        let directory = std::env::temp_dir().join(format!("shard-cache-{name}-{process}"));
        test(&directory);
        assert!(!directory.exists(), "the directory was not removed");
    }

    #[test]
    fn a_saved_cluster_can_be_loaded_and_removed_but_not_replaced() {
        with_directory("found", |directory| {
            assert!(LocalCluster::find(directory).unwrap().is_none());
            let created = LocalCluster::create(directory, nodes()).unwrap();
            assert!(LocalCluster::create(directory, nodes()).is_err());
            assert_eq!(LocalCluster::open(directory).unwrap().nodes, created.nodes);
            assert!(created.node(1).is_ok());
            assert!(created.node(0).is_err() && created.node(2).is_err());
            created.remove().unwrap();
        });
    }

    #[test]
    fn a_stale_process_file_does_not_count_as_a_running_node() {
        with_directory("stale", |directory| {
            let cluster = LocalCluster::create(directory, nodes()).unwrap();
            assert!(!cluster.is_running());
            let file = directory.join("node1.pid");
            // In the second case, a process with this id exists, but its start time differs from the one in the file.
            for stale in ["nonsense".to_owned(), format!("{} 1", std::process::id())] {
                fs::write(&file, stale).unwrap();
                assert!(!cluster.is_running());
            }
            cluster.remove().unwrap();
        });
    }

    #[test]
    fn the_end_of_a_log_is_shown() {
        with_directory("log", |directory| {
            let cluster = LocalCluster::create(directory, nodes()).unwrap();
            assert_eq!(cluster.log_tail(&cluster.nodes[0], 2), "");
            fs::write(directory.join("node1.log"), "a\nb\nc\n").unwrap();
            assert_eq!(cluster.log_tail(&cluster.nodes[0], 2), "b\nc");
            assert_eq!(cluster.log_tail(&cluster.nodes[0], 9), "a\nb\nc");
            cluster.remove().unwrap();
        });
    }

    #[test]
    fn other_files_are_not_removed() {
        with_directory("others", |directory| {
            let cluster = LocalCluster::create(directory, nodes()).unwrap();
            let other = directory.join("notes.txt");
            fs::write(&other, "mine").unwrap();
            cluster.remove().unwrap();
            assert_eq!(fs::read_to_string(&other).unwrap(), "mine");
            fs::remove_dir_all(directory).unwrap();
        });
    }
}
