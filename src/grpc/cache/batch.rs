//! `GetMany`, `SetMany`, `DeleteMany` and `ExistsMany`.
//!
//! Admission control, the coordinator and the metrics treat each item as a request of its own, with its own result. All
//! items have the deadline of the call. The items are executed in groups of up to [`CONCURRENT_ITEMS`], in the order of
//! the batch. The coordinator queues the operations for all items of a group before it sends any of them, so that each
//! owner receives its part of the group in one message. Reads also share admission and exchanges.
//!
//! The size of a group limits the memory that a call uses, and the time for which it delays other requests on its
//! thread. If a batch writes a key more than once, the last item wins. A call has one server span.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use futures_util::future::join_all;
use http::StatusCode;
use prost::Message as _;
use shard_cache_proto::cache as pb;
use tonic::metadata::MetadataMap;

use super::{CacheApi, KeyMessage, Window, fill};
use crate::{
    coordinator::{CommandResult, RequestOptions},
    frontend::{
        ApiError, Invalid, Limits, convert,
        fills::{Fill, Filled, Filler},
        request_guard::{SpanResult, in_call_span},
    },
    key::Key,
    telemetry::{
        Api, Op,
        traces::{KeyValue, Span, SpanScope},
    },
};

/// Maximum number of items of a batch that are executed concurrently.
const CONCURRENT_ITEMS: usize = 64;

/// A call that is being executed.
struct Batch<'a> {
    api: &'a CacheApi,
    window: Window,
    trace: Option<Arc<SpanScope>>,
}

/// The key and the options of an item that was executed, and its result.
type Executed = Result<(Key, RequestOptions, CommandResult), ApiError>;

/// The results of all items.
struct Results<T> {
    items: Vec<Result<T, ApiError>>,
    /// Whether a response is a hit, for reads.
    is_hit: fn(&T) -> bool,
}

impl<T> SpanResult for Results<T> {
    fn http_status(&self, _: Op) -> StatusCode {
        StatusCode::OK
    }

    fn describe(&self, op: Op, span: &mut Span) {
        let count = |name, count: usize| KeyValue::new(name, count as i64);
        let responses = || self.items.iter().flatten();
        let (all, answered) = (self.items.len(), responses().count());
        span.note([
            count("db.operation.batch.size", all),
            count("shard_cache.failures", all - answered),
        ]);
        if !op.is_write() {
            let hits = responses().filter(|it| (self.is_hit)(it)).count();
            span.note([
                count("shard_cache.hits", hits),
                count("shard_cache.misses", answered - hits),
            ]);
        }
    }
}

impl<T> Results<T> {
    fn into_wire<R>(self, result: impl Fn(Result<T, pb::Failure>) -> R) -> Vec<R> {
        let items = self.items.into_iter();
        items.map(|it| result(it.map_err(Into::into))).collect()
    }
}

/// The bytes that the values of a response may still have.
struct Room {
    used: AtomicUsize,
    max: usize,
}

impl Room {
    fn is_full(&self) -> bool {
        self.used.load(Relaxed) >= self.max
    }

    /// After a failure, no further value fits.
    fn take(&self, bytes: usize) -> Result<(), ApiError> {
        match self.used.fetch_add(bytes, Relaxed) + bytes <= self.max {
            true => Ok(()),
            false => Err(Invalid::LongAnswer { max: self.max }.into()),
        }
    }

    /// The response for a key, if it fits. One with a token always does, if necessary without its stale value.
    fn response(&self, filled: Filled) -> Result<pb::GetResponse, ApiError> {
        let response = pb::GetResponse::from(fill::response(filled, None));
        match self.take(response.encoded_len()) {
            Ok(()) => Ok(response),
            Err(_) if response.fill_token != 0 => Ok(pb::GetResponse {
                found: Some(false),
                fill_token: response.fill_token,
                ..pb::GetResponse::default()
            }),
            Err(full) => Err(full),
        }
    }
}

pub(super) async fn get(
    api: &CacheApi,
    metadata: &MetadataMap,
    request: pb::GetManyRequest,
) -> Result<pb::GetManyResponse, ApiError> {
    use pb::get_result::Result::{Failure, Response};

    let (span, trace) = begin_span(api, metadata, "cache.CacheService/GetMany", Op::Get);
    let work = pin!(async {
        let batch = Batch::begin(
            api,
            metadata,
            trace,
            request.keys.len(),
            request.encoded_len(),
        )?;
        let fill = request.fill.map(fill::fill_of).transpose()?;
        let messages = request.keys.into_iter().map(|key| pb::GetRequest {
            key,
            consistency: request.consistency,
            degrade: request.degrade,
            explain: false,
            fill: request.fill,
        });
        Ok(Results {
            items: batch.get(messages, fill).await,
            is_hit: pb::GetResponse::found,
        })
    });
    let results = in_call_span(Api::Grpc, Op::Get, span, work).await?;
    let results = results.into_wire(|result| pb::GetResult {
        result: Some(result.map_or_else(Failure, Response)),
    });
    Ok(pb::GetManyResponse { results })
}

