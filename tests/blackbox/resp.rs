//! The Redis protocol, which every node serves on its client port.

mod blocking;
mod cluster_clients;
mod counts;
mod discovery;
mod envelopes;
mod events;
mod full_caches;
mod large_replies;
mod large_values;
mod local_reads;
mod malformed;
mod monitoring;
mod pipelines;
mod pubsub;
mod routes;
mod scripts;
mod several_keys;
mod streams;
mod traces;
mod tracking;
mod transactions;
mod watches;

use serde_json::json;
use shard_cache_client::{CallOptions, Ttl, Value};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::harness::{Cluster, LaunchOptions, NodeProcess, Options, PATIENCE, http, met, until};

pub(crate) struct Connection(TcpStream);

impl Connection {
    pub(crate) async fn to(node: &NodeProcess) -> Self {
        let stream = TcpStream::connect(node.addresses().grpc).await;
        Self(stream.expect("the port accepts connections"))
    }

    /// Sends these bytes, and checks the response.
    pub(crate) async fn expect(&mut self, sent: impl AsRef<[u8]>, expected: impl AsRef<[u8]>) {
        let expected = expected.as_ref();
        self.0.write_all(sent.as_ref()).await.expect("it is sent");
        let mut response = vec![0; expected.len()];
        let answered = tokio::time::timeout(PATIENCE, self.0.read_exact(&mut response)).await;
        let answered = answered.is_ok_and(|read| read.is_ok());
        let text = String::from_utf8_lossy;
        assert_eq!(text(&response), text(expected));
        assert!(answered, "the connection ended, or the answer is shorter");
    }

    /// Sends a command whose reply has one line, and returns this line without its end.
    pub(crate) async fn line(&mut self, command: &str) -> String {
        let sent = format!("{command}\r\n");
        self.0.write_all(sent.as_bytes()).await.expect("it is sent");
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            let read = tokio::time::timeout(PATIENCE, self.0.read_buf(&mut line)).await;
            assert!(matches!(read, Ok(Ok(1..))), "no reply to {command}");
        }
        String::from_utf8_lossy(&line).trim_end().to_owned()
    }

    /// Sends commands, which are separated by semicolons, and returns their encoded replies.
    pub(crate) async fn replies(&mut self, commands: &str) -> String {
        const END: &str = "$14\r\nend-of-replies\r\n";
        let sent = format!(
            "{}\r\nECHO end-of-replies\r\n",
            commands.replace("; ", "\r\n")
        );
        self.0.write_all(sent.as_bytes()).await.expect("it is sent");
        let mut replies = Vec::new();
        while !replies.ends_with(END.as_bytes()) {
            let read = tokio::time::timeout(PATIENCE, self.0.read_buf(&mut replies)).await;
            assert!(matches!(read, Ok(Ok(1..))), "no reply to {commands}");
        }
        String::from_utf8_lossy(&replies[..replies.len() - END.len()]).into_owned()
    }

    /// Reads one line of a reply, and returns it without its end.
    async fn next_line(&mut self) -> String {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            let read = tokio::time::timeout(PATIENCE, self.0.read_u8()).await;
            line.push(read.expect("a reply").expect("an open connection"));
        }
        String::from_utf8_lossy(&line).trim_end().to_owned()
    }

    async fn expect_end(&mut self) {
        let mut rest = Vec::new();
        let ended = tokio::time::timeout(PATIENCE, self.0.read_to_end(&mut rest)).await;
        ended.expect("it ends").expect("in order");
        assert!(rest.is_empty(), "{}", String::from_utf8_lossy(&rest));
    }
}

/// An array of strings, or with `>` a push, in the Redis protocol.
pub(crate) fn encoded(kind: char, parts: &[&str]) -> String {
    let strings = parts.iter().map(|it| format!("${}\r\n{it}\r\n", it.len()));
    format!("{kind}{}\r\n{}", parts.len(), strings.collect::<String>())
}

/// Waits until a metric without labels has this value at a node.
async fn until_metric(node: &NodeProcess, name: &str, expected: u64) {
    let is_reached = async || {
        let value = node.metric(&format!("shardcache_{name}"), &[]).await?;
        met(value == expected, value)
    };
    until(name, PATIENCE, is_reached).await;
}

