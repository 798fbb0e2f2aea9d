//! Spreads the gRPC and HTTP connections over all nodes again after a node has joined or returned.
//!
//! A load balancer or a DNS name chooses a node only for a new connection. Each node therefore asks its clients to reconnect
//! once, with HTTP/2's GOAWAY or with `Connection: close`. Requests in progress finish. The Redis protocol has no such message.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use shard_cache_membership::{record::Phase, view::View};
use tokio::sync::watch;

use super::OpenConnections;

/// The interval at which the node checks whether a new node has copied its slots.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for load balancers to notice that a new node is ready. A further arrival restarts it.
const DELAY: Duration = Duration::from_secs(10);
/// The connections reconnect in this many groups, one per [`GROUP_PAUSE`].
const GROUPS: usize = 100;
const GROUP_PAUSE: Duration = Duration::from_millis(100);

/// Runs until the node stops. `is_settled` tells whether all owners have copied their slots.
pub(crate) async fn rebalance(
    connections: OpenConnections,
    mut view: watch::Receiver<Arc<View>>,
    is_settled: impl Fn() -> bool + Sync,
) {
    let clock = connections.clock();
    let mut known = BTreeSet::new();
    let mut arrival = async || {
        loop {
            let running = |view: &View| {
                let peers = view.present().filter(|it| it.node_id != view.own);
                let records = peers.filter_map(|it| it.record.as_ref());
                let active = records.filter(|it| it.phase == Phase::Active);
                BTreeSet::from_iter(active.map(|it| (it.node_id, it.bump)))
            };
            let before = std::mem::replace(&mut known, running(&view.borrow_and_update()));
            if !known.is_subset(&before) {
                return;
            }
            if view.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    };
    loop {
        arrival().await;
        loop {
            let ready = async {
                clock.sleep(CHECK_INTERVAL).await;
                while !is_settled() {
                    clock.sleep(CHECK_INTERVAL).await;
                }
                clock.sleep(DELAY).await;
            };
            tokio::select! {
                biased;
                () = arrival() => {}
                () = ready => break,
            }
        }
        let all = connections.all();
        for group in all.chunks(all.len().div_ceil(GROUPS).max(1)) {
            group.iter().for_each(|it| it.rebalance());
            clock.sleep(GROUP_PAUSE).await;
        }
    }
}
