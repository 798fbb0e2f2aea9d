//! Transactions in the log: local commits, intents and decision records.

use super::*;
use crate::{
    intent::{Content, Decision, Intent, TransactionId},
    store::{LocalKey, NotCommitted},
};

/// Written by [`with_intents`]. Never change this file.
const VERSION_3: &[u8] = include_bytes!("version-3.wal");

fn flat(bytes: &'static [u8]) -> Content {
    let (bytes, form) = (Bytes::from_static(bytes), Form::Bytes);
    (Value::of_flat(bytes, form), None)
}

fn large() -> Content {
    (
        Value::EMPTY.overwritten(0, &[b'x'; 300], Form::Text, 0),
        Some(NOW + 5000),
    )
}

/// Gives the keys 0, 1 and 2 these values, if they all have the version `newest`.
fn commit(
    node: &Node,
    newest: Option<u64>,
    number: u64,
    contents: [Option<Content>; 3],
) -> Result<(), NotCommitted> {
    let keys = [0, 1, 2].map(key);
    let local = keys.iter().zip(&contents).map(|(key, content)| LocalKey {
        key,
        newest: Some(newest.map(version)),
        change: Some(content.as_ref()),
        keeps_expiry: false,
    });
    let result = node
        .store
        .commit(&Vec::from_iter(local), version(number), None);
    node.wal.write(()).into_inner();
    result
}

#[tokio::test]
async fn a_log_that_ends_within_a_local_commit_has_none_of_its_changes() {
    let node = Node::new(LIMITS, AMPLE);
    commit(&node, None, 1, [b"a", b"b", b"c"].map(|it| Some(flat(it)))).unwrap();
    let (before, start) = (node.records(), node.disk.bytes());
    commit(&node, Some(1), 2, [Some(flat(b"d")), None, Some(large())]).unwrap();
    let (after, end) = (node.records(), node.disk.bytes());
    assert_ne!(before, after);
    for length in start..=end {
        let disk = MemoryDisk::default();
        disk.restore(node.disk.backup());
        disk.damage(&segment::name_of(1), |bytes| {
            bytes.truncate(length as usize)
        });
        let restarted = Node::on(&disk, LIMITS, AMPLE);
        restarted.load().await.unwrap().expect("a log");
        assert_eq!(
            &restarted.records(),
            if length < end { &before } else { &after },
            "{length} bytes"
        );
    }
}

#[tokio::test]
async fn a_local_commit_changes_nothing_if_one_key_has_changed() {
    let node = Node::new(LIMITS, AMPLE);
    commit(&node, None, 1, [b"a", b"b", b"c"].map(|it| Some(flat(it)))).unwrap();
    node.store.write(&key(2), value(2, b"newer".to_vec()), NOW);
    let before = node.records();
    let result = commit(&node, Some(1), 3, [None, None, None]);
    assert!(matches!(result, Err(NotCommitted::Conflict)));
    assert_eq!(node.records(), before);
}

/// A node with a decision record, and an intent for each combination of no value, a flat value and a tree.
fn with_intents() -> Node {
    let node = Node::new(LIMITS, AMPLE);
    let store = |key: &Key, number, content| {
        node.store
            .write(key, Record::of_content(version(number), content), NOW);
    };
    let id = TransactionId {
        record: version(1),
        number: 7,
    };
    let decision = Decision {
        number: id.number,
        is_committed: true,
    };
    store(
        &id.decision_key(),
        2,
        Some((decision.encode(), Some(NOW + 9000))),
    );
    let contents = [None, Some(flat(b"flat")), Some(large())];
    let pairs = contents
        .iter()
        .flat_map(|old| contents.iter().map(move |new| (old, new)));
    for (number, (old, new)) in (0..).zip(pairs) {
        store(&key(number), 3, old.clone());
        store(
            &key(number),
            4,
            Some((Intent::build(id, old.as_ref(), new.as_ref()), None)),
        );
    }
    node.wal.write(()).into_inner();
    node
}

#[tokio::test]
async fn intents_are_restored() {
    let node = with_intents();
    let (restarted, _) = node.restarted(LIMITS).await;
    assert_eq!(
        (restarted.store.intents(), restarted.records()),
        (9, node.records())
    );
}

#[tokio::test]
async fn format_version_3_is_read_whole() {
    let node = Node::on(&with_segment(VERSION_3), LIMITS, AMPLE);
    node.load().await.unwrap().expect("a log");
    assert_eq!(node.records(), with_intents().records());
}
