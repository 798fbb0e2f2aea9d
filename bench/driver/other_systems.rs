//! Protocols of other systems, to compare them under the same load: etcd, Redis and memcached.

mod etcd;
mod line;
mod memcached;
mod redis;

pub(crate) use etcd::Etcd;
pub(crate) use line::LineConnection;
pub(crate) use memcached::Memcached;
pub(crate) use redis::Redis;
