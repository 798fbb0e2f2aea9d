//! gRPC messages of the load generator `wire`, which sends requests without the Rust client.
//!
//! This module uses no protobuf library, and encodes a request in tens of nanoseconds. In an answer, it decodes only
//! the fields that show whether a write was stored, and which value a read found.

use shard_cache_client::{Consistency, Ttl};

use crate::{
    operation::{Kind, Operation, ResponseKind},
    plan::{Mix, Plan},
    value::{self, Keys},
};

/// A gRPC service with one method to read and one to write.
pub trait Service {
    /// Path of the method.
    fn path(&self, kind: Kind) -> &'static str;
    /// Appends the request's message.
    fn encode(&mut self, operation: &Operation, out: &mut Vec<u8>);
    /// Decodes an answer's message as a hit, a miss, a corrupt value or a stored write. `None` if the message is
    /// invalid.
    fn judge(&mut self, operation: &Operation, message: &[u8]) -> Option<ResponseKind>;
}

/// `cache.CacheService`.
#[derive(Debug)]
pub(crate) struct Cache {
    keys: Keys,
    /// Encoded fields of a read that follow the key.
    read_terms: Vec<u8>,
    /// Encoded fields of a write that follow the value.
    write_terms: Vec<u8>,
    /// Whether writes add to counters.
    is_adding: bool,
}

/// Field number and encoded value of the field `add` in an `UpdateRequest` that adds 1. The zigzag encoding of 1 is 2.
const ADD_ONE: (u8, u64) = (10, 2);

impl Cache {
    pub(crate) fn new(plan: &Plan) -> Self {
        let level = match plan.consistency {
            Consistency::Default => 0,
            Consistency::One => 1,
            Consistency::Quorum => 2,
            Consistency::All => 3,
        };
        let (mut read_terms, mut write_terms) = (Vec::new(), Vec::new());
        if let Some(ttl) = ttl(plan.ttl) {
            put_bytes(3, &ttl, &mut write_terms);
        }
        if level != 0 {
            put_number(2, level, &mut read_terms);
            put_number(5, level, &mut write_terms);
        }
        Self {
            keys: plan.keys(),
            read_terms,
            write_terms,
            is_adding: plan.mix == Mix::Add,
        }
    }
}

/// An encoded `cache.Ttl`. `None` for the node's default.
fn ttl(ttl: Ttl) -> Option<Vec<u8>> {
    let mut message = Vec::new();
    match ttl {
        Ttl::Default => return None,
        Ttl::Never => {}
        Ttl::After(time) => {
            put_number(1, time.as_secs(), &mut message);
            put_number(2, u64::from(time.subsec_nanos()), &mut message);
        }
    }
    Some(message)
}

impl Service for Cache {
    fn path(&self, kind: Kind) -> &'static str {
        match kind {
            Kind::Read => "/cache.CacheService/Get",
            Kind::Write if self.is_adding => "/cache.CacheService/Update",
            Kind::Write => "/cache.CacheService/Set",
        }
    }

    fn encode(&mut self, operation: &Operation, out: &mut Vec<u8>) {
        let key = self.keys.key(operation.key);
        put_bytes(1, key, out);
        match operation.kind {
            Kind::Read => out.extend_from_slice(&self.read_terms),
            Kind::Write if self.is_adding => put_number(ADD_ONE.0, ADD_ONE.1, out),
            Kind::Write => {
                let bytes = operation.value_bytes as usize;
                put_head(4, bytes, out);
                value::write(key, operation.sequence, bytes, out);
                out.extend_from_slice(&self.write_terms);
            }
        }
    }

    fn judge(&mut self, operation: &Operation, message: &[u8]) -> Option<ResponseKind> {
        let mut fields = Fields { bytes: message };
        match operation.kind {
            Kind::Write if self.is_adding => match fields.next_field()? {
                (1, Field::Number(applied)) if applied != 0 => Some(ResponseKind::Stored),
                (_, Field::Number(_) | Field::Bytes(_) | Field::Fixed) => None,
            },
            Kind::Write => {
                let mut version = false;
                while !fields.bytes.is_empty() {
                    version |= matches!(fields.next_field()?, (1, Field::Bytes(_)));
                }
                version.then_some(ResponseKind::Stored)
            }
            Kind::Read => {
                let (mut found, mut value) = (None, None);
                while !fields.bytes.is_empty() {
                    match fields.next_field()? {
                        (1, Field::Number(number)) => found = Some(number != 0),
                        (2 | 3, Field::Bytes(bytes)) => value = Some(bytes),
                        (_, Field::Number(_) | Field::Bytes(_) | Field::Fixed) => {}
                    }
                }
                if !found? {
                    return Some(ResponseKind::Miss);
                }
                Some(self.keys.judge(operation.key, value?))
            }
        }
    }
}

// Wire types of protobuf.
const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const BYTES: u8 = 2;
const FIXED32: u8 = 5;
/// Longest varint, in bytes.
const VARINT_OCTETS_MAX: usize = 10;

/// Appends a varint field.
pub fn put_number(field: u8, number: u64, out: &mut Vec<u8>) {
    out.push(field << 3 | VARINT);
    varint(number, out);
}

