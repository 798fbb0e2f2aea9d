//! Streams and hashes with expiring fields in the log.

use super::*;
use crate::collections::{
    Collection as _, Hash, Stream,
    stream::{Group, Pending, StreamId},
};

/// Written by [`with_streams`]. Never change this file.
const VERSION_4: &[u8] = include_bytes!("version-4.wal");

/// Each type as a flat value and as a tree.
fn with_streams() -> Node {
    let node = Node::new(LIMITS, AMPLE);
    for (number, elements) in [(0, 2), (2, 40)] {
        let (mut stream, mut hash) = (Stream::default(), Hash::default());
        for millis in 1..=elements {
            let (id, text) = (
                StreamId {
                    millis,
                    sequence: 0,
                },
                format!("{millis:050}"),
            );
            stream.add(id, &["name", &text]);
            stream.set_group(
                b"group",
                Group {
                    last_delivered_id: id,
                    entries_read: Some(millis),
                },
            );
            stream.set_pending(
                b"group",
                id,
                Some(&Pending {
                    consumer: b"worker".to_vec(),
                    delivered_at: NOW,
                    deliveries: 1,
                }),
            );
            hash.insert(text.as_bytes(), b"value");
            hash.set_expiry(text.as_bytes(), NOW + millis);
        }
        for (number, value) in (number..).zip([stream.into_value(), hash.into_value()]) {
            assert_eq!(value.tree().is_some(), elements > 2);
            node.store.write(
                &key(number),
                Record::of_content(version(1), Some((value, None))),
                NOW,
            );
        }
    }
    node.wal.write(()).into_inner();
    node
}

#[tokio::test]
async fn format_version_4_is_read_whole() {
    let node = Node::on(&with_segment(VERSION_4), LIMITS, AMPLE);
    node.load().await.unwrap().expect("a log");
    assert_eq!(
        (node.records().len(), node.records()),
        (4, with_streams().records())
    );
}
