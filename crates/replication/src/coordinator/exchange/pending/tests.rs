//! The life cycle of an entry. `crates/replication/tests/race/pending.rs` explores interleavings of threads.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Wake, Waker},
    time::Duration,
};

use super::*;

/// A test exchange that sends to `owners` owners, and has its outcome when `wanted` of them have replied. Records which
/// owners replied.
#[derive(Debug)]
struct Count {
    owners: usize,
    wanted: usize,
    answered: Vec<u8>,
    hedged: bool,
    survives: bool,
}

impl Exchange for Count {
    type Reply = ();

    fn record_reply(&mut self, position: u8, _reply: ()) {
        self.answered.push(position);
    }

    fn stall(&mut self, _position: u8) {}

    fn hedge(&mut self) {
        self.hedged = true;
    }

    fn is_actionable(&self) -> bool {
        self.hedged || self.answered.len() >= self.wanted
    }

    fn is_finished(&self) -> bool {
        self.answered.len() == self.owners
    }

    fn outlives_caller(&self) -> bool {
        self.survives
    }

    fn needs_follow_up(&self) -> bool {
        true
    }
}

fn two_of_three() -> Count {
    Count {
        owners: 3,
        wanted: 2,
        answered: Vec::new(),
        hedged: false,
        survives: true,
    }
}

const fn at(millis: u64) -> Monotonic {
    Duration::from_millis(millis)
}

const SCHEDULE: Schedule = Schedule::until(at(100));

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn the_deciding_reply_wakes_the_caller_and_later_ones_still_count() {
    let table = PendingTable::new(1);
    let token = table.insert(two_of_three(), SCHEDULE).unwrap();
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    let mut context = Context::from_waker(&waker);
    let mut wait = pin!(table.wait(token));
    assert_eq!(wait.as_mut().poll(&mut context), Poll::Pending);
    assert!(table.record_reply(token.for_owner(0), ()).is_none());
    assert_eq!(
        wakes.0.load(Ordering::Relaxed),
        0,
        "one answer decides nothing"
    );
    assert!(table.record_reply(token.for_owner(2), ()).is_none());
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(
        wait.as_mut().poll(&mut context),
        Poll::Ready(WakeReason::Actionable)
    );
    assert!(
        table.release(token).is_none(),
        "the third owner has not answered"
    );
    let ended = table.record_reply(token.for_owner(1), ()).unwrap();
    assert_eq!(ended.answered, [0, 2, 1]);
    assert!(table.is_empty());
}

#[test]
fn a_deadline_ends_released_exchanges() {
    let table = PendingTable::new(1);
    let token = table.insert(two_of_three(), SCHEDULE).unwrap();
    assert!(table.sweep(at(99)).is_empty());
    assert!(table.sweep(at(100)).is_empty(), "the caller still holds it");
    let mut context = Context::from_waker(Waker::noop());
    assert_eq!(
        pin!(table.wait(token)).poll(&mut context),
        Poll::Ready(WakeReason::Expired)
    );
    assert!(table.release(token).is_some());

    let token = table.insert(two_of_three(), SCHEDULE).unwrap();
    assert!(table.release(token).is_none());
    assert_eq!(table.sweep(at(100)).len(), 1);
    assert!(table.is_empty());
}

#[test]
fn tokens_of_ended_exchanges_never_match() {
    let table = PendingTable::new(1);
    let old = table
        .insert(
            Count {
                survives: false,
                ..two_of_three()
            },
            SCHEDULE,
        )
        .unwrap();
    assert!(
        table.release(old).is_some(),
        "it does not outlive its caller"
    );
    let new = table.insert(two_of_three(), SCHEDULE).unwrap();
    assert!(table.record_reply(old.for_owner(0), ()).is_none());
    assert_eq!(
        table.inspect(new, |exchange| exchange.answered.len()),
        Some(0)
    );
    assert_eq!(table.inspect(old, |exchange| exchange.answered.len()), None);
}

#[test]
fn hedging_is_triggered_once_before_the_deadline() {
    let table = PendingTable::new(1);
    let schedule = Schedule {
        deadline: at(100),
        hedge_at: Some(at(10)),
    };
    let token = table.insert(two_of_three(), schedule).unwrap();
    assert!(table.sweep(at(9)).is_empty());
    assert_eq!(
        table.inspect(token, |exchange| exchange.hedged),
        Some(false)
    );
    assert!(table.sweep(at(10)).is_empty());
    assert_eq!(
        table.inspect(token, |exchange| std::mem::take(&mut exchange.hedged)),
        Some(true)
    );
    assert!(table.sweep(at(50)).is_empty());
    assert_eq!(
        table.inspect(token, |exchange| exchange.hedged),
        Some(false)
    );
    assert!(table.release(token).is_none());
    assert_eq!(
        table.sweep(at(100)).len(),
        1,
        "the deadline is still watched"
    );
}

#[test]
fn only_an_entry_that_is_due_earlier_wakes_the_sweep() {
    let table = PendingTable::new(2);
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    let mut context = Context::from_waker(&waker);
    let insert = |millis| table.insert(two_of_three(), Schedule::until(at(millis)));
    let mut earlier = pin!(table.due_before(at(100)));
    assert_eq!(earlier.as_mut().poll(&mut context), Poll::Pending);
    insert(100).unwrap();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    assert_eq!(earlier.as_mut().poll(&mut context), Poll::Pending);
    insert(99).unwrap();
    insert(98).unwrap();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(earlier.as_mut().poll(&mut context), Poll::Ready(()));
    assert_eq!(table.next_due(), Some(at(98)));
}

#[test]
fn after_a_sweep_nothing_is_due_in_an_empty_table() {
    let table = PendingTable::new(2);
    let token = table.insert(two_of_three(), SCHEDULE).unwrap();
    table.sweep(at(1));
    assert_eq!(table.next_due(), Some(SCHEDULE.deadline));
    for owner in 0..3 {
        table.record_reply(token.for_owner(owner), ());
    }
    table.release(token);
    table.sweep(at(2));
    assert_eq!(table.next_due(), None);
}

#[test]
fn a_full_stripe_rejects_exchanges_and_keeps_existing_ones() {
    let table = PendingTable::new(1);
    let tokens: Vec<_> = (0..STRIPE_ENTRIES_MAX)
        .map(|_| table.insert(two_of_three(), SCHEDULE).unwrap())
        .collect();
    assert!(table.insert(two_of_three(), SCHEDULE).is_err());
    assert_eq!(table.len(), STRIPE_ENTRIES_MAX);
    for token in tokens {
        table.release(token);
    }
    assert_eq!(table.sweep(at(100)).len(), STRIPE_ENTRIES_MAX);
    assert!(table.insert(two_of_three(), SCHEDULE).is_ok());
}
