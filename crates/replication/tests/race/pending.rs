//! An exchange is a pending request to the owners of a key.
//!
//! Three events can end it, in any order: the owners reply, the periodic check of deadlines (sweep) finds it expired,
//! or the caller releases it because it no longer waits. The table of pending requests must return the ended exchange
//! exactly once, and wake a waiting caller.

use std::{sync::Arc, time::Duration};

use shard_cache_replication::coordinator::pending::{Exchange, PendingTable, Schedule};
use shuttle::{
    future::block_on,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

const ITERATIONS: usize = 300;
const DEADLINE: Duration = Duration::from_millis(10);

struct TwoOfThree {
    replies: usize,
}

impl Exchange for TwoOfThree {
    type Reply = ();

    fn record_reply(&mut self, _position: u8, _reply: ()) {
        self.replies += 1;
    }

    fn stall(&mut self, _position: u8) {}

    fn hedge(&mut self) {}

    fn is_actionable(&self) -> bool {
        self.replies >= 2
    }

    fn is_finished(&self) -> bool {
        self.replies == 3
    }

    fn outlives_caller(&self) -> bool {
        true
    }

    fn needs_follow_up(&self) -> bool {
        true
    }
}

fn check(model: impl Fn() + Send + Sync + Copy + 'static) {
    shuttle::check_random(model, ITERATIONS);
    shuttle::check_pct(model, ITERATIONS, 3);
}

#[test]
fn concurrent_ends_return_an_exchange_exactly_once() {
    check(|| {
        let table = Arc::new(PendingTable::new(1));
        let ended = Arc::new(AtomicUsize::new(0));
        let schedule = Schedule {
            deadline: DEADLINE,
            hedge_at: None,
        };
        let Ok(token) = table.insert(TwoOfThree { replies: 0 }, schedule) else {
            panic!("an empty table has room");
        };
        let mut threads: Vec<_> = (0..3u8)
            .map(|owner| {
                let (table, ended) = (Arc::clone(&table), Arc::clone(&ended));
                thread::spawn(move || {
                    if table.record_reply(token.for_owner(owner), ()).is_some() {
                        ended.fetch_add(1, Ordering::SeqCst);
                    }
                })
            })
            .collect();
        let (sweeper, swept) = (Arc::clone(&table), Arc::clone(&ended));
        threads.push(thread::spawn(move || {
            swept.fetch_add(sweeper.sweep(DEADLINE).len(), Ordering::SeqCst);
        }));
        block_on(async { table.wait(token).await });
        if table.release(token).is_some() {
            ended.fetch_add(1, Ordering::SeqCst);
        }
        for thread in threads {
            thread.join().expect("no thread of the model panics");
        }
        ended.fetch_add(table.sweep(DEADLINE).len(), Ordering::SeqCst);
        assert_eq!(ended.load(Ordering::SeqCst), 1);
        assert!(table.is_empty());
    });
}

#[test]
fn the_deciding_answer_wakes_the_caller_without_a_sweep() {
    check(|| {
        let table = Arc::new(PendingTable::new(2));
        let schedule = Schedule {
            deadline: DEADLINE,
            hedge_at: None,
        };
        let Ok(token) = table.insert(TwoOfThree { replies: 0 }, schedule) else {
            panic!("an empty table has room");
        };
        let threads: Vec<_> = (0..2u8)
            .map(|owner| {
                let table = Arc::clone(&table);
                thread::spawn(move || {
                    table.record_reply(token.for_owner(owner), ());
                })
            })
            .collect();
        // A lost wake-up would be reported as a deadlock.
        block_on(async { table.wait(token).await });
        for thread in threads {
            thread.join().expect("no thread of the model panics");
        }
    });
}

#[test]
fn the_first_exchange_wakes_the_sweeper() {
    check(|| {
        let table = Arc::new(PendingTable::new(1));
        let threads: Vec<_> = (0..2)
            .map(|_| {
                let table = Arc::clone(&table);
                thread::spawn(move || {
                    let schedule = Schedule {
                        deadline: DEADLINE,
                        hedge_at: None,
                    };
                    let inserted = table.insert(TwoOfThree { replies: 0 }, schedule);
                    assert!(inserted.is_ok(), "an empty table has room");
                })
            })
            .collect();
        // A lost wake-up would be reported as a deadlock.
        block_on(table.due_before(DEADLINE * 2));
        assert!(!table.is_empty());
        for thread in threads {
            thread.join().expect("no thread of the model panics");
        }
        block_on(table.due_before(DEADLINE * 2));
    });
}

#[test]
fn answers_to_an_old_token_never_reach_a_new_exchange_in_the_same_entry() {
    check(|| {
        let table = Arc::new(PendingTable::new(1));
        let schedule = Schedule {
            deadline: DEADLINE,
            hedge_at: None,
        };
        let insert = |table: &PendingTable<TwoOfThree>| {
            table
                .insert(TwoOfThree { replies: 0 }, schedule)
                .unwrap_or_else(|_full| panic!("an empty table has room"))
        };
        let old = insert(&table);
        let late = {
            let table = Arc::clone(&table);
            thread::spawn(move || {
                for owner in 0..3 {
                    table.record_reply(old.for_owner(owner), ());
                }
            })
        };
        table.sweep(DEADLINE);
        table.release(old);
        let new = insert(&table);
        late.join().expect("no thread of the model panics");
        // A token identifies an exchange in the table. The old token stays invalid, even if the new exchange reuses its
        // entry.
        assert_eq!(table.inspect(new, |exchange| exchange.replies), Some(0));
    });
}
