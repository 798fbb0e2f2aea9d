//! CPU time of this process and of servers on this machine.
//!
//! Servers are the processes given by `--pid`. Without `--pid`, they are the processes that listen on the port of a
//! local endpoint. Their CPU time is `utime + stime` of `/proc/<pid>/stat`: user and system time of all threads, in
//! ticks of 10 ms. No servers are found without `/proc`, or if the current user may not inspect their processes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirEntry},
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};

use crate::report::{Cpu, ServerCpu};

/// State of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";
/// Index of `utime` among the fields of `/proc/<pid>/stat` that follow the process name. `stime` is the next one.
const UTIME: usize = 11;

/// A process whose CPU time is measured.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Server {
    pid: u32,
    name: String,
}

/// CPU time used so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    client: Duration,
    servers: BTreeMap<u32, Duration>,
}

/// The processes with these pids, or those that listen at the addresses if `pids` is empty.
pub(crate) fn servers(pids: &[u32], addresses: &[SocketAddr]) -> Vec<Server> {
    let pids: BTreeSet<u32> = if pids.is_empty() {
        listeners(addresses)
    } else {
        pids.iter().copied().collect()
    };
    pids.into_iter()
        .filter_map(|pid| {
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
            Some(Server {
                pid,
                name: name.trim().to_owned(),
            })
        })
        .collect()
}

pub(crate) fn snapshot(servers: &[Server]) -> Snapshot {
    Snapshot {
        client: own_time(),
        servers: servers
            .iter()
            .filter_map(|server| Some((server.pid, cpu_time_of(server.pid)?)))
            .collect(),
    }
}

/// CPU time used between two snapshots, divided by the number of answered requests. Omits servers that have exited.
pub(crate) fn used(servers: &[Server], from: &Snapshot, to: &Snapshot, answered: u64) -> Cpu {
    let per_op = |seconds: f64| seconds * 1e6 / answered.max(1) as f64;
    let client_seconds = to.client.saturating_sub(from.client).as_secs_f64();
    let servers: Vec<ServerCpu> = servers
        .iter()
        .filter_map(|Server { pid, name }| {
            let used = to.servers.get(pid)?.saturating_sub(*from.servers.get(pid)?);
            let seconds = used.as_secs_f64();
            Some(ServerCpu {
                pid: *pid,
                name: name.clone(),
                seconds,
                us_per_op: per_op(seconds),
            })
        })
        .collect();
    let sum = servers.iter().map(|server| server.us_per_op).sum();
    Cpu {
        client_seconds,
        client_us_per_op: per_op(client_seconds),
        server_us_per_op: (!servers.is_empty()).then_some(sum),
        servers,
    }
}

fn own_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// The CPU time that a process has used so far.
fn cpu_time_of(pid: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let ticks = ticks(&stat)?;
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    Some(Duration::from_nanos(ticks * 1_000_000_000 / per_second))
}

/// `utime + stime` of a `/proc/<pid>/stat`. Parses after the last `)`, because the process name may contain any
/// character.
fn ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(UTIME);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// The processes that listen on the ports of these addresses. Ignores addresses of other machines.
fn listeners(addresses: &[SocketAddr]) -> BTreeSet<u32> {
    let ports: BTreeSet<u16> = addresses
        .iter()
        .filter(|address| is_local(address))
        .map(SocketAddr::port)
        .collect();
    let mut sockets = BTreeSet::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        let table = fs::read_to_string(table).unwrap_or_default();
        sockets.extend(listening(&table, &ports));
    }
    let has_one = |process: &DirEntry| {
        // The directory cannot be read if the process has exited or belongs to another user.
        let files = fs::read_dir(process.path().join("fd")).into_iter();
        let mut files = files.flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| sockets.contains(&target)))
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes
        .filter(|process| !sockets.is_empty() && has_one(process))
        .filter_map(|process| process.file_name().to_str()?.parse().ok())
        .collect()
}

/// Whether the address belongs to this machine: a socket can be bound to it.
fn is_local(address: &SocketAddr) -> bool {
    address.ip().is_loopback() || TcpListener::bind((address.ip(), 0)).is_ok()
}

/// The sockets in a `/proc/net/tcp` table that listen on one of the ports. Each has the form `socket:[inode]`, like the
/// links in `/proc/<pid>/fd`.
fn listening(table: &str, ports: &BTreeSet<u16>) -> Vec<PathBuf> {
    let socket = |line: &str| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let (_, port) = fields.get(1)?.rsplit_once(':')?;
        let port = u16::from_str_radix(port, 16).ok()?;
        let inode = fields.get(9)?;
        let listens = fields.get(3) == Some(&LISTEN) && ports.contains(&port);
        listens.then(|| PathBuf::from(format!("socket:[{inode}]")))
    };
    table.lines().skip(1).filter_map(socket).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_parsed_after_any_process_name() {
        let stat = "42 (a) b (c)) S 1 1 1 0 -1 4194560 100 0 0 0 7 5 0 0 20 0 1 0 100 0 0";
        assert_eq!(ticks(stat), Some(12));
        assert_eq!(ticks("42 (a"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_process_that_listens_is_found_by_its_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let found = servers(&[], &[listener.local_addr().unwrap()]);
        let pids: Vec<u32> = found.iter().map(|server| server.pid).collect();
        assert_eq!(pids, [std::process::id()]);
        let at = snapshot(&found);
        assert!(at.client > Duration::ZERO && at.servers.len() == 1);
    }
}
