//! Sentinel and cluster clients find the nodes that can serve them.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use serde_json::{Value, json};
use shard_cache_launcher::free_port;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

use crate::harness::{Cluster, LaunchOptions, PATIENCE, met, until};

const MASTER: &str = "SENTINEL get-master-addr-by-name mymaster";

/// A RESP2 client. It returns replies as JSON, and errors as strings that begin with `-`.
pub(super) struct Client(BufReader<TcpStream>);

impl Client {
    async fn at(address: impl Into<SocketAddr>) -> Self {
        let stream = TcpStream::connect(address.into()).await;
        Self(BufReader::new(stream.expect("the port is open")))
    }

    pub(super) async fn to(port: u16) -> Self {
        Self::at((Ipv4Addr::LOCALHOST, port)).await
    }

    pub(super) async fn ask(&mut self, command: &str) -> Value {
        let line = format!("{command}\r\n");
        self.0.write_all(line.as_bytes()).await.expect("it is sent");
        self.next().await
    }

    pub(super) async fn text(&mut self, command: &str) -> String {
        let reply = self.ask(command).await;
        reply.as_str().expect("a string").to_owned()
    }

    pub(super) async fn next(&mut self) -> Value {
        let reply = tokio::time::timeout(PATIENCE, self.read()).await;
        reply.expect("a reply arrives")
    }

    async fn read(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).await.expect("a line");
        let (kind, rest) = line.trim_end().split_at_checked(1).expect("a reply");
        match (kind, rest.parse::<usize>()) {
            ("*", Ok(count)) => {
                let mut items = Vec::new();
                for _ in 0..count {
                    items.push(Box::pin(self.read()).await);
                }
                Value::Array(items)
            }
            ("$", Ok(size)) => {
                let mut text = vec![0; size + 2];
                self.0.read_exact(&mut text).await.expect("a string");
                json!(String::from_utf8_lossy(&text[..size]))
            }
            ("*" | "$", Err(_)) => Value::Null,
            (":", Ok(number)) => json!(number),
            _ => json!(line.trim_end()),
        }
    }

    /// The ports that CLUSTER SLOTS names, the primary's first.
    async fn slots(&mut self) -> Vec<u16> {
        let reply = self.ask("CLUSTER SLOTS").await;
        let nodes = reply[0].as_array().into_iter().flatten().skip(2);
        let port = |node: &Value| u16::try_from(node[1].as_u64()?).ok();
        nodes.map(|node| port(node).expect("a port")).collect()
    }
}

/// The ports of a node.
#[derive(Clone, Copy)]
struct Ports {
    client: u16,
    sentinel: u16,
    cluster: u16,
}

impl Ports {
    /// The reply to [`MASTER`] that names this node.
    fn as_master(self) -> Value {
        json!(["127.0.0.1", self.client.to_string()])
    }
}

/// Starts three nodes, and waits until each lists all of them. Gossip is slow to declare a node down.
async fn three_nodes() -> (Cluster, Vec<Ports>) {
    let free = [(); 3].map(|()| [(); 2].map(|()| free_port().expect("a free port")));
    let launches = free.iter().enumerate().map(|(index, [sentinel, cluster])| {
        LaunchOptions::new(&format!("n{index}"), 2)
            .setting("server.resp.sentinel_port", sentinel)
            .setting("server.resp.cluster_port", cluster)
            .setting("server.gossip.profile", "wan")
            // On a busy machine, a node is otherwise left out now and then.
            .setting("server.peer.stall_timeout", "30s")
            .setting("node.drain_timeout", "10m")
            .setting("node.drain_notice", "5m")
    });
    let cluster = Cluster::launch(launches).await;
    let ports = cluster.nodes().iter().zip(free);
    let ports = ports.map(|(node, [sentinel, cluster])| Ports {
        client: node.addresses().grpc.port(),
        sentinel,
        cluster,
    });
    let ports: Vec<_> = ports.collect();
    for node in &ports {
        wait_until_listed(node.client, &ports).await;
    }
    (cluster, ports)
}

/// Waits until CLUSTER SLOTS at `port` names exactly these nodes.
async fn wait_until_listed(port: u16, nodes: &[Ports]) {
    let expected: BTreeSet<_> = nodes.iter().map(|node| node.client).collect();
    let mut client = Client::to(port).await;
    until("the nodes are listed", PATIENCE, async || {
        let listed = BTreeSet::from_iter(client.slots().await);
        met(listed == expected, format!("{listed:?}"))
    })
    .await;
}

async fn subscriber(node: Ports) -> Client {
    let mut client = Client::to(node.sentinel).await;
    let confirmation = client.ask("SUBSCRIBE +switch-master").await;
    assert_eq!(confirmation, json!(["subscribe", "+switch-master", 1]));
    client
}

/// Checks that the next message switches from the first node to one of the others.
async fn expect_switch(subscriber: &mut Client, ports: &[Ports]) {
    let switch = |to: &Ports| {
        let text = format!(
            "mymaster 127.0.0.1 {} 127.0.0.1 {}",
            ports[0].client, to.client
        );
        json!(["message", "+switch-master", text])
    };
    let event = subscriber.next().await;
    assert!(ports[1..].iter().any(|it| switch(it) == event), "{event}");
}

