//! `GetMany`, `SetMany`, `DeleteMany` and `ExistsMany`.
//!
//! Admission control, the coordinator and the metrics treat each item as a request of its own, with its own result. All
//! items have the deadline of the call. The items are executed in groups of up to [`CONCURRENT_ITEMS`], in the order of
//! the batch. The coordinator queues the operations for all items of a group before it sends any of them, so that each
//! owner receives its part of the group in one message. Reads also share admission and exchanges.
//!
//! The size of a group limits the memory that a call uses, and the time for which it delays other requests on its
//! thread. If a batch writes a key more than once, the last item wins.

use futures_util::future::join_all;
use prost::Message as _;
use shard_cache_proto::cache as pb;
use tonic::metadata::MetadataMap;

use super::{CacheApi, KeyMessage, Window};
use crate::{
    frontend::{ApiError, Invalid, Limits, convert},
    telemetry::{Api, Op},
};

/// Maximum number of items of a batch that are executed concurrently.
const CONCURRENT_ITEMS: usize = 64;

pub(super) async fn get(
    api: &CacheApi,
    metadata: &MetadataMap,
    request: pb::GetManyRequest,
) -> Result<pb::GetManyResponse, ApiError> {
    use pb::get_result::Result::{Failure, Response};

    let limits = api.guard().limits;
    let (consistency, degrade) = (request.consistency, request.degrade);
    check(&limits, request.keys.len(), request.encoded_len())?;
    let window = api.window(api.now(), metadata)?;
    let max = limits.max_batch_bytes;
    let (mut results, mut size) = (Vec::with_capacity(request.keys.len()), 0);
    let mut keys = request.keys.into_iter();
    while keys.len() > 0 {
        if size >= max {
            // The response has reached `max_batch_bytes`. The remaining keys need not be read.
            results.extend(keys.by_ref().map(|_| Failure(response_full(max))));
            break;
        }
        let some = keys
            .by_ref()
            .take(CONCURRENT_ITEMS)
            .map(|key| pb::GetRequest {
                key,
                consistency,
                degrade,
                explain: false,
            });
        for answer in execute_group(api, metadata, window, some).await {
            let answer = answer.map(pb::GetResponse::from);
            let bytes = answer.as_ref().map_or(0, pb::GetResponse::encoded_len);
            results.push(match answer {
                Ok(_) if size + bytes > max => {
                    size = max;
                    Failure(response_full(max))
                }
                Ok(response) => {
                    size += bytes;
                    Response(response)
                }
                Err(error) => Failure(error.into()),
            });
        }
    }
    let results = results.into_iter();
    Ok(pb::GetManyResponse {
        results: results
            .map(|result| pb::GetResult {
                result: Some(result),
            })
            .collect(),
    })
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
    let result = |result: Result<_, _>| pb::ExistsResult {
        result: Some(result.map_or_else(Failure, Response)),
    };
    let results = each(api, metadata, size, keys, result).await?;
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
    });
    let result = |result: Result<_, _>| pb::SetResult {
        result: Some(result.map_or_else(Failure, Response)),
    };
    let results = each(api, metadata, size, items, result).await?;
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
    });
    let result = |result: Result<_, _>| pb::DeleteResult {
        result: Some(result.map_or_else(Failure, Response)),
    };
    let results = each(api, metadata, size, keys, result).await?;
    Ok(pb::DeleteManyResponse { results })
}

/// Executes the items of a batch, and converts the outcome of each with `result`. `size` is the size of the whole
/// request message, in bytes.
async fn each<M: KeyMessage, R>(
    api: &CacheApi,
    metadata: &MetadataMap,
    size: usize,
    mut messages: impl ExactSizeIterator<Item = M>,
    result: impl Fn(Result<M::Response, pb::Failure>) -> R,
) -> Result<Vec<R>, ApiError> {
    check(&api.guard().limits, messages.len(), size)?;
    let window = api.window(api.now(), metadata)?;
    let mut results = Vec::with_capacity(messages.len());
    while messages.len() > 0 {
        let some = messages.by_ref().take(CONCURRENT_ITEMS);
        let answers = execute_group(api, metadata, window, some).await;
        results.extend(answers.into_iter().map(|it| result(it.map_err(Into::into))));
    }
    Ok(results)
}

/// Executes items concurrently, and returns their results in order. Reads form batches, unless they are sampled for tracing.
async fn execute_group<M: KeyMessage>(
    api: &CacheApi,
    metadata: &MetadataMap,
    window: Window,
    messages: impl Iterator<Item = M>,
) -> Vec<Result<M::Response, ApiError>> {
    let (guard, arrived) = (api.guard(), api.now());
    let items = Vec::from_iter(messages.map(|message| {
        let span = guard.begin_span(M::METHOD, M::OP, metadata.as_ref());
        let request = api.request_of(message, Window { arrived, ..window });
        let is_batched = matches!(M::OP, Op::Get | Op::Exists) && span.is_none() && request.is_ok();
        (span, request, is_batched)
    }));
    let batched = items
        .iter()
        .filter(|it| it.2)
        .filter_map(|it| it.1.as_ref().ok());
    let keys = Vec::from_iter(batched.clone().map(|request| request.key.clone()));
    // All items have the same options.
    let options = batched.map(|request| request.options).next();
    let results = match options {
        Some(options) => guard.read_batches(Api::Grpc, M::OP, &keys, options).await,
        None => Vec::new(),
    };
    let (mut results, mut singles) = (results.into_iter(), Vec::new());
    let answers = Vec::from_iter(items.into_iter().map(|(span, request, is_batched)| {
        let Some(result) = is_batched.then(|| results.next()?).flatten() else {
            singles.push(api.execute_request::<M>(span, arrived, || request));
            return None;
        };
        Some(result.map_err(ApiError::from).and_then(|done| {
            (done.hit.iter())
                .try_for_each(|it| convert::check_readable(&it.value, &guard.limits))?;
            request
                .iter()
                .for_each(|it| api.note_response(&it.key, &done));
            Ok(M::response(done, None))
        }))
    }));
    let mut singles = join_all(singles)
        .await
        .into_iter()
        .map(|it| it.map_err(|refused| refused.error));
    answers
        .into_iter()
        .filter_map(|it| it.or_else(|| singles.next()))
        .collect()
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

/// The result for a key whose value does not fit into the response.
fn response_full(max: usize) -> pb::Failure {
    ApiError::from(Invalid::LongAnswer { max }).into()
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
