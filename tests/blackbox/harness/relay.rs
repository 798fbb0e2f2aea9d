//! A UDP and TCP proxy in front of a node, which can simulate a network partition. During the partition, the proxy
//! forwards nothing and closes no connection. Bytes in flight on a connection arrive when the partition ends, as after
//! a retransmission.

use std::{
    collections::VecDeque,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket},
    sync::watch,
    task::JoinSet,
};

use super::{Cluster, LaunchOptions};

/// Number of datagrams that a relay records.
const PASSED_MAX: usize = 64;

/// Maximum number of bytes that a relay records, for TCP and UDP together.
const SEEN_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The last datagrams that were forwarded.
type ForwardedDatagrams = Arc<Mutex<VecDeque<Vec<u8>>>>;

/// Recorded traffic in both directions.
#[derive(Clone, Default)]
struct RecordedTraffic(Arc<Mutex<Vec<u8>>>);

impl RecordedTraffic {
    fn add(&self, bytes: &[u8]) {
        let mut seen = self.0.lock().expect("no holder panics");
        if seen.len() < SEEN_BYTES_MAX {
            seen.extend_from_slice(bytes);
        }
    }
}

/// Size of the listen queue.
const BACKLOG: u32 = 1024;
/// Maximum number of attempts to find a port that is free for both UDP and TCP.
const PORT_ATTEMPTS_MAX: u32 = 32;

/// A simulated network link. Cutting it partitions all relays that use it.
pub(crate) struct SharedLink {
    is_cut: watch::Sender<bool>,
    refuses: watch::Sender<bool>,
}

impl SharedLink {
    pub(crate) fn new() -> Self {
        Self {
            is_cut: watch::Sender::new(false),
            refuses: watch::Sender::new(false),
        }
    }

    pub(crate) fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    pub(crate) fn heal(&self) {
        self.is_cut.send_replace(false);
    }

    /// Cuts the link permanently and refuses connections, like a firewall that rejects packets.
    pub(crate) fn refuse(&self) {
        self.cut();
        self.refuses.send_replace(true);
    }
}

/// A proxy whose address other nodes or clients use instead of a node's address.
pub(crate) struct Relay {
    address: SocketAddr,
    target: watch::Sender<Option<SocketAddr>>,
    passed: ForwardedDatagrams,
    seen: RecordedTraffic,
    // Dropping this stops forwarding.
    _tasks: JoinSet<()>,
    // Keeps the port reserved while the relay refuses connections.
    _port: TcpSocket,
}

impl Relay {
    /// Binds a free port. Forwards nothing until [`Self::forward_to`].
    pub(crate) async fn start(cable: &SharedLink) -> Self {
        let (udp, tcp, port) = bind().await;
        let address = udp.local_addr().expect("a bound socket has an address");
        let target = watch::Sender::new(None);
        let mut tasks = JoinSet::new();
        let (is_cut, known) = (cable.is_cut.subscribe(), target.subscribe());
        let passed = ForwardedDatagrams::default();
        let seen = RecordedTraffic::default();
        tasks.spawn(forward_datagrams(
            udp,
            known.clone(),
            is_cut.clone(),
            Arc::clone(&passed),
            seen.clone(),
        ));
        let mut refuses = cable.refuses.subscribe();
        let forwarding = forward_connections(tcp, known, is_cut, seen.clone());
        tasks.spawn(async move {
            // Dropping `forwarding` closes its listener and its connections.
            tokio::select! {
                Ok(_) = refuses.wait_for(|refuses| *refuses) => {}
                () = forwarding => {}
            }
        });
        Self {
            address,
            target,
            passed,
            seen,
            _tasks: tasks,
            _port: port,
        }
    }

    /// The proxy's address.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The last datagrams that were forwarded to the node.
    pub(crate) fn passed(&self) -> Vec<Vec<u8>> {
        let passed = self.passed.lock().expect("no holder panics");
        passed.iter().cloned().collect()
    }

    /// All recorded traffic in both directions.
    pub(crate) fn seen(&self) -> Vec<u8> {
        self.seen.0.lock().expect("no holder panics").clone()
    }

    /// Sets the address of the node.
    pub(crate) fn forward_to(&self, node: SocketAddr) {
        self.target.send_replace(Some(node));
    }
}