#[tokio::test]
async fn all_nodes_describe_the_same_cluster_and_each_sentinel_names_its_node() {
    let (_cluster, ports) = three_nodes().await;
    let slots = Client::to(ports[0].client).await.ask("CLUSTER SLOTS").await;
    assert_eq!([&slots[0][0], &slots[0][1]], [0, 16383]);
    for node in &ports {
        let mut client = Client::to(node.client).await;
        assert_eq!(client.ask("CLUSTER SLOTS").await, slots);
        let id = client.text("CLUSTER MYID").await;
        let own = json!(["127.0.0.1", node.client, id]);
        assert!(slots[0].as_array().expect("a range").contains(&own));
        let info = client.text("CLUSTER INFO").await;
        assert!(info.starts_with("cluster_state:ok\r\n"));
        assert_eq!(client.ask("CLUSTER KEYSLOT a{foo}").await, 12182);
        assert_eq!(client.ask("READONLY").await, "+OK");
        assert_eq!(client.ask("ROLE").await, json!(["master", 1, []]));
        let refused = client.text("CLUSTER NODES").await;
        assert!(refused.starts_with("-ERR") && refused.contains("cluster_port"));
        assert!(client.text(MASTER).await.starts_with("-ERR unknown"));

        let mut client = Client::to(node.cluster).await;
        let listed = BTreeSet::from_iter(client.slots().await);
        assert_eq!(listed, ports.iter().map(|it| it.cluster).collect());
        let lines = client.text("CLUSTER NODES").await;
        assert!(lines.contains(&format!("{id} 127.0.0.1:{}@0 myself,", node.cluster)));
        assert_eq!(lines.lines().count(), 3);
        assert_eq!(client.ask("SET a 1").await, "+OK");

        let mut sentinel = Client::to(node.sentinel).await;
        assert_eq!(sentinel.ask(MASTER).await, node.as_master());
        assert!(sentinel.text("GET a").await.starts_with("-ERR unknown"));
    }
}

#[tokio::test]
async fn a_killed_node_is_left_out_and_a_node_without_a_quorum_names_no_master() {
    let (mut cluster, ports) = three_nodes().await;
    let mut events = subscriber(ports[1]).await;
    cluster[0].kill9();
    expect_switch(&mut events, &ports).await;
    let listed = BTreeSet::from_iter(Client::to(ports[1].client).await.slots().await);
    assert_eq!(listed, BTreeSet::from([ports[1].client, ports[2].client]));

    cluster[0].restart().await;
    wait_until_listed(ports[1].client, &ports).await;

    cluster[0].kill9();
    cluster[2].kill9();
    wait_until_listed(ports[1].client, &[]).await;
    let mut sentinel = Client::to(ports[1].sentinel).await;
    assert_eq!(sentinel.ask(MASTER).await, Value::Null);
}

#[tokio::test]
async fn a_node_that_shuts_down_sends_its_clients_to_a_peer_while_it_still_serves() {
    let (cluster, ports) = three_nodes().await;
    let (mut own, mut peer) = (subscriber(ports[0]).await, subscriber(ports[1]).await);
    cluster[0].terminate();
    expect_switch(&mut own, &ports).await;
    let master = Client::to(ports[0].sentinel).await.ask(MASTER).await;
    assert!(
        ports[1..].iter().any(|it| it.as_master() == master),
        "{master}"
    );
    expect_switch(&mut peer, &ports).await;
    for node in &ports {
        wait_until_listed(node.client, &ports[1..]).await;
    }
}

#[tokio::test]
async fn a_node_without_a_ring_names_no_master() {
    let port = free_port().expect("a free port");
    let launch = LaunchOptions::new("n1", 2).setting("server.resp.sentinel_port", port);
    let node = launch.start().await;
    let mut sentinel = Client::to(port).await;
    assert_eq!(sentinel.ask(MASTER).await, Value::Null);
    let mut client = Client::at(node.addresses().grpc).await;
    assert!(
        client
            .text("CLUSTER SLOTS")
            .await
            .starts_with("-CLUSTERDOWN")
    );

    let large = format!("*2\r\n$4\r\nECHO\r\n$20000\r\n{}", "x".repeat(20_000));
    assert!(
        sentinel
            .text(&large)
            .await
            .contains("more than 16384 bytes")
    );
    assert_eq!(sentinel.ask("PING").await, "+PONG");
}

#[tokio::test]
async fn a_node_names_its_announced_address_or_else_the_one_that_the_client_has_used() {
    let sentinels = [(); 2].map(|()| free_port().expect("a free port"));
    let launch = |index: usize| {
        LaunchOptions::new(&format!("n{index}"), 2)
            .setting("server.bind", "127.0.0.1,127.0.0.2")
            .setting("server.resp.sentinel_port", sentinels[index])
            .setting("server.resp.sentinel_name", "cache")
    };
    let announcing = launch(1).setting("server.resp.announce", "cache.example:6379");
    let cluster = Cluster::launch([launch(0), announcing]).await;
    let port = cluster[0].addresses().grpc.port();
    let masters = [
        json!(["127.0.0.2", port.to_string()]),
        json!(["cache.example", "6379"]),
    ];
    for (sentinel, expected) in sentinels.into_iter().zip(masters) {
        let mut client = Client::at(([127, 0, 0, 2], sentinel)).await;
        until("the node names itself", PATIENCE, async || {
            let master = client.ask("SENTINEL get-master-addr-by-name cache").await;
            met(master == expected, master)
        })
        .await;
    }
    let mut client = Client::to(port).await;
    until("the peer is listed", PATIENCE, async || {
        let slots = client.ask("CLUSTER SLOTS").await.to_string();
        met(slots.contains(r#"["cache.example",6379,"#), slots)
    })
    .await;
}
