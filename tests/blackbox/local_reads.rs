//! Local reads over gRPC and HTTP. `sim/tests/nodes/local_reads.rs` tests their promises under faults.

use shard_cache_client::{CallOptions, Consistency, LoadOptions, Ttl, Value};

use crate::harness::{Cluster, Options, PATIENCE, met, until};

/// On a busy machine, a scrape can outlast the node's permits. The reads that follow it are then not local.
const READS_PER_SCRAPE: u64 = 20;

/// How much the first node's count of local reads rises while it repeats `read`.
async fn count_local(cluster: &Cluster, mut read: impl AsyncFnMut()) -> u64 {
    let count = async || cluster[0].figure("shardcache_local_reads_total", &[]).await;
    let before = count().await;
    for _ in 0..READS_PER_SCRAPE {
        read().await;
    }
    count().await - before
}

async fn await_local(cluster: &Cluster, kind: &str, read: impl AsyncFn()) {
    until(&format!("{kind} is local"), PATIENCE, async || {
        let count = count_local(cluster, &read).await;
        assert!(count <= READS_PER_SCRAPE, "{kind}: {count} local reads");
        met(count > 0, "no local read")
    })
    .await;
}

#[tokio::test]
async fn each_kind_of_read_becomes_local_and_sees_the_writes_of_other_nodes() {
    let cluster = Cluster::start(3, Options::default()).await;
    let (reader, writer) = (cluster.client(0).await, cluster.client(1).await);
    let options = CallOptions::default();
    let at_all = CallOptions {
        consistency: Consistency::All,
        ..CallOptions::default()
    };
    for value in ["first", "second"].map(Value::from) {
        let written = writer.set("a", value.clone(), Ttl::Never, &options).await;
        written.expect("a write");
        let check = |found: Option<Value>| assert_eq!(found.as_ref(), Some(&value));
        await_local(&cluster, "Get", async || {
            let read = reader.get("a", &options).await.expect("a read");
            check(read.hit.map(|it| it.value));
        })
        .await;
        await_local(&cluster, "a batch", async || {
            let mut reads = reader.get_many(&["a"], &options).await.expect("a batch");
            check(reads.remove(0).expect("a read").hit.map(|it| it.value));
        })
        .await;
        await_local(&cluster, "a read through the cache", async || {
            let load = async || Err("the key has no value");
            let read = reader.get_or_load("a", &LoadOptions::default(), load).await;
            check(Some(read.expect("a hit").value));
        })
        .await;
        for path in ["/v1/keys/a", "/v1/keys/a?fill=true"] {
            await_local(&cluster, path, async || {
                let response = cluster[0].http(path).await.expect("a response");
                assert_eq!(response.status, 200);
            })
            .await;
        }
        until("an explained read is local", PATIENCE, async || {
            let mut explained_as_local = 0;
            let count = count_local(&cluster, async || {
                let explained = reader.get_explained("a", &options).await;
                check(explained.outcome.expect("a read").hit.map(|it| it.value));
                let path = explained.explain.expect("an explanation").read_path;
                explained_as_local += u64::from(path == "local");
                reader.get_many(&["a"], &at_all).await.expect("a batch");
            })
            .await;
            assert_eq!(count, explained_as_local, "reads at level ALL do not count");
            met(count > 0, "no local read")
        })
        .await;
    }
}