#[tokio::test]
async fn binary_names_stay_distinct_in_json() {
    let cluster = Cluster::shared().await;
    let mut connection = Connection::to(&cluster[0]).await;
    // The last two names are text: the replacement character, and the encoded form of the first name.
    let names = [r"\xff", r"\xfe", "\u{fffd}", "\u{fffd}base64:/w=="];
    let fields = names.map(|it| format!("\"{it}\" v")).join(" ");
    let members = names.map(|it| format!("1 \"{it}\"")).join(" ");
    let commands =
        format!("HSET names:h {fields}\r\nZADD names:z {members}\r\nXADD names:x 1-1 {fields}\r\n");
    connection
        .expect(commands, ":4\r\n:4\r\n$3\r\n1-1\r\n")
        .await;
    let expected = [
        "\u{fffd}",
        "\u{fffd}base64:/g==",
        "\u{fffd}base64:/w==",
        "\u{fffd}base64:77+9YmFzZTY0Oi93PT0=",
    ];
    for (key, pointer) in [("h", ""), ("z", ""), ("x", "/1-1")] {
        for query in ["", "?cursor=0"] {
            let path = format!("/v1/keys/names:{key}{query}");
            let json = cluster[1].http(&path).await.expect("a response").json();
            let object = json.pointer(pointer).and_then(|it| it.as_object());
            let mut found = Vec::from_iter(object.expect("an object").keys());
            found.sort();
            assert_eq!(found, expected, "{path}");
        }
    }
}

#[tokio::test]
async fn object_idletime_fails_for_a_key_with_a_value() {
    let cluster = Cluster::shared().await;
    let mut connection = Connection::to(&cluster[0]).await;
    let commands = "OBJECT IDLETIME idle:a\r\nSET idle:a 1\r\n";
    connection.expect(commands, "$-1\r\n+OK\r\n").await;
    let reply = connection.line("OBJECT IDLETIME idle:a").await;
    assert!(reply.contains("idle time not tracked"), "{reply}");
}

#[tokio::test]
async fn redis_commands_at_one_node_are_visible_at_all_nodes_and_over_all_protocols() {
    let cluster = Cluster::shared().await;
    let mut first = Connection::to(&cluster[0]).await;
    let mut second = Connection::to(&cluster[1]).await;
    let options = CallOptions::default();
    first.expect("SET resp:a 'two words'\r\n", "+OK\r\n").await;
    second.expect("GET resp:a\r\n", "$9\r\ntwo words\r\n").await;
    let client = cluster.client(2).await;
    let hit = client.get("resp:a", &options).await.expect("an answer").hit;
    let hit = hit.expect("it is there");
    assert_eq!(
        (hit.value, hit.expires_in),
        (Value::from("two words"), None)
    );
    client
        .set("resp:n", Value::from("41"), Ttl::Default, &options)
        .await
        .expect("it is stored");
    second.expect("INCR resp:n\r\n", ":42\r\n").await;
    // Each database has its own keys.
    second
        .expect("SELECT 1\r\nGET resp:n\r\n", "+OK\r\n$-1\r\n")
        .await;
    first.expect("DEL resp:a resp:n resp:x\r\n", ":2\r\n").await;
}

#[tokio::test]
async fn a_pipeline_is_answered_in_order_and_reads_its_own_writes() {
    send_pipeline(&Cluster::shared().await[0]).await;
}

#[tokio::test]
async fn a_single_node_responds_like_a_cluster_and_counts_the_requests() {
    let cluster = Cluster::start(1, Options::default()).await;
    send_pipeline(&cluster[0]).await;
    // The pipeline's transaction uses only one key, so it counts as a single update.
    for (op, count) in [("get", 500), ("set", 500), ("update", 1)] {
        let labels = [("api", "resp"), ("op", op), ("code", "OK")];
        let counted = cluster.sum(&[0], "shardcache_requests_total", &labels);
        assert_eq!(counted.await, count, "{op}");
        let operations = [("op", op), ("outcome", "ok")];
        let name = "shardcache_coordinator_operations_total";
        assert_eq!(cluster.sum(&[0], name, &operations).await, count, "{op}");
    }
    let found = cluster.sum(&[0], "shardcache_lookups_total", &[("result", "hit")]);
    assert_eq!(found.await, 500);
    send_large_values(&cluster[0]).await;
}

