use std::collections::BTreeSet;

use super::*;
use crate::{
    collections::{Collection as _, List},
    key::{KeyHash, Partitioner},
    value::FLAT_BYTES_MAX,
};

const ID: TransactionId = TransactionId {
    record: Version::new(Stamp::from_raw(7), 8),
    number: 9,
};

fn string(length: usize, form: Form) -> Value {
    Value::string(vec![b'x'; length].into(), form)
}

fn list(elements: usize) -> Value {
    let mut tree = Tree::new(TreeKind::List);
    for _ in 0..elements {
        tree.append(0, b"\x01x").unwrap();
    }
    assert_eq!(
        List::read(&Value::Tree(tree.clone())).unwrap().len(),
        elements
    );
    Value::Tree(tree)
}

fn contents() -> Vec<Option<Content>> {
    let values = [
        Value::EMPTY,
        string(5, Form::Text),
        string(5, Form::Bytes),
        string(FLAT_BYTES_MAX + 1, Form::Text),
        list(100),
        list(101),
    ];
    let present = values
        .into_iter()
        .zip([None, Some(1000)].into_iter().cycle());
    present.map(Some).chain([None]).collect()
}

#[test]
fn an_intent_resolves_to_either_value_with_its_expiry() {
    let contents = contents();
    for (old, new) in contents
        .iter()
        .flat_map(|old| contents.iter().map(move |new| (old, new)))
    {
        let built = Intent::build(ID, old.as_ref(), new.as_ref());
        let mut copies = vec![built.clone()];
        if let Some((base, expires_at)) = old {
            let outline = Outline::decode(&Outline::of(base, *expires_at).encode()).unwrap();
            let changes = outline.changes_to_intent(ID, new.as_ref());
            copies.push(patch::patched(base.clone(), &changes).unwrap());
        }
        for copy in &copies {
            let intent = Intent::of(copy).unwrap();
            assert_eq!(intent.id, ID);
            assert_eq!(&intent.resolved(Outcome::Aborted), old);
            assert_eq!(&intent.resolved(Outcome::Committed), new);
            assert_eq!(&intent.resolved(Outcome::Lost), new);
        }
    }
}

#[test]
fn the_records_of_a_process_reach_all_slots() {
    let writer = u64::from_le_bytes(*b"a{tag}bc");
    let ids = (0..16 * 1024).map(|count| {
        TransactionId::of_new_record(Version::new(Stamp::new(1 << 40, 2 * count), writer))
    });
    assert!(ids.clone().all(|it| it.creator() == writer));
    for key_hash in [KeyHash::Xxh3, KeyHash::Redis] {
        let (slots, names) = (1024, ids.clone().map(TransactionId::decision_key));
        let reached = BTreeSet::from_iter(names.map(|it| it.slot(Partitioner { slots, key_hash })));
        assert_eq!(reached.len(), usize::from(slots), "{key_hash:?}");
    }
}

#[test]
fn the_patch_for_a_delete_has_only_a_header() {
    for base in [string(50_000, Form::Bytes), list(5_000)] {
        let intent = Intent::build(ID, Some(&(base.clone(), None)), None);
        let changes = patch::changes_between(&base, &intent, FLAT_BYTES_MAX).unwrap();
        assert!(changes.len() < 2 * HEADER_BYTES, "{}", changes.len());
        assert!(!Intent::of(&intent).unwrap().grows());
        assert_eq!(patch::patched(base, &changes), Some(intent));
    }
}

#[test]
fn only_the_same_number_commits_an_intent() {
    let outcome = |number, is_committed| {
        let stored = Decision::decode(
            &Decision {
                number,
                is_committed,
            }
            .encode(),
        );
        Decision::outcome_of(stored, 5)
    };
    assert_eq!(outcome(4, true), None);
    assert_eq!(outcome(5, true), Some(Outcome::Committed));
    assert_eq!(outcome(5, false), Some(Outcome::Aborted));
    assert_eq!(outcome(6, true), Some(Outcome::Aborted));
    assert_eq!(Decision::outcome_of(None, 5), Some(Outcome::Lost));
}
