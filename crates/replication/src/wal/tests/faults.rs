//! Damaged and stale logs, slow disks, and disks that fail during a start.

use futures_util::FutureExt as _;

use super::*;

/// A node with the values 1 to 5 in one segment, and the size of the segment after each value.
pub(super) fn with_five_values() -> (Node, Vec<usize>) {
    let node = Node::new(LIMITS, AMPLE);
    let set = |number| {
        node.set(number);
        node.shared().writer.sync();
        node.disk.bytes() as usize
    };
    let ends = (1..=5).map(set).collect();
    (node, ends)
}

#[tokio::test]
async fn a_write_that_was_cut_off_is_removed() {
    let (node, ends) = with_five_values();
    let backup = node.disk.backup();
    for end in ends[3]..ends[4] {
        node.disk.restore(backup.clone());
        node.disk.damage(&node.segments()[0], |it| it.truncate(end));
        let (next, ending) = node.restarted(LIMITS).await;
        assert_eq!((ending, next.records().len()), (Ending::Crashed, 4));
        next.set(6);
        assert_eq!(next.restarted(LIMITS).await.0.records().len(), 5);
    }
}

#[test]
fn every_flipped_bit_is_detected() {
    let (node, ends) = with_five_values();
    let segment = &node.segments()[0];
    for bit in 0..ends[4] * 8 {
        let flip = || {
            node.disk
                .damage(segment, |it| it[bit / 8] ^= 1 << (bit % 8))
        };
        flip();
        let read = inspect(&node.disk);
        assert!(matches!(read, Err(ReadError::Damaged { .. })), "bit {bit}");
        flip();
    }
}

#[test]
fn damage_to_synced_bytes_is_not_taken_for_a_torn_tail() {
    let (node, ends) = with_five_values();
    node.disk.lose_power(|| true);
    (node.disk).damage(&node.segments()[0], |it| it[ends[1] + 30] ^= 1);
    let position = ends[1] as u64 + 1;
    let read = inspect(&node.disk);
    assert!(matches!(read, Err(ReadError::Damaged { position: at, .. }) if at == position));
}

#[tokio::test]
async fn a_power_loss_keeps_all_that_was_synced() {
    for seed in 0..50 {
        let (node, _) = with_five_values();
        (6..100).for_each(|number| node.set(number));
        let random = &mut Entropy::from_seed(seed).stream("pages");
        node.disk.lose_power(|| random.random_bool(0.7));
        let next = Node::on(&node.disk, LIMITS, AMPLE);
        let loaded = next.load().await.unwrap().expect("a log");
        assert_eq!(loaded.ending, Ending::PowerLoss);
        let mut versions = Vec::from_iter(next.records().iter().map(|it| it.1.version));
        versions.sort_unstable();
        let prefix = (1..=versions.len().max(5) as u64).map(version);
        assert_eq!(versions, Vec::from_iter(prefix), "seed {seed}");
    }
}

#[test]
fn a_missing_segment_is_detected() {
    let node = Node::new(LIMITS, 256 << 10);
    for number in 1..200 {
        node.set(number);
        node.upkeep();
    }
    let (backup, segments) = (node.disk.backup(), node.segments());
    assert!(segments.len() > 2);
    node.disk.remove(&segments[0]).unwrap();
    assert!(!inspect(&node.disk).unwrap().unwrap().is_complete());
    node.disk.restore(backup);
    node.disk.remove(&segments[1]).unwrap();
    let read = inspect(&node.disk);
    assert!(matches!(read, Err(ReadError::Damaged { .. })));
}

#[tokio::test]
async fn interrupted_recoveries_do_not_hide_that_a_log_is_stale() {
    let (node, _) = with_five_values();
    let backup = node.disk.backup();
    node.set(6);
    node.upkeep();
    node.disk.restore(backup);
    for _ in 0..3 {
        let next = Node::on(&node.disk, LIMITS, AMPLE);
        let loaded = next.load().await.unwrap().expect("a log");
        assert!(loaded.served_end < node.wal.durable_mark());
        next.wal.resume(&loaded, loaded.boot_id()).await.unwrap();
    }
    let (active, _) = node.restarted(LIMITS).await;
    let loaded = inspect(&node.disk).unwrap().expect("a log");
    assert!(loaded.served_end >= active.wal.durable_mark());
}

#[tokio::test]
async fn writes_wait_while_syncs_are_late() {
    let node = Node::new(LIMITS, AMPLE);
    node.set(1);
    assert!(node.wal.commit(()).now_or_never().is_some());
    let mut watch = std::pin::pin!(Arc::clone(node.shared()).watch_syncs());
    // Each poll advances the clock by one tick.
    for _ in 0..100 {
        assert!(futures_util::poll!(&mut watch).is_pending());
    }
    assert!(node.metrics.persistence_unsynced.get() > 2.0);
    assert!(node.wal.stall().is_some());
    assert!(node.wal.try_commit(()).is_err());
    let mut synced = node.wal.commit(());
    assert!(futures_util::poll!(&mut synced).is_pending());
    node.shared().writer.sync();
    synced.await.into_inner();
}

#[tokio::test]
async fn a_disk_that_fails_during_a_start_leaves_the_log_intact() {
    for fault in [DiskFault::ReadOnly, DiskFault::FailingSync] {
        let (node, _) = with_five_values();
        node.disk.set_fault(Some(fault));
        let next = Node::on(&node.disk, LIMITS, AMPLE);
        let loaded = next.load().await.unwrap().expect("a log");
        assert!(
            next.wal.resume(&loaded, BootId(7)).await.is_err(),
            "{fault:?}"
        );
        next.upkeep();
        node.disk.set_fault(None);
        assert_eq!(
            node.restarted(LIMITS).await.0.records().len(),
            5,
            "{fault:?}"
        );
    }
}

#[test]
fn the_access_check_finds_files_that_cannot_be_read_or_changed() {
    let (node, _) = with_five_values();
    let names = node.disk.list().unwrap();
    check_access(&node.disk).unwrap();
    for fault in [DiskFault::FailingRead, DiskFault::ReadOnly] {
        node.disk.set_fault(Some(fault));
        assert!(check_access(&node.disk).is_err(), "{fault:?}");
    }
    assert_eq!(node.disk.list().unwrap(), names);
}
