//! `cache.CacheService`: reads and writes of keys, batches, updates, scans and flushes. Converts the request and
//! response messages of each method.

pub(super) mod batch;
#[cfg(test)]
mod tests;
mod update;

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use http_body::Body;
use prost::Message;
use shard_cache_proto::cache as pb;
use tonic::{Status, metadata::MetadataMap};

use super::{
    call::Call,
    large_responses::with_room,
    receive::Caller,
    respond::{
        EncodedGetResponse, GrpcResponse, respond_encoded, respond_reserved, unknown_method,
    },
};
use crate::{
    clock::Monotonic,
    coordinator::{Command, CommandResult, Request},
    frontend::{
        ApiError, Invalid, Limits,
        convert::{self, Window, request, value, wire_left, wire_ttl, wire_version},
        deadline::grpc_timeout,
        keyspace::{RequestContext, ScanParameters},
        limits::MessageLimit,
        request_guard::RequestGuard,
        status::ExplainedError,
    },
    key::Key,
    security::Access,
    store::Form,
    telemetry::{Api, Op, traces::Span},
};

#[derive(Clone)]
pub struct CacheApi {
    guard: Arc<RequestGuard>,
    access: Access,
    /// `None` for a client in the process of the node.
    caller: Option<Arc<Caller>>,
}

impl CacheApi {
    /// A service that executes requests through `guard`.
    #[must_use]
    pub const fn new(guard: Arc<RequestGuard>) -> Self {
        let access = Access::Open;
        Self {
            guard,
            access,
            caller: None,
        }
    }

    /// Returns a copy that uses the permissions of the calling client, and counts its traffic.
    pub(super) fn for_caller<B>(&self, call: &Call<B>) -> Self {
        Self {
            guard: Arc::clone(&self.guard),
            access: call.access.clone(),
            caller: Some(Arc::clone(&call.caller)),
        }
    }

    fn note_response(&self, key: &Key, done: &CommandResult) {
        if let Some(caller) = &self.caller {
            self.guard
                .note_response(&caller.origin, &self.access, key, done);
        }
    }

    pub(super) fn guard(&self) -> &RequestGuard {
        &self.guard
    }

    pub(super) fn now(&self) -> Monotonic {
        self.guard.clock.monotonic()
    }

    /// The window of a call that arrived at `arrived`.
    pub(super) fn window(
        &self,
        arrived: Monotonic,
        metadata: &MetadataMap,
    ) -> Result<Window, ApiError> {
        let timeout = grpc_timeout(metadata)?;
        Ok(Window {
            arrived,
            deadline: self.guard.deadline(arrived, timeout)?,
            update_grace_millis: self.guard.update_grace_millis(timeout),
            awaits_outcome: timeout.is_none(),
        })
    }

    /// Context of a scan or flush.
    fn context(&self, method: &'static str, op: Op, metadata: &MetadataMap) -> RequestContext {
        let timeout = grpc_timeout(metadata);
        self.guard.context(
            Api::Grpc,
            self.access.clone(),
            method,
            op,
            metadata.as_ref(),
            timeout,
        )
    }

    /// Executes a request on one key before its deadline.
    pub(super) fn execute_for<M: KeyMessage>(
        &self,
        metadata: &MetadataMap,
        arrived: Monotonic,
        window: Result<Window, ApiError>,
        message: M,
    ) -> impl Future<Output = Result<M::Response, ExplainedError>> {
        let span = self.guard.begin_span(M::METHOD, M::OP, metadata.as_ref());
        self.execute_request::<M>(span, arrived, move || self.request_of(message, window?))
    }

    /// Validates a message, and checks the client's permission for its key.
    fn request_of<M: KeyMessage>(&self, message: M, window: Window) -> Result<Request, ApiError> {
        let request = message.request(window, &self.guard.limits)?;
        self.guard.check_key(&self.access, M::OP, &request.key)?;
        if let Some(caller) = &self.caller {
            self.guard
                .note_request(&caller.origin, &self.access, &request);
        }
        Ok(request)
    }

