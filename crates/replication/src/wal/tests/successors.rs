//! The WAL after power losses.

use super::*;
use crate::ring::{
    Bootstrap, RingMember,
    slot::{Configuration, SlotState},
};

const SLOT: Slot = Slot(3);

/// A node that is full in one slot, has synced one value, and loses power after a second one.
fn after_power_loss() -> MemoryDisk {
    let node = Node::new(LIMITS, AMPLE);
    let own = RingMember {
        node_id: shard_cache_membership::identity::NodeId(1),
        boot_id: BootId(7),
    };
    let bootstrap = Bootstrap {
        formed_millis: NOW,
        former: own.boot_id,
    };
    let saved = SavedSlot {
        state: SlotState::form(Configuration::first(bootstrap, [own]), own).saved(),
        is_settled: true,
        is_dropped: false,
    };
    node.wal.append_slot(SLOT, &saved);
    node.set(1);
    node.upkeep();
    node.set(2);
    node.disk.lose_power(|| false);
    node.disk
}

async fn succeed(disk: &MemoryDisk, boot_id: u64) -> Node {
    let node = Node::on(disk, LIMITS, AMPLE);
    let mut loaded = node.load().await.unwrap().expect("a log");
    assert_eq!(loaded.ending, Ending::PowerLoss);
    loaded.prepare_successor();
    node.wal.resume(&loaded, BootId(boot_id)).await.unwrap();
    node
}

fn is_full(loaded: &Loaded) -> bool {
    loaded.slots[SLOT.index()].as_ref().unwrap().state.is_full
}

#[tokio::test]
async fn a_successor_keeps_the_synced_data_through_further_power_losses() {
    let disk = after_power_loss();
    assert!(is_full(&inspect(&disk).unwrap().unwrap()));
    for boot_id in [8, 9] {
        assert_eq!(succeed(&disk, boot_id).await.records().len(), 1);
        disk.lose_power(|| false);
    }
    let loaded = inspect(&disk).unwrap().unwrap();
    assert_eq!(loaded.boot_id(), BootId(9));
    assert_eq!(loaded.former_boots, [BootId(8), BootId(7)]);
    assert!(!is_full(&loaded));
}

#[tokio::test]
async fn a_crash_before_the_new_boot_id_counts_as_the_same_power_loss() {
    let disk = after_power_loss();
    let last = succeed(&disk, 8).await.segments().pop().unwrap();
    disk.remove(&last).unwrap();
    succeed(&disk, 9).await;
    let loaded = inspect(&disk).unwrap().unwrap();
    assert_eq!(
        (loaded.boot_id(), loaded.ending),
        (BootId(9), Ending::Crashed)
    );
    assert_eq!(loaded.former_boots, [BootId(7)]);
}

#[tokio::test]
async fn a_power_loss_right_after_a_recovery_does_not_make_the_log_stale() {
    let disk = after_power_loss();
    let node = succeed(&disk, 8).await;
    node.upkeep();
    node.wal.end_recovery();
    disk.lose_power(|| false);
    assert!(inspect(&disk).unwrap().unwrap().served_end >= node.wal.durable_mark());
}

#[tokio::test]
async fn a_node_that_starts_empty_succeeds_no_boot_id() {
    let node = succeed(&after_power_loss(), 8).await;
    node.wal.clear(BootId(9), None);
    node.wal.end_recovery();
    node.upkeep();
    assert_eq!(inspect(&node.disk).unwrap().unwrap().former_boots, []);
}

#[tokio::test]
async fn a_log_that_was_continued_can_still_get_a_successor() {
    let disk = after_power_loss();
    let node = Node::on(&disk, LIMITS, AMPLE);
    let mut loaded = node.load().await.unwrap().expect("a log");
    node.wal.resume(&loaded, loaded.boot_id()).await.unwrap();
    loaded.prepare_successor();
    node.wal.succeed(&loaded, BootId(8)).await;
    disk.lose_power(|| false);
    let next = inspect(&disk).unwrap().unwrap();
    assert_eq!(
        (next.boot_id(), next.served_end),
        (BootId(8), loaded.served_end)
    );
    assert_eq!(next.former_boots, [BootId(7)]);
    assert!(!is_full(&next));
}
