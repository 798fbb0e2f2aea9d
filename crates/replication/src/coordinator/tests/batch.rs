//! Batched Sets have the same results as single ones.

use super::*;
use crate::store::Body;

const BEHAVIOURS: [Behaviour; 4] = [
    Behaviour::Answers,
    Behaviour::Breaks,
    Behaviour::Silent,
    Behaviour::Unreachable,
];

/// Timeout of a request, in milliseconds. All requests share one simulated clock, and a sleep in any request advances
/// it. The timeout must therefore exceed the sum of all their sleeps.
const MILLIS: u64 = 2_000;

fn keys() -> impl Iterator<Item = Key> {
    (0..5).map(|number| Key::new(format!("key-{number}").into()))
}

impl TestCluster {
    /// Sets all keys in one batch.
    async fn set_batch(&self, value: &'static str) -> Vec<Result<CommandResult, RequestError>> {
        let sets = keys().map(|key| Set {
            key,
            value: text(value),
            ttl: Ttl::Never,
        });
        let batched = self
            .coordinator
            .set_batch(sets.collect(), self.options(MILLIS));
        self.run(batched).await
    }

    /// Sets all keys one by one.
    async fn set_each(&self, value: &'static str) -> Vec<Result<CommandResult, RequestError>> {
        let mut results = Vec::new();
        for key in keys() {
            let request = Request {
                key,
                command: set_to(value),
                options: self.options(MILLIS),
                trace: None,
            };
            let outcome = self.run(self.coordinator.execute(request)).await;
            results.push(outcome.result);
        }
        results
    }

    /// For each key, which nodes hold this value.
    fn holders(&self, value: &'static str) -> Vec<[bool; 3]> {
        let is_held = |node: usize, key: &Key| {
            let found = self.nodes[node].store.peek(key, self.clock.wall_millis());
            matches!(found, Lookup::Hit(Record { body: Body::Value(held), .. }) if held == text(value))
        };
        keys()
            .map(|key| [0, 1, 2].map(|node| is_held(node, &key)))
            .collect()
    }
}

/// The part of a result that does not depend on timing.
fn outcome(result: &Result<CommandResult, RequestError>) -> Result<(bool, bool), &RequestError> {
    let done = result.as_ref()?;
    Ok((done.found, done.degraded))
}

#[tokio::test]
async fn batched_and_single_sets_have_the_same_results() {
    for first in BEHAVIOURS {
        for second in BEHAVIOURS {
            let worlds = [TestCluster::new(), TestCluster::new()];
            for world in &worlds {
                let before = world.set_each("before").await;
                assert!(before.iter().all(Result::is_ok));
                world.set_behaviour(1, first);
                world.set_behaviour(2, second);
            }
            let [batched, single] = &worlds;
            let results = [
                batched.set_batch("after").await,
                single.set_each("after").await,
            ];
            let [batched_outcomes, single_outcomes] = results.each_ref().map(|results| {
                let outcomes = results.iter().map(outcome);
                outcomes.collect::<Vec<_>>()
            });
            assert_eq!(
                batched_outcomes, single_outcomes,
                "{first:?} and {second:?}"
            );
            batched.settle().await;
            single.settle().await;
            assert_eq!(batched.holders("after"), single.holders("after"));
            assert_eq!(
                batched.hint_count(),
                single.hint_count(),
                "{first:?} and {second:?}"
            );
        }
    }
}

#[tokio::test]
async fn batching_pauses_after_a_failure() {
    let world = TestCluster::new();
    let may = || world.coordinator.may_batch(world.clock.monotonic());
    world.set_batch("one").await;
    assert!(may());
    (1..3).for_each(|node| world.set_behaviour(node, Behaviour::Unreachable));
    let results = world.set_batch("two").await;
    assert!(results.iter().all(Result::is_err));
    assert!(!may());
    world.clock.sleep(Duration::from_secs(1)).await;
    assert!(may());
}

#[tokio::test]
async fn a_set_with_a_newer_version_is_retried_alone() {
    let world = TestCluster::new();
    let newer = record(&world.clock, 300, "newer");
    let key = keys().nth(2).expect("there are five");
    for node in [1, 2] {
        let now_millis = world.clock.wall_millis();
        world.nodes[node]
            .store
            .write(&key, newer.clone(), now_millis);
    }
    let results = world.set_batch("after").await;
    let versions = results.into_iter().map(|result| result.unwrap().version);
    let above: Vec<_> = versions.map(|it| it > Some(newer.version)).collect();
    assert_eq!(above, [false, false, true, false, false]);
    assert_eq!(world.holders("after"), [[true; 3]; 5]);
}

#[tokio::test]
async fn sets_are_retried_after_their_slots_have_moved() {
    let world = TestCluster::new();
    let new = ring([11, 12, 99]);
    world.use_ring(1, Arc::clone(&new));
    world.set_behaviour(2, Behaviour::Unreachable);
    let learn = async {
        world.clock.sleep(Duration::from_millis(30)).await;
        world.use_ring(0, Arc::clone(&new));
    };
    let set = world.set_batch("after");
    let (results, ()) = futures_util::future::join(set, learn).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(world.holders("after"), [[true, true, false]; 5]);
}

#[tokio::test]
async fn a_dropped_batch_still_leaves_hints() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Silent);
    world.set_behaviour(2, Behaviour::Silent);
    let options = world.options(50);
    let set = |key| Set {
        key,
        value: text("one"),
        ttl: Ttl::Never,
    };
    {
        let sets = keys().map(set).collect();
        let mut batch = std::pin::pin!(world.coordinator.set_batch(sets, options));
        assert!(futures_util::poll!(&mut batch).is_pending());
    }
    assert_eq!(world.hint_count(), 0);
    world.settle().await;
    assert_eq!(world.hint_count(), 10, "two owners of each key");
}
