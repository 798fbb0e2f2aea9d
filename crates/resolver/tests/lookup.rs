//! Tests lookups with name servers on loopback addresses, which all use the same port.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]
#![allow(
    clippy::disallowed_methods,
    reason = "name servers run on their own threads, in real time"
)]

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use shard_cache_resolver::{HostResolver, LookupError};
use tempfile::TempDir;
use tokio::time::timeout;

const A: u8 = 1;
const CNAME: u8 = 5;
/// Largest response over UDP without extensions, in bytes.
const DATAGRAM_BYTES_MAX: usize = 512;

/// The records of a name server: each name in lower case, with either its addresses or the name that it is an alias of.
type Zone = &'static [(&'static str, &'static [&'static str])];

/// A name server at 127.0.0.`host`.
struct NameServer {
    port: u16,
    /// All names that it was asked for.
    asked: Arc<Mutex<BTreeSet<String>>>,
}

impl NameServer {
    /// Starts a server that answers after `delay`. Port 0 selects a free port.
    fn start(host: u8, port: u16, zone: Zone, delay: Duration) -> Self {
        let (udp, tcp) = bind(host, port);
        let port = udp.local_addr().unwrap().port();
        let asked = Arc::default();
        let log: Arc<Mutex<BTreeSet<String>>> = Arc::clone(&asked);
        thread::spawn(move || {
            let mut buffer = [0; 1024];
            while let Ok((length, from)) = udp.recv_from(&mut buffer) {
                let (question, udp) = (buffer[..length].to_vec(), udp.try_clone().unwrap());
                log.lock().unwrap().insert(name_in(&question));
                thread::spawn(move || {
                    thread::sleep(delay);
                    let mut reply = response(&question, zone);
                    if reply.len() > DATAGRAM_BYTES_MAX {
                        reply = response(&question, &[]);
                        // The flags of a truncated answer without an error.
                        (reply[2], reply[3]) = (0x83, 0x80);
                    }
                    let _closed = udp.send_to(&reply, from);
                });
            }
        });
        thread::spawn(move || {
            for connection in tcp.incoming() {
                let (mut connection, mut length) = (connection.unwrap(), [0; 2]);
                while connection.read_exact(&mut length).is_ok() {
                    let mut question = vec![0; u16::from_be_bytes(length).into()];
                    connection.read_exact(&mut question).unwrap();
                    let reply = response(&question, zone);
                    let length = u16::try_from(reply.len()).unwrap().to_be_bytes();
                    let _closed = connection.write_all(&[&length[..], &reply].concat());
                }
            }
        });
        Self { port, asked }
    }
}

/// Binds the same port for UDP and TCP.
fn bind(host: u8, port: u16) -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, host), port)).unwrap();
        match TcpListener::bind(udp.local_addr().unwrap()) {
            Ok(tcp) => return (udp, tcp),
            Err(error) => assert_eq!(port, 0, "{error}"),
        }
    }
}

/// Returns the position after the name of a question, and its labels.
fn labels(question: &[u8]) -> (usize, Vec<String>) {
    let (mut at, mut labels) = (12, Vec::new());
    while question[at] > 0 {
        let end = at + 1 + usize::from(question[at]);
        labels.push(String::from_utf8_lossy(&question[at + 1..end]).to_lowercase());
        at = end;
    }
    (at, labels)
}

fn name_in(question: &[u8]) -> String {
    labels(question).1.join(".")
}

