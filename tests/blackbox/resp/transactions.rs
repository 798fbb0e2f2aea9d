//! Transactions are atomic across nodes, pipelines keep their order, and scripts work on many keys.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use futures_util::future::{join, join_all};
use tokio::net::TcpStream;

use super::Connection;
use crate::harness::{
    Cluster, PATIENCE,
    controlled_clocks::{self, StoppableClock},
    inside, until,
};

const ROUNDS: usize = 60;

/// Reads the numbers in keys with MGET. A missing key counts as 0.
async fn numbers<const N: usize>(connection: &mut Connection, keys: [&str; N]) -> [i64; N] {
    connection
        .expect(format!("MGET {}\r\n", keys.join(" ")), format!("*{N}\r\n"))
        .await;
    let mut numbers = [0; N];
    for number in &mut numbers {
        if connection.next_line().await != "$-1" {
            *number = connection.next_line().await.parse().expect("a number");
        }
    }
    numbers
}

/// Repeats `read` until `writes` has ended, and once more afterwards.
async fn read_during(writes: impl Future, mut read: impl AsyncFnMut()) {
    let has_ended = AtomicBool::new(false);
    let writes = async {
        writes.await;
        has_ended.store(true, Relaxed);
    };
    let reads = async {
        while !has_ended.load(Relaxed) {
            read().await;
        }
        read().await;
    };
    join(writes, reads).await;
}

#[tokio::test]
async fn no_read_sees_half_of_a_transfer() {
    let cluster = Cluster::shared().await;
    let scripts = async {
        let mut connection = Connection::to(&cluster[0]).await;
        let script = "EVAL \"redis.call('decr', KEYS[1]) redis.call('incr', KEYS[2]) return 1\" 2 bank:a bank:b";
        for _ in 0..ROUNDS {
            assert_eq!(connection.line(script).await, ":1");
        }
    };
    let execs = async {
        let mut connection = Connection::to(&cluster[1]).await;
        for _ in 0..ROUNDS {
            let commands = "MULTI\r\nDECR bank:b\r\nINCR bank:c\r\nEXEC\r\n";
            connection
                .expect(commands, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n")
                .await;
            connection.next_line().await;
            connection.next_line().await;
        }
    };
    let (mut reader, mut last) = (Connection::to(&cluster[2]).await, [0; 3]);
    read_during(join(scripts, execs), async || {
        last = numbers(&mut reader, ["bank:a", "bank:b", "bank:c"]).await;
        assert_eq!(last.iter().sum::<i64>(), 0, "{last:?}");
    })
    .await;
    assert_eq!(last, [-(ROUNDS as i64), 0, ROUNDS as i64]);
}

#[tokio::test]
async fn concurrent_msets_leave_no_mixture() {
    let cluster = Cluster::shared().await;
    let mut connections = join_all(cluster.nodes().iter().map(Connection::to)).await;
    for round in 0..ROUNDS {
        let writes = connections
            .iter_mut()
            .enumerate()
            .map(async |(client, connection)| {
                let value = round * 10 + client;
                connection
                    .line(&format!("MSET mix:a {value} mix:b {value} mix:c {value}"))
                    .await
            });
        assert!(join_all(writes).await.iter().all(|reply| reply == "+OK"));
        let [a, b, c] = numbers(&mut connections[0], ["mix:a", "mix:b", "mix:c"]).await;
        assert_eq!([a, a, a / 10], [b, c, round as i64]);
    }
}

#[tokio::test]
async fn a_pipeline_shows_no_pointer_before_its_data() {
    let cluster = Cluster::shared().await;
    let writes = async {
        let mut connection = Connection::to(&cluster[0]).await;
        for round in 1..=ROUNDS {
            let commands = format!("INCR order:data\r\nSET order:pointer {round}\r\n");
            connection
                .expect(commands, format!(":{round}\r\n+OK\r\n"))
                .await;
        }
    };
    let mut reader = Connection::to(&cluster[1]).await;
    read_during(writes, async || {
        let [pointer] = numbers(&mut reader, ["order:pointer"]).await;
        let [data] = numbers(&mut reader, ["order:data"]).await;
        assert!(data >= pointer, "{data} < {pointer}");
    })
    .await;
}

#[tokio::test]
async fn a_script_scans_and_deletes_more_keys_than_one_transaction_blocks() {
    const KEYS: usize = 10_500;
    let config = inside::configuration(&[
        ("cluster.slots", "512"),
        ("cluster.bootstrap_wait", "100ms"),
        ("server.cache.max_memory", "256MiB"),
        ("server.limits.cpu_threshold", "1"),
        ("server.limits.request_timeout", "30s"),
        // In an unoptimised build, the script would exceed the default timeout.
        ("server.resp.script_timeout", "5s"),
    ]);
    let clock = Arc::new(StoppableClock::default());
    let node = controlled_clocks::start(config, Arc::<StoppableClock>::clone(&clock)).await;
    until("the node is ready", PATIENCE, async || {
        let health = node.queries().health();
        health.is_ready().then_some(()).ok_or(health.reason)
    })
    .await;
    // On a busy machine, the script would exceed the time that it has for loading its keys.
    clock.stop();
    let stream = TcpStream::connect(node.addresses().grpc).await;
    let mut connection = Connection(stream.expect("the port accepts connections"));
    let fill = format!(
        "for i = 1, {KEYS} do redis.call('set', 'page:' .. i, i) end return redis.call('incr', 'kept')"
    );
    assert_eq!(connection.line(&format!("EVAL \"{fill}\" 0")).await, ":1");
    let clean = "local cursor, count = '0', 0 repeat \
        local page = redis.call('scan', cursor, 'match', 'page:*') cursor = page[1] \
        for _, key in ipairs(page[2]) do count = count + redis.call('del', key) end \
        until cursor == '0' return count";
    assert_eq!(
        connection.line(&format!("EVAL \"{clean}\" 0")).await,
        format!(":{KEYS}")
    );
    assert_eq!(connection.line("EXISTS page:1 page:5000 kept").await, ":1");
}
