//! `GetMany` and `ExistsMany`.

use std::{
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message as _;
use shard_cache_proto::cache as pb;
use smallvec::SmallVec;
use tonic::metadata::MetadataMap;

use super::{Batch, CONCURRENT_ITEMS, GetResults, Results, begin_span};
use crate::{
    collections::may_be_collection,
    coordinator::{Command, CommandResult, Consistency, Request, RequestOptions},
    frontend::{
        ApiError, Invalid,
        convert::{self, wire_left, wire_version},
        fills::{Fill, Filler},
        request_guard::in_call_span,
    },
    grpc::cache::{CacheApi, fill},
    key::Key,
    store::Borrowed,
    telemetry::{Api, Op},
};

/// Maximum number of keys that a call reads directly from the store. It locks their shards together.
const BORROWED_KEYS_MAX: usize = 256;

/// Number of keys whose sizes need no allocation.
const USUAL_KEYS: usize = 32;

/// [`pb::GetManyRequest`] with keys that share the memory of the received message.
#[derive(prost::Message)]
pub struct GetManyRequest {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    keys: Vec<Bytes>,
    #[prost(int32, tag = "2")]
    consistency: i32,
    #[prost(bool, tag = "3")]
    degrade: bool,
    #[prost(message, optional, tag = "4")]
    fill: Option<pb::Fill>,
}

/// The reads of a call.
struct Reads<'a> {
    batch: Batch<'a>,
    op: Op,
    /// The operation whose permissions the client needs.
    permission: Op,
    /// With invalid options, each item fails.
    options: Result<RequestOptions, Invalid>,
}

pub(in crate::grpc) async fn get(
    api: &CacheApi,
    metadata: &MetadataMap,
    request: GetManyRequest,
) -> Result<GetResults, ApiError> {
    let (span, trace) = begin_span(api, metadata, "cache.CacheService/GetMany", Op::Get);
    let work = pin!(async {
        let batch = Batch::begin(
            api,
            metadata,
            trace,
            request.keys.len(),
            request.encoded_len(),
        )?;
        if !request
            .keys
            .iter()
            .all(|it| it.is_ascii() || str::from_utf8(it).is_ok())
        {
            let reason = "a key is not valid UTF-8".to_owned();
            return Err(Invalid::Malformed { reason }.into());
        }
        let mut reads = Reads::new(batch, Op::Get, request.consistency, request.degrade);
        let fill = request.fill.map(fill::fill_of).transpose()?;
        if fill.is_some() {
            reads.permission = Op::Update;
            reads.options = reads.options.and_then(convert::fill_options);
        }
        let keys = reads.keys(request.keys);
        Ok(match reads.get_from_store(&keys, fill.is_some()) {
            Some(results) => results,
            // Boxed because it would enlarge the future of every call.
            None => Box::pin(reads.get(keys, fill)).await,
        })
    });
    in_call_span(Api::Grpc, Op::Get, span, work).await
}

pub(in crate::grpc) async fn exists(
    api: &CacheApi,
    metadata: &MetadataMap,
    request: pb::ExistsManyRequest,
) -> Result<pb::ExistsManyResponse, ApiError> {
    use pb::exists_result::Result::{Failure, Response};

    let (span, trace) = begin_span(api, metadata, "cache.CacheService/ExistsMany", Op::Exists);
    let work = pin!(async {
        let batch = Batch::begin(
            api,
            metadata,
            trace,
            request.keys.len(),
            request.encoded_len(),
        )?;
        let reads = Reads::new(batch, Op::Exists, request.consistency, request.degrade);
        let keys = reads.keys(request.keys);
        let mut results = Vec::with_capacity(keys.count());
        while results.len() < keys.count() {
            results.extend(reads.read_group(&keys, results.len()).await);
        }
        Ok(Results(results))
    });
    let results = in_call_span(Api::Grpc, Op::Exists, span, work).await?;
    let results = results
        .into_wire::<pb::ExistsRequest>()
        .map(|result| pb::ExistsResult {
            result: Some(result.map_or_else(Failure, Response)),
        });
    Ok(pb::ExistsManyResponse {
        results: results.collect(),
    })
}

