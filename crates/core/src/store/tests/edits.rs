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

fn text(text: &'static str) -> Value {
    Value::string(text.into(), Form::Text)
}

fn expiring(content: &'static str, millis: u64) -> Record {
    Record {
        version: version(millis),
        expires_at: Some(NOW + 10),
        body: Body::Value(text(content)),
    }
}

/// Replaces the value "41" of the key.
fn rewrite(store: &Store, new: &'static str, millis: u64) -> bool {
    let change = |old: &[u8]| (old == b"41").then(|| text(new));
    store.rewrite(&key("k"), || version(millis), change)
}

#[test]
fn a_rewrite_keeps_the_size_and_the_expiry() {
    let store = Store::new(AMPLE);
    store.write(&key("k"), expiring("41", NOW), NOW);
    assert!(!rewrite(&store, "100", NOW + 1));
    assert!(rewrite(&store, "42", NOW + 2));
    let expected = Lookup::Hit(expiring("42", NOW + 2));
    assert_eq!(store.read(&key("k"), NOW + 2), expected);
    store.audit();
}

#[test]
fn a_value_that_is_absent_newer_expired_or_promised_is_not_rewritten() {
    let store = Store::new(AMPLE);
    assert!(!rewrite(&store, "42", NOW));
    store.write(&key("k"), expiring("41", NOW), NOW);
    assert!(!rewrite(&store, "42", NOW - 1));
    assert!(!rewrite(&store, "42", NOW + 10));
    assert!(store.promise(&key("k"), version(NOW + 1), NOW).is_ok());
    assert!(!rewrite(&store, "42", NOW + 2));
    assert_eq!(store.read(&key("k"), NOW), Lookup::Hit(expiring("41", NOW)));
}
