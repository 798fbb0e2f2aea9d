//! A WAL whose disk fails or fills up is kept, and continued when the disk works again.

use futures_util::FutureExt as _;

use super::{faults::with_five_values, *};

const FAULTS: [DiskFault; 3] = [DiskFault::Full, DiskFault::ReadOnly, DiskFault::FailingSync];

impl Node {
    async fn retry(&self) {
        self.clock.sleep(Duration::from_secs(1)).await;
        (0..3).for_each(|_| self.upkeep());
    }

    /// The number of records that a start would find.
    async fn records_on_disk(&self) -> usize {
        let next = Self::on(&self.disk, LIMITS, AMPLE);
        assert!(next.load().await.unwrap().expect("a log").is_complete());
        next.records().len()
    }

    /// Stores 10 kB under one of `keys` keys.
    fn set_large(&self, number: u64, keys: u64) {
        (self.store).write(
            &key(number % keys),
            value(number, vec![number as u8; 10_000]),
            NOW,
        );
        self.wal.write(()).into_inner();
    }

    fn fail(&self, fault: DiskFault, number: u64) {
        self.disk.set_fault(Some(fault));
        self.set(number);
        self.shared().writer.sync();
    }
}

#[tokio::test]
async fn a_log_that_fails_is_kept_and_continued() {
    for fault in FAULTS {
        let (node, _) = with_five_values();
        let (epoch, mark) = (node.wal.epoch(), node.wal.durable_mark());
        node.fail(fault, 6);
        for _ in 0..3 {
            assert!(node.wal.has_failed_since(epoch), "{fault:?}");
            assert_eq!(node.wal.check_writable(), Err(LogFailed));
            assert_eq!(node.wal.try_sync().now_or_never(), Some(Err(LogFailed)));
            assert_eq!(node.wal.lacks(version(6)), fault != DiskFault::FailingSync);
            assert!(!node.wal.lacks(version(5)) && node.wal.is_complete());
            assert_eq!(
                (
                    node.metrics.persistence_failed.get(),
                    node.wal.durable_mark()
                ),
                (1, mark)
            );
            assert!(node.records_on_disk().await >= 5);
            node.retry().await;
        }
        node.disk.set_fault(None);
        node.retry().await;
        assert_eq!(
            (node.wal.failure(), node.metrics.persistence_failed.get()),
            (None, 0)
        );
        node.set(7);
        node.upkeep();
        node.disk.lose_power(|| false);
        assert_eq!(node.records_on_disk().await, 7, "{fault:?}");
        assert_eq!(node.aside_reasons(), [""; 0]);
    }
}