/// The keys of a call.
struct Keys {
    /// An empty key stands for a rejected one.
    all: Vec<Key>,
    /// The positions of the keys that are invalid or not permitted, in ascending order.
    rejected: Vec<(usize, ApiError)>,
}

impl Keys {
    const fn count(&self) -> usize {
        self.all.len()
    }

    fn get(&self, index: usize) -> Result<&Key, ApiError> {
        match self.rejected.binary_search_by_key(&index, |it| it.0) {
            Ok(position) => Err(self.rejected[position].1.clone()),
            Err(_) => Ok(&self.all[index]),
        }
    }
}

impl<'a> Reads<'a> {
    fn new(batch: Batch<'a>, op: Op, consistency: i32, degrade: bool) -> Self {
        let limits = &batch.api.guard().limits;
        Self {
            options: convert::options(consistency, degrade, false, batch.window, limits),
            batch,
            op,
            permission: op,
        }
    }

    fn keys(&self, names: Vec<impl Into<Bytes>>) -> Keys {
        let (api, mut rejected) = (self.batch.api, Vec::new());
        let key_of = |name: Bytes| -> Result<Key, ApiError> {
            let key = convert::key(name, &api.guard.limits)?;
            self.options.as_ref().map_err(Clone::clone)?;
            api.guard.check_key(&api.access, self.permission, &key)?;
            if let Some(caller) = &api.caller {
                api.guard
                    .note_received(&caller.origin, &api.access, &key, 0);
            }
            Ok(key)
        };
        let all = names.into_iter().enumerate().map(|(index, name)| {
            key_of(name.into()).unwrap_or_else(|error| {
                rejected.push((index, error));
                Key::new(Bytes::new())
            })
        });
        Keys {
            all: all.collect(),
            rejected,
        }
    }

