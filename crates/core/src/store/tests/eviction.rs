//! The order of eviction in stores that are too large for exact LRU.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::*;

const CAPACITY: usize = 1000;

fn store_with(policy: Policy) -> Store {
    Store::new(Limits {
        policy,
        ghosts: 10 * CAPACITY,
        ..AMPLE
    })
}

fn write_all(store: &Store, ids: std::ops::Range<usize>, millis: u64) {
    for id in ids {
        let applied = store.write(&padded(id), value(millis), NOW);
        assert_eq!(applied, Applied::Stored { replaced: false });
    }
}

fn is_hit(store: &Store, id: usize) -> bool {
    matches!(store.read(&padded(id), NOW), Lookup::Hit(_))
}

#[test]
fn values_that_were_read_survive_a_scan_only_with_s3_fifo() {
    for (policy, survivors) in [(Policy::S3Fifo, 100), (Policy::Lru, 0)] {
        let store = store_with(policy);
        write_all(&store, 0..CAPACITY, 1);
        let hits = || {
            (500..1000)
                .step_by(5)
                .filter(|id| is_hit(&store, *id))
                .count()
        };
        assert_eq!(hits(), 100);
        write_all(&store, CAPACITY..5 * CAPACITY, 1);
        assert_eq!(hits(), survivors);
        store.audit();
    }
}

#[test]
fn lru_gives_a_value_that_was_read_a_second_chance() {
    let store = store_with(Policy::Lru);
    write_all(&store, 0..CAPACITY, 1);
    assert!(is_hit(&store, 0));
    write_all(&store, CAPACITY..CAPACITY + 1, 1);
    assert!(is_hit(&store, 0) && !is_hit(&store, 1));
}

#[test]
fn a_value_that_returns_soon_after_its_eviction_survives_a_scan() {
    let store = store_with(Policy::S3Fifo);
    write_all(&store, 0..2 * CAPACITY, 1);
    let evicted = CAPACITY + 100;
    assert!(!is_hit(&store, evicted));
    write_all(&store, evicted..evicted + 1, 2);
    write_all(&store, 2 * CAPACITY..5 * CAPACITY, 1);
    assert!(is_hit(&store, evicted));
}

#[test]
fn a_large_value_needs_more_reads_to_stay() {
    let store = store_with(Policy::S3Fifo);
    write_all(&store, 0..CAPACITY, 1);
    let (once, often) = (CAPACITY, CAPACITY + 1);
    for (id, reads) in [(once, 1), (often, 7)] {
        store.write(&padded(id), sized(1, 2000), NOW);
        assert!((0..reads).all(|_| is_hit(&store, id)));
    }
    write_all(&store, 2 * CAPACITY..4 * CAPACITY, 1);
    assert!(!is_hit(&store, once) && is_hit(&store, often));
}

#[test]
fn s3_fifo_misses_less_than_lru_on_a_skewed_workload() {
    let misses = [Policy::S3Fifo, Policy::Lru].map(|policy| {
        let (store, mut rng) = (store_with(policy), SmallRng::seed_from_u64(1));
        let is_miss = |millis: &u64| {
            // Approximates a Zipf distribution over 30 000 keys, with the exponent 1.
            let id = 30_000_f64.powf(rng.random()) as usize;
            let is_miss = !is_hit(&store, id);
            if is_miss {
                store.write(&padded(id), value(*millis), NOW);
            }
            is_miss
        };
        (1..60_000).filter(is_miss).count()
    });
    assert!(misses[0] * 100 < misses[1] * 93, "{misses:?}");
}

#[test]
fn a_long_run_of_popular_values_stays_whole() {
    for policy in [Policy::S3Fifo, Policy::Lru] {
        let store = store_with(policy);
        write_all(&store, 0..700, 1);
        for first in (700..5000).step_by(50) {
            assert!(
                (0..3).all(|_| (0..700).all(|id| is_hit(&store, id))),
                "{policy:?} at {first}"
            );
            write_all(&store, first..first + 50, 2);
        }
        store.audit();
    }
}

#[test]
fn an_owner_that_serves_no_reads_keeps_the_values_that_another_one_reports() {
    let [reader, idle] = [Policy::S3Fifo; 2].map(store_with);
    write_all(&reader, 0..CAPACITY, 1);
    write_all(&idle, 0..CAPACITY, 1);
    let read_and_report = |period| {
        reader.take_reports(100, period);
        assert!((0..20).all(|_| is_hit(&reader, 500)));
        reader.take_reports(100, period)
    };
    let counts = read_and_report(0);
    assert_eq!(Vec::from_iter(counts.iter().map(|it| it.count)), [1, 3, 7]);
    assert_eq!((read_and_report(0).len(), read_and_report(1).len()), (0, 1));
    assert_eq!(idle.adopt_count(counts[2]), None);
    write_all(&idle, CAPACITY..3 * CAPACITY, 1);
    assert!(is_hit(&idle, 500) && is_hit(&reader, 501));
    let late = reader.take_reports(0, 1)[0];
    assert_eq!(
        (idle.adopt_count(late), reader.key_of(late)),
        (Some(Lacking::Value), Some(padded(501)))
    );
}

#[test]
fn a_full_store_takes_over_only_popular_values_and_no_outdated_one() {
    let store = store_with(Policy::S3Fifo);
    write_all(&store, 0..2 * CAPACITY, 5);
    assert_eq!(store.take_over(&key("cold"), value(1), NOW), Applied::Full);
    let take_over_popular = |key, record| {
        let count = crate::store::AccessCount {
            position: store.place_of(&key),
            count: 3,
        };
        let page = crate::store::Remnants {
            counts: vec![count],
            ..Default::default()
        };
        store.take_over_from(&page, &key, &record, NOW)
    };
    assert_eq!(
        take_over_popular(key("hot"), value(1)),
        Applied::Stored { replaced: false }
    );
    assert_eq!(
        take_over_popular(padded(500), value(4)),
        Applied::Newer {
            version: version(5)
        }
    );
    store.audit();
}
