//! Local reads over gRPC and HTTP. `sim/tests/nodes/local_reads.rs` tests their promises under faults.

use shard_cache_client::{CallOptions, Consistency, Ttl, Value};

use crate::harness::{Cluster, Options, PATIENCE, met, until};

#[tokio::test]
async fn each_kind_of_read_becomes_local_and_sees_the_writes_of_other_nodes() {
    let cluster = Cluster::start(3, Options::default()).await;
    let (reader, writer) = (cluster.client(0).await, cluster.client(1).await);
    let options = CallOptions::default();
    // Such reads must not count as local.
    let at_all = CallOptions {
        consistency: Consistency::All,
        ..CallOptions::default()
    };
    for value in ["first", "second"].map(Value::from) {
        let written = writer.set("a", value.clone(), Ttl::Never, &options).await;
        written.expect("a write");
        until("all reads are local", PATIENCE, async || {
            let local_reads = async || cluster[0].figure("shardcache_local_reads_total", &[]).await;
            let before = local_reads().await;
            let explained = reader.get_explained("a", &options).await;
            let mut reads = (reader.get_many(&["a"], &options).await).expect("a batch");
            reads.extend([explained.outcome, reader.get("a", &options).await]);
            for read in reads {
                assert_eq!(
                    read.expect("a read").hit.map(|it| it.value),
                    Some(value.clone())
                );
            }
            assert_eq!(cluster[0].http("/v1/keys/a").await?.status, 200);
            let of_all = reader.get_many(&["a"], &at_all).await;
            of_all.map_err(|error| error.to_string())?;
            let path = explained.explain.expect("an explanation").read_path;
            let count = local_reads().await - before;
            met(
                path == "local" && count == 4,
                format!("{path}, {count} local reads"),
            )
        })
        .await;
    }
}