/// Whether a response has a fill token, so that its call must not be executed again.
pub(super) fn has_tokens(response: &pb::GetManyResponse) -> bool {
    let mut results = response.results.iter().flat_map(|it| &it.result);
    results.any(|it| matches!(it, pb::get_result::Result::Response(it) if it.fill_token != 0))
}

pub(super) async fn exists(
    api: &CacheApi,
    metadata: &MetadataMap,
    request: pb::ExistsManyRequest,
) -> Result<pb::ExistsManyResponse, ApiError> {
    use pb::exists_result::Result::{Failure, Response};

    let size = request.encoded_len();
    let keys = request.keys.into_iter().map(|key| pb::ExistsRequest {
        key,
        consistency: request.consistency,
        degrade: request.degrade,
        explain: false,
    });
    let method = "cache.CacheService/ExistsMany";
    let results = each(api, metadata, method, size, keys, pb::ExistsResponse::found).await?;
    let results = results.into_wire(|result| pb::ExistsResult {
        result: Some(result.map_or_else(Failure, Response)),
    });
    Ok(pb::ExistsManyResponse { results })
}

pub(super) async fn set(
    api: &CacheApi,
    metadata: &MetadataMap,
    request: pb::SetManyRequest,
) -> Result<pb::SetManyResponse, ApiError> {
    use pb::{
        set_item, set_request,
        set_result::Result::{Failure, Response},
    };

    let size = request.encoded_len();
    let items = request.items.into_iter().map(|item| pb::SetRequest {
        key: item.key,
        data: item.data.map(|data| match data {
            set_item::Data::Value(text) => set_request::Data::Value(text),
            set_item::Data::ValueBytes(bytes) => set_request::Data::ValueBytes(bytes),
        }),
        ttl: item.ttl,
        consistency: request.consistency,
        degrade: request.degrade,
        explain: false,
        fill_token: item.fill_token,
        stale_after: item.stale_after,
    });
    let results = each(
        api,
        metadata,
        "cache.CacheService/SetMany",
        size,
        items,
        |_| false,
    )
    .await?;
    let results = results.into_wire(|result| pb::SetResult {
        result: Some(result.map_or_else(Failure, Response)),
    });
    Ok(pb::SetManyResponse { results })
}

pub(super) async fn delete(
    api: &CacheApi,
    metadata: &MetadataMap,
    request: pb::DeleteManyRequest,
) -> Result<pb::DeleteManyResponse, ApiError> {
    use pb::delete_result::Result::{Failure, Response};

    let size = request.encoded_len();
    let keys = request.keys.into_iter().map(|key| pb::DeleteRequest {
        key,
        consistency: request.consistency,
        degrade: request.degrade,
        explain: false,
        mode: request.keep_stale.map(pb::delete_request::Mode::KeepStale),
    });
    let results = each(
        api,
        metadata,
        "cache.CacheService/DeleteMany",
        size,
        keys,
        |_| false,
    )
    .await?;
    let results = results.into_wire(|result| pb::DeleteResult {
        result: Some(result.map_or_else(Failure, Response)),
    });
    Ok(pb::DeleteManyResponse { results })
}

fn begin_span(
    api: &CacheApi,
    metadata: &MetadataMap,
    method: &'static str,
    op: Op,
) -> (Option<Box<Span>>, Option<Arc<SpanScope>>) {
    let span = api.guard().begin_span(method, op, metadata.as_ref());
    let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
    (span, trace)
}

/// Executes the items of a batch. `size` is the size of the whole request message, in bytes.
async fn each<M: KeyMessage>(
    api: &CacheApi,
    metadata: &MetadataMap,
    method: &'static str,
    size: usize,
    mut messages: impl ExactSizeIterator<Item = M>,
    is_hit: fn(&M::Response) -> bool,
) -> Result<Results<M::Response>, ApiError> {
    let (span, trace) = begin_span(api, metadata, method, M::OP);
    let work = pin!(async {
        let batch = Batch::begin(api, metadata, trace, messages.len(), size)?;
        let mut items = Vec::with_capacity(messages.len());
        while messages.len() > 0 {
            let group = batch
                .execute_group(messages.by_ref().take(CONCURRENT_ITEMS))
                .await;
            items.extend(group.into_iter().map(|it| Ok(M::response(it?.2, None))));
        }
        Ok(Results { items, is_hit })
    });
    in_call_span(Api::Grpc, M::OP, span, work).await
}

impl<'a> Batch<'a> {
    /// Checks the number of items, and the size of the request message in bytes.
    fn begin(
        api: &'a CacheApi,
        metadata: &MetadataMap,
        trace: Option<Arc<SpanScope>>,
        count: usize,
        size: usize,
    ) -> Result<Self, ApiError> {
        check(&api.guard().limits, count, size)?;
        let window = api.window(api.now(), metadata)?;
        Ok(Self { api, window, trace })
    }

