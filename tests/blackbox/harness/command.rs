//! Runs `shard-cache` commands as child processes.

use std::{net::SocketAddr, process::Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::{
    net::TcpSocket,
    process::{Child, Command},
};

use super::{Cluster, NodeProcess, PATIENCE, RESPONSE_TIMEOUT, node::binary};

/// Exit code and output of a command.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    /// # Panics
    /// If the exit code is not `code`.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{self:?}");
        self
    }

    /// # Panics
    /// If the exit code is not `code`, or the output is not `stdout`.
    #[track_caller]
    pub(crate) fn prints(self, code: i32, stdout: &str) -> Self {
        assert_eq!((self.code, &*self.stdout), (code, stdout), "{self:?}");
        self
    }

    /// # Panics
    /// If stderr lacks one of these texts.
    #[track_caller]
    pub(crate) fn complains(self, words: &[&str]) -> Self {
        for word in words {
            assert!(self.stderr.contains(word), "no {word}: {self:?}");
        }
        self
    }

    /// # Panics
    /// If the output lacks one of these texts.
    #[track_caller]
    pub(crate) fn says(self, words: &[&str]) -> Self {
        for word in words {
            assert!(self.stdout.contains(word), "no {word}: {self:?}");
        }
        self
    }

    pub(crate) fn json(&self) -> Value {
        assert!(!self.stdout.is_empty(), "{self:?}");
        parse(&self.stdout)
    }
}

pub(crate) fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("no JSON: {error}: {text}"))
}

/// A running command. Dropping it kills the process.
pub(crate) struct Running {
    command_line: String,
    child: Child,
}

impl Running {
    /// Starts the binary. Its request timeout is the longest that nodes allow, unless `arguments` set a timeout.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        let timeout = format!("{}s", RESPONSE_TIMEOUT.as_secs());
        let child = Command::from(binary())
            .args(arguments)
            .env("SHARD_CACHE_TIMEOUT", timeout)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("the binary can be started");
        Self {
            command_line: format!("{arguments:?}"),
            child,
        }
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub(crate) fn interrupt(&self) {
        let pid = self.child.id().map(u32::cast_signed);
        let pid = pid.and_then(Pid::from_raw).expect("it runs");
        kill_process(pid, Signal::INT).expect("a child can be signalled");
    }

    pub(crate) async fn finish(self) -> Ended {
        let Self {
            command_line,
            child,
        } = self;
        let output = tokio::time::timeout(PATIENCE, child.wait_with_output()).await;
        let output = output.unwrap_or_else(|_| panic!("{command_line} did not end"));
        let output = output.expect("it can be waited for");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        let status = output.status;
        Ended {
            code: status
                .code()
                .unwrap_or_else(|| panic!("{command_line} was killed: {status}")),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }
}

/// Runs the binary, and waits until it exits.
pub(crate) async fn run(arguments: &[&str]) -> Ended {
    Running::start(arguments).finish().await
}

impl NodeProcess {
    /// Runs a command against this node. `line` contains its arguments, separated by spaces.
    pub(crate) async fn run(&self, line: &str) -> Ended {
        let endpoint = self.addresses().grpc.to_string();
        let words = line.split(' ').chain(["--endpoint", &endpoint]);
        run(&words.collect::<Vec<_>>()).await
    }
}

/// An address that refuses connections. It stays reserved until this is dropped.
pub(crate) struct ClosedPort {
    pub(crate) address: SocketAddr,
    _socket: TcpSocket,
}

pub(crate) fn closed_port() -> ClosedPort {
    let socket = TcpSocket::new_v4().expect("a socket");
    let any = "127.0.0.1:0".parse().expect("an address");
    socket.bind(any).expect("a TCP port is free");
    ClosedPort {
        address: socket.local_addr().expect("an address"),
        _socket: socket,
    }
}

/// The client endpoints of the nodes, in order.
pub(crate) fn endpoints(cluster: &Cluster) -> Vec<String> {
    cluster
        .nodes()
        .iter()
        .map(|node| node.addresses().grpc.to_string())
        .collect()
}
