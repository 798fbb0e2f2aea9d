//! `cache.CacheService`: reads and writes of keys, batches, updates, scans and flushes. Converts the request and
//! response messages of each method.

pub(super) mod batch;
mod fill;
#[cfg(test)]
mod tests;
mod update;

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body::Body;
use shard_cache_proto::cache as pb;
use tonic::{Status, metadata::MetadataMap};

pub use self::batch::{GetManyRequest, GetResults};
use super::{
    call::Call,
    receive::Caller,
    respond::{EncodedGetResponse, GrpcResponse, respond_encoded, unknown_method},
};
use crate::{
    clock::Monotonic,
    coordinator::{Command, CommandResult, Request},
    envelope::FillChange,
    frontend::{
        ApiError, Invalid, Limits,
        convert::{self, Window, request, value, wire_duration, wire_left, wire_ttl, wire_version},
        deadline::grpc_timeout,
        fills,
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
        let op = message.op();
        let span = self.guard.begin_span(M::METHOD, op, metadata.as_ref());
        let executed =
            self.execute_request(op, span, arrived, move || self.request_of(message, window?));
        executed.map(|result| result.map(|(done, explain)| M::response(done, explain)))
    }

    /// Validates a message, and checks the client's permission for its key.
    fn request_of<M: KeyMessage>(&self, message: M, window: Window) -> Result<Request, ApiError> {
        let (permission, stale_after) = (message.permission(), message.stale_after()?);
        let mut request = message.request(window, &self.guard.limits)?;
        self.guard
            .check_key(&self.access, permission, &request.key)?;
        self.guard.seal(&mut request.command, stale_after)?;
        if let Some(caller) = &self.caller {
            self.guard
                .note_request(&caller.origin, &self.access, &request);
        }
        Ok(request)
    }

    /// Executes a request. Calls `request` only if the node admits it.
    async fn execute_request(
        &self,
        op: Op,
        span: Option<Box<Span>>,
        arrived: Monotonic,
        request: impl FnOnce() -> Result<Request, ApiError>,
    ) -> Result<(CommandResult, Option<Box<pb::Explain>>), ExplainedError> {
        let guard = &self.guard;
        let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
        let mut explanation = None;
        let explanation_out = &mut explanation;
        let result = {
            let work = pin!(async move {
                let (key, execution) = {
                    let mut request = request()?;
                    request.trace = trace.or(request.trace);
                    let key = matches!(op, Op::Get | Op::Update).then(|| request.key.clone());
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
                    match op {
                        Op::Update => done.hit = None,
                        _ => return Err(large.into()),
                    }
                }
                key.iter().for_each(|key| self.note_response(key, &done));
                Ok(done)
            });
            guard.execute(Api::Grpc, op, arrived, span, work).await
        };
        let explain = explanation.map(|explanation| {
            let explain = convert::wire_explain(*explanation, &guard.node, &*guard.clock);
            Box::new(explain)
        });
        match result {
            Ok(done) => Ok((done, explain)),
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
            match answered.await {
                Ok(response) => Ok(response),
                // The future of an error is boxed, because it would otherwise enlarge the future of every request.
                Err(refused) => Err(Box::pin(self.refuse(refused, until)).await),
            }
        }
    }

    /// The status of a failed request. Delays that of a shed request, at most `until` its deadline.
    async fn refuse(&self, refused: ExplainedError, until: Monotonic) -> Status {
        if let ApiError::Overloaded(_) = refused.error {
            let guard = &*self.guard;
            guard.refusals.delay(&*guard.clock, until).await;
        }
        refused.into()
    }

    /// Executes `GetMany`.
    ///
    /// # Errors
    /// The call as a whole is invalid. The response has the errors of single keys.
    pub async fn get_many(
        &self,
        metadata: &MetadataMap,
        request: GetManyRequest,
    ) -> Result<GetResults, Status> {
        Ok(batch::get(self, metadata, request).await?)
    }
}

/// A request message for one key, and its response message.
pub trait KeyMessage: Sized {
    const OP: Op;
    const METHOD: &'static str;
    type Response;

    /// The operation in metrics and for admission. Some Sets and Deletes are updates.
    fn op(&self) -> Op {
        Self::OP
    }

    /// The operation whose permissions the client needs.
    fn permission(&self) -> Op {
        Self::OP
    }

    /// The time after which the written value is stale.
    fn stale_after(&self) -> Result<Option<Duration>, Invalid> {
        Ok(None)
    }

    /// Validates and converts the message.
    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid>;

    fn response(done: CommandResult, explain: Option<Box<pb::Explain>>) -> Self::Response;
}

impl KeyMessage for pb::SetRequest {
    const OP: Op = Op::Set;
    const METHOD: &'static str = "cache.CacheService/Set";
    type Response = pb::SetResponse;

    fn op(&self) -> Op {
        self.fill_token.map_or(Op::Set, |_| Op::Update)
    }

    fn stale_after(&self) -> Result<Option<Duration>, Invalid> {
        wire_duration("stale_after", self.stale_after)
    }

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        use pb::set_request::Data;

        let (bytes, form) = match self.data {
            Some(Data::Value(text)) => (Bytes::from(text.into_bytes()), Form::Text),
            Some(Data::ValueBytes(bytes)) => (bytes, Form::Bytes),
            None => return Err(Invalid::NoPayload),
        };
        let token = self.fill_token.map(fills::token);
        let command = fills::set(value(bytes, form, limits)?, wire_ttl(self.ttl)?, token);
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
            applied: done.updated.map(|it| it.unmet.is_none()),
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

    fn permission(&self) -> Op {
        self.fill.map_or(Op::Get, |_| Op::Update)
    }

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        let mut request = request(
            self.key,
            Command::Get,
            self.consistency,
            self.degrade,
            self.explain,
            window,
            limits,
        )?;
        if self.fill.is_some() {
            request.options = convert::fill_options(request.options)?;
        }
        Ok(request)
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
            fill_token: 0,
            stale: false,
        };
        EncodedGetResponse { value, rest }
    }
}

impl KeyMessage for pb::DeleteRequest {
    const OP: Op = Op::Delete;
    const METHOD: &'static str = "cache.CacheService/Delete";
    type Response = pb::DeleteResponse;

    fn op(&self) -> Op {
        self.mode.map_or(Op::Delete, |_| Op::Update)
    }

    fn request(self, window: Window, limits: &Limits) -> Result<Request, Invalid> {
        use pb::delete_request::Mode;

        let command = match self.mode {
            None => Command::Delete,
            Some(Mode::KeepStale(time)) => {
                let time = wire_duration("keep_stale", Some(time))?;
                fills::change(FillChange::Invalidate(time.unwrap_or_default()))
            }
            Some(Mode::FillToken(token)) => fills::change(FillChange::Release(fills::token(token))),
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
    /// Executes a call of any method except Get, GetMany, Set, Delete, Exists and Update, which the router dispatches itself.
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
            "/cache.CacheService/DeletePrefix" => {
                let delete = async |request: pb::DeletePrefixRequest| {
                    let context =
                        self.context("cache.CacheService/DeletePrefix", Op::Delete, metadata);
                    let deleted = self
                        .guard
                        .delete_prefix(context, request.prefix.into())
                        .await?;
                    Ok(pb::DeletePrefixResponse {
                        deleted: Some(deleted),
                    })
                };
                call.unary(key, delete).await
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
