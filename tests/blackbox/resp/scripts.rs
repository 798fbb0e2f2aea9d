//! The effects of scripts on a node and on each other.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::Connection;
use crate::harness::{Cluster, LaunchOptions, Options, PATIENCE, met, until};

#[tokio::test]
async fn refused_scripts_evict_nothing() {
    // A release purges jemalloc before it evicts. Tests use the allocator of glibc, which needs this variable to return the
    // memory of a script's run. It would otherwise keep that memory once for each thread.
    let node = LaunchOptions::new("filled", 1)
        .variable("MALLOC_MMAP_THRESHOLD_", 128 << 10)
        .setting("server.resp.script_timeout", "5s")
        .setting("server.cache.max_memory", "128MiB");
    let cluster = Cluster::launch([node]).await;
    cluster.wait_until_ready().await;
    let mut connection = Connection::to(&cluster[0]).await;
    for number in 0..900 {
        let fill = format!("SETRANGE other:{number} 99999 x");
        assert_eq!(connection.line(&fill).await, ":100000");
    }
    for (step, limit) in [
        ("redis.call('SET', 'copy:' .. i, long)", "64 MiB"),
        (
            "redis.call('MSET', 'a' .. i, 'x', 'b' .. i, long)",
            "64 MiB",
        ),
        ("redis.pcall('KEYS', long .. i)", "64 MiB"),
        ("kept[i] = long .. i", "32 MiB"),
    ] {
        let script =
            format!("local long, kept = string.rep('d', 5e5), {{}} for i = 1, 1000 do {step} end");
        let reply = connection.line(&format!("EVAL \"{script}\" 0")).await;
        assert!(reply.contains(limit), "{step}: {reply}");
        assert_eq!(connection.line("DBSIZE").await, ":900", "{step}");
    }
}

#[tokio::test]
async fn each_call_of_a_script_draws_other_random_numbers() {
    let cluster = Cluster::shared().await;
    let mut numbers = BTreeSet::new();
    let script = "return math.random(2^30) * 2^20 + math.random(2^20)";
    for node in 0..2 {
        let mut connection = Connection::to(&cluster[node]).await;
        for keys in ["0", "1 random:a", "2 random:a random:b"].repeat(5) {
            let number = connection.line(&format!("EVAL \"{script}\" {keys}")).await;
            assert!(number.starts_with(':'), "{number}");
            assert!(numbers.insert(number), "{keys}");
        }
    }
}

#[tokio::test]
async fn a_script_follows_a_chain_through_the_keys_of_other_nodes_in_one_long_run() {
    const LINKS: usize = 300;
    const RESTARTS_MAX: u64 = 16;
    let cluster = Cluster::start(4, Options::default()).await;
    let mut connection = Connection::to(&cluster[0]).await;
    for link in 0..LINKS {
        assert_eq!(
            connection
                .line(&format!("SET link:{link} link:{}", link + 1))
                .await,
            "+OK"
        );
    }
    let follow = "local key, count = 'link:0', -1 while key do key, count = redis.call('GET', key), count + 1 end \
                  return redis.call('INCRBY', 'followed', count)";
    assert_eq!(
        connection.line(&format!("EVAL \"{follow}\" 0")).await,
        format!(":{LINKS}")
    );
    // A busy machine can cause further attempts, but not one for each missing key.
    let retries = cluster.sum(&[0], "shardcache_update_retries_total", &[]);
    let attempts = 1 + retries.await;
    assert!(attempts < 10, "{attempts}");
    // It can also make the runs before the one that waits take over 5 ms. These then count as long.
    let long_runs = cluster.sum(&[0], "shardcache_long_runs_total", &[]).await;
    let most = (RESTARTS_MAX + 1) * attempts;
    assert!((1..=most).contains(&long_runs), "{long_runs}");
}

const KILLED: &str = "-ERR Script killed by user with SCRIPT KILL...";
const NOT_BUSY: &str = "-NOTBUSY No scripts in execution right now.";

/// A script that writes the key `written`, and then repeats `step` with a growing `i`.
fn endless(step: &str) -> String {
    format!(
        "EVAL \"redis.call('SET', 'written', 1) local i = 0 while true do i = i + 1 {step} end\" 0"
    )
}

