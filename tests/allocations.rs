//! Counts the allocations per request on all nodes that take part, and fails if they exceed a limit.
//!
//! Three nodes and their client share one thread and one counting allocator. The client prepares its
//! requests in advance, so that only allocations of the nodes count.

use std::alloc::System;

use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[path = "inproc/mod.rs"]
mod inproc;

use inproc::{Caller, TOGETHER};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const ROUNDS: usize = 50;
/// Maximum number of measurements. The test ends as soon as the lowest counts so far are within their limits. One
/// measurement is not enough: for several seconds at a time, the responses of peers can be split over more socket reads
/// than usual, which adds 3.5 allocations per request.
const TURNS_MAX: usize = 30;

/// Maximum number of allocations per request on three nodes together. Measured: 14 per Set and 18.2 to 19.6 per Get.
const SET_ALLOCATIONS_MAX: f64 = 18.0;
const GET_ALLOCATIONS_MAX: f64 = 21.5;

#[test]
fn allocations_per_request_are_limited() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime starts");
    runtime.block_on(async {
        // With few slots, the new cluster settles quickly, even on a busy machine.
        let slots = ("cluster.slots", "256");
        let nodes = inproc::start(&[slots]).await;
        let mut caller = Caller::connect(nodes[0].addresses().grpc).await;
        let (mut sets, mut gets) = (f64::MAX, f64::MAX);
        for turn in 1..=TURNS_MAX {
            sets = sets.min(allocations_per_request(&mut caller, inproc::set).await);
            gets = gets.min(allocations_per_request(&mut caller, inproc::get).await);
            println!("turn {turn}: lowest so far {sets:.1} allocations per Set, {gets:.1} per Get");
            if sets <= SET_ALLOCATIONS_MAX && gets <= GET_ALLOCATIONS_MAX {
                break;
            }
        }
        assert!(
            sets <= SET_ALLOCATIONS_MAX,
            "a Set allocates {sets:.1} times"
        );
        assert!(
            gets <= GET_ALLOCATIONS_MAX,
            "a Get allocates {gets:.1} times"
        );
    });
}

async fn allocations_per_request(
    caller: &mut Caller,
    request: impl Fn(usize) -> (&'static str, Vec<u8>),
) -> f64 {
    let rounds = caller.prepare(2 * ROUNDS, request);
    let (first, measured) = rounds.split_at(ROUNDS);
    for round in first {
        caller.execute(round).await;
    }
    let mut counts = Vec::with_capacity(ROUNDS);
    for round in measured {
        let region = Region::new(ALLOCATOR);
        caller.execute(round).await;
        let change = region.change();
        counts.push(change.allocations + change.reallocations);
    }
    // A round is `TOGETHER` requests that the client sends in one socket write. Periodic background work of the nodes
    // affects only a few rounds, so the median excludes it.
    counts.sort_unstable();
    counts[ROUNDS / 2] as f64 / TOGETHER as f64
}
