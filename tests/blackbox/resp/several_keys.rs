//! Scripts and commands on several keys, while other clients use the same keys.

use futures_util::future::join_all;

use super::Connection;
use crate::harness::{Cluster, LaunchOptions, Options};

const ROUNDS: usize = 100;

#[tokio::test]
async fn scripts_that_read_each_others_key_do_not_both_write() {
    let cluster = Cluster::shared().await;
    let mut first = Connection::to(&cluster[0]).await;
    let mut second = Connection::to(&cluster[1]).await;
    // The script receives both keys in `ARGV`, so the node does not know in advance which keys it uses.
    let script = "if redis.call('exists', ARGV[2]) == 1 then return 0 end return redis.call('incr', ARGV[1])";
    for round in 0..ROUNDS {
        let command =
            |own, other| format!("EVAL \"{script}\" 0 skew:{round}:{own} skew:{round}:{other}");
        let (a, b) = (command('a', 'b'), command('b', 'a'));
        let mut replies: [String; 2] = tokio::join!(first.line(&a), second.line(&b)).into();
        replies.sort();
        assert_eq!(replies, [":0", ":1"]);
    }
}

#[tokio::test]
async fn scripts_and_single_commands_share_their_keys_without_errors() {
    let cluster = Cluster::shared().await;
    let script = "EVAL \"redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])\" 2";
    let commands = [
        format!("{script} shared:a shared:b"),
        format!("{script} shared:b shared:a"),
        "INCR shared:a".to_owned(),
        "INCR shared:b".to_owned(),
    ];
    let clients = commands.iter().zip(cluster.nodes().iter().cycle());
    let clients = clients.map(|(command, node)| async move {
        let (mut connection, mut failures) = (Connection::to(node).await, 0);
        for _ in 0..ROUNDS {
            failures += usize::from(!connection.line(command).await.starts_with(':'));
        }
        failures
    });
    let failures: usize = join_all(clients).await.into_iter().sum();
    assert_eq!(failures, 0);
    let mut connection = Connection::to(&cluster[2]).await;
    for key in ["shared:a", "shared:b"] {
        let count = number(&connection.line(&format!("INCRBY {key} 0")).await);
        assert_eq!(count, 3 * ROUNDS, "{key}");
    }
}

#[tokio::test]
async fn a_transaction_does_not_abort_others_that_watch_the_same_key() {
    let cluster = Cluster::shared().await;
    let mut first = Connection::to(&cluster[0]).await;
    let mut second = Connection::to(&cluster[1]).await;
    first.expect("SET watched:setting 1\r\n", "+OK\r\n").await;
    for connection in [&mut first, &mut second] {
        connection
            .expect("WATCH watched:setting\r\n", "+OK\r\n")
            .await;
    }
    for (connection, count) in [(&mut first, 1), (&mut second, 2)] {
        let replies = format!("+OK\r\n+QUEUED\r\n*1\r\n:{count}\r\n");
        connection
            .expect("MULTI\r\nINCR watched:count\r\nEXEC\r\n", replies)
            .await;
    }
}

#[tokio::test]
async fn scripts_keep_the_expiry_of_the_keys_that_they_change() {
    let cluster = Cluster::shared().await;
    let mut connection = Connection::to(&cluster[0]).await;
    connection
        .expect("SET expiring:a 0 EX 3600\r\n", "+OK\r\n")
        .await;
    let before = expiry(&mut connection).await;
    let script = "EVAL \"redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])\" 2 expiring:a expiring:b";
    for round in 1..=3 * ROUNDS {
        assert_eq!(connection.line(script).await, format!(":{round}"));
    }
    let after = expiry(&mut connection).await;
    assert!(before.abs_diff(after) < 20, "from {before} to {after}");
}

/// Returns the expiry time of `expiring:a`. Takes the lowest of several readings, because a node that stalls during
/// `PEXPIRETIME` reports a time that is too late.
async fn expiry(connection: &mut Connection) -> usize {
    let mut lowest = usize::MAX;
    for _ in 0..10 {
        lowest = lowest.min(number(&connection.line("PEXPIRETIME expiring:a").await));
    }
    lowest
}

#[tokio::test]
async fn a_script_cannot_write_more_than_the_limit_of_a_transaction() {
    // In an unoptimised build, the script would exceed the default timeout before it reaches the size limit.
    let node = LaunchOptions::new("large", 1).setting("server.resp.script_timeout", "5s");
    let cluster = Cluster::launch([node]).await;
    cluster.wait_until_ready().await;
    let mut connection = Connection::to(&cluster[0]).await;
    let script = "for i = 1, 140 do redis.call('setrange', 'large:' .. i, 1000000, 'x') end";
    let reply = connection.line(&format!("EVAL \"{script}\" 0")).await;
    assert!(reply.contains("at most 128 MiB"), "{reply}");
    assert_eq!(connection.line("EXISTS large:1").await, ":0");
}

