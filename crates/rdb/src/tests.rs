use std::io::Cursor;

use super::*;
use crate::{
    collections::{
        Collection as _, Hash, List, Set, SortedSet, Stream,
        stream::{Consumer, Group, Pending, StreamId},
        to_json,
    },
    store::Form,
};

fn values() -> Vec<Value> {
    let (mut list, mut set, mut scores, mut hash) = (
        List::default(),
        Set::default(),
        SortedSet::default(),
        Hash::default(),
    );
    let mut stream = Stream::default();
    for number in 1..300_u64 {
        let text = "x".repeat((number * number % 5000) as usize);
        list.push_back(text.as_bytes());
        set.insert(text.as_bytes());
        scores.insert(text.as_bytes(), number as f64 / 7.0);
        hash.insert(number.to_string().as_bytes(), text.as_bytes());
        stream.add(
            StreamId {
                millis: number << 20,
                sequence: number % 3,
            },
            &[if number % 5 == 0 { "a" } else { "b" }, &text],
        );
    }
    let (mut expiring, id) = (hash.clone(), stream.first_id());
    expiring.set_expiry(b"7", 5000);
    expiring.set_expiry(b"9", 9000);
    stream.set_group(
        b"group",
        Group {
            last_delivered_id: id,
            entries_read: Some(1),
        },
    );
    stream.set_consumer(
        b"group",
        b"worker",
        Consumer {
            seen_at: 3,
            active_at: None,
        },
    );
    stream.set_pending(
        b"group",
        id,
        Some(&Pending {
            consumer: b"worker".to_vec(),
            delivered_at: 2,
            deliveries: 4,
        }),
    );
    let strings = [Form::Text, Form::Bytes].map(|form| Value::string("text".into(), form));
    let collections = [
        list.into_value(),
        set.into_value(),
        scores.into_value(),
        hash.into_value(),
        expiring.into_value(),
    ];
    strings
        .into_iter()
        .chain(collections)
        .chain([stream.into_value(), Stream::default().into_value()])
        .collect()
}

fn restored(payload: &[u8], settings: Settings) -> Value {
    match restore(payload, settings) {
        Ok(Contents::Value(value)) => value,
        other => panic!("{other:?}"),
    }
}

fn snapshot() -> Vec<u8> {
    snapshot_of(&values(), None)
}

fn read_all(bytes: &[u8]) -> Result<Vec<Value>, Error> {
    let (mut reader, mut values) = (file::Reader::new(bytes, Settings::VERBATIM)?, Vec::new());
    while let Some(item) = reader.next_item()? {
        if let file::Item::Key(file::Record {
            contents: Contents::Value(value),
            ..
        }) = item
        {
            values.push(value);
        }
    }
    Ok(values)
}

fn snapshot_of(values: &[Value], dialect: Option<Dialect>) -> Vec<u8> {
    let mut writer = file::Writer::new(Cursor::new(Vec::new()), dialect).unwrap();
    for (number, value) in (0..).zip(values) {
        writer
            .add(
                (number % 2, &[number]),
                Some(number.into()),
                &dump(value, Settings::VERBATIM),
            )
            .unwrap();
    }
    writer.finish().unwrap().0.into_inner()
}

#[test]
fn the_checksum_has_the_check_value_of_its_definition() {
    assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
}

#[test]
fn each_type_survives_dump_and_restore() {
    for value in values() {
        let payload = dump(&value, Settings::VERBATIM);
        let again = restored(&payload, Settings::VERBATIM);
        assert_eq!(
            (to_json(&again, 0), again.form()),
            (to_json(&value, 0), value.form())
        );
        assert!(dump(&again, Settings::VERBATIM) == payload);
    }
}

#[test]
fn expiries_of_fields_are_converted_between_the_clocks() {
    let payload = dump(
        &values()[6],
        Settings {
            system_offset: 100,
            ..Settings::VERBATIM
        },
    );
    let value = restored(
        &payload,
        Settings {
            now_millis: 6000,
            system_offset: -10,
            ..Settings::VERBATIM
        },
    );
    let hash = Hash::read(&value).unwrap();
    assert_eq!(
        (hash.get(b"7"), hash.expiry_of(b"9"), hash.expiry_of(b"8")),
        (None, Some(9110), None)
    );
}

#[test]
fn a_value_above_the_limit_is_skipped_whatever_its_header_claims() {
    let small = Settings {
        bytes_max: 3,
        ..Settings::VERBATIM
    };
    for value in values() {
        let contents = restore(&dump(&value, small), small);
        assert!(
            matches!(
                contents,
                Ok(Contents::Skipped(Skipped::Large { bytes_max: 3 }))
            ),
            "{contents:?}"
        );
    }
    for body in [
        &b"\x00\x80\x1f\xff\xff\xff"[..],
        b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
    ] {
        assert!(matches!(
            read_body(body, 12, Settings::VERBATIM),
            Err(Error::Truncated)
        ));
    }
}