    /// Reads all keys, and then fills those without a fresh value.
    async fn get(
        &self,
        mut messages: impl ExactSizeIterator<Item = pb::GetRequest>,
        fill: Option<Fill>,
    ) -> Vec<Result<pb::GetResponse, ApiError>> {
        let guard = self.api.guard();
        let room = || Room {
            used: AtomicUsize::new(0),
            max: guard.limits.max_batch_bytes,
        };
        let (room, stale_room) = (room(), room());
        let (mut items, mut unfilled, mut first_options) =
            (Vec::with_capacity(messages.len()), Vec::new(), None);
        while messages.len() > 0 && !room.is_full() {
            for executed in self
                .execute_group(messages.by_ref().take(CONCURRENT_ITEMS))
                .await
            {
                let item = executed.and_then(|(key, options, read)| {
                    if fill.is_none() || guard.is_fresh(&read) {
                        return room.response(read.into());
                    }
                    stale_room.take(read.envelope.as_ref().map_or(0, |it| it.value_bytes()))?;
                    first_options.get_or_insert(options);
                    unfilled.push((items.len(), key, read));
                    Ok(pb::GetResponse::default())
                });
                items.push(item);
            }
        }
        // The remaining keys need not be read.
        items.extend(messages.map(|_| Err(Invalid::LongAnswer { max: room.max }.into())));
        if let Some((fill, options)) = fill.zip(first_options) {
            let options = RequestOptions {
                arrived: self.window.arrived,
                ..options
            };
            let filler = Filler::new(guard, Api::Grpc, fill, options, self.trace.clone());
            let (filler, room) = (&filler, &room);
            let fills = unfilled.into_iter().map(|(index, key, read)| async move {
                let filled = filler.complete(&key, read).await;
                (
                    index,
                    filled.and_then(|it| room.response(self.api.readable(it)?)),
                )
            });
            for (index, item) in Box::pin(join_all(Vec::from_iter(fills))).await {
                items[index] = item;
            }
        }
        items
    }

    /// Executes items concurrently, and returns their results in order. Reads form batches, except the first ones of a trace.
    async fn execute_group<M: KeyMessage>(
        &self,
        messages: impl Iterator<Item = M>,
    ) -> Vec<Executed> {
        let (api, guard, arrived) = (self.api, self.api.guard(), self.api.now());
        let items = Vec::from_iter(messages.map(|message| {
            let op = message.op();
            let mut request = api.request_of(
                message,
                Window {
                    arrived,
                    ..self.window
                },
            );
            let mut is_batched = false;
            if let Ok(request) = &mut request {
                request.trace = self.trace.clone().filter(|it| it.admit_part());
                is_batched = !M::OP.is_write() && request.trace.is_none();
            }
            (op, request, is_batched)
        }));
        let batched = items
            .iter()
            .filter(|it| it.2)
            .filter_map(|it| it.1.as_ref().ok());
        let keys = Vec::from_iter(batched.clone().map(|request| request.key.clone()));
        // All items have the same options.
        let results = match batched.map(|request| request.options).next() {
            Some(options) => guard.read_batches(Api::Grpc, M::OP, &keys, options).await,
            None => Vec::new(),
        };
        let (mut results, mut singles) = (results.into_iter(), Vec::new());
        let answers = Vec::from_iter(items.into_iter().map(|(op, request, is_batched)| {
            let Some(result) = is_batched.then(|| results.next()?).flatten() else {
                singles.push(async move {
                    let asked = (request.as_ref())
                        .map(|it| (it.key.clone(), it.options))
                        .map_err(Clone::clone);
                    let executed = api.execute_request(op, None, arrived, || request).await;
                    let (done, _) = executed.map_err(|refused| refused.error)?;
                    asked.map(|(key, options)| (key, options, done))
                });
                return None;
            };
            Some(request.and_then(|request| {
                let done = result?;
                (done.hit.iter())
                    .try_for_each(|it| convert::check_readable(&it.value, &guard.limits))?;
                api.note_response(&request.key, &done);
                Ok((request.key, request.options, done))
            }))
        }));
        let mut singles = join_all(singles).await.into_iter();
        let answers = answers.into_iter();
        answers
            .filter_map(|it| it.or_else(|| singles.next()))
            .collect()
    }
}

fn check(limits: &Limits, count: usize, size: usize) -> Result<(), Invalid> {
    let max = limits.max_batch_items;
    if count == 0 || count > max {
        return Err(Invalid::BatchCount { count, max });
    }
    let max = limits.max_batch_bytes;
    if size > max {
        return Err(Invalid::BatchSize { size, max });
    }
    Ok(())
}

impl From<ApiError> for pb::Failure {
    fn from(error: ApiError) -> Self {
        let pause = error.retry_after().unwrap_or_default();
        Self {
            code: error.statuses().code.into(),
            reason: error.reason().to_owned(),
            message: error.to_string(),
            retry_after_ms: u32::try_from(pause.as_millis()).unwrap_or(u32::MAX),
        }
    }
}