    /// Executes a request. Calls `request` only if the node admits it.
    async fn execute_request<M: KeyMessage>(
        &self,
        span: Option<Box<Span>>,
        arrived: Monotonic,
        request: impl FnOnce() -> Result<Request, ApiError>,
    ) -> Result<M::Response, ExplainedError> {
        let guard = &self.guard;
        let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
        let mut explanation = None;
        let explanation_out = &mut explanation;
        let result = {
            let work = pin!(async move {
                let (key, execution) = {
                    let request = Request {
                        trace,
                        ..request()?
                    };
                    let key = matches!(M::OP, Op::Get | Op::Update).then(|| request.key.clone());
                    (key, guard.coordinate(request))
                };
                let outcome = execution.await;
                *explanation_out = outcome.explain;
                let mut done = outcome.result?;
                if let Some(Err(large)) = done
                    .hit
                    .as_ref()
                    .map(|it| convert::check_readable(&it.value, &guard.limits))
                {
                    // An update has been executed, so its response only lacks the previous value.
                    match M::OP {
                        Op::Update => done.hit = None,
                        _ => return Err(large.into()),
                    }
                }
                key.iter().for_each(|key| self.note_response(key, &done));
                Ok(done)
            });
            guard.execute(Api::Grpc, M::OP, arrived, span, work).await
        };
        let explain = explanation.map(|explanation| {
            let explain = convert::wire_explain(*explanation, &guard.node, &*guard.clock);
            Box::new(explain)
        });
        match result {
            Ok(done) => Ok(M::response(done, explain)),
            Err(error) => Err(ExplainedError { error, explain }),
        }
    }

    /// Executes a request on one key. If the node is overloaded and rejects the request, the rejection may be delayed,
    /// to slow down retries: see [`crate::frontend::request_guard::Refusals`].
    pub fn execute<M: KeyMessage>(
        &self,
        metadata: &MetadataMap,
        message: M,
    ) -> impl Future<Output = Result<M::Response, Status>> {
        let arrived = self.now();
        let window = self.window(arrived, metadata);
        let until = window.as_ref().map_or(arrived, |it| it.deadline);
        let answered = self.execute_for(metadata, arrived, window, message);
        async move {
            let answer = answered.await;
            if let Err(refused) = &answer
                && let ApiError::Overloaded(_) = refused.error
            {
                // The delay is rare. Its future is boxed, because it would otherwise enlarge the future of every
                // request.
                let guard = &*self.guard;
                Box::pin(guard.refusals.delay(&*guard.clock, until)).await;
            }
            Ok(answer?)
        }
    }

    /// Executes `GetMany`.
    ///
    /// # Errors
    /// The call as a whole is invalid. The response has the errors of single keys.
    pub async fn get_many(
        &self,
        metadata: &MetadataMap,
        request: pb::GetManyRequest,
    ) -> Result<pb::GetManyResponse, Status> {
        Ok(batch::get(self, metadata, request).await?)
    }
}

/// A request message for one key, and its response message.
pub trait KeyMessage: Sized {
    const OP: Op;
    const METHOD: &'static str;
    type Response;

    /// Validates and converts the message.
    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid>;

    fn response(done: CommandResult, explain: Option<Box<pb::Explain>>) -> Self::Response;
}

impl KeyMessage for pb::SetRequest {
    const OP: Op = Op::Set;
    const METHOD: &'static str = "cache.CacheService/Set";
    type Response = pb::SetResponse;

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        use pb::set_request::Data;

        let (bytes, form) = match self.data {
            Some(Data::Value(text)) => (Bytes::from(text.into_bytes()), Form::Text),
            Some(Data::ValueBytes(bytes)) => (bytes, Form::Bytes),
            None => return Err(Invalid::NoPayload),
        };
        let command = Command::Set {
            value: value(bytes, form, limits)?,
            ttl: wire_ttl(self.ttl)?,
        };
        request(
            self.key,
            command,
            self.consistency,
            self.degrade,
            self.explain,
            window,
            limits,
        )
    }

    fn response(done: CommandResult, explain: Option<Box<pb::Explain>>) -> pb::SetResponse {
        pb::SetResponse {
            version: done.version.map(wire_version),
            stored: done.stored.into(),
            degraded: done.degraded,
            explain,
        }
    }
}

impl KeyMessage for pb::GetRequest {
    const OP: Op = Op::Get;
    const METHOD: &'static str = "cache.CacheService/Get";
    type Response = EncodedGetResponse;

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        request(
            self.key,
            Command::Get,
            self.consistency,
            self.degrade,
            self.explain,
            window,
            limits,
        )
    }

    fn response(done: CommandResult, explain: Option<Box<pb::Explain>>) -> EncodedGetResponse {
        let left = done.hit.as_ref().and_then(|hit| hit.expires_in);
        let value = done.hit.map(convert::readable);
        let rest = pb::GetResponse {
            found: Some(done.found),
            data: None,
            ttl: left.map(wire_left),
            version: done.version.map(wire_version),
            degraded: done.degraded,
            explain,
        };
        EncodedGetResponse { value, rest }
    }
}

