use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::collections::{Kind, flatten, kind_of};

proptest! {
    #[test]
    fn a_hash_with_expiries_behaves_like_a_map(steps in prop::collection::vec((0..6_u8, 0..40_u8, 1..30_u64), 0..200)) {
        let (mut value, mut model, mut now) = (Hash::default().into_value(), BTreeMap::<u8, Option<u64>>::new(), 1);
        for (step, field, millis) in steps {
            let (mut hash, name) = (Hash::read(&value).unwrap().at(now), &[field, 0][..]);
            match step {
                0 => prop_assert_eq!(hash.insert(name, name), model.insert(field, None).is_none()),
                1 => {
                    prop_assert_eq!(hash.insert_keeping_expiry(name, name), !model.contains_key(&field));
                    model.entry(field).or_default();
                }
                2 => prop_assert_eq!(hash.remove(name), model.remove(&field).is_some()),
                3 => now += millis / 4,
                _ => {
                    hash.insert(name, name);
                    hash.set_expiry(name, now + millis);
                    model.insert(field, Some(now + millis));
                }
            }
            value = hash.into_value();
            model.retain(|_, at| at.is_none_or(|at| at > now));
            let flat = Value::of_flat(flatten(value.clone()), value.form());
            for value in [&value, &flat] {
                let hash = Hash::read(value).unwrap().at(now);
                let found = BTreeMap::from_iter(hash.iter().map(|(name, _)| (name[0], hash.expiry_of(&name))));
                prop_assert_eq!((kind_of(value), &found, hash.len()), (Some(Kind::Hash), &model, model.len()));
                prop_assert_eq!(hash.scan(0, 100).elements.len(), model.len());
                prop_assert_eq!(hash.get(name).is_some(), model.contains_key(&field));
            }
        }
    }
}

#[test]
fn the_record_expires_with_the_last_field_and_the_key_keeps_its_own_expiry() {
    let mut hash = Hash::default();
    for (name, at) in [(b"a", 10), (b"b", 20)] {
        hash.insert(name, b"");
        hash.set_expiry(name, at);
    }
    for (key, record) in [
        (None, 20),
        (Some(15), 15),
        (Some(20), 20),
        (Some(30), 20),
        (None, 20),
    ] {
        assert_eq!(hash.set_key_expiry(key), Some(record));
        hash = Hash::read(&hash.into_value()).unwrap();
        assert_eq!(hash.key_expiry(Some(record)), key);
    }
    hash.remove_expiry(b"a");
    assert_eq!(hash.set_key_expiry(None), None);
}
