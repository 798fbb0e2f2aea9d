//! Transactions are atomic across nodes, pipelines keep their order, and scripts work on many keys.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use futures_util::future::{join, join_all};
use tokio::net::TcpStream;

use super::Connection;
use crate::harness::{
    Cluster, Options, PATIENCE,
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

/// A cluster whose transactions can have 16 384 keys, and that a test may flush.
async fn small_cluster(nodes: usize) -> Cluster {
    let options = Options::default()
        .setting("cluster.slots", 64)
        .setting("server.cache.max_memory", "256MiB");
    let cluster = Cluster::start(nodes, options).await;
    if nodes > 1 {
        cluster.wait_until_safe().await;
    }
    cluster
}

/// A command on keys with these numbers. With a value, each key is followed by it.
fn on_keys(name: &str, numbers: std::ops::Range<usize>, value: Option<&str>) -> String {
    let pairs = numbers.flat_map(|it| [Some(format!("k{it}")), value.map(str::to_owned)]);
    let words = Vec::from_iter([name.to_owned()].into_iter().chain(pairs.flatten()));
    let encoded = words.iter().map(|it| format!("${}\r\n{it}\r\n", it.len()));
    format!("*{}\r\n{}", words.len(), String::from_iter(encoded))
}

#[tokio::test]
async fn readers_see_exactly_one_of_two_concurrently_reloaded_tables() {
    let cluster = small_cluster(3).await;
    let reload = async |node: usize, name: &str, rounds: usize| {
        let mut connection = Connection::to(&cluster[node]).await;
        let commands =
            format!("MULTI\r\nFLUSHDB\r\nMSET {name}1 1 {name}2 1\r\nDBSIZE\r\nEXEC\r\n");
        let replies = "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n+OK\r\n+OK\r\n:2\r\n";
        for _ in 0..rounds {
            connection.expect(&commands, replies).await;
        }
    };
    reload(0, "a", 1).await;
    let mut reader = Connection::to(&cluster[2]).await;
    read_during(join(reload(0, "a", 10), reload(1, "b", 10)), async || {
        let found = numbers(&mut reader, ["a1", "a2", "b1", "b2"]).await;
        assert!(matches!(found, [1, 1, 0, 0] | [0, 0, 1, 1]), "{found:?}");
    })
    .await;
}

/// Reloads a table while another client creates pairs of keys, and reads the table's generation after each pair.
async fn reload_beside_inserts(cluster: &Cluster, table_keys: usize) {
    let mut loader = Connection::to(&cluster[0]).await;
    let mut writer = Connection::to(cluster.nodes().last().expect("a node")).await;
    let (mut pairs, mut sizes) = (0, Vec::new());
    for generation in 1..=2 {
        let table = on_keys("MSET", 0..table_keys, Some("1"));
        loader.expect(table, "+OK\r\n").await;
        let reload = async {
            let commands =
                format!("MULTI\r\nFLUSHDB\r\nSET generation {generation}\r\nDBSIZE\r\nEXEC\r\n");
            let replies = "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n+OK\r\n+OK\r\n";
            loader.expect(commands, replies).await;
            sizes.push(loader.next_line().await);
        };
        let (mut inserted, mut is_reloaded) = (Vec::new(), false);
        read_during(reload, async || {
            pairs += 1;
            let command = format!("MSET left{pairs} 1 right{pairs} 1");
            assert_eq!(writer.line(&command).await, "+OK");
            // A read waits for the flush, so most pairs have none.
            let began_after = is_reloaded;
            let is_read = pairs % 16 == 0;
            is_reloaded |= is_read && numbers(&mut writer, ["generation"]).await == [generation];
            inserted.push((pairs, began_after, is_read && !is_reloaded));
        })
        .await;
        let mut has_survivor = false;
        for (pair, began_after, ended_before) in inserted {
            let keys = [format!("left{pair}"), format!("right{pair}")];
            let [left, right] = numbers(&mut writer, [&keys[0], &keys[1]]).await;
            assert_eq!(left, right, "half of pair {pair} was deleted");
            has_survivor |= left == 1;
            assert!(
                !(has_survivor && ended_before),
                "a pair up to {pair} has survived a later flush"
            );
            assert!(
                left == 1 || !(has_survivor || began_after),
                "an earlier flush has deleted pair {pair}"
            );
        }
        assert!(has_survivor, "the last pair follows the flush");
    }
    assert_eq!(sizes, [":1"; 2]);
}

#[tokio::test]
async fn a_flush_in_a_transaction_is_serializable_with_inserts() {
    reload_beside_inserts(&small_cluster(3).await, 1200).await;
}

#[tokio::test]
async fn a_flush_in_a_transaction_is_serializable_with_inserts_on_one_node() {
    // Above 2048 keys, the transaction runs on a separate thread, so the node serves the other client meanwhile.
    reload_beside_inserts(&small_cluster(1).await, 2500).await;
}

#[tokio::test]
async fn an_mget_of_several_megabytes_shows_one_moment() {
    let (cluster, page) = (small_cluster(3).await, "p".repeat(40_000));
    let mut writer = Connection::to(&cluster[0]).await;
    (writer.expect(on_keys("MSET", 0..1, Some(&page)), "+OK\r\n")).await;
    let set_ends = async |writer: &mut Connection, round: usize| {
        let command = format!("MSET first {round} last {round}");
        assert_eq!(writer.line(&command).await, "+OK");
    };
    set_ends(&mut writer, 0).await;
    let writes = async {
        for round in 1..=ROUNDS {
            set_ends(&mut writer, round).await;
        }
    };
    let mut reader = Connection::to(&cluster[1]).await;
    let command = format!("MGET first {}last\r\n", "k0 ".repeat(200));
    let pages = format!("$40000\r\n{page}\r\n").repeat(200);
    read_during(writes, async || {
        reader.expect(&command, "*202\r\n").await;
        let first = [reader.next_line().await, reader.next_line().await];
        reader.expect("", &pages).await;
        assert_eq!(first, [reader.next_line().await, reader.next_line().await]);
    })
    .await;
}

#[tokio::test]
async fn the_queued_commands_of_all_connections_have_a_limit() {
    // With 512 bytes for each command, this exceeds an eighth of the node's memory.
    const COMMANDS: usize = 9000;
    let cluster = small_cluster(1).await;
    let queue = async |connection: &mut Connection, count: usize| {
        let (command, mut errors) = (format!("SET key {}\r\n", "v".repeat(3500)), Vec::new());
        assert_eq!(connection.line("MULTI").await, "+OK");
        for _ in 0..count / 100 {
            connection.expect(command.repeat(100), "").await;
            for _ in 0..100 {
                errors.extend(Some(connection.next_line().await).filter(|it| it != "+QUEUED"));
            }
        }
        errors
    };
    let mut loader = Connection::to(&cluster[0]).await;
    let mut other = Connection::to(&cluster[0]).await;
    assert!(queue(&mut loader, COMMANDS).await.is_empty());

    let errors = queue(&mut other, 1000).await;
    assert!(
        matches!(&errors[..], [only] if only.starts_with("-MASTERDOWN") && only.contains("limit is 33554432")),
        "{errors:?}"
    );
    assert!(other.line("EXEC").await.starts_with("-EXECABORT"));
    assert_eq!(other.line("EXISTS key").await, ":0");

    let executed = |count: usize| format!("*{count}\r\n{}", "+OK\r\n".repeat(count));
    assert!(queue(&mut other, 100).await.is_empty());
    other.expect("EXEC\r\n", executed(100)).await;
    loader.expect("EXEC\r\n", executed(COMMANDS)).await;
    assert!(queue(&mut other, 1000).await.is_empty());
    other.expect("EXEC\r\n", executed(1000)).await;
}

#[tokio::test]
async fn a_flush_succeeds_while_all_nodes_update_keys() {
    let cluster = small_cluster(3).await;
    let has_ended = AtomicBool::new(false);
    let updates = cluster.nodes().iter().enumerate().map(async |(it, node)| {
        let mut connection = Connection::to(node).await;
        while !has_ended.load(Relaxed) {
            connection.line(&format!("INCR counter:{it}")).await;
        }
    });
    let flushes = async {
        let mut connection = Connection::to(&cluster[0]).await;
        for _ in 0..10 {
            assert_eq!(connection.line("FLUSHDB").await, "+OK");
        }
        has_ended.store(true, Relaxed);
    };
    join(join_all(updates), flushes).await;
}

#[tokio::test]
async fn beyond_the_limit_of_keys_only_reads_and_deletes_are_executed() {
    const KEYS: usize = 16_385;
    let cluster = small_cluster(1).await;
    let mut connection = Connection::to(&cluster[0]).await;
    let (all, queued) = (on_keys("MSET", 0..KEYS, Some("1")), "+OK\r\n+QUEUED\r\n");
    let in_multi = |command: &str| format!("MULTI\r\n{command}EXEC\r\n");
    for (commands, replies) in [(all.clone(), ""), (in_multi(&all), queued)] {
        connection.expect(commands, replies).await;
        let error = connection.next_line().await;
        assert!(
            error.contains("16385 keys, and the limit is 16384"),
            "{error}"
        );
    }
    assert_eq!(connection.line("EXISTS k0 k16384").await, ":0");

    for half in [0..9000, 9000..KEYS] {
        let command = on_keys("MSET", half, Some("1"));
        connection.expect(command, "+OK\r\n").await;
    }
    let reload = "MULTI\r\nFLUSHDB\r\nSET new 1\r\nEXEC\r\n";
    connection
        .expect(reload, format!("{queued}+QUEUED\r\n"))
        .await;
    let error = connection.next_line().await;
    assert!(error.contains("the limit is 16384"), "{error}");
    for name in ["EXISTS", "DEL"] {
        let commands = in_multi(&on_keys(name, 0..KEYS, None));
        let replies = format!("{queued}*1\r\n:{KEYS}\r\n");
        connection.expect(commands, replies).await;
    }
    assert_eq!(connection.line("EXISTS k0 k16384 new").await, ":0");
}

#[tokio::test]
async fn a_script_scans_and_deletes_more_keys_than_a_transaction_can_have() {
    const KEYS: usize = 16_500;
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