/// A script that asks for new keys in each run, and would take minutes for them.
fn slow_listings() -> String {
    endless("redis.call('KEYS', '*x' .. i)")
}

async fn filled(nodes: usize, options: Options) -> (Cluster, Connection) {
    let cluster = Cluster::start(
        nodes,
        options.setting("server.limits.request_timeout", "30s"),
    )
    .await;
    let mut connection = Connection::to(&cluster[0]).await;
    for part in 0..10 {
        let pairs = Vec::from_iter((0..500).map(|it| format!("key:{part}:{it} 1")));
        assert_eq!(
            connection.line(&format!("MSET {}", pairs.join(" "))).await,
            "+OK"
        );
    }
    (cluster, connection)
}

async fn kill(connection: &mut Connection) {
    until("a busy script", PATIENCE, async || {
        let reply = connection.line("SCRIPT KILL").await;
        met(reply == "+OK", reply)
    })
    .await;
}

#[tokio::test]
async fn endless_loops_over_new_questions_end_and_store_nothing() {
    let (cluster, mut connection) = filled(1, Options::default()).await;
    let scripts = [
        slow_listings(),
        endless("pcall(redis.pcall, 'SCAN', i, 'COUNT', 1000)"),
    ];
    let replies = scripts
        .iter()
        .map(async |script| Connection::to(&cluster[0]).await.line(script).await);
    for reply in join_all(replies).await {
        let limits = ["was stopped", "take too long", "run time exceeded"];
        assert!(limits.iter().any(|it| reply.contains(it)), "{reply}");
    }
    assert_eq!(connection.line("EXISTS written").await, ":0");
}

#[tokio::test]
async fn a_loop_that_only_a_reply_ends_needs_few_scans() {
    const QUOTA: u64 = 64;
    // The runs on placeholders use up this limit. On a busy machine, they must still end within the 10 s of an attempt.
    let options = Options::default().setting("server.resp.script_timeout", "10ms");
    let cluster = Cluster::start(1, options).await;
    let mut connection = Connection::to(&cluster[0]).await;
    assert_eq!(connection.line("SET key:3 1").await, "+OK");
    let search = endless("if #redis.call('KEYS', '*:' .. i) > 0 then return i end");
    assert_eq!(connection.line(&search).await, ":3");
    let scans = cluster.sum(&[0], "shardcache_requests_total", &[("op", "scan")]);
    let scans = scans.await;
    assert!((3..=QUOTA).contains(&scans), "{scans}");
}

#[tokio::test]
async fn script_kill_stops_a_script_that_computes_or_waits_for_replies() {
    for (nodes, timeout, script) in [
        (1, "5s", endless("pcall(function() while true do end end)")),
        (1, "100ms", slow_listings()),
        (3, "100ms", slow_listings()),
    ] {
        let options = Options::default().setting("server.resp.script_timeout", timeout);
        let (cluster, mut killer) = filled(nodes, options).await;
        let mut client = Connection::to(&cluster[0]).await;
        assert_eq!(killer.line("SCRIPT KILL").await, NOT_BUSY);
        let (reply, ()) = tokio::join!(client.line(&script), kill(&mut killer));
        assert!(reply.starts_with(KILLED), "{script}: {reply}");
        assert_eq!(client.line("EXISTS written").await, ":0");
        assert_eq!(killer.line("SCRIPT KILL").await, NOT_BUSY);
    }
}

#[tokio::test]
async fn the_other_commands_of_a_transaction_are_executed_once_after_a_kill() {
    let (cluster, mut killer) = filled(3, Options::default()).await;
    let mut client = Connection::to(&cluster[0]).await;
    assert_eq!(client.line("MULTI").await, "+OK");
    for command in ["INCR count", &slow_listings(), "INCR count"] {
        assert_eq!(client.line(command).await, "+QUEUED");
    }
    let begun = format!("*3\r\n:1\r\n{KILLED}");
    tokio::join!(client.expect("EXEC\r\n", begun), kill(&mut killer));
    client.next_line().await;
    assert_eq!(client.next_line().await, ":2");
    assert_eq!(client.line("EXISTS written").await, ":0");
}