async fn send_pipeline(node: &NodeProcess) {
    const COMMANDS: usize = 500;
    let mut connection = Connection::to(node).await;
    let (mut sent, mut expected) = (String::new(), String::new());
    for number in 0..COMMANDS {
        let key = format!("resp:pipe:{}", number % 7);
        sent += &format!("SET {key} {number:04}\r\nGET {key}\r\n");
        expected += &format!("+OK\r\n$4\r\n{number:04}\r\n");
    }
    connection.expect(sent, expected).await;
    let transaction =
        "MULTI\r\nSET resp:pipe:0 a\r\nINCR resp:pipe:0\r\nGET resp:pipe:0\r\nEXEC\r\n";
    let expected = "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n+OK\r\n\
                    -ERR value is not an integer or out of range\r\n$1\r\na\r\n";
    connection.expect(transaction, expected).await;
}

#[tokio::test]
async fn a_transaction_fails_if_a_watched_key_has_changed() {
    let cluster = Cluster::shared().await;
    let mut mine = Connection::to(&cluster[0]).await;
    let mut other = Connection::to(&cluster[1]).await;
    let begin = "WATCH resp:w\r\nMULTI\r\nSET resp:w mine\r\nSET resp:v mine\r\n";
    mine.expect(begin, "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n")
        .await;
    other.expect("SET resp:w theirs\r\n", "+OK\r\n").await;
    mine.expect("EXEC\r\n", "*-1\r\n").await;
    mine.expect("MGET resp:w resp:v\r\n", "*2\r\n$6\r\ntheirs\r\n$-1\r\n")
        .await;
    mine.expect(begin, "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n")
        .await;
    mine.expect("EXEC\r\n", "*2\r\n+OK\r\n+OK\r\n").await;
    other.expect("GET resp:w\r\n", "$4\r\nmine\r\n").await;
    // The `GET` after `EXEC` uses the database that the transaction has selected, unless `WATCH` aborted the
    // transaction.
    let select = "MULTI\r\nSELECT 1\r\nEXEC\r\nGET resp:w\r\n";
    let begun = "+OK\r\n+QUEUED\r\n";
    mine.expect("WATCH resp:w\r\n", "+OK\r\n").await;
    other.expect("SET resp:w theirs\r\n", "+OK\r\n").await;
    mine.expect(select, format!("{begun}*-1\r\n$6\r\ntheirs\r\n"))
        .await;
    mine.expect("WATCH resp:w\r\n", "+OK\r\n").await;
    mine.expect(select, format!("{begun}*1\r\n+OK\r\n$-1\r\n"))
        .await;
}

#[tokio::test]
async fn values_are_accepted_up_to_the_size_limit() {
    send_large_values(&Cluster::shared().await[2]).await;
}

async fn send_large_values(node: &NodeProcess) {
    const MIB: usize = 1024 * 1024;
    let mut connection = Connection::to(node).await;
    let set = |length: usize| {
        let mut command =
            format!("*3\r\n$3\r\nSET\r\n$8\r\nresp:big\r\n${length}\r\n").into_bytes();
        command.resize(command.len() + length, b'x');
        command.extend(b"\r\n");
        command
    };
    connection.expect(set(MIB), "+OK\r\n").await;
    let refusal = format!(
        "-ERR an argument has {} bytes: at most {} are allowed (the limit of one argument, whatever \
         server.resp.max_value_size allows)\r\n",
        64 * MIB + 1,
        64 * MIB
    );
    connection.expect(set(64 * MIB + 1), refusal).await;
    let mut value = format!("${MIB}\r\n").into_bytes();
    value.resize(value.len() + MIB, b'x');
    value.extend(b"\r\n");
    // These responses together exceed a connection's limit for unread responses.
    connection
        .expect("GET resp:big\r\n".repeat(12), value.repeat(12))
        .await;
    connection.expect("DEL resp:big\r\n", ":1\r\n").await;
}

#[tokio::test]
async fn the_node_responds_to_quit_and_protocol_errors_before_it_disconnects() {
    let cluster = Cluster::shared().await;
    let mut connection = Connection::to(&cluster[0]).await;
    connection
        .expect("PING\r\nQUIT\r\nPING\r\n", "+PONG\r\n+OK\r\n")
        .await;
    connection.expect_end().await;
    let mut connection = Connection::to(&cluster[0]).await;
    let broken = "-ERR Protocol error: expected '$', got ':'\r\n";
    connection.expect("*1\r\n:1\r\n", broken).await;
    connection.expect_end().await;
    // A client that closes only its sending side still receives its responses.
    let mut connection = Connection::to(&cluster[0]).await;
    connection
        .0
        .write_all(b"ECHO a\r\n")
        .await
        .expect("it is sent");
    connection.0.shutdown().await.expect("a half-close");
    connection.expect("", "$1\r\na\r\n").await;
    connection.expect_end().await;
}

