//! Batched Sets and reads have the same results as single ones.

use super::*;
use crate::{store::Body, telemetry::HedgeOutcome};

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
        let sets = Vec::from_iter(sets);
        let batched = self
            .coordinator
            .writes
            .set_batch(&sets, self.options(MILLIS));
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

    /// Reads all keys in one batch.
    async fn read_batch(&self, op: Op, detail: Detail) -> Vec<BatchedRead> {
        let (keys, options) = (
            Vec::from_iter(keys()),
            RequestOptions {
                detail,
                ..self.options(MILLIS)
            },
        );
        self.run(self.coordinator.reads.read_batch(op, &keys, options))
            .await
    }

    /// Gives each key but the last one its name as its value.
    async fn set_to_names(&self) {
        let sets = keys().take(4).map(|key| Set {
            value: Value::of_flat(key.bytes().clone(), Form::Text),
            key,
            ttl: Ttl::Never,
        });
        let results = self
            .run(
                self.coordinator
                    .writes
                    .set_batch(&Vec::from_iter(sets), self.options(MILLIS)),
            )
            .await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }

    fn hedge_after(&self, hedge_after: Option<Duration>) {
        self.coordinator.tune(Tuning {
            default_ttl: None,
            hedge_after,
            hedge_ratio: 1.0,
        });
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
    let may = || world.coordinator.writes.may_batch(world.clock.monotonic());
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
async fn a_set_that_times_out_does_not_fail_the_other_sets_of_its_batch() {
    let world = TestCluster::new();
    // An owner whose version is too far ahead does not count, so only this key needs the silent owner.
    let key = keys().nth(2).expect("there are five");
    let ahead = record(&world.clock, 60_000, "ahead");
    (world.nodes[1].store).write(&key, ahead, world.clock.wall_millis());
    world.set_behaviour(2, Behaviour::Silent);
    let results = world.set_batch("after").await;
    let stored = Vec::from_iter(results.into_iter().map(|it| it.map(|done| done.stored)));
    let timeout = RequestError::WriteTimeout {
        stored: 0,
        needed: 2,
    };
    assert_eq!(stored, [Ok(2), Ok(2), Err(timeout), Ok(2), Ok(2)]);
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
async fn a_dropped_batch_still_leaves_hints_except_for_unanswered_proposals() {
    // Two owners of each of the five keys are silent.
    for (degrade, hints) in [(Degrade::Accept, 10), (Degrade::Refuse, 0)] {
        let world = TestCluster::new();
        world.set_behaviour(1, Behaviour::Silent);
        world.set_behaviour(2, Behaviour::Silent);
        let options = RequestOptions {
            degrade,
            ..world.options(50)
        };
        let set = |key| Set {
            key,
            value: text("one"),
            ttl: Ttl::Never,
        };
        {
            let sets = Vec::from_iter(keys().map(set));
            let mut batch = std::pin::pin!(world.coordinator.writes.set_batch(&sets, options));
            assert!(futures_util::poll!(&mut batch).is_pending());
        }
        assert_eq!(world.hint_count(), 0);
        world.settle().await;
        assert_eq!(world.hint_count(), hints);
    }
}

#[tokio::test]
async fn batched_and_single_reads_have_the_same_results() {
    let summary = |result: &Result<CommandResult, RequestError>| {
        let of = |done: &CommandResult| {
            (
                done.found,
                done.version,
                done.hit.clone().map(|it| it.value),
            )
        };
        result.as_ref().map(of).map_err(Clone::clone)
    };
    for (first, second) in BEHAVIOURS
        .into_iter()
        .flat_map(|first| BEHAVIOURS.map(|it| (first, it)))
    {
        for command in [Command::Get, Command::Exists] {
            let world = TestCluster::new();
            world.hedge_after(Some(Duration::from_millis(5)));
            world.set_to_names().await;
            world.set_behaviour(1, first);
            world.set_behaviour(2, second);
            let batched = world.read_batch(command.op(), Detail::ResultOnly).await;
            for (key, batched) in keys().zip(batched) {
                let (command, options) = (command.clone(), world.options(MILLIS));
                let request = Request {
                    key,
                    command,
                    options,
                    trace: None,
                };
                let single = world.run(world.coordinator.execute(request)).await.result;
                match batched {
                    Some(batched) => assert_eq!(
                        summary(&batched),
                        summary(&single),
                        "{first:?} and {second:?}"
                    ),
                    None => assert!(single.is_err(), "{first:?} and {second:?}"),
                }
            }
        }
    }
}

#[tokio::test]
async fn one_peer_gets_all_reads_in_one_operation() {
    let world = TestCluster::new();
    world.set_to_names().await;
    world.hedge_after(None);
    world.set_behaviour(1, Behaviour::Late);
    world.set_behaviour(2, Behaviour::Late);
    let keys = Vec::from_iter(keys());
    let batch = (world.coordinator)
        .reads
        .read_batch(Op::Get, &keys, world.options(MILLIS));
    let mut batch = std::pin::pin!(batch);
    assert!(futures_util::poll!(&mut batch).is_pending());
    let late = std::mem::take(&mut *crate::sync::lock(&world.peers.late));
    assert_eq!(late.len(), 1);
    world.in_flight.complete_together(late);
    let results = batch.await;
    let values = results.iter().flatten().flatten().map(value_of);
    let names = keys.iter().take(4).map(|it| Some(&it.bytes()[..]));
    assert!(values.eq(names.chain([None])), "{results:?}");
}

#[tokio::test]
async fn a_version_that_is_too_far_ahead_affects_only_its_key() {
    let world = TestCluster::new();
    world.set_to_names().await;
    let key = keys().nth(2).expect("there are five");
    for node in &world.nodes[1..] {
        let ahead = record(&world.clock, 2 * crate::version::DRIFT_MAX_MILLIS, "ahead");
        node.store.write(&key, ahead, world.clock.wall_millis());
    }
    let results = world.read_batch(Op::Get, Detail::ResultOnly).await;
    let found = results.into_iter().map(|it| Some(it?.unwrap().found));
    assert_eq!(
        Vec::from_iter(found),
        [Some(true), Some(true), None, Some(true), Some(false)]
    );
    assert_eq!(world.coordinator.context.metrics.hlc_rejected.get(), 2);
}

#[tokio::test]
async fn a_batch_hedges_only_the_reads_that_are_late() {
    let world = TestCluster::new();
    world.set_to_names().await;
    let hedges = || {
        world
            .coordinator
            .context
            .metrics
            .hedges
            .get(HedgeOutcome::Sent)
            .get()
    };
    let mut timeouts = 0;
    for silent in [1, 2] {
        world.set_behaviour(3 - silent, Behaviour::Answers);
        world.set_behaviour(silent, Behaviour::Silent);
        world.hedge_after(None);
        let results = world.read_batch(Op::Get, Detail::ResultOnly).await;
        timeouts += results.iter().flatten().filter(|it| it.is_err()).count() as u64;
        world.hedge_after(Some(Duration::from_millis(5)));
        let results = world.read_batch(Op::Get, Detail::ResultOnly).await;
        assert!(
            results.iter().all(|it| matches!(it, Some(Ok(_)))),
            "{results:?}"
        );
        assert_eq!(hedges(), timeouts);
    }
    assert_eq!(timeouts, 5, "each key prefers one of the two peers");
}

#[tokio::test]
async fn a_read_that_needs_a_write_back_leaves_the_batch() {
    let world = TestCluster::new();
    world.set_to_names().await;
    let key = keys().nth(2).expect("there are five");
    let newer = record(&world.clock, 300, "newer");
    world.nodes[0]
        .store
        .write(&key, newer, world.clock.wall_millis());
    let results = world.read_batch(Op::Get, Detail::ResultOnly).await;
    let found = results.into_iter().map(|it| Some(it?.unwrap().found));
    assert_eq!(
        Vec::from_iter(found),
        [Some(true), Some(true), None, Some(true), Some(false)]
    );
    let lookups = world
        .coordinator
        .context
        .metrics
        .lookups
        .get(crate::telemetry::Lookup::Hit);
    assert_eq!(lookups.get(), 3);
}

#[tokio::test]
async fn a_batch_reports_transactions_that_any_asked_owner_reports() {
    // A new store counts as recently changed, until three epochs of a second have passed.
    let age = |world: &TestCluster, node: usize| {
        for seconds in 1..=3 {
            world.nodes[node]
                .store
                .expire(world.clock.wall_millis() + seconds * 1000, usize::MAX);
        }
    };
    for (aged, is_near) in [(&[1, 2][..], true), (&[0], true), (&[0, 1, 2], false)] {
        let world = TestCluster::new();
        world.set_to_names().await;
        aged.iter().for_each(|node| age(&world, *node));
        let results = world.read_batch(Op::Get, Detail::WithTransactions).await;
        let reported = results
            .into_iter()
            .map(|it| Some(it?.unwrap().is_near_transaction));
        assert_eq!(Vec::from_iter(reported), [Some(is_near); 5], "{aged:?}");
    }
}
