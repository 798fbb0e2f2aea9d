//! Changes of a tree in place.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::tree::{Tree, TreeKind};

#[test]
fn concurrent_edits_all_change_the_tree_in_place() {
    const THREADS: usize = 4;
    const EDITS: usize = 5000;
    let (store, millis) = (Store::new(AMPLE), AtomicU64::new(NOW));
    let mut tree = Tree::new(TreeKind::Bytes);
    tree.append(0, b"x");
    let body = Body::Value(Value::Tree(tree));
    store.write(&key("k"), Record { body, ..value(5) }, NOW);
    let append = || {
        let edit = Edit {
            version: &|| version(millis.fetch_add(1, Ordering::SeqCst)),
            growth_bytes: 2,
            change: &mut |mut tree, _, _| {
                tree.append(0, b"x");
                tree
            },
        };
        store.edit(&key("k"), edit)
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| assert!((0..EDITS).all(|_| append())));
        }
    });
    let Lookup::Hit(record) = store.read(&key("k"), NOW) else {
        panic!("the key has no value");
    };
    assert_eq!(record.value().map(Value::size), Some(1 + THREADS * EDITS));
    store.audit();
}
