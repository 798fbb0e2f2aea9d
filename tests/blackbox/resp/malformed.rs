//! Collections that cannot be decoded.

use shard_cache_client::{CallOptions, Ttl, Value};

use super::Connection;
use crate::harness::{Cluster, Options};

#[tokio::test]
async fn a_malformed_collection_has_its_own_error_and_metric() {
    const ERROR: &str = "-ERR shard-cache: malformed collection";
    let cases: [(&[u8], &str); 6] = [
        (b"\xffshard-cache hash 1\n", "HGETALL key"),
        (b"\xffsclist\x01", "RPUSH key a"),
        (b"\xffsclist\x01", "BLPOP key 0"),
        (
            b"\xffsc-set\x01",
            "EVAL \"return redis.call('SCARD', KEYS[1])\" 1 key",
        ),
        (b"\xffsczset\x01", "ZRANGE key 0 -1"),
        (b"\xffsczset\x01", "ZUNION 2 key other"),
    ];
    for nodes in [1, 3] {
        let cluster = Cluster::start(nodes, Options::default()).await;
        let (client, options) = (cluster.client(0).await, CallOptions::default());
        let mut connection = Connection::to(&cluster[0]).await;
        for (header, command) in cases {
            // The first element ends early.
            let value = Value::from([header, b"\x09"].concat());
            client
                .set("key", value, Ttl::Never, &options)
                .await
                .expect("it is stored");
            let reply = connection.line(command).await;
            assert!(reply.starts_with(ERROR), "{command}: {reply}");
            assert!(connection.line("XLEN key").await.starts_with("-WRONGTYPE"));
        }
        connection
            .expect(
                "MULTI\r\nZADD key 1 a\r\nEXEC\r\n",
                "+OK\r\n+QUEUED\r\n*1\r\n",
            )
            .await;
        assert!(connection.next_line().await.starts_with(ERROR));
        connection.expect("DEL key\r\n", ":1\r\n").await;
        let counted = cluster[0].figure("shardcache_malformed_collections_total", &[]);
        assert_eq!(counted.await, cases.len() as u64 + 1);
    }
}