#[tokio::test]
async fn a_script_that_joins_large_strings_forever_is_stopped() {
    let cluster = Cluster::shared().await;
    let mut connection = Connection::to(&cluster[0]).await;
    let script = "local a = string.rep('x', 1e6) while true do local b = a .. 'y' end";
    let reply = connection.line(&format!("EVAL \"{script}\" 0")).await;
    assert!(reply.contains("server.resp.script_timeout"), "{reply}");
}

fn number(reply: &str) -> usize {
    let number = reply
        .strip_prefix(':')
        .and_then(|digits| digits.parse().ok());
    number.unwrap_or_else(|| panic!("{reply} is no number"))
}

#[tokio::test]
async fn mget_and_mset_reply_alike_on_one_node_and_in_a_cluster() {
    let (long, many) = ("x".repeat(5_000), "4k".repeat(2_000));
    let bulk = |value: &str| format!("${}\r\n{value}\r\n", value.len());
    for nodes in [1, 5] {
        let cluster = Cluster::start(nodes, Options::default()).await;
        let mut client = Connection::to(&cluster[0]).await;
        for (sent, reply) in [
            ("SET a 0 EX 100".to_owned(), "+OK\r\n".to_owned()),
            (
                format!("MSET a 1 b 2 long {long} many {many}"),
                "+OK\r\n".to_owned(),
            ),
            ("TTL a".to_owned(), ":-1\r\n".to_owned()),
            ("MSET b 3 c 4 b 5".to_owned(), "+OK\r\n".to_owned()),
            ("HSET hash field value".to_owned(), ":1\r\n".to_owned()),
            (
                "MGET a none b a".to_owned(),
                format!("*4\r\n{}$-1\r\n{}{}", bulk("1"), bulk("5"), bulk("1")),
            ),
            // Each of these leaves the shortest path after its first values.
            (
                "MGET a hash".to_owned(),
                format!("*2\r\n{}$-1\r\n", bulk("1")),
            ),
            (
                "MGET a long".to_owned(),
                format!("*2\r\n{}{}", bulk("1"), bulk(&long)),
            ),
            (
                format!("MGET{}", " many".repeat(70)),
                format!("*70\r\n{}", bulk(&many).repeat(70)),
            ),
            (
                format!("EXISTS{}", " a none".repeat(70)),
                ":70\r\n".to_owned(),
            ),
        ] {
            client.expect(sent + "\r\n", reply).await;
        }
    }
}

#[tokio::test]
async fn pipelined_mgets_keep_their_order_their_errors_and_their_large_values() {
    let cluster = Cluster::start(5, Options::default()).await;
    let mut client = Connection::to(&cluster[0]).await;
    let bulk = |value: &str| format!("${}\r\n{value}\r\n", value.len());
    // Together, the replies with this value exceed the memory that one connection may reserve.
    let large = "x".repeat(300_000);
    let set = format!("*3\r\n{}", ["SET", "large", &large].map(bulk).concat());
    client.expect(set, "+OK\r\n").await;
    let (mut sent, mut replies) = (String::new(), String::new());
    for round in 0..3 {
        let value = round.to_string();
        sent += &format!("MSET a {value} b {value}\r\n");
        replies += "+OK\r\n";
        sent += &("MGET a none\r\n".repeat(128) + &"MGET large b\r\n".repeat(32));
        replies += &format!("*2\r\n{}$-1\r\n", bulk(&value)).repeat(128);
        replies += &format!("*2\r\n{}{}", bulk(&large), bulk(&value)).repeat(32);
    }
    client.expect(sent, replies).await;

    let invalid = format!("MGET a {}\r\n", "k".repeat(2_000));
    let valid = format!("*1\r\n{}", bulk("2"));
    client.expect("MGET a\r\n".repeat(3), valid.repeat(3)).await;
    let sent = format!("MGET a\r\n{invalid}MGET b\r\n");
    client.expect(sent, &valid).await;
    let error = client.next_line().await;
    assert!(
        error.starts_with("-ERR") && error.contains("2000"),
        "{error}"
    );
    client.expect("", valid).await;
}

#[tokio::test]
async fn mget_sees_no_part_of_an_mset_of_another_thread() {
    const ROUNDS: usize = 5_000;
    let cluster = Cluster::start(1, Options::default().setting("server.threads", 4)).await;
    let keys = ["a", "b", "c", "d", "e", "f"];
    let write = async |value: usize| {
        let mut client = Connection::to(&cluster[0]).await;
        let mset = format!(
            "MSET{}\r\n",
            keys.map(|it| format!(" {it} {value}")).concat()
        );
        for _ in 0..ROUNDS / 100 {
            client.expect(mset.repeat(100), "+OK\r\n".repeat(100)).await;
        }
    };
    write(0).await;
    let read = async {
        let mut client = Connection::to(&cluster[0]).await;
        for _ in 0..ROUNDS / 100 {
            let mget = format!("MGET {}\r\n", keys.join(" "));
            client.expect(mget.repeat(100), "").await;
            for _ in 0..100 {
                client.expect("", "*6\r\n$1\r\n").await;
                let first = client.next_line().await;
                client
                    .expect("", format!("$1\r\n{first}\r\n").repeat(5))
                    .await;
            }
        }
    };
    tokio::join!(write(1), write(2), read);
}
