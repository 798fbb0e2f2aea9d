//! Local reads on real connections. `sim/tests/nodes/local_reads.rs` tests their promises under faults.

use super::Connection;
use crate::harness::{Cluster, Options, PATIENCE, met, until};

#[tokio::test]
async fn a_pipeline_reads_its_own_writes_and_other_keys_locally() {
    let cluster = Cluster::start(3, Options::default()).await;
    let mut client = Connection::to(&cluster[0]).await;
    client
        .expect(
            "SET a 1\r\nSET b 2\r\nRPUSH list x\r\n",
            "+OK\r\n+OK\r\n:1\r\n",
        )
        .await;
    let mut round = 0;
    until("all reads of unchanged keys are local", PATIENCE, async || {
        round = round % 9 + 1;
        let before = cluster[0].metric("shardcache_local_reads_total", &[]).await?;
        let commands = format!("MGET a b\r\nSET c {round}\r\nGET a\r\nLLEN list\r\nGET list\r\nEXISTS none\r\nGET c\r\n");
        let replies = format!(
            "*2\r\n$1\r\n1\r\n$1\r\n2\r\n+OK\r\n$1\r\n1\r\n:1\r\n\
             -WRONGTYPE Operation against a key holding the wrong kind of value\r\n:0\r\n$1\r\n{round}\r\n"
        );
        client.expect(commands, replies).await;
        let local = cluster[0].metric("shardcache_local_reads_total", &[]).await? - before;
        met(local >= 6, local)
    })
    .await;
}
