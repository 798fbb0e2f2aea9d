//! Logs that are set aside.

use super::*;

const LOG_BYTES: u64 = 256 << 10;

/// Writes values into several segments.
fn fill(node: &Node, values: u64) {
    for number in 1..=values {
        node.set(number);
        node.upkeep();
    }
}

fn start_empty(node: &Node) {
    node.store.clear();
    node.wal.clear(BootId(7), Some("stale"));
    node.upkeep();
}

#[tokio::test]
async fn a_log_that_was_set_aside_can_be_restored() {
    let node = Node::new(LIMITS, LOG_BYTES);
    fill(&node, 200);
    let (records, bytes) = (node.records(), node.disk.bytes());
    start_empty(&node);
    fill(&node, 3);
    assert_eq!(
        node.metrics.persistence_aside_bytes.get(),
        bytes.cast_signed()
    );

    let log = AsideLog::list(&node.disk).unwrap().pop().unwrap();
    assert_eq!((log.number, log.bytes), (1, bytes));
    assert_eq!(
        log.last_header(&node.disk).unwrap().identity.node_name,
        "node1"
    );
    assert_eq!(log.restore(&node.disk).unwrap(), Some(2));
    assert_eq!(node.aside_reasons(), ["replaced"]);
    assert_eq!(node.restarted(LIMITS).await.0.records(), records);
}

#[test]
fn a_node_deletes_no_log_that_was_set_aside() {
    let node = Node::new(LIMITS, LOG_BYTES);
    for _ in 0..20 {
        fill(&node, 300);
        start_empty(&node);
    }
    assert!(node.disk.bytes() > LOG_BYTES);
    assert_eq!(node.aside_reasons(), ["stale"; 20]);
}

#[tokio::test]
async fn a_move_that_a_power_loss_interrupts_is_finished() {
    for seed in 0..20 {
        let random = &mut Entropy::from_seed(seed).stream("renames");
        let node = Node::new(LIMITS, LOG_BYTES);
        fill(&node, 200);
        let (disk, segments) = (&node.disk, node.segments());
        assert!(segments.len() > 2);
        let mut interrupt = |marker: &str, from: &str, to: &str| {
            disk.open(marker).unwrap();
            disk.sync_directory().unwrap();
            for name in &segments {
                disk.rename(&format!("{name}{from}"), &format!("{name}{to}"))
                    .unwrap();
            }
            disk.lose_power(|| random.random_bool(0.5));
            finish_moves(disk).unwrap();
        };
        interrupt("leaving.aside-1-stale", "", ".aside-1-stale");
        assert!(node.segments().is_empty());
        interrupt("returning.aside-1-stale", ".aside-1-stale", "");
        assert_eq!(node.restarted(LIMITS).await.0.records(), node.records());
        assert_eq!(node.aside_reasons(), [""; 0]);
    }
}

#[tokio::test]
async fn a_log_that_cannot_be_set_aside_is_not_deleted() {
    let node = Node::new(LIMITS, AMPLE);
    fill(&node, 5);
    node.disk.set_fault(Some(DiskFault::ReadOnly));
    start_empty(&node);
    node.disk.set_fault(None);
    node.clock.sleep(Duration::from_secs(30)).await;
    (0..3).for_each(|_| node.upkeep());
    assert!(node.wal.is_complete());
    assert_eq!(node.aside_reasons(), ["stale"]);
}