#[tokio::test]
async fn faults_during_changes_and_checkpoints_lose_nothing() {
    for seed in 0..6 {
        let random = &mut Entropy::from_seed(seed).stream("changes");
        let node = Node::new(LIMITS, 128 << 10);
        for step in 1..=3000 {
            change(&node.store, step, random);
            if random.random_bool(0.02) {
                node.disk
                    .set_fault(Some(FAULTS[random.random_range(0..FAULTS.len())]));
                node.upkeep();
                node.records_on_disk().await;
                node.disk.set_fault(None);
                node.retry().await;
                assert_eq!(node.wal.failure(), None, "seed {seed}, step {step}");
            } else if step % 5 == 0 {
                node.upkeep();
            }
        }
        node.upkeep();
        node.disk.lose_power(|| false);
        let written = &node.metrics.persistence_written_bytes;
        assert!(written.get(crate::telemetry::WalSource::Checkpoint).get() > 0);
        assert_eq!(
            node.restarted(LIMITS).await.0.records(),
            node.records(),
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn a_start_repeats_a_sync_that_has_failed() {
    let (node, _) = with_five_values();
    node.fail(DiskFault::FailingSync, 6);
    node.disk.set_fault(None);
    let (next, ending) = node.restarted(LIMITS).await;
    assert_eq!(ending, Ending::Crashed);
    next.set(7);
    next.upkeep();
    next.disk.lose_power(|| false);
    assert_eq!(next.records_on_disk().await, 7);
}

#[tokio::test]
async fn a_log_that_has_lost_pages_stays_until_a_new_one_is_complete() {
    let (node, ends) = with_five_values();
    node.fail(DiskFault::FailingSync, 6);
    (node.disk).damage(&node.segments()[0], |it| it[ends[4]..].fill(0));
    node.retry().await;
    assert_eq!(
        inspect(&node.disk).unwrap().unwrap().ending,
        Ending::PowerLoss
    );
    node.disk.set_fault(None);
    node.disk.set_capacity(Some(node.disk.bytes() + 1000));
    node.retry().await;
    assert!(node.wal.check_writable().is_err());
    assert_eq!(node.records_on_disk().await, 5);
    node.disk.set_capacity(None);
    node.retry().await;
    assert_eq!(
        (node.wal.failure(), node.records_on_disk().await),
        (None, 6)
    );
    assert_eq!(node.aside_reasons(), [""; 0]);
    assert_eq!(node.metrics.removals.get(RemovalReason::Replaced).get(), 1);
}

#[tokio::test]
async fn a_node_starts_with_its_data_on_a_full_disk() {
    let (node, _) = with_five_values();
    node.fail(DiskFault::Full, 6);
    let (next, _) = node.restarted(LIMITS).await;
    next.retry().await;
    assert_eq!(
        (next.records().len(), next.wal.check_writable()),
        (5, Err(LogFailed))
    );
    next.disk.set_fault(None);
    next.retry().await;
    assert_eq!(next.wal.failure(), None);
    next.set(7);
    assert_eq!(next.records_on_disk().await, 6);
}

#[tokio::test]
async fn a_disk_that_fills_up_is_reported_before_a_write_fails() {
    let node = Node::new(LIMITS, AMPLE);
    node.disk.set_capacity(Some(2 << 20));
    node.upkeep();
    let (epoch, mut numbers) = (node.wal.epoch(), 1..300);
    let mut fill_until = |is_done: &dyn Fn() -> bool| {
        numbers
            .find(|it| {
                node.set_large(*it, u64::MAX);
                is_done()
            })
            .expect("a full disk")
    };
    let reported = fill_until(&|| node.wal.has_failure());
    let refused = fill_until(&|| node.wal.check_writable().is_err());
    assert!(refused > reported + 10, "{reported}, {refused}");
    node.retry().await;
    assert!(node.wal.check_writable().is_err() && !node.wal.has_failed_since(epoch));
    assert_eq!(node.records_on_disk().await as u64, refused);
    node.disk.set_capacity(Some(4 << 20));
    node.upkeep();
    assert_eq!(node.wal.failure(), None);
}

#[test]
fn checkpoints_keep_the_log_within_a_volume_below_its_limit() {
    let node = Node::new(LIMITS, AMPLE);
    node.disk.set_capacity(Some(6 << 20));
    for number in 1..2000 {
        node.set_large(number, 50);
        node.upkeep();
        assert_eq!(node.wal.failure(), None, "value {number}");
    }
    let written = &node.metrics.persistence_written_bytes;
    assert!(written.get(crate::telemetry::WalSource::Requests).get() > 12 << 20);
}

#[tokio::test]
async fn data_that_outgrows_the_limit_stays_in_the_log() {
    const LOG_BYTES: u64 = 64 << 10;
    let node = Node::new(LIMITS, LOG_BYTES);
    let mut stored = 0;
    while node.wal.check_writable().is_ok() {
        stored += 1;
        node.set(stored);
        assert!(node.disk.bytes() <= LOG_BYTES && stored < 2000);
        node.upkeep();
    }
    assert!(node.wal.failure().unwrap().contains("persistence.max_size"));
    assert_eq!(node.records_on_disk().await as u64, stored);
}

#[tokio::test]
async fn a_log_that_has_reached_its_limit_shrinks_by_itself() {
    const LOG_BYTES: u64 = 256 << 10;
    let node = Node::new(LIMITS, LOG_BYTES);
    for number in (1..100).take_while(|_| !node.wal.has_failure()) {
        node.set_large(number, 3);
    }
    assert!(node.wal.has_failure() && node.disk.bytes() <= LOG_BYTES);
    for _ in 0..10 {
        node.retry().await;
    }
    assert!(!node.wal.has_failure() && node.disk.bytes() <= LOG_BYTES);
    assert_eq!(node.restarted(LIMITS).await.0.records(), node.records());
}