#[tokio::test]
async fn a_node_can_have_a_separate_port_for_redis() {
    let node = LaunchOptions::new("redis-port", 1)
        .setting("server.resp.port", 0)
        .setting("cluster.bootstrap_wait", "0s")
        .start()
        .await;
    until("it serves", PATIENCE, async || {
        let health = node.health().await?;
        met(health["status"] == "ok", health)
    })
    .await;
    let log = node.log();
    let started = log.lines().find_map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        (line["message"] == json!("started")).then(|| line["resp"].as_str().map(str::to_owned))?
    });
    let address = started.expect("the log has the port");
    let mut connection = Connection(TcpStream::connect(address).await.expect("it is open"));
    connection.expect("SET a 1\r\n", "+OK\r\n").await;
    let read = http::get(node.addresses().http, "/v1/keys/a").await;
    assert_eq!(read.expect("an answer").text(), "1");
}

#[tokio::test]
async fn a_node_without_a_ring_responds_with_loading() {
    // The node's seed never responds.
    let seed = shard_cache_launcher::free_port().expect("a port is free");
    let node = LaunchOptions::new("redis-loading", 1)
        .seed(format!("127.0.0.1:{seed}"))
        .start()
        .await;
    let mut connection = Connection::to(&node).await;
    let loading = "-LOADING shard-cache: joining, not applied\r\n";
    for refused in ["PING", "GET a", "SCAN 0", "SCRIPT LOAD x", "MEMORY USAGE a"] {
        connection.expect(format!("{refused}\r\n"), loading).await;
    }
    // Commands that client libraries send when they connect.
    let greetings = "AUTH default x\r\nSELECT 1\r\nCLIENT SETNAME a\r\nECHO a\r\nCONFIG GET save\r\nCOMMAND COUNT\r\n";
    let welcome = "+OK\r\n+OK\r\n+OK\r\n$1\r\na\r\n*2\r\n$4\r\nsave\r\n$0\r\n\r\n:";
    connection.expect(greetings, welcome).await;
    let mut connection = Connection::to(&node).await;
    let info = connection.text("INFO persistence").await;
    assert!(info.starts_with("# Persistence\r\nloading:1\r\n"), "{info}");
}

#[tokio::test]
async fn the_time_limit_of_scripts_is_configurable() {
    let script = "EVAL 'for i = 1, 2e6 do end return 1' 0\r\n";
    let stopped =
        "-ERR Error running script: its run time exceeded the limit (server.resp.script_timeout)";
    for (timeout, reply) in [("1ms", stopped), ("1s", ":1\r\n")] {
        let node = LaunchOptions::new("scripts", 1).setting("server.resp.script_timeout", timeout);
        let cluster = Cluster::launch([node]).await;
        cluster.wait_until_ready().await;
        Connection::to(&cluster[0])
            .await
            .expect(script, reply)
            .await;
    }
}

#[tokio::test]
async fn a_script_that_fails_changes_no_key() {
    let cluster = Cluster::shared().await;
    for keys in ["1 resp:failed", "2 resp:failed resp:other"] {
        let script = format!("EVAL \"redis.call('set', KEYS[1], 1) error('no')\" {keys}\r\n");
        Connection::to(&cluster[0])
            .await
            .expect(script, "-ERR user_script:1: no")
            .await;
        let mut other = Connection::to(&cluster[1]).await;
        other.expect("EXISTS resp:failed\r\n", ":0\r\n").await;
    }
}

#[tokio::test]
async fn no_client_sees_the_middle_of_a_transaction_with_a_script() {
    const ROUNDS: usize = 100;
    let cluster = Cluster::shared().await;
    let transaction = "MULTI\r\nSET resp:middle 1\r\nEVAL \"return redis.call('del', KEYS[1])\" 1 resp:middle\r\nEXEC\r\n";
    let (mut writer, mut reader) = (
        Connection::to(&cluster[0]).await,
        Connection::to(&cluster[1]).await,
    );
    for _ in 0..ROUNDS {
        let written = writer.expect(
            transaction,
            "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:1\r\n",
        );
        let read = async {
            for _ in 0..3 {
                reader.expect("EXISTS resp:middle\r\n", ":0\r\n").await;
            }
        };
        tokio::join!(written, read);
    }
}