/// Appends a string, bytes or message field.
pub fn put_bytes(field: u8, bytes: &[u8], out: &mut Vec<u8>) {
    put_head(field, bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Appends the tag and length of a string, bytes or message field.
pub fn put_head(field: u8, length: usize, out: &mut Vec<u8>) {
    out.push(field << 3 | BYTES);
    varint(length as u64, out);
}

fn varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// The value of a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    /// A fixed-size number. Its value is not decoded.
    Fixed,
}

/// Decodes a message field by field.
#[derive(Debug)]
pub struct Fields<'a> {
    pub bytes: &'a [u8],
}

impl<'a> Fields<'a> {
    /// The next field with its number. `None` at the end of the message, or if the field is invalid.
    pub fn next_field(&mut self) -> Option<(u64, Field<'a>)> {
        let tag = self.varint()?;
        let field = match (tag & 7) as u8 {
            VARINT => Field::Number(self.varint()?),
            FIXED64 => self.take(8).map(|_| Field::Fixed)?,
            FIXED32 => self.take(4).map(|_| Field::Fixed)?,
            BYTES => {
                let length = usize::try_from(self.varint()?).ok()?;
                Field::Bytes(self.take(length)?)
            }
            _ => return None,
        };
        Some((tag >> 3, field))
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for (place, octet) in self.bytes.iter().take(VARINT_OCTETS_MAX).enumerate() {
            number |= u64::from(octet & 0x7f) << (7 * place);
            if octet & 0x80 == 0 {
                self.bytes = &self.bytes[place + 1..];
                return Some(number);
            }
        }
        None
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(length)?;
        self.bytes = rest;
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prost::Message as _;
    use shard_cache_proto::cache::{
        SetRequest, UpdateRequest, UpdateResponse, set_request, update_request,
    };

    use super::*;

    fn operation(kind: Kind) -> Operation {
        Operation {
            kind,
            key: 7,
            sequence: 9,
            value_bytes: 300,
        }
    }

    fn plan() -> Plan {
        Plan {
            ttl: Ttl::After(Duration::from_millis(90_500)),
            consistency: Consistency::All,
            ..Plan::default()
        }
    }

    #[test]
    fn a_write_holds_the_key_the_value_and_the_terms() {
        let mut message = Vec::new();
        Cache::new(&plan()).encode(&operation(Kind::Write), &mut message);
        let sent = SetRequest::decode(message.as_slice()).unwrap();
        assert_eq!(sent.key, "bench-00000000000000000000000007");
        let Some(set_request::Data::ValueBytes(value)) = sent.data else {
            panic!("no value")
        };
        assert!(value.len() == 300 && value::verify(sent.key.as_bytes(), &value));
        let ttl = sent.ttl.unwrap();
        assert_eq!((ttl.seconds, ttl.nanos), (90, 500_000_000));
        assert_eq!(sent.consistency, 3);
    }

    #[test]
    fn an_addition_updates_a_counter_and_counts_as_stored_if_applied() {
        let plan = Plan {
            mix: Mix::Add,
            ..Plan::default()
        };
        let mut cache = Cache::new(&plan);
        let (add, mut message) = (operation(Kind::Write), Vec::new());
        cache.encode(&add, &mut message);
        let sent = UpdateRequest::decode(message.as_slice()).unwrap();
        assert_eq!(sent.key, "count-00000000000000000000000007");
        assert_eq!(sent.change, Some(update_request::Change::Add(1)));
        let response = |applied| {
            let response = UpdateResponse {
                applied: Some(applied),
                ..UpdateResponse::default()
            };
            response.encode_to_vec()
        };
        assert_eq!(
            cache.judge(&add, &response(true)),
            Some(ResponseKind::Stored)
        );
        assert_eq!(cache.judge(&add, &response(false)), None);
    }

    #[test]
    fn an_answer_is_a_hit_a_miss_corrupt_or_none() {
        let mut cache = Cache::new(&plan());
        let read = operation(Kind::Read);
        let (key, mut value) = (plan().keys().key(7).to_vec(), Vec::new());
        value::write(&key, 1, 50, &mut value);
        let response = |value: Option<&[u8]>| {
            let mut message = Vec::new();
            put_number(1, u64::from(value.is_some()), &mut message);
            if let Some(value) = value {
                put_bytes(3, value, &mut message);
            }
            message
        };
        assert_eq!(
            cache.judge(&read, &response(Some(&value))),
            Some(ResponseKind::Hit)
        );
        assert_eq!(
            cache.judge(&read, &response(None)),
            Some(ResponseKind::Miss)
        );
        value[20] ^= 1;
        assert_eq!(
            cache.judge(&read, &response(Some(&value))),
            Some(ResponseKind::Corrupt)
        );
        assert_eq!(cache.judge(&read, &[]), None);
        assert_eq!(cache.judge(&read, &[0x1a, 0x05, 0]), None);
        let write = operation(Kind::Write);
        assert_eq!(cache.judge(&write, &[0x0a, 0]), Some(ResponseKind::Stored));
        assert_eq!(cache.judge(&write, &[]), None, "no version");
    }
}