#[test]
fn ziplists_of_older_servers_are_read() {
    let ziplist = b"\0\0\0\0\0\0\0\0\x04\0\x00\x02ab\x04\xf6\x02\xfe\xfb\x03\xc0\xe8\x03\xff";
    let body = [&[types::LIST_ZIPLIST, ziplist.len() as u8][..], ziplist].concat();
    let Ok(Contents::Value(list)) = read_body(&body, 9, Settings::VERBATIM) else {
        panic!("it is a list")
    };
    assert_eq!(to_json(&list, 0).unwrap(), r#"["ab","5","-5","1000"]"#);
}

#[test]
fn a_snapshot_has_the_version_of_its_newest_type_and_is_read_back() {
    let bytes = snapshot();
    assert!(bytes.starts_with(b"REDIS0012"));
    let mut reader = file::Reader::new(&bytes[..], Settings::VERBATIM).unwrap();
    for number in 0..values().len() as u8 {
        let Some(file::Item::Key(record)) = reader.next_item().unwrap() else {
            panic!("a key is missing")
        };
        assert_eq!(
            (record.database, record.key, record.expires_at),
            ((number % 2).into(), Some(vec![number]), Some(number.into()))
        );
    }
    assert!(reader.next_item().unwrap().is_none());
}

#[test]
fn a_truncated_snapshot_is_told_from_a_damaged_one() {
    let mut bytes = snapshot();
    for length in [7, 9, 20, bytes.len() / 2, bytes.len() - 9, bytes.len() - 1] {
        let verdict = read_all(&bytes[..length]);
        assert!(
            matches!(verdict, Err(Error::Truncated)),
            "{length}: {verdict:?}"
        );
    }
    let letter = bytes.iter().rposition(|it| *it == b'x').unwrap();
    bytes[letter] = b'y';
    assert!(matches!(read_all(&bytes), Err(Error::Checksum)));
}

#[test]
fn padding_is_ignored_but_further_data_is_refused() {
    let bytes = snapshot_of(&values()[..2], None);
    let with = |tail: &[u8]| read_all(&[&bytes[..], tail].concat());
    for padding in [&[0; 500][..], b"\r\n", &[b'c'; 40]] {
        assert_eq!(with(padding).unwrap().len(), 2);
    }
    assert!(matches!(
        with(b"*2\r\n$6\r\nSELECT"),
        Err(Error::AppendOnly)
    ));
    assert!(matches!(
        with(&[&[b'c'; 40][..], &bytes].concat()),
        Err(Error::SeveralSnapshots)
    ));
    for start in [
        &b"REDIS0010\xfa\x08aof-base\xc0\x01"[..],
        b"file appendonly.aof.1",
        b"#TS:17",
    ] {
        assert!(matches!(read_all(start), Err(Error::AppendOnly)));
    }
}

#[test]
fn each_dialect_keeps_the_elements_and_has_its_own_header() {
    use Dialect::{Redis6, Redis70, Redis74, Redis88, Valkey91};
    let json = |values: &[Value]| Vec::from_iter(values.iter().map(|it| to_json(it, 0)));
    for (dialect, header, expiry) in [
        (Redis6, "REDIS0009", None),
        (Redis70, "REDIS0010", None),
        (Redis74, "REDIS0012", Some(9000)),
        (Redis88, "REDIS0012", Some(9000)),
        (Valkey91, "VALKEY080", Some(9000)),
    ] {
        let bytes = snapshot_of(&values(), Some(dialect));
        let read = read_all(&bytes).unwrap();
        assert!(
            bytes.starts_with(header.as_bytes()) && json(&read) == json(&values()),
            "{dialect:?}"
        );
        assert_eq!(Hash::read(&read[6]).unwrap().expiry_of(b"9"), expiry);
        let stream = Stream::read(&read[7]).unwrap();
        assert_eq!(stream.group(b"group").unwrap().entries_read, Some(1));
        assert_eq!(
            stream
                .pending(b"group", stream.first_id())
                .unwrap()
                .deliveries,
            4
        );
    }
}

#[test]
fn both_encodings_of_a_boundary_size_are_read_and_older_servers_refuse_the_new_one() {
    for (length, size) in [(16_378, &b"\x7f\xff"[..]), (2_097_146, b"\x7f\xff\xff")] {
        let mut stream = Stream::default();
        stream.add(
            StreamId {
                millis: 1,
                sequence: 1,
            },
            &["a", &"x".repeat(length), "b", "c"],
        );
        let values = [stream.into_value()];
        for (dialect, header, first) in [
            (None, "REDIS0014", size[0]),
            (Some(Dialect::Valkey91), "VALKEY080", size[0]),
            (Some(Dialect::Redis70), "REDIS0010", 0),
        ] {
            let bytes = snapshot_of(&values, dialect);
            let end = bytes.windows(9).rposition(|it| it == b"xxxxxxxxx").unwrap() + 9;
            assert!(
                bytes.starts_with(header.as_bytes()) && bytes[end] == first,
                "{dialect:?}"
            );
            assert!(to_json(&read_all(&bytes).unwrap()[0], 0) == to_json(&values[0], 0));
        }
    }
}
