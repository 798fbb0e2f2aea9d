//! Encodes records for hint deliveries and for pages of slot copies: bincode 2.0.1 in its standard configuration, with
//! variable-length integers.

use bincode::serde::{decode_from_slice, encode_to_vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    key::Key,
    store::{Body, Class, Form, Record, Retention, Value},
    tree::Tree,
    version::{Stamp, Version},
};

/// Maximum size of an encoded batch of records, in bytes.
const DECODE_BYTES_MAX: usize = crate::transport::MESSAGE_BYTES_MAX;

/// Why records could not be decoded.
#[derive(Debug, thiserror::Error)]
#[error("not a batch of records: {reason}")]
pub struct NotRecords {
    reason: String,
}

#[derive(Serialize, Deserialize)]
struct WireRecord {
    // `Bytes` is encoded with a single memory copy, whereas a `Vec<u8>` would be encoded byte by byte.
    key: Bytes,
    stamp: u64,
    writer: u64,
    expires_at: Option<u64>,
    body: WireBody,
}

#[derive(Serialize, Deserialize)]
enum WireBody {
    Tombstone,
    Text(Bytes),
    Bytes(Bytes),
    Tree(Bytes),
}

/// Encodes records.
#[must_use]
pub fn encode(records: &[(Key, Record)]) -> Bytes {
    let wire: Vec<WireRecord> = records
        .iter()
        .map(|(key, record)| to_wire(key, record))
        .collect();
    let encoded = encode_to_vec(&wire, bincode::config::standard());
    encoded.expect("bytes and integers can be encoded").into()
}

/// Decodes records.
///
/// # Errors
/// [`NotRecords`] if the bytes are malformed, exceed 16 MiB, or have trailing data.
pub fn decode(bytes: &[u8]) -> Result<Vec<(Key, Record)>, NotRecords> {
    let config = bincode::config::standard().with_limit::<DECODE_BYTES_MAX>();
    let (wire, used): (Vec<WireRecord>, usize) =
        decode_from_slice(bytes, config).map_err(|error| NotRecords {
            reason: error.to_string(),
        })?;
    if used != bytes.len() {
        let reason = format!("{} bytes follow the records", bytes.len() - used);
        return Err(NotRecords { reason });
    }
    let records = wire.into_iter().map(from_wire).collect::<Option<_>>();
    records.ok_or_else(|| NotRecords {
        reason: "a tree is incomplete".to_owned(),
    })
}

/// Encodes the classes of records, which travel in a field of their own. Omits the ordinary ones at the end.
#[must_use]
pub fn encode_classes(records: &[(Key, Record)]) -> Bytes {
    let classes = records.iter().map(|(_, it)| it.retention().class as u8);
    let last = classes.clone().rposition(|it| it != 0);
    Vec::from_iter(classes.take(last.map_or(0, |it| it + 1))).into()
}

/// Like [`decode`], with the result of [`encode_classes`].
///
/// # Errors
/// Those of [`decode`].
pub fn decode_with_classes(bytes: &[u8], classes: &[u8]) -> Result<Vec<(Key, Record)>, NotRecords> {
    let mut records = decode(bytes)?;
    for ((_, record), class) in records.iter_mut().zip(classes) {
        record.set_retention(Retention::of(Class::of_bits(*class)));
    }
    Ok(records)
}

fn to_wire(key: &Key, record: &Record) -> WireRecord {
    WireRecord {
        key: key.bytes().clone(),
        stamp: record.version.stamp.raw(),
        writer: record.version.writer,
        expires_at: record.expires_at,
        body: match &record.body {
            Body::Tombstone => WireBody::Tombstone,
            Body::Value(Value::Tree(tree)) => WireBody::Tree(tree.encode().into()),
            Body::Value(Value::Flat { bytes, form, .. }) => match form {
                Form::Text => WireBody::Text(bytes.clone()),
                Form::Bytes => WireBody::Bytes(bytes.clone()),
            },
        },
    }
}

fn from_wire(wire: WireRecord) -> Option<(Key, Record)> {
    let value = |bytes, form| Body::Value(Value::of_flat(bytes, form));
    let record = Record {
        version: Version::new(Stamp::from_raw(wire.stamp), wire.writer),
        expires_at: wire.expires_at,
        body: match wire.body {
            WireBody::Tombstone => Body::Tombstone,
            WireBody::Text(bytes) => value(bytes, Form::Text),
            WireBody::Bytes(bytes) => value(bytes, Form::Bytes),
            WireBody::Tree(bytes) => Body::Value(Value::Tree(Tree::patched(None, &bytes)?)),
        },
    };
    Some((Key::new(wire.key), record))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::transport::wire::tests::any_record;

    proptest! {
        #[test]
        fn records_are_decoded_as_they_were_encoded(
            records in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..64), any_record()), 0..20),
        ) {
            let records: Vec<_> = records.into_iter().map(|(key, it)| (Key::new(key.into()), it)).collect();
            let bytes = encode(&records);
            prop_assert_eq!(decode(&bytes).unwrap(), records);
        }

        #[test]
        fn decoding_junk_does_not_panic(junk in prop::collection::vec(any::<u8>(), 0..256)) {
            // Random bytes can be a valid batch, but not one with more records than bytes.
            if let Ok(records) = decode(&junk) {
                prop_assert!(records.len() <= junk.len());
            }
        }
    }

    #[test]
    fn a_length_beyond_the_end_of_the_data_is_rejected() {
        assert!(decode(&[253, 255, 255, 255, 255, 255, 255, 255, 255]).is_err());
    }
}