    /// Encodes small strings directly from the store, if this node needs no other owner. With `needs_hits`, all keys must
    /// have values.
    fn get_from_store(&self, keys: &Keys, needs_hits: bool) -> Option<GetResults> {
        let (api, guard) = (self.batch.api, self.batch.api.guard());
        let options = self.options.as_ref().ok()?;
        let is_plain = self.batch.trace.is_none() && options.consistency != Consistency::All;
        if !is_plain || !keys.rejected.is_empty() || keys.count() > BORROWED_KEYS_MAX {
            return None;
        }
        let mut results = GetResults::new(keys.count(), guard.limits.max_batch_bytes);
        let mut sizes = SmallVec::<usize, USUAL_KEYS>::new();
        let encode = |found: Borrowed<'_>| {
            sizes.push(found.value().map_or(0, <[u8]>::len));
            let (value, version, millis_left) = match found {
                Borrowed::Hit { bytes, .. } if may_be_collection(bytes) => return None,
                Borrowed::Hit {
                    bytes,
                    form,
                    version,
                    millis_left,
                } => (Some((bytes, form)), Some(version), millis_left),
                Borrowed::Miss(_) if needs_hits => return None,
                Borrowed::Miss(absence) => (None, absence.known(), None),
            };
            let rest = pb::GetResponse {
                found: Some(value.is_some()),
                ttl: millis_left.map(|it| wire_left(Duration::from_millis(it))),
                version: version.map(wire_version),
                ..pb::GetResponse::default()
            };
            results.push_if_it_fits(value, &rest)
        };
        guard.read_borrowed(Api::Grpc, options.arrived, &keys.all, encode)?;
        if let Some(caller) = &api.caller {
            for (key, size) in keys.all.iter().zip(sizes) {
                guard.note_sent(&caller.origin, &api.access, key, size);
            }
        }
        Some(results)
    }

    /// Reads all keys, and then fills those without a fresh value.
    async fn get(&self, keys: Keys, fill: Option<Fill>) -> GetResults {
        let (api, guard) = (self.batch.api, self.batch.api.guard());
        let max = guard.limits.max_batch_bytes;
        let (mut reads, mut bytes) = (Vec::with_capacity(keys.count()), 0);
        while reads.len() < keys.count() && bytes <= max {
            let group = self.read_group(&keys, reads.len()).await;
            bytes += group.iter().flatten().map(value_bytes).sum::<usize>();
            reads.extend(group);
        }
        let mut results = GetResults::new(keys.count(), max);
        let unread = keys.count() - reads.len();
        let response = |filled| fill::response(filled, None);
        match fill.zip(self.options.as_ref().ok()) {
            Some((fill, options)) if !reads.iter().flatten().all(|it| guard.is_fresh(it)) => {
                let filler =
                    &Filler::new(guard, Api::Grpc, fill, *options, self.batch.trace.clone());
                let kept = &AtomicUsize::new(0);
                let fills = reads
                    .into_iter()
                    .zip(&keys.all)
                    .map(|(read, key)| async move {
                        let filled = api.readable(filler.complete(key, read?).await?)?;
                        // Values that arrive during the wait may not use more memory than the response.
                        match kept.fetch_add(value_bytes(&filled.read), Relaxed) > max
                            && filled.token.is_none()
                        {
                            true => Err(Invalid::LongAnswer { max }.into()),
                            false => Ok(filled),
                        }
                    });
                let filled = join_all(Vec::from_iter(fills)).await;
                filled
                    .into_iter()
                    .for_each(|it| results.push(it.map(response)));
            }
            _ => (reads.into_iter())
                .for_each(|it| results.push(it.map(|read| response(read.into())))),
        }
        (0..unread).for_each(|_| results.push(Err(Invalid::LongAnswer { max }.into())));
        results
    }

    /// Reads the next keys concurrently, and returns their results in order. They share admission and exchanges, unless they
    /// have spans.
    async fn read_group(&self, keys: &Keys, first: usize) -> Vec<Result<CommandResult, ApiError>> {
        let (api, guard, arrived) = (self.batch.api, self.batch.api.guard(), self.batch.api.now());
        let group = first..keys.count().min(first + CONCURRENT_ITEMS);
        let options = self
            .options
            .clone()
            .map(|it| RequestOptions { arrived, ..it });
        // Only the first group has spans.
        let trace = self.batch.trace.as_ref().filter(|_| first == 0);
        let is_valid = !keys.rejected.iter().any(|it| group.contains(&it.0));
        let mut shared = match options {
            Ok(options) if is_valid && trace.is_none() => {
                if let Some(trace) = &self.batch.trace {
                    group.clone().for_each(|_| _ = trace.admit_part());
                }
                guard
                    .read_batches(Api::Grpc, self.op, &keys.all[group.clone()], options)
                    .await
            }
            _ => Vec::new(),
        }
        .into_iter();
        let mut singles = Vec::new();
        let results = Vec::from_iter(group.map(|index| {
            let Some(result) = shared.next().flatten() else {
                let request = keys.get(index).and_then(|key| {
                    Ok(Request {
                        key: key.clone(),
                        command: if self.op == Op::Get {
                            Command::Get
                        } else {
                            Command::Exists
                        },
                        options: options.clone()?,
                        trace: trace.cloned(),
                    })
                });
                singles.push(self.batch.execute(self.op, arrived, request));
                return None;
            };
            Some(result.map_err(ApiError::from).and_then(|done| {
                (done.hit.iter())
                    .try_for_each(|it| convert::check_readable(&it.value, &guard.limits))?;
                api.note_response(&keys.all[index], &done);
                Ok(done)
            }))
        }));
        let mut singles = join_all(singles).await.into_iter();
        Vec::from_iter(
            results
                .into_iter()
                .filter_map(|it| it.or_else(|| singles.next())),
        )
    }
}

/// The size of the value that a read has found, even of a stale one.
fn value_bytes(read: &CommandResult) -> usize {
    match (&read.hit, &read.envelope) {
        (Some(hit), _) => hit.value.size(),
        (None, envelope) => envelope.as_ref().map_or(0, |it| it.value_bytes()),
    }
}