fn response(question: &[u8], zone: Zone) -> Vec<u8> {
    let (end, labels) = labels(question);
    let find = |name: &str| zone.iter().find(|(known, _)| *known == name);
    let found = find(&labels.join("."));
    let mut records: Vec<Vec<u8>> = Vec::new();
    let mut add = |owner: &[u8], kind, data: &[u8]| {
        let head = [
            0,
            kind,
            0,
            1,
            0,
            0,
            0,
            5,
            0,
            u8::try_from(data.len()).unwrap(),
        ];
        records.push([owner, &head, data].concat());
    };
    // A pointer to the name in the question.
    let mut owner = vec![0xc0, 12];
    let mut texts = found.map_or(&[][..], |(_, texts)| *texts);
    if let [alias] = texts
        && let Some((_, others)) = find(alias)
    {
        let label =
            |label: &str| [&[u8::try_from(label.len()).unwrap()][..], label.as_bytes()].concat();
        let target: Vec<u8> = alias.split('.').flat_map(label).chain([0]).collect();
        add(&owner, CNAME, &target);
        (owner, texts) = (target, *others);
    }
    for ip in texts
        .iter()
        .filter_map(|text| text.parse::<Ipv4Addr>().ok())
    {
        if question[end + 2] == A {
            add(&owner, A, &ip.octets());
        }
    }
    let code = if found.is_some() { 0x80 } else { 0x83 };
    let count = u16::try_from(records.len()).unwrap().to_be_bytes();
    let head = [
        question[0],
        question[1],
        0x81,
        code,
        0,
        1,
        count[0],
        count[1],
        0,
        0,
        0,
        0,
    ];
    [&head[..], &question[12..end + 5], &records.concat()].concat()
}

/// The configuration files of a machine.
struct Machine {
    folder: TempDir,
    port: u16,
}

impl Machine {
    fn new(port: u16, hosts: &str, resolv_conf: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let machine = Self { folder, port };
        machine.write("hosts", hosts);
        machine.write("resolv.conf", resolv_conf);
        machine
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.folder.path().join(file), text).unwrap();
    }

    async fn lookup(&self, host: &str) -> Result<Vec<String>, LookupError> {
        let file = |name| self.folder.path().join(name);
        let resolver = HostResolver::with_files(file("hosts"), file("resolv.conf"), self.port);
        let found = resolver.lookup(host, 7946).await?;
        assert!(found.iter().all(|address| address.port() == 7946));
        Ok(found
            .iter()
            .map(|address| address.ip().to_string())
            .collect())
    }
}

const NOW: Duration = Duration::ZERO;

fn known(ips: &[&str]) -> Result<Vec<String>, LookupError> {
    Ok(ips.iter().map(|ip| (*ip).to_owned()).collect())
}

fn unknown(host: &str) -> Result<Vec<String>, LookupError> {
    let host = host.to_owned();
    Err(LookupError::Unknown { host })
}

#[tokio::test]
async fn changes_to_both_files_apply_at_once() {
    let zone: Zone = &[("node1", &["10.0.0.1"])];
    let server = NameServer::start(2, 0, zone, NOW);
    let machine = Machine::new(server.port, "", "nameserver 127.0.0.2\r\n");
    assert_eq!(machine.lookup("node1").await, known(&["10.0.0.1"]));
    assert_eq!(machine.lookup("node2").await, unknown("node2"));
    machine.write("hosts", "10.0.0.9 NODE1\nfd00::9 node1\n10.0.0.2 node2\n");
    assert_eq!(
        machine.lookup("node1.").await,
        known(&["10.0.0.9", "fd00::9"])
    );
    assert_eq!(machine.lookup("node2").await, known(&["10.0.0.2"]));
    machine.write("hosts", "");
    // No server listens at this address. The lookup must fail at once, instead of waiting minutes for these timeouts.
    let options = "options timeout:30 attempts:5\nnameserver 127.0.0.3\n";
    machine.write("resolv.conf", options);
    let error = timeout(Duration::from_secs(60), machine.lookup("node1"));
    let error = error.await.unwrap().unwrap_err();
    assert!(matches!(error, LookupError::NoAnswer { .. }), "{error}");
    assert!(error.to_string().contains("127.0.0.3"), "{error}");
}

#[tokio::test]
async fn names_are_completed_by_the_search_list() {
    let zone: Zone = &[
        ("cache.prod.example", &["10.0.0.1", "10.0.0.2"]),
        ("a.b", &["10.0.0.3"]),
        ("a.b.example", &["10.0.0.4"]),
        ("alias.example", &["cache.prod.example"]),
        ("my_node", &["10.0.0.5"]),
    ];
    let server = NameServer::start(2, 0, zone, NOW);
    let rules = "search example prod.example\noptions ndots:1\nnameserver\t127.0.0.2 ; the first\n";
    let machine = Machine::new(server.port, "", rules);
    let both = known(&["10.0.0.1", "10.0.0.2"]);
    assert_eq!(machine.lookup("Cache").await, both);
    assert_eq!(machine.lookup("cache.prod.example.").await, both);
    assert_eq!(machine.lookup("alias").await, both);
    assert_eq!(machine.lookup("my_node").await, known(&["10.0.0.5"]));
    assert_eq!(machine.lookup("a.b").await, known(&["10.0.0.3"]));
    assert_eq!(machine.lookup("cache.").await, unknown("cache."));
    machine.write("resolv.conf", &rules.replace("ndots:1", "ndots:2"));
    assert_eq!(machine.lookup("a.b").await, known(&["10.0.0.4"]));
    assert!(server.asked.lock().unwrap().contains("cache.example"));
}

