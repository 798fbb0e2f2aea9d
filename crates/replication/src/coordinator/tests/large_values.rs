//! Tests of requests that fetch a large value. The tests take the place of the task that fetches.

use super::*;
use crate::{coordinator::context::recorder::Recorder, staging::NotFetched, test_nodes::record};

#[tokio::test]
async fn a_transfer_continues_at_another_owner_if_its_source_fails_after_the_deadline() {
    let world = TestCluster::new();
    let (coordinator, key, value) = (&world.coordinator, key(), record(Duration::ZERO));
    let (staging, recorder) = (
        &coordinator.context.staging,
        Recorder::off(&coordinator.context),
    );
    let placement = coordinator.context.placement(&key).expect("a ring");
    let mut owners = placement.configuration.owners().iter();
    let holder = owners
        .position(|it| it.node_id == NODES[1])
        .expect("an owner");
    let options = world.options(500);
    let attempt = RequestAttempt::new(&placement, &key, options, &recorder);
    let fetches = async {
        assert_eq!(staging.next_wanted().await.source, NODES[1]);
        staging.note_fetch_size(&key, 512 << 20);
        while world.clock.monotonic() < options.deadline {
            world.clock.sleep(Duration::from_millis(10)).await;
        }
        staging.end_fetch(&key, Err(NotFetched("connection reset".to_owned())), None);
        assert_eq!(staging.next_wanted().await.source, NODES[2]);
        staging.end_fetch(&key, Ok(value.clone()), None);
        std::future::pending().await
    };
    let fetched = tokio::select! {
        biased;
        fetched = coordinator.reads.fetch_offered(attempt, holder as u8, value.version) => fetched,
        never = fetches => never,
    };
    assert_eq!(fetched.map(|it| it.version), Some(value.version));
}