/// Starts the nodes `n1` and `n2`, which reach each other only through their relays, and waits until they agree on the
/// ring.
pub(crate) async fn relayed_pair(
    cable: &SharedLink,
    settings: &[(&str, &str)],
) -> (Cluster, [Relay; 2]) {
    let relays = [Relay::start(cable).await, Relay::start(cable).await];
    let mut nodes = Vec::with_capacity(relays.len());
    for (relay, name) in relays.iter().zip(["n1", "n2"]) {
        let mut launch = LaunchOptions::new(name, 2)
            .argument(format!("--advertise={}", relay.address()))
            .seed(relays[0].address());
        for (path, value) in settings {
            launch = launch.setting(path, value);
        }
        let node = launch.start().await;
        relay.forward_to(node.addresses().peer);
        nodes.push(node);
    }
    let cluster = Cluster::of(nodes);
    cluster.wait_until_ready().await;
    (cluster, relays)
}

/// Binds a port that is free for UDP and TCP. The second TCP socket reserves the port without listening.
async fn bind() -> (UdpSocket, TcpListener, TcpSocket) {
    for _ in 0..PORT_ATTEMPTS_MAX {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("a UDP port is free");
        let address = udp.local_addr().expect("a bound socket has an address");
        if let (Ok(listening), Ok(port)) = (shared(address), shared(address)) {
            let tcp = listening.listen(BACKLOG).expect("a bound socket listens");
            return (udp, tcp, port);
        }
    }
    panic!("no port is free for both UDP and TCP");
}

/// Binds a TCP socket with `SO_REUSEPORT`, so that several sockets can use the same port.
fn shared(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    Ok(socket)
}

async fn forward_datagrams(
    socket: UdpSocket,
    target: watch::Receiver<Option<SocketAddr>>,
    is_cut: watch::Receiver<bool>,
    passed: ForwardedDatagrams,
    seen: RecordedTraffic,
) {
    let mut datagram = vec![0; 65_536];
    loop {
        // A receive error only reports that an earlier datagram was sent to a closed port. Ignore it.
        let Ok((length, _)) = socket.recv_from(&mut datagram).await else {
            continue;
        };
        let target = *target.borrow();
        let passes = !*is_cut.borrow();
        if let (Some(target), true) = (target, passes) {
            remember(&passed, &datagram[..length]);
            seen.add(&datagram[..length]);
            // Datagrams can be lost, so ignore errors.
            drop(socket.send_to(&datagram[..length], target).await);
        }
    }
}

fn remember(passed: &ForwardedDatagrams, datagram: &[u8]) {
    let mut passed = passed.lock().expect("no holder panics");
    if passed.len() == PASSED_MAX {
        passed.pop_front();
    }
    passed.push_back(datagram.to_vec());
}

async fn forward_connections(
    listener: TcpListener,
    target: watch::Receiver<Option<SocketAddr>>,
    is_cut: watch::Receiver<bool>,
    seen: RecordedTraffic,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            accepted = listener.accept() => {
                if let Ok((near, _)) = accepted {
                    let (target, is_cut) = (target.clone(), is_cut.clone());
                    connections.spawn(forward_connection(near, target, is_cut, seen.clone()));
                }
            }
            // Discard finished tasks. If a connection broke, both of its ends notice that without the relay.
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn forward_connection(
    near: TcpStream,
    mut target: watch::Receiver<Option<SocketAddr>>,
    mut is_cut: watch::Receiver<bool>,
    seen: RecordedTraffic,
) {
    if is_cut.wait_for(|is_cut| !is_cut).await.is_err() {
        return;
    }
    let Ok(Some(target)) = target.wait_for(Option::is_some).await.map(|target| *target) else {
        return;
    };
    let Ok(far) = TcpStream::connect(target).await else {
        return;
    };
    drop((near.set_nodelay(true), far.set_nodelay(true)));
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    let there = pump(near_read, far_write, is_cut.clone(), &seen);
    let back = pump(far_read, near_write, is_cut, &seen);
    // The two directions close independently.
    drop(tokio::join!(there, back));
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut is_cut: watch::Receiver<bool>,
    seen: &RecordedTraffic,
) -> io::Result<()> {
    let mut bytes = vec![0; 16 * 1024];
    loop {
        let read = from.read(&mut bytes).await;
        if is_cut.wait_for(|is_cut| !is_cut).await.is_err() {
            return Ok(());
        }
        match read {
            Ok(length) if length > 0 => {
                seen.add(&bytes[..length]);
                to.write_all(&bytes[..length]).await?;
            }
            // Passes on the end of the stream. A connection error counts as the end.
            Ok(_) | Err(_) => return to.shutdown().await,
        }
    }
}
