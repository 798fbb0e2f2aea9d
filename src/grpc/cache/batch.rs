//! `GetMany`, `SetMany`, `DeleteMany` and `ExistsMany`.
//!
//! Admission control, the coordinator and the metrics treat each item as a request of its own, with its own result. All
//! items have the deadline of the call. The items are executed in groups of up to [`CONCURRENT_ITEMS`], in the order of
//! the batch. The coordinator queues the operations for all items of a group before it sends any of them, so that each
//! owner receives its part of the group in one message. Reads also share admission and exchanges.
//!
//! The size of a group limits the memory that a call uses, and the time for which it delays other requests on its
//! thread. If a batch writes a key more than once, the last item wins. A call has one server span.

mod get_results;
mod reads;

use std::{pin::pin, sync::Arc};

use futures_util::future::join_all;
use http::StatusCode;
use prost::Message as _;
use shard_cache_proto::cache as pb;
use tonic::metadata::MetadataMap;

pub(super) use self::reads::{exists, get};
pub use self::{get_results::GetResults, reads::GetManyRequest};
use super::{CacheApi, KeyMessage, Window};
use crate::{
    clock::Monotonic,
    coordinator::{CommandResult, Request},
    frontend::{
        ApiError, Invalid, Limits,
        request_guard::{SpanResult, in_call_span},
    },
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

/// The numbers of a call's results, for its span.
#[derive(Clone, Copy, Default)]
struct Counts {
    items: usize,
    hits: usize,
    failures: usize,
}

impl Counts {
    fn describe(self, op: Op, span: &mut Span) {
        let count = |name, count: usize| KeyValue::new(name, count as i64);
        span.note([
            count("db.operation.batch.size", self.items),
            count("shard_cache.failures", self.failures),
        ]);
        if !op.is_write() {
            span.note([
                count("shard_cache.hits", self.hits),
                count("shard_cache.misses", self.items - self.failures - self.hits),
            ]);
        }
    }
}

/// The results of all items.
struct Results(Vec<Result<CommandResult, ApiError>>);

impl SpanResult for Results {
    fn http_status(&self, _: Op) -> StatusCode {
        StatusCode::OK
    }

    fn describe(&self, op: Op, span: &mut Span) {
        let counts = Counts {
            items: self.0.len(),
            hits: self.0.iter().flatten().filter(|it| it.found).count(),
            failures: self.0.iter().filter(|it| it.is_err()).count(),
        };
        counts.describe(op, span);
    }
}

impl Results {
    fn into_wire<M: KeyMessage>(self) -> impl Iterator<Item = Result<M::Response, pb::Failure>> {
        self.0.into_iter().map(|it| Ok(M::response(it?, None)))
    }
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
    let results = write(api, metadata, "cache.CacheService/SetMany", size, items).await?;
    let results = results
        .into_wire::<pb::SetRequest>()
        .map(|result| pb::SetResult {
            result: Some(result.map_or_else(Failure, Response)),
        });
    Ok(pb::SetManyResponse {
        results: results.collect(),
    })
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
    let results = write(api, metadata, "cache.CacheService/DeleteMany", size, keys).await?;
    let results = results
        .into_wire::<pb::DeleteRequest>()
        .map(|result| pb::DeleteResult {
            result: Some(result.map_or_else(Failure, Response)),
        });
    Ok(pb::DeleteManyResponse {
        results: results.collect(),
    })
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

/// Executes the items of a batch of writes. `size` is the size of the whole request message, in bytes.
async fn write<M: KeyMessage>(
    api: &CacheApi,
    metadata: &MetadataMap,
    method: &'static str,
    size: usize,
    mut messages: impl ExactSizeIterator<Item = M>,
) -> Result<Results, ApiError> {
    let (span, trace) = begin_span(api, metadata, method, M::OP);
    let work = pin!(async {
        let batch = Batch::begin(api, metadata, trace, messages.len(), size)?;
        let mut results = Vec::with_capacity(messages.len());
        while messages.len() > 0 {
            let window = Window {
                arrived: api.now(),
                ..batch.window
            };
            let group = messages.by_ref().take(CONCURRENT_ITEMS).map(|message| {
                let op = message.op();
                let request = api.request_of(message, window).map(|request| Request {
                    trace: batch.trace.clone(),
                    ..request
                });
                batch.execute(op, window.arrived, request)
            });
            results.extend(join_all(Vec::from_iter(group)).await);
        }
        Ok(Results(results))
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

    /// Executes an item as a request of its own.
    async fn execute(
        &self,
        op: Op,
        arrived: Monotonic,
        request: Result<Request, ApiError>,
    ) -> Result<CommandResult, ApiError> {
        let executed = self
            .api
            .execute_request(op, None, arrived, || request)
            .await;
        executed
            .map(|(done, _)| done)
            .map_err(|refused| refused.error)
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
