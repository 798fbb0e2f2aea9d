//! A node with more clients than it can serve rejects the excess, serves the rest, and is not declared down.
//! `tests/timings` measures the durations.

use std::time::Duration;

use crate::harness::{
    Cluster, Options, PATIENCE,
    callers::{PUSHBACK, callers, clients, refusals_while_peers_are_frozen},
    member_monitor::MemberMonitor,
    until,
};

/// Limit for client requests in flight.
const LIMIT: usize = 16;
/// Number of clients, as a multiple of `LIMIT`.
const EXCESS: usize = 5;
/// Number of requests that must succeed during the overload.
const ANSWERED: usize = 500;
/// Number of requests that the test sends while `LIMIT` requests are in flight. The node must reject all of them.
const REFUSED: usize = 20;

#[tokio::test]
async fn a_request_above_the_concurrency_limit_is_rejected() {
    let options = Options::default()
        .setting("server.limits.max_concurrent_requests", LIMIT)
        // With this timeout, the node does not treat the frozen (SIGSTOP) peers as stalled, so requests keep waiting
        // for them.
        .setting("server.peer.stall_timeout", "30s")
        .setting("server.gossip.profile", "wan");
    let cluster = Cluster::start(3, options).await;
    for reason in ["concurrency", "cpu"] {
        assert_eq!(cluster[0].shed(reason).await, 0, "a series at zero");
    }
    let mut refused = Vec::new();
    until("the excess is rejected", PATIENCE, async || {
        refusals_while_peers_are_frozen(&cluster, LIMIT, REFUSED, &mut refused).await
    })
    .await;
    let is_told_when = |pause: Duration| PUSHBACK.contains(&pause);
    for refusal in &refused {
        assert!(refusal.retry_after.is_some_and(is_told_when), "{refusal:?}");
    }
    assert_eq!(cluster[0].shed("concurrency").await, refused.len() as u64);
}

#[tokio::test]
async fn requests_above_the_limit_are_shed_and_counted_and_the_others_are_served() {
    let options = Options::default().setting("server.limits.max_concurrent_requests", LIMIT);
    let cluster = Cluster::start(3, options).await;
    let clients = clients(&cluster, EXCESS * LIMIT).await;
    let monitor = MemberMonitor::start(&cluster);
    let seen = callers(&clients, EXCESS * LIMIT, ANSWERED).await;
    monitor.finish().await;
    assert!(seen.other.is_empty(), "{:?}", seen.other);
    assert!(seen.admitted.len() >= ANSWERED && !seen.shed.is_empty());
    let counted = cluster[0].shed("concurrency").await;
    assert_eq!(
        counted,
        seen.shed.len() as u64,
        "every rejection is counted once"
    );
    let again = callers(&clients[..1], LIMIT / 2, ANSWERED / 10).await;
    assert!(
        again.shed.is_empty() && again.other.is_empty(),
        "all requests are served again"
    );
}
