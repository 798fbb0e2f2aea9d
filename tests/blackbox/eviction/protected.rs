//! What a full cache keeps, and which commands succeed in a full cache that evicts nothing.

use std::ops::Range;

use crate::{
    harness::{Cluster, Options},
    resp::Connection,
};

const LOCK_SCRIPT: &str = "return redis.call('SET', KEYS[1], 'token', 'NX', 'EX', 9000)";
/// The keys that [`PROTECTED_WRITES`] leaves.
const PROTECTED_KEYS: &str = "lock late multi scripted renamed counter jobs events bits";
const PROTECTED_WRITES: [(&str, &str); 11] = [
    ("SET lock token NX EX 9000", "+OK"),
    ("PEXPIRE lock 9000000", ":1"),
    ("SETNX late token", ":1"),
    ("MSETNX multi token old token", ":1"),
    ("RENAME old renamed", "+OK"),
    ("SET counter 10", "+OK"),
    ("INCR counter", ":11"),
    ("RPUSH jobs job", ":1"),
    ("XADD events 1 job 1", "$3\r\n1-0"),
    ("SETBIT bits 9000000 1", ":0"),
    ("SETBIT bits 1 1", ":0"),
];

async fn start(nodes: usize, options: Options) -> Cluster {
    let cluster = Cluster::start(nodes, options).await;
    if nodes > 1 {
        cluster.wait_until_safe().await;
    }
    cluster
}

async fn set_pages(connection: &mut Connection, numbers: Range<usize>) {
    for first in numbers.step_by(50) {
        let commands =
            String::from_iter((first..first + 50).map(|it| format!("SET page{it} v\r\n")));
        connection.expect(commands, "+OK\r\n".repeat(50)).await;
    }
}

async fn write_all_kinds(connection: &mut Connection) {
    for (command, reply) in PROTECTED_WRITES {
        (connection.expect(format!("{command}\r\n"), format!("{reply}\r\n"))).await;
    }
    let commands = format!(
        "EVAL \"{LOCK_SCRIPT}\" 1 scripted\r\nMSET a v b v\r\nMULTI\r\nSET c v\r\nSET d v\r\nEXEC\r\n"
    );
    let replies = "+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n";
    connection.expect(commands, replies).await;
}

#[tokio::test]
async fn pages_evict_only_strings_that_were_set_without_a_condition() {
    for nodes in [1, 3, 5] {
        let options = Options::default().setting("server.cache.capacity", 100);
        let cluster = start(nodes, options).await;
        let mut connection = Connection::to(&cluster[0]).await;
        write_all_kinds(&mut connection).await;
        set_pages(&mut connection, 0..1000).await;
        let mut connection = Connection::to(&cluster[nodes - 1]).await;
        assert_eq!(
            connection.line(&format!("EXISTS {PROTECTED_KEYS}")).await,
            ":9"
        );
        assert_eq!(connection.line("EXISTS a b c d").await, ":0");
    }
}

#[tokio::test]
async fn writes_whose_condition_is_in_watch_or_in_a_script_are_protected() {
    let redlock = "if redis.call('EXISTS', unpack(KEYS)) == 0 then \
        for _, key in ipairs(KEYS) do redis.call('SET', key, 'token', 'EX', 9000) end end return 1";
    let take_job = "return redis.call('SET', KEYS[2], redis.call('RPOP', KEYS[1]), 'EX', 9000)";
    let cluster = start(3, Options::default().setting("server.cache.capacity", 100)).await;
    let mut connection = Connection::to(&cluster[0]).await;
    let scripts = format!(
        "EVAL \"{redlock}\" 1 a\r\nEVAL \"{redlock}\" 2 b c\r\nRPUSH jobs 1\r\nEVAL \"{take_job}\" 2 jobs d\r\n"
    );
    (connection.expect(scripts, ":1\r\n:1\r\n:1\r\n+OK\r\n")).await;
    let one_key = "WATCH e\r\nMULTI\r\nSET e 1\r\nEXEC\r\n";
    (connection.expect(one_key, "+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n")).await;
    let two_keys = "WATCH f\r\nMULTI\r\nMSET f 1 unwatched 1\r\nEXEC\r\n";
    (connection.expect(two_keys, "+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n")).await;
    set_pages(&mut connection, 0..1000).await;
    assert_eq!(connection.line("EXISTS a b c d e f").await, ":6");
    assert_eq!(connection.line("EXISTS unwatched").await, ":0");
}

#[tokio::test]
async fn a_lock_that_a_transaction_renews_outlasts_cached_hashes() {
    let cluster = start(3, Options::default().setting("server.cache.capacity", 100)).await;
    let mut connection = Connection::to(&cluster[0]).await;
    let renewal =
        "SET lock a NX EX 9000\r\nMULTI\r\nSET lock a XX EX 9000\r\nSET other v\r\nEXEC\r\n";
    let replies = "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n";
    connection.expect(renewal, replies).await;
    for first in (0..1000).step_by(50) {
        let hashes = String::from_iter((first..first + 50).map(|it| format!("HSET h{it} f v\r\n")));
        connection.expect(hashes, ":1\r\n".repeat(50)).await;
    }
    assert_eq!(connection.line("EXISTS lock").await, ":1");
}

#[tokio::test]
async fn copies_of_protected_entries_are_protected() {
    let options = Options::default().setting("server.cache.capacity", 100);
    let mut cluster = start(3, options).await;
    write_all_kinds(&mut Connection::to(&cluster[0]).await).await;
    for node in 0..3 {
        cluster[node].kill9();
        cluster[node].restart().await;
        cluster.wait_until_safe().await;
    }
    let mut connection = Connection::to(&cluster[0]).await;
    set_pages(&mut connection, 0..1000).await;
    assert_eq!(
        connection.line(&format!("EXISTS {PROTECTED_KEYS}")).await,
        ":9"
    );
}

#[tokio::test]
async fn commands_without_denyoom_use_a_bounded_reserve() {
    let script = "redis.call('DEL', KEYS[1]) return redis.call('SET', KEYS[2], 'v')";
    for nodes in [1, 3] {
        let options = Options::default()
            .setting("server.cache.capacity", 50)
            .setting("server.cache.eviction", "none");
        let cluster = start(nodes, options).await;
        let mut connection = Connection::to(&cluster[0]).await;
        set_pages(&mut connection, 0..50).await;
        cluster
            .wait_until_nothing_is_owed(&Vec::from_iter(0..nodes))
            .await;
        assert_eq!(connection.line("RENAME page0 renamed").await, "+OK");
        let flush = "SELECT 1\r\nMULTI\r\nFLUSHDB\r\nDEL a\r\nEXEC\r\nSELECT 0\r\n";
        let replies = "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:0\r\n+OK\r\n";
        connection.expect(flush, replies).await;
        let mut stored = 0;
        for number in 0..20 {
            let command = format!("EVAL \"{script}\" 2 absent new{number}");
            stored += usize::from(connection.line(&command).await == "+OK");
        }
        assert!(
            (1..=5).contains(&stored),
            "{stored} with a reserve of 4 entries"
        );
        assert!(connection.line("RPUSH jobs job").await.starts_with("-OOM"));
    }
}
