//! Trees in the log: changes, parts, and checkpoints beside writes.

use std::time::Duration;

use futures_util::FutureExt as _;

use super::*;
use crate::clock::Clock as _;

/// Written by [`with_each_kind_of_base`]. Never change this file.
const VERSION_2: &[u8] = include_bytes!("version-2.wal");

fn node() -> Node {
    let node = Node::new(LIMITS, AMPLE);
    node.wal.set_part_bytes(100);
    node
}

fn string(byte: u8) -> Value {
    Value::EMPTY.overwritten(0, &[byte; 1000], Form::Text, 0)
}

/// Stores a value under the key 0. Returns the bytes that this appends to the log.
fn store(node: &Node, number: u64, stored: &Value) -> u64 {
    let (before, body) = (node.wal.appended(), Body::Value(stored.clone()));
    node.store.write(
        &key(0),
        Record {
            body,
            ..value(number, Vec::new())
        },
        NOW,
    );
    node.wal.write(()).into_inner();
    node.wal.appended() - before
}

fn appended(value: &Value) -> Value {
    value.overwritten(value.size(), b"+", Form::Text, 0)
}

async fn log_tree(node: &Node, value: &Value) -> Option<Arc<LoggedTree>> {
    node.wal
        .log_tree(&key(0), value.tree().unwrap(), Duration::ZERO)
        .await
}

/// Makes the checkpoints of all slots due, in a new segment.
fn begin_rewrite(node: &Node) {
    let writer = &node.shared().writer;
    let mut output = writer.output();
    let header = writer.header(&output.identity, false);
    let State::Open(files) = &mut output.state else {
        panic!("the log is open")
    };
    files.begin_segment(&node.disk, &header).unwrap();
    files.schedule.rewrite_before(files.end);
}

async fn assert_restored(node: &Node) {
    assert_eq!(node.restarted(LIMITS).await.0.records(), node.records());
}

async fn with_each_kind_of_base() -> Node {
    let (node, second) = (node(), string(b'b'));
    assert!(store(&node, 1, &string(b'a')) > 1000);
    let _logged = log_tree(&node, &second).await;
    assert!(store(&node, 2, &second) < 100);
    assert!(store(&node, 3, &appended(&second)) < 100);
    node
}

#[tokio::test]
async fn a_tree_is_restored_from_each_kind_of_base() {
    let node = with_each_kind_of_base().await;
    assert_restored(&node).await;
}

#[tokio::test]
async fn format_version_2_is_read_whole() {
    let node = Node::on(&with_segment(VERSION_2), LIMITS, AMPLE);
    node.load().await.unwrap().expect("a log");
    assert_eq!(node.records(), with_each_kind_of_base().await.records());
}

#[tokio::test]
async fn parts_alone_change_nothing() {
    let node = node();
    store(&node, 1, &string(b'a'));
    let _logged = log_tree(&node, &string(b'b')).await;
    assert_restored(&node).await;
}

#[tokio::test]
async fn a_checkpoint_includes_the_changes_that_happen_while_it_is_written() {
    let (node, mut value) = (node(), string(b'a'));
    store(&node, 1, &value);
    let first = node.segments();
    begin_rewrite(&node);
    let (shared, mut number) = (node.shared(), 1);
    for _ in 0..=SLOTS {
        let mut running = shared.begin_checkpoint(&node.store, &|slot| node.store.checkpoint(slot));
        while let Some(checkpoint) = running {
            (number, value) = (number + 1, appended(&value));
            store(&node, number, &value);
            running = shared.continue_checkpoint(checkpoint, &node.store);
        }
    }
    shared.writer.sync();
    assert!(!node.segments().contains(&first[0]));
    assert_restored(&node).await;
}

#[tokio::test]
async fn parts_are_not_used_after_a_checkpoint_has_made_them_obsolete() {
    let (node, value) = (node(), string(b'a'));
    let _logged = log_tree(&node, &value).await;
    let first = node.segments();
    begin_rewrite(&node);
    node.upkeep();
    assert!(
        node.segments().contains(&first[0]),
        "the checkpoint waits for the snapshot"
    );
    node.clock.sleep(Duration::from_secs(1)).await;
    node.upkeep();
    assert!(!node.segments().contains(&first[0]));
    store(&node, 1, &value);
    assert_restored(&node).await;
}

#[tokio::test]
async fn a_tree_waits_until_checkpoints_have_made_room_for_it() {
    let node = Node::new(LIMITS, 200_000);
    let string = |byte: u64| Value::EMPTY.overwritten(0, &[byte as u8; 30_000], Form::Text, 0);
    for number in 1..=20 {
        let value = string(number);
        let mut logging = std::pin::pin!(log_tree(&node, &value));
        let _logged = loop {
            if let Some(logged) = logging.as_mut().now_or_never() {
                break logged;
            }
            node.upkeep();
        };
        store(&node, number, &value);
        assert_eq!(node.wal.failure(), None, "{number}");
    }
    node.shared().writer.sync();
    assert_restored(&node).await;
}
