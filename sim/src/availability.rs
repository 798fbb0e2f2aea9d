//! Checks that an undisturbed cluster serves all keys. Nodes may join and leave faster than their data is copied. From
//! 15 seconds after the last such change, every node must serve every key, even if much data is still to be copied.
//! This is possible because a leaving node keeps serving its slots until the new owners have copied them.
//!
//! The check is suspended during faults. After a node has lost its memory, it is also suspended until the owners of all
//! slots are full.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::{
    client_request::ClientRequest,
    cluster::Cluster,
    disturbance::RECOVERY_TIME,
    history::{Consistency, Outcome},
    workload::Client,
};

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(5);
/// Number of keys that each check reads on every node.
const KEYS: u32 = 8;
/// Maximum number of attempts of a read. A single attempt may fail, because the node may be adopting a new list of
/// owners at that moment.
const TRIES: u32 = 4;
/// Maximum number of shed attempts, if the clients can fill a node's limit on requests in flight. The node must then shed
/// some reads, but not all.
const SHED_TRIES: u32 = 40;
const SHED: &str = "ResourceExhausted: overloaded";
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// Number of the client that sends these reads, for the history.
const READER: u32 = (1 << 30) + 2;

/// Repeats the check until the run ends, except while `is_paused` is set.
pub(crate) async fn watch(cluster: Cluster, is_paused: Arc<AtomicBool>) {
    let mut client = Client::new(cluster.clone(), READER);
    let (world, keys) = (cluster.world(), cluster.options().load.keys);
    let is_left_alone = || cluster.disturbance().is_over(world.now());
    let may_shed =
        cluster.options().topology.requests_max < usize::from(cluster.options().load.clients);
    let mut first = 0;
    loop {
        world.sleep(INTERVAL).await;
        if is_paused.load(Ordering::Relaxed) {
            continue;
        }
        for node in cluster.running() {
            for key in (0..KEYS).map(|key| (first + key) % keys) {
                let (mut tries, mut shed) = (0, 0);
                while is_left_alone() && cluster.is_member(node) {
                    let read = ClientRequest::read(node, key, Consistency::Quorum);
                    match client.ask_with(read, Outcome::clone).await {
                        Outcome::Ok(_) => break,
                        Outcome::Failed(it) if may_shed && it.reason.starts_with(SHED) => shed += 1,
                        _ => tries += 1,
                    }
                    if tries == TRIES || shed == SHED_TRIES {
                        cluster.fail(format!(
                            "node-{node} does not serve key {key}, although the cluster was undisturbed for \
                             {RECOVERY_TIME:?}, at {:?}",
                            Duration::from_nanos(world.now())
                        ));
                        return;
                    }
                    world.sleep(PAUSE).await;
                }
            }
        }
        first = (first + KEYS) % keys;
    }
}
