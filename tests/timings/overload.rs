//! A node with too many concurrent requests rejects the excess at once, and serves the admitted ones about as fast as
//! under normal load. `tests/blackbox/overload.rs` checks the counts.

use std::time::Duration;

use shard_cache_client::Client;

use crate::harness::{
    Cluster, Options,
    callers::{callers, clients, quantile, refusals_while_peers_are_frozen},
};

/// `max_concurrent_requests` of the nodes.
const LIMIT: usize = 16;
/// Number of concurrent callers under overload, as a multiple of `LIMIT`.
const EXCESS: usize = 5;
/// Answered requests in each phase.
const ANSWERED: usize = 4_000;
/// Maximum time until a client receives a rejection from a node with an idle CPU.
const SHED_WITHIN: Duration = Duration::from_millis(5);
/// Number of rejections to measure in one round.
const REFUSED: usize = 300;
/// Share of rejections that must arrive within `SHED_WITHIN`. Below 1, because the machine may pause.
const SHED_QUANTILE: f64 = 0.99;
/// Maximum number of rounds. One good round is enough to pass, because other load on the machine may spoil a round.
const ROUNDS_MAX: usize = 5;
/// Maximum p99 latency of admitted requests under overload, as a multiple of the p99 latency under normal load.
const SLOWER_MAX: u32 = 3;

/// The admitted requests wait for frozen peers, so the CPU is idle. A slow rejection is therefore caused by the node's
/// code, and not by a lack of CPU time.
#[tokio::test]
async fn a_request_above_the_concurrency_limit_is_rejected_at_once() {
    let options = Options::default()
        .setting("server.limits.max_concurrent_requests", LIMIT)
        // With these two settings, the frozen peers count as neither stalled nor down, so that requests wait for them.
        .setting("server.peer.stall_timeout", "30s")
        .setting("server.gossip.profile", "wan");
    let cluster = Cluster::start(3, options).await;
    let mut late = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let mut refused = Vec::new();
        let round = refusals_while_peers_are_frozen(&cluster, LIMIT, REFUSED, &mut refused).await;
        let took: Vec<Duration> = refused.iter().map(|refusal| refusal.took).collect();
        let slowest = quantile(&took, SHED_QUANTILE);
        let seen = format!("p50 {:.1?}, p99 {slowest:.1?}", quantile(&took, 0.5));
        println!("{} rejections: {seen}; {round:?}", refused.len());
        if round.is_ok() && slowest <= SHED_WITHIN {
            return;
        }
        late.push(seen);
    }
    panic!("rejections took longer than {SHED_WITHIN:?}: {late:?}");
}

#[tokio::test]
async fn requests_above_the_limit_are_shed_and_the_others_stay_fast() {
    let options = Options::default().setting("server.limits.max_concurrent_requests", LIMIT);
    let cluster = Cluster::start(3, options).await;
    let clients = clients(&cluster, EXCESS * LIMIT).await;
    // Warms up connections and code.
    callers(&clients, LIMIT, ANSWERED / 4).await;
    let mut slow = Vec::new();
    for _ in 0..ROUNDS_MAX {
        match round(&clients).await {
            Ok(()) => return,
            Err(reason) => slow.push(reason),
        }
    }
    panic!("{}", slow.join("; "));
}

/// Measures normal load, and then overload. Returns an error if requests were too slow, which other load on the machine
/// can cause.
async fn round(clients: &[Client]) -> Result<(), String> {
    let normal = callers(clients, LIMIT, ANSWERED).await;
    let excess = callers(clients, EXCESS * LIMIT, ANSWERED).await;
    for (count, seen) in [(LIMIT, &normal), (EXCESS * LIMIT, &excess)] {
        assert!(seen.other.is_empty(), "{:?}", seen.other);
        println!(
            "{count} callers: {} answered, p50 {:.1?}, p99 {:.1?}; {} shed, p50 {:.1?}, p99 {:.1?}",
            seen.admitted.len(),
            quantile(&seen.admitted, 0.5),
            quantile(&seen.admitted, 0.99),
            seen.shed.len(),
            quantile(&seen.shed, 0.5),
            quantile(&seen.shed, 0.99),
        );
    }
    assert!(excess.shed.len() >= EXCESS * LIMIT, "too few requests shed");
    let [normal_p99, excess_p99] = [&normal, &excess].map(|seen| quantile(&seen.admitted, 0.99));
    if excess_p99 > normal_p99 * SLOWER_MAX {
        return Err(format!(
            "p99 {excess_p99:?} is more than {SLOWER_MAX} times {normal_p99:?}"
        ));
    }
    let (shed_p50, excess_p50) = (quantile(&excess.shed, 0.5), quantile(&excess.admitted, 0.5));
    // Rejected and served requests both wait for the busy CPU. Only served requests also wait for peers, so rejections
    // must be faster.
    if shed_p50 > excess_p50 {
        return Err(format!(
            "the median rejection took {shed_p50:?}, longer than the median served request ({excess_p50:?})"
        ));
    }
    Ok(())
}
