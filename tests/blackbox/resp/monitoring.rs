//! What monitoring agents and operators ask for: INFO, CONFIG GET, CLIENT LIST, SLOWLOG, LATENCY and MONITOR.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::Connection;
use crate::harness::{Cluster, Options, PATIENCE, met, until};

impl Connection {
    /// Sends a command, and returns its reply. A status or an error is a string that begins with `+` or `-`.
    pub(super) async fn json(&mut self, command: &str) -> Value {
        self.0
            .write_all(format!("{command}\r\n").as_bytes())
            .await
            .expect("it is sent");
        self.next_json().await
    }

    async fn next_json(&mut self) -> Value {
        let read = tokio::time::timeout(PATIENCE, self.read_json()).await;
        read.expect("a reply arrives")
    }

    async fn read_json(&mut self) -> Value {
        let mut line = String::new();
        while !line.ends_with("\r\n") {
            line.push(self.0.read_u8().await.expect("a line").into());
        }
        let line = line.trim_end();
        match (&line[..1], line[1..].parse::<usize>()) {
            (":", Ok(number)) => json!(number),
            ("$", Ok(length)) => {
                let mut text = vec![0; length + 2];
                self.0.read_exact(&mut text).await.expect("a string");
                json!(String::from_utf8_lossy(&text[..length]))
            }
            ("*", Ok(length)) => {
                let mut items = Vec::new();
                for _ in 0..length {
                    items.push(Box::pin(self.read_json()).await);
                }
                items.into()
            }
            _ => json!(line),
        }
    }

    /// Sends a command whose reply is a string, and returns it.
    pub(crate) async fn text(&mut self, command: &str) -> String {
        self.json(command)
            .await
            .as_str()
            .expect("a string")
            .to_owned()
    }

    async fn wait_until_blocked(&mut self) {
        let blocked = async {
            let expected =
                "blocked_clients:1\r\ntotal_blocking_keys:1\r\ntotal_blocking_keys_on_nokey:0";
            while !self.text("INFO clients").await.contains(expected) {}
        };
        tokio::time::timeout(PATIENCE, blocked)
            .await
            .expect("a client blocks");
    }
}

