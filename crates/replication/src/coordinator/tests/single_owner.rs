//! A node that is the only owner returns the same results on the fast path and on the general path. Only the general
//! path uses an *exchange*, an entry in the table of pending operations and replies.

use super::*;
use crate::update::{Change, Condition, NewValue};

/// Appends a letter, and returns the previous length. `None` if the update needs the general path.
fn append_letter(owner: &SingleOwner<'_>) -> Option<usize> {
    let mut length = 0;
    owner.update(&key(), &mut |input| {
        let before = input
            .value
            .and_then(Value::flat)
            .map_or(&[][..], |bytes| bytes);
        length = before.len();
        let value = Value::of_flat([before, b"a"].concat().into(), Form::Text);
        Some(NewValue {
            value: Some(value),
            expires_at: None,
        })
    })?;
    Some(length)
}

impl TestCluster {
    /// A cluster with a single node.
    fn with_single_owner() -> Self {
        let world = Self::new();
        let member = RingMember {
            node_id: NODES[0],
            boot_id: BootId(11),
        };
        let members = vec![ZonedMember::without_zone(member)];
        let ring = Ring::build(SHAPE, BOOTSTRAP, members);
        world.use_ring(0, Arc::new(ring));
        world
    }
}

#[tokio::test]
async fn a_single_owner_executes_reads_and_sets_and_declines_other_commands() {
    let update = Command::Update {
        what: Box::new((Condition::Always, Change::Add(1))),
        ttl: Ttl::Default,
    };
    let world = TestCluster::with_single_owner();
    let options = RequestOptions {
        detail: Detail::ResultOnly,
        ..world.options(100)
    };
    let owner = world
        .coordinator
        .fast_path
        .single_owner(&key(), options)
        .expect("the only owner");
    let found = |command: Command| Some(owner.execute(&key(), &command)?.found);
    let steps = [
        (Command::Get, Some(false)),
        (set_to("one"), Some(false)),
        (set_to("two"), Some(true)),
        (Command::Exists, Some(true)),
        (update, None),
        (Command::Delete, None),
        (Command::Get, Some(true)),
    ];
    for (step, (command, expected)) in steps.into_iter().enumerate() {
        assert_eq!(found(command), expected, "step {step}");
    }
    drop(owner);
    let hit = world.get().await.expect("it is read").hit;
    assert_eq!(hit.map(|hit| hit.value), Some(text("two")));
    let shared = TestCluster::new();
    assert!(
        shared
            .coordinator
            .fast_path
            .single_owner(&key(), options)
            .is_none()
    );
}

#[tokio::test]
async fn concurrent_updates_are_executed_one_after_the_other() {
    const COUNT: usize = 1000;
    let world = TestCluster::with_single_owner();
    let options = RequestOptions {
        detail: Detail::ResultOnly,
        ..world.options(60_000)
    };
    let update_often = || {
        let owner = world.coordinator.fast_path.single_owner(&key(), options);
        let owner = owner.expect("the only owner");
        let lengths = (0..COUNT).filter_map(|_| append_letter(&owner));
        lengths.collect::<Vec<_>>()
    };
    let mut lengths = std::thread::scope(|scope| {
        let other = scope.spawn(update_often);
        let mut lengths = update_often();
        lengths.extend(other.join().expect("no panic"));
        lengths
    });
    lengths.sort_unstable();
    // If an update conflicts too often with the other thread, it returns `None` and changes nothing.
    assert!(lengths.len() >= COUNT);
    assert_eq!(lengths, (0..lengths.len()).collect::<Vec<_>>());
}

#[tokio::test]
async fn updates_do_not_wait_for_a_new_snapshot() {
    let world = TestCluster::with_single_owner();
    let options = RequestOptions {
        detail: Detail::ResultOnly,
        ..world.options(60_000)
    };
    let snapshot = &world.coordinator.context.map.snapshot;
    std::thread::scope(|scope| {
        let owner = world.coordinator.fast_path.single_owner(&key(), options);
        let owner = owner.expect("the only owner");
        scope.spawn(|| snapshot.publish(SlotSnapshot::default(), |_| ()));
        while !snapshot.is_publishing() {
            std::thread::yield_now();
        }
        assert!(append_letter(&owner).is_some());
    });
}

#[tokio::test]
async fn requests_have_the_same_results_with_and_without_an_exchange() {
    let update = |condition, change| Command::Update {
        what: Box::new((condition, change)),
        ttl: Ttl::Default,
    };
    let set = |ttl| Command::Set {
        value: text("12"),
        ttl,
    };
    let millis = Duration::from_millis;
    let steps = [
        Command::Get,
        Command::Exists,
        Command::Delete,
        Command::Get,
        set(Ttl::Never),
        Command::Get,
        Command::Exists,
        update(Condition::Always, Change::Add(30)),
        update(Condition::Absent, Change::Set(text("no"))),
        Command::Get,
        Command::Delete,
        Command::Get,
        Command::Exists,
        set(Ttl::After(millis(5))),
        set(Ttl::After(millis(5))),
        Command::Get,
    ];
    // The requests to `long` ask for a report of their execution (`Detail::Explained`), which forces an exchange.
    let (short, long) = (
        TestCluster::with_single_owner(),
        TestCluster::with_single_owner(),
    );
    for (number, command) in steps.into_iter().enumerate() {
        let ask = async |world: &TestCluster, detail| {
            let options = RequestOptions {
                detail,
                ..world.options(100)
            };
            let outcome = world.ask(command.clone(), options).await;
            format!("{:?}", outcome.result)
        };
        let (one, other) = (
            ask(&short, Detail::ResultOnly).await,
            ask(&long, Detail::Explained).await,
        );
        assert_eq!(one, other, "step {number}");
        assert!(one.starts_with("Ok"), "step {number}: {one}");
    }
    for world in [&short, &long] {
        world.clock.sleep(millis(10)).await;
        assert!(!world.get().await.expect("it is read").found);
    }
}
