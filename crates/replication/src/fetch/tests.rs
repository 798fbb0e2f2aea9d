use std::pin::{Pin, pin};

use shard_cache_membership::identity::NodeId;

use super::*;
use crate::{
    telemetry::traces::Tracer,
    test_nodes::{Behaviour, Peers, SLOTS, key},
    version::Version,
};

const SOURCE: NodeId = NodeId(2);
const OTHER: NodeId = NodeId(3);

fn wanted_from(source: NodeId) -> Wanted {
    Wanted {
        key: key("large"),
        version: Version::default(),
        source,
        purpose: Purpose::Read,
    }
}

/// Whether a fetch ends within a second of simulated time.
async fn ends(context: &NodeContext, fetch: Pin<&mut impl Future<Output = ()>>) -> bool {
    let second = async {
        for _ in 0..50 {
            context.clock.sleep(SOURCE_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = fetch => true,
        () = second => false,
    }
}

#[tokio::test]
async fn a_fetch_gives_up_a_silent_source_only_for_a_reachable_one() {
    let peers = Peers::new(
        SLOTS,
        &[NodeId(1), SOURCE, OTHER],
        Arc::default(),
        Tracer::off(),
    );
    let context = peers.context(NodeId(1));
    let staging = context.replica.staging();
    let (_, result) = staging.want(wanted_from(SOURCE)).expect("room");
    let fetch = Fetch {
        wanted: staging.next_wanted().await,
        context: context.clone(),
        paged: Arc::new(Semaphore::new(1)),
    };
    let mut fetch = pin!(fetch.run());
    peers.set_behaviour(SOURCE, Behaviour::Silent);
    assert!(!ends(&context, fetch.as_mut()).await);
    peers.set_behaviour(SOURCE, Behaviour::Unreachable);
    assert!(!ends(&context, fetch.as_mut()).await);
    peers.set_behaviour(OTHER, Behaviour::Unreachable);
    staging.want(wanted_from(OTHER));
    assert!(!ends(&context, fetch.as_mut()).await);
    peers.set_behaviour(OTHER, Behaviour::Answers);
    assert!(ends(&context, fetch.as_mut()).await);
    assert!(matches!(*result.borrow(), Some(Err(_))));
}
