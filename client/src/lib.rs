//! Client for shard-cache, a distributed in-memory cache.
//!
//! ```no_run
//! use shard_cache_client::{CallOptions, Client, ClientOptions, Ttl, Value};
//!
//! # async fn example() -> Result<(), shard_cache_client::ClientError> {
//! let client = Client::connect("localhost:8080", ClientOptions::default()).await?;
//! let call = CallOptions::default();
//! client.set("greeting", Value::from("hello"), Ttl::Default, &call).await?;
//! let read = client.get("greeting", &call).await?;
//! assert_eq!(read.hit.map(|hit| hit.value), Some(Value::from("hello")));
//! # Ok(())
//! # }
//! ```
//!
//! # Operations
//!
//! | method | what it does |
//! |---|---|
//! | [`get`](Client::get), [`exists`](Client::exists) | read a key |
//! | [`set`](Client::set), [`delete`](Client::delete) | write a key |
//! | [`get_many`](Client::get_many), [`set_many`](Client::set_many), ... | the same for a batch of keys |
//! | [`get_or_load`](Client::get_or_load), [`invalidate`](Client::invalidate) | a cache in front of a database |
//! | [`update`](Client::update) | atomic update: compare-and-set, counters, appends |
//! | [`lock`](Client::lock) | distributed lock with a fencing token |
//! | [`scan`](Client::scan), [`delete_prefix`](Client::delete_prefix), [`flush`](Client::flush) | list or delete the keys of the whole cluster |
//!
//! # Connections
//!
//! Any node serves any key. By default, a [`Client`] sends all calls to the node that it is connected to. With
//! [`Routing::Owners`], it sends them to owners of the key, which lowers latency and load. Clones of a client share its
//! connections, which are restored automatically. [`Client::connect_tls`] uses TLS, and [`Client::authorize`] sets the
//! token of a user.
//!
//! # Features
//!
//! TLS needs a crypto provider of rustls. If your application has installed a default provider, the client uses it.
//! Otherwise enable one of these features, which are off by default:
//!
//! | feature | provider |
//! |---|---|
//! | `tls-ring` | `ring` |
//! | `tls-aws-lc` | `aws-lc-rs`, the default of rustls |
//!
//! If your application also uses rustls, choose the same provider. With both, rustls cannot select its default and panics.
//!
//! # Errors and retries
//!
//! Every call has a deadline: [`CallOptions::timeout`], or else [`ClientOptions::timeout`] (500 ms by default). The
//! client never repeats a call that may have taken effect. After a failed write, check [`ClientError::outcome`]. It
//! says either that the write was certainly not applied and is safe to retry, or that the write may still take effect.

mod admin;
mod authorized;
mod client;
mod clock;
mod connector;
mod deadline;
mod endpoint;
mod error;
mod fill;
mod keys;
mod lock;
mod names;
mod node;
mod options;
mod owners;
#[doc(hidden)]
pub mod raw;
mod request;
mod ring;
mod spans;
mod tls;
mod update;

pub use admin::{DrainProgresses, HintTarget};
pub use client::{Client, Explained};
pub use error::{ClientError, Outcome};
pub use fill::{LoadOptions, Loaded};
pub use keys::Scan;
pub use lock::{Lock, LockOptions};
pub use names::{HostAddresses, HostResolver, install_resolver, resolve_host};
pub use options::{ClientOptions, Routing, TlsOptions};
pub use request::{
    CallOptions, Consistency, Deleted, Hit, KEY_BYTES_MAX_DEFAULT, Read, Ttl,
    VALUE_BYTES_MAX_DEFAULT, Value, Version, Written,
};
pub use ring::Ring;
pub use update::{Update, Updated};

/// How a node executed a request, as returned by [`Client::get_explained`] and the similar methods.
pub use shard_cache_proto::cache::{Explain, OwnerAnswer, ReplicaRequest, Stage};

/// The response to [`Client::health`].
pub use shard_cache_proto::cache::HealthResponse;
/// Protobuf messages of the services `shardcache.v1.Cluster` and `shardcache.v1.Admin`: the responses to operator
/// calls.
pub use shard_cache_proto::cluster;