#[tokio::test]
async fn every_domain_of_a_long_search_list_is_tried() {
    let zone: Zone = &[
        ("a.zone7.example", &["10.0.0.7"]),
        ("b.zone32.example", &["10.0.0.32"]),
    ];
    let server = NameServer::start(2, 0, zone, NOW);
    let domains = Vec::from_iter((1..=32).map(|number| format!("zone{number}.example")));
    let rules = format!("nameserver 127.0.0.2\nsearch {}\n", domains.join(" "));
    let machine = Machine::new(server.port, "", &rules);
    assert_eq!(machine.lookup("a").await, known(&["10.0.0.7"]));
    assert_eq!(machine.lookup("b").await, known(&["10.0.0.32"]));
}

#[tokio::test]
async fn long_answers_are_fetched_over_tcp() {
    const MANY: [&str; 40] = ["10.0.0.1"; 40];
    let server = NameServer::start(2, 0, &[("cache", &MANY)], NOW);
    let machine = Machine::new(server.port, "", "nameserver 127.0.0.2\n");
    assert_eq!(machine.lookup("cache").await, known(&MANY));
}

#[tokio::test]
async fn lookups_succeed_despite_slow_and_unresponsive_servers() {
    let zone: Zone = &[("node1", &["10.0.0.1"])];
    let silent = NameServer::start(2, 0, zone, Duration::from_hours(1));
    let port = silent.port;
    let _up = NameServer::start(3, port, zone, NOW);
    let _slow = NameServer::start(4, port, zone, Duration::from_secs(4));
    let second = Machine::new(port, "", "nameserver 127.0.0.2\nnameserver 127.0.0.3\n");
    let slow = Machine::new(port, "", "nameserver 127.0.0.4\n");
    let short_timeout = "options timeout:1 attempts:2\nnameserver 127.0.0.4\n";
    let short_timeout = Machine::new(port, "", short_timeout);
    let absent = Machine::new(port, "", "nameserver 127.0.0.5\nnameserver 127.0.0.3\n");
    let found = tokio::join!(
        second.lookup("node1"),
        slow.lookup("node1"),
        short_timeout.lookup("node1"),
        absent.lookup("node1")
    );
    let node = || known(&["10.0.0.1"]);
    assert_eq!(found, (node(), node(), node(), node()));
    assert!(silent.asked.lock().unwrap().contains("node1"));
}

#[tokio::test]
async fn names_of_this_machine_need_neither_files_nor_servers() {
    let resolver = HostResolver::with_files("/nonexistent/hosts", "/nonexistent/resolv.conf", 1);
    let localhost: [SocketAddr; 2] = ["127.0.0.1:80", "[::1]:80"].map(|text| text.parse().unwrap());
    for name in ["localhost", "LOCALHOST.", "node.localhost"] {
        assert_eq!(resolver.lookup(name, 80).await.unwrap(), localhost);
    }
    let own = rustix::system::uname();
    let own = own.nodename().to_str().unwrap().to_uppercase();
    assert!(!resolver.lookup(&own, 80).await.unwrap().is_empty());
    for endpoint in ["[::1]:80", "127.0.0.1:80"] {
        let found = resolver.lookup_endpoint(endpoint).await.unwrap();
        assert_eq!(found, [endpoint.parse().unwrap()]);
    }
    for text in ["node1", "node1:x", "::1:80", ":80", "a b:80"] {
        let error = resolver.lookup_endpoint(text).await.unwrap_err();
        assert!(
            matches!(error, LookupError::Invalid { .. }),
            "{text}: {error}"
        );
    }
}