/// Asserts that a text contains all of these parts, which spaces separate.
#[track_caller]
fn assert_has(text: &str, parts: &str) {
    for part in parts.split(' ') {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

/// The number that follows a label.
fn number(text: &str, label: &str) -> u64 {
    let (_, rest) = text.split_once(label).expect(label);
    let digits = rest.split(|it: char| !it.is_ascii_digit()).next();
    digits.and_then(|it| it.parse().ok()).expect(label)
}

#[tokio::test]
async fn info_counts_the_commands_errors_keys_and_subscriptions_of_a_node() {
    for nodes in [1, 3] {
        let options = Options::default().setting("server.cache.eviction", "expiring");
        let cluster = Cluster::start(nodes, options).await;
        if nodes > 1 {
            cluster.wait_until_safe().await;
        }
        let mut client = Connection::to(&cluster[0]).await;
        let mut subscriber = Connection::to(&cluster[0]).await;
        subscriber.json("SUBSCRIBE news").await;
        subscriber.json("PSUBSCRIBE n*").await;
        let writes = "SET a 1\r\nSET b 1 EX 9\r\nSET b 1 EX 1000\r\nSET c 1 EX 3000\r\n";
        client.expect(writes, "+OK\r\n".repeat(4)).await;
        client
            .expect(
                "GET a\r\nPING\r\n".repeat(100),
                "$1\r\n1\r\n+PONG\r\n".repeat(100),
            )
            .await;
        client
            .expect(
                "MULTI\r\nGET x\r\nEXEC\r\n",
                "+OK\r\n+QUEUED\r\n*1\r\n$-1\r\n",
            )
            .await;
        assert_has(&client.text("LPUSH a x").await, "-WRONGTYPE");
        assert_has(&client.text("NOSUCH").await, "-ERR");
        until("the node stores the keys", PATIENCE, async || {
            let entries = cluster[0].metric("shardcache_entries", &[]).await?;
            met(entries == 3, entries)
        })
        .await;
        let info = client.text("INFO all").await;
        assert_has(
            &info,
            "cmdstat_get:calls=101, cmdstat_set:calls=4, cmdstat_ping:calls=100, cmdstat_exec:calls=1,",
        );
        assert_has(
            &info,
            "total_commands_processed:210\r errorstat_WRONGTYPE:count=1\r errorstat_ERR:count=1\r",
        );
        assert_has(
            &info,
            "pubsub_clients:1\r pubsub_channels:1\r pubsub_patterns:1\r db0:keys=3,expires=2,",
        );
        assert_has(&info, "maxmemory_policy:volatile-lru");
        assert!(
            (1_500_000..=2_001_000).contains(&number(&info, "avg_ttl=")),
            "{info}"
        );
        assert!(number(&info, "cmdstat_get:calls=101,usec=") > 0);
        assert!(!client.text("INFO").await.contains("cmdstat"));
        assert_eq!(
            client.json("CONFIG GET maxmemory-p*").await,
            json!(["maxmemory-policy", "volatile-lru"])
        );
        assert_eq!(
            client.json("CONFIG GET maxclients").await[1],
            number(&info, "maxclients:").to_string()
        );
        let histogram = client.json("LATENCY HISTOGRAM GET nosuch").await;
        let buckets = histogram[1][3].as_array().expect("buckets");
        assert_eq!(
            (&histogram[0], buckets.last()),
            (&json!("get"), Some(&json!(101)))
        );
    }
}

#[tokio::test]
async fn clients_are_listed_and_killed() {
    let cluster = Cluster::start(1, Options::default()).await;
    let mut operator = Connection::to(&cluster[0]).await;
    let mut worker = Connection::to(&cluster[0]).await;
    let mut subscriber = Connection::to(&cluster[0]).await;
    let id = worker.json("CLIENT ID").await;
    let setup =
        "CLIENT SETNAME worker\r\nCLIENT SETINFO lib-name shop\r\nSELECT 3\r\nBLPOP jobs 0\r\n";
    worker.expect(setup, "+OK\r\n".repeat(3)).await;
    subscriber.json("SUBSCRIBE news").await;
    operator.wait_until_blocked().await;
    assert_eq!(operator.text("CLIENT LIST").await.lines().count(), 3);
    let listed = operator.text(&format!("CLIENT LIST ID {id}")).await;
    assert_has(
        &listed,
        "name=worker flags=b db=3 cmd=blpop lib-name=shop user=default",
    );
    let address = subscriber.0.local_addr().expect("an address");
    let listed = operator.text("CLIENT LIST TYPE pubsub").await;
    assert_has(&listed, &format!("addr={address} flags=P sub=1"));
    assert_eq!(listed.lines().count(), 1);
    assert_has(
        &operator.text("CLIENT INFO").await,
        "flags=N cmd=client multi=-1",
    );
    assert_has(
        &operator
            .text(&format!("CLIENT SETINFO lib-ver {}", "1".repeat(257)))
            .await,
        "-ERR 257 256",
    );
    assert_eq!(
        operator.json("CLIENT KILL TYPE nosuch").await,
        "-ERR Unknown client type 'nosuch'"
    );

    assert_eq!(
        operator.json(&format!("CLIENT KILL {address}")).await,
        "+OK"
    );
    assert_eq!(
        operator.json(&format!("CLIENT KILL {address}")).await,
        "-ERR No such client"
    );
    subscriber.expect_end().await;
    assert_eq!(operator.json("CLIENT KILL TYPE normal").await, 1);
    assert_eq!(operator.json("CLIENT KILL TYPE normal SKIPME no").await, 1);
    operator.expect_end().await;
    let ended = cluster.sum(
        &[0],
        "shardcache_connections_ended_total",
        &[("reason", "killed")],
    );
    assert_eq!(ended.await, 3);
}

#[tokio::test]
async fn the_slow_log_is_bounded_and_has_no_credentials() {
    let options = Options::default().setting("server.resp.slowlog_threshold", "0s");
    let cluster = Cluster::start(1, options).await;
    let mut client = Connection::to(&cluster[0]).await;
    client
        .expect("CLIENT SETNAME shop\r\n".repeat(200), "+OK\r\n".repeat(200))
        .await;
    assert_eq!(client.json("SLOWLOG LEN").await, 128);
    client.json("SLOWLOG RESET").await;
    client
        .json("*3\r\n$4\r\nAUTH\r\n$7\r\ndefault\r\n$6\r\nsecret")
        .await;
    client.json(&format!("SET a {}", "x".repeat(5000))).await;
    client.json(&format!("DEL{}", " k".repeat(40))).await;
    let log = client.json("SLOWLOG GET -1").await;
    assert_eq!(log[0][3][31], "... (10 more arguments)");
    assert_eq!(
        log[1][3],
        json!(["SET", "a", "x".repeat(128) + "... (4872 more bytes)"])
    );
    assert_eq!(log[2][3], json!(["AUTH", "(redacted)", "(redacted)"]));
    assert_eq!((&log[3][0], &log[4]), (&json!(201), &Value::Null));
    let address = client.0.local_addr().expect("an address").to_string();
    assert_eq!((&log[0][4], &log[0][5]), (&json!(address), &json!("shop")));
    assert_has(&client.text("SLOWLOG GET -2").await, "-ERR -1");
}

#[tokio::test]
async fn a_long_script_is_slow_but_waiting_for_a_key_or_for_the_next_command_is_not() {
    let options = Options::default().setting("server.resp.slowlog_threshold", "2s");
    let patient = Cluster::start(1, options).await;
    let mut idle = Connection::to(&patient[0]).await;
    let mut client = Connection::to(&patient[0]).await;
    idle.json("PING").await;
    client
        .expect(
            "PING\r\nBLPOP jobs 2.5\r\nPING\r\n",
            "+PONG\r\n*-1\r\n+PONG\r\n",
        )
        .await;
    idle.json("PING").await;
    assert_eq!(client.json("SLOWLOG GET").await, json!([]));
    assert_eq!(client.json("LATENCY LATEST").await, json!([]));

    let options = Options::default().setting("server.resp.slowlog_threshold", "1ms");
    let strict = Cluster::start(1, options).await;
    let mut client = Connection::to(&strict[0]).await;
    assert_has(&client.text("EVAL 'while true do end' 0").await, "-");
    assert_eq!(
        client.json("SLOWLOG GET 1").await[0][3],
        json!(["EVAL", "while true do end", "0"])
    );
    assert_eq!(client.json("LATENCY LATEST").await[0][0], "command");
    assert_ne!(client.json("LATENCY HISTORY command").await, json!([]));
    assert_eq!(client.json("LATENCY RESET").await, 1);
}

#[tokio::test]
async fn a_monitor_sees_commands_until_it_resets() {
    let cluster = Cluster::start(1, Options::default()).await;
    let mut monitor = Connection::to(&cluster[0]).await;
    let mut client = Connection::to(&cluster[0]).await;
    let address = client.0.local_addr().expect("an address");
    assert_eq!(monitor.json("MONITOR").await, "+OK");
    let commands = "AUTH default secret\r\nSELECT 2\r\nSET a \"\\xff\\r\\n\\\"\"\r\n";
    client.expect(commands, "+OK\r\n".repeat(3)).await;
    for (database, command) in [
        (0, r#""AUTH" "(redacted)" "(redacted)""#),
        (0, r#""SELECT" "2""#),
        (2, r#""SET" "a" "\xff\r\n\"""#),
    ] {
        let line = monitor.next_json().await;
        let (_time, rest) = line
            .as_str()
            .and_then(|it| it.split_once(' '))
            .expect("a line");
        assert_eq!(rest, format!("[{database} {address}] {command}"));
    }
    assert_eq!(monitor.json("RESET").await, "+RESET");
    client.json("PING").await;
    assert_eq!(monitor.json("ECHO end").await, "end");
    client
        .expect(
            "MULTI\r\nMONITOR\r\nEXEC\r\n",
            "+OK\r\n+QUEUED\r\n*1\r\n-ERR MONITOR",
        )
        .await;
}

#[tokio::test]
async fn cluster_clients_learn_where_the_keys_are() {
    let cluster = Cluster::shared().await;
    let mut client = Connection::to(&cluster[0]).await;
    let described = client.json("COMMAND INFO blmpop spublish").await;
    assert_eq!(
        described[0][2],
        json!(["+write", "+blocking", "+movablekeys"])
    );
    assert_eq!(
        described[1],
        json!(["spublish", 3, ["+pubsub"], 1, 1, 1, ["+@pubsub"]])
    );
    assert_eq!(
        client.json("COMMAND GETKEYS BLMPOP 0 2 a b LEFT").await,
        json!(["a", "b"])
    );
    assert_eq!(
        client.json("COMMAND GETKEYS PING").await,
        "-ERR The command has no key arguments"
    );
}
