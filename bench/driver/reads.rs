//! gRPC reads of the keys that `redis-benchmark` makes of `key:__rand_int__`.

use prost::Message as _;
use shard_cache_bench::protocol::{Kind, Operation, ResponseKind, Service, put_bytes};
use shard_cache_proto::cache::{GetManyResponse, GetResponse, GetResult, get_result};

/// Number of keys in a request.
const BATCH: u64 = 20;
/// A prime that spreads the keys of a request over all keys.
const STRIDE: u64 = 7919;

pub(crate) struct GetMany {
    /// Number of stored keys.
    pub(crate) keys: u64,
}

impl Service for GetMany {
    fn path(&self, _kind: Kind) -> &'static str {
        "/cache.CacheService/GetMany"
    }

    fn encode(&mut self, operation: &Operation, out: &mut Vec<u8>) {
        for index in 0..BATCH {
            let number = (operation.key + index * STRIDE) % self.keys;
            put_bytes(1, format!("key:{number:012}").as_bytes(), out);
        }
    }

    /// The request counts as a hit only if it has found all keys.
    fn judge(&mut self, _operation: &Operation, message: &[u8]) -> Option<ResponseKind> {
        let is_hit = |one: &&GetResult| matches!(&one.result, Some(get_result::Result::Response(found)) if found.data.is_some());
        let results = GetManyResponse::decode(message).ok()?.results;
        Some(if results.iter().filter(is_hit).count() as u64 == BATCH {
            ResponseKind::Hit
        } else {
            ResponseKind::Miss
        })
    }
}

/// `Get`, with or without the option `fill`.
pub(crate) struct Get {
    pub(crate) fills: bool,
}

impl Service for Get {
    fn path(&self, _kind: Kind) -> &'static str {
        "/cache.CacheService/Get"
    }

    fn encode(&mut self, operation: &Operation, out: &mut Vec<u8>) {
        put_bytes(1, format!("key:{:012}", operation.key).as_bytes(), out);
        if self.fills {
            put_bytes(5, &[], out);
        }
    }

    fn judge(&mut self, _operation: &Operation, message: &[u8]) -> Option<ResponseKind> {
        Some(match GetResponse::decode(message).ok()?.data {
            Some(_) => ResponseKind::Hit,
            None => ResponseKind::Miss,
        })
    }
}
