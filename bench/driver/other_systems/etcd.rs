//! The key-value service of etcd: puts and linearizable reads of single keys.

use shard_cache_bench::{
    Plan,
    protocol::{
        Field, Fields, Keys, Kind, Operation, ResponseKind, Service, put_bytes, put_head,
        write_value,
    },
};

/// `etcdserverpb.KV`.
#[derive(Debug)]
pub(crate) struct Etcd {
    keys: Keys,
}

impl Etcd {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self { keys: plan.keys() }
    }
}

impl Service for Etcd {
    fn path(&self, kind: Kind) -> &'static str {
        match kind {
            Kind::Read => "/etcdserverpb.KV/Range",
            Kind::Write => "/etcdserverpb.KV/Put",
        }
    }

    fn encode(&mut self, operation: &Operation, out: &mut Vec<u8>) {
        let key = self.keys.key(operation.key);
        put_bytes(1, key, out);
        if operation.kind == Kind::Write {
            let bytes = operation.value_bytes as usize;
            put_head(2, bytes, out);
            write_value(key, operation.sequence, bytes, out);
        }
    }

    fn judge(&mut self, operation: &Operation, message: &[u8]) -> Option<ResponseKind> {
        // In the answers to both Put and Range, field 1 is a header. In the answer to Range, field 2 is the key-value
        // pair.
        let mut fields = Fields { bytes: message };
        let mut pair = None;
        while !fields.bytes.is_empty() {
            if let (2, Field::Bytes(found)) = fields.next_field()? {
                pair = Some(found);
            }
        }
        if operation.kind == Kind::Write {
            return Some(ResponseKind::Stored);
        }
        let Some(pair) = pair else {
            return Some(ResponseKind::Miss);
        };
        let mut fields = Fields { bytes: pair };
        // Protobuf omits an empty value.
        let mut found: &[u8] = &[];
        while !fields.bytes.is_empty() {
            if let (5, Field::Bytes(value)) = fields.next_field()? {
                found = value;
            }
        }
        Some(self.keys.judge(operation.key, found))
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_bench::protocol::put_number;

    use super::*;

    #[test]
    fn a_read_finds_the_value_of_the_pair() {
        let plan = Plan::default();
        let mut etcd = Etcd::new(&plan);
        let read = Operation {
            kind: Kind::Read,
            key: 3,
            sequence: 0,
            value_bytes: 0,
        };
        let mut response = Vec::new();
        put_bytes(1, &[], &mut response);
        assert_eq!(etcd.judge(&read, &response), Some(ResponseKind::Miss));
        let key = plan.keys().key(3).to_vec();
        let (mut value, mut pair) = (Vec::new(), Vec::new());
        write_value(&key, 1, 40, &mut value);
        put_bytes(1, &key, &mut pair);
        put_number(4, 1, &mut pair);
        put_bytes(5, &value, &mut pair);
        put_bytes(2, &pair, &mut response);
        put_number(4, 1, &mut response);
        assert_eq!(etcd.judge(&read, &response), Some(ResponseKind::Hit));
        let other = Operation { key: 4, ..read };
        assert_eq!(etcd.judge(&other, &response), Some(ResponseKind::Corrupt));
    }
}