impl KeyMessage for pb::DeleteRequest {
    const OP: Op = Op::Delete;
    const METHOD: &'static str = "cache.CacheService/Delete";
    type Response = pb::DeleteResponse;

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        request(
            self.key,
            Command::Delete,
            self.consistency,
            self.degrade,
            self.explain,
            window,
            limits,
        )
    }

    fn response(done: CommandResult, explain: Option<Box<pb::Explain>>) -> pb::DeleteResponse {
        pb::DeleteResponse {
            found: Some(done.found),
            version: done.version.map(wire_version),
            stored: done.stored.into(),
            degraded: done.degraded,
            explain,
        }
    }
}

impl KeyMessage for pb::ExistsRequest {
    const OP: Op = Op::Exists;
    const METHOD: &'static str = "cache.CacheService/Exists";
    type Response = pb::ExistsResponse;

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        request(
            self.key,
            Command::Exists,
            self.consistency,
            self.degrade,
            self.explain,
            window,
            limits,
        )
    }

    fn response(done: CommandResult, explain: Option<Box<pb::Explain>>) -> pb::ExistsResponse {
        pb::ExistsResponse {
            found: Some(done.found),
            version: done.version.map(wire_version),
            degraded: done.degraded,
            explain,
        }
    }
}

impl CacheApi {
    /// Executes a call of any method except Get, Set, Delete, Exists and Update, which the router dispatches itself.
    pub(super) async fn call<B>(&self, path: &str, mut call: Call<B>) -> GrpcResponse
    where
        B: Body<Data = Bytes, Error = Status> + Unpin,
    {
        let sent = self.guard.metrics.response_bytes.get(Api::Grpc);
        let limits = &self.guard.limits;
        let (key, batch, small) = (
            MessageLimit::of_key(limits),
            MessageLimit::of_batch(limits),
            MessageLimit::of_small(),
        );
        let metadata = &MetadataMap::from_headers(std::mem::take(&mut call.headers));
        let answer = match path {
            "/cache.CacheService/GetMany" => {
                // `with_room` reserves memory for the response in the transit budget (the memory limit for large
                // requests and responses).
                let caller = Arc::clone(&call.caller);
                let answer = |request| self.get_many(metadata, request);
                let answer = match call.messages(batch).single().await {
                    Ok(received) => {
                        with_room(&caller, received, Message::encoded_len, answer).await
                    }
                    Err(refused) => Err(refused),
                };
                return respond_reserved(answer, sent);
            }
            "/cache.CacheService/ExistsMany" => {
                call.unary(batch, async |it| {
                    Ok(batch::exists(self, metadata, it).await?)
                })
                .await
            }
            "/cache.CacheService/SetMany" => {
                call.unary(batch, async |it| Ok(batch::set(self, metadata, it).await?))
                    .await
            }
            "/cache.CacheService/DeleteMany" => {
                call.unary(batch, async |it| {
                    Ok(batch::delete(self, metadata, it).await?)
                })
                .await
            }
            "/cache.CacheService/Scan" => {
                let scan = async |request: pb::ScanRequest| {
                    let context = self.context("cache.CacheService/Scan", Op::Scan, metadata);
                    let parameters = ScanParameters {
                        prefix: request.prefix.into(),
                        cursor: request.cursor,
                        limit: request.limit as usize,
                        ..ScanParameters::default()
                    };
                    Ok(self.guard.scan(context, parameters).await?)
                };
                call.unary(key, scan).await
            }
            "/cache.CacheService/Flush" => {
                let flush = async |_: pb::FlushRequest| {
                    let context = self.context("cache.CacheService/Flush", Op::Flush, metadata);
                    self.guard.flush(context).await?;
                    Ok(pb::FlushResponse {})
                };
                call.unary(small, flush).await
            }
            "/cache.CacheService/Health" => {
                let health = async |_: pb::HealthRequest| {
                    self.access.cluster_state().map_err(ApiError::from)?;
                    Ok(pb::HealthResponse::from(self.guard.queries.health()))
                };
                call.unary(small, health).await
            }
            _ => Err(unknown_method(path)),
        };
        respond_encoded(answer, sent)
    }
}
