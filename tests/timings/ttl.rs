//! Values expire after their time to live, measured with the machine's clock. `tests/blackbox/ttl.rs` checks the exact
//! moment with a clock that the test controls.

use std::time::Duration;

use shard_cache_client::{CallOptions, Ttl, Value};
use tokio::time::{Instant, sleep_until};

use crate::harness::{Cluster, Options};

const LIFE: Duration = Duration::from_secs(2);
/// A value must still be served this long before its expiry.
const MARGIN: Duration = Duration::from_millis(100);
/// A value may be served for at most this time after its expiry.
const GRACE: Duration = Duration::from_millis(500);

#[tokio::test]
async fn a_value_is_served_until_it_expires_and_not_afterwards() {
    let cluster = Cluster::start(3, Options::default()).await;
    let clients = cluster.clients().await;
    let call = CallOptions::default();
    let set = clients[0].set("mortal", Value::from("v"), Ttl::After(LIFE), &call);
    set.await.expect("a healthy cluster accepts writes");
    let acked = Instant::now();
    for (after, is_served) in [(LIFE - MARGIN, true), (LIFE + GRACE, false)] {
        sleep_until(acked + after).await;
        for client in &clients {
            let read = client.get("mortal", &call).await.expect("an answer");
            let at = client.endpoint();
            assert_eq!(read.hit.is_some(), is_served, "{after:?} later at {at}");
        }
    }
}
