//! Dispatches the calls of the client port by their path, and limits the time for receiving their messages.
//!
//! Calls on a single key are dispatched without a timer for each call, because their messages nearly always arrive
//! together with the headers. Once the message has arrived, the deadline of the request limits its execution.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::Request;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use prost::Message;
use shard_cache_proto::cache as pb;
use tonic::{Code, Status, metadata::MetadataMap};

use super::{
    cache::{CacheApi, GetResults, KeyMessage},
    call::{self, Call, advertise_encodings},
    encoding::Encoding,
    health::{Health, is_probe},
    large_responses::{hold_room, with_room},
    receive::{Caller, Messages, Received},
    recovery::Recovery,
    reflection::Reflected,
    respond::{
        EncodedGetResponse, GrpcResponse, refuse, respond, respond_encoded, respond_get,
        respond_reserved,
    },
};
use crate::{
    clock::BoxFuture,
    frontend::{
        admin::AdminActions,
        deadline::grpc_timeout,
        limits::{Limits, MessageLimit},
        status::ApiError,
        transit::SMALL_BYTES,
    },
    security::{Access, Denied},
    telemetry::{self, Api, Metrics, Op, striped::Count},
};

/// The services of the client port.
pub struct Router {
    pub(super) api: CacheApi,
    pub(super) admin: Arc<dyn AdminActions>,
    pub(super) health: Health,
    /// `None` if reflection is disabled.
    pub(super) reflected: Option<Reflected>,
    /// Time limit for receiving a request message. For services other than `cache.CacheService`, it also limits the
    /// time until the response begins.
    pub(super) message_timeout: Duration,
    pub(super) recovery: Recovery,
}

type ResponseFuture = BoxFuture<Result<GrpcResponse, Infallible>>;

/// The method and operation of a path. Returns `None` unless the method is Get, Set, Delete or Exists.
fn key_method(path: &str) -> Option<(&'static str, Op)> {
    let methods = [
        (pb::GetRequest::METHOD, Op::Get),
        (pb::SetRequest::METHOD, Op::Set),
        (pb::DeleteRequest::METHOD, Op::Delete),
        (pb::ExistsRequest::METHOD, Op::Exists),
    ];
    let name = path.strip_prefix('/')?;
    methods.into_iter().find(|(method, _)| *method == name)
}

impl Router {
    /// Responds to a request. `caller` is the client of its connection.
    ///
    /// Each kind of call has its own boxed future. A single future for all calls would be as large as the largest of
    /// them, and would be copied several times.
    pub(super) fn dispatch(
        self: &Arc<Self>,
        caller: &Arc<Caller>,
        request: Request<Incoming>,
    ) -> ResponseFuture {
        let (parts, message) = request.into_parts();
        let (encoding, metadata_bytes) = match call::check(&parts) {
            Ok(checked) => checked,
            Err(error) => return Box::pin(std::future::ready(Ok(*error))),
        };
        let access = match self.api.guard().access(caller.is_certified, &parts.headers) {
            Ok(access) => access,
            // Health probes need no credentials.
            Err(_) if is_probe(parts.uri.path()) => Access::Unauthenticated(Denied::WrongToken),
            Err(error) => {
                return Box::pin(std::future::ready(Ok(refuse(error.into()))));
            }
        };
        let call = Call {
            caller: Arc::clone(caller),
            access,
            headers: parts.headers,
            body: TimedBody {
                message,
                router: Arc::clone(self),
                end: None,
            },
            encoding,
        };
        let answering = if self.api.guard().refusals.is_delaying() || self.recovery.is_active() {
            Box::pin(Arc::clone(self).dispatch_overloaded(parts.uri, call))
        } else {
            self.dispatch_call(parts.uri, call)
        };
        if encoding == Encoding::Identity && metadata_bytes <= SMALL_BYTES {
            return answering;
        }
        let caller = Arc::clone(caller);
        Box::pin(async move {
            let _room = match caller.transit.reserve(metadata_bytes).await {
                Ok(room) => room,
                Err(overloaded) => return Ok(refuse(ApiError::from(overloaded).into())),
            };
            let mut answer = answering.await?;
            advertise_encodings(&mut answer);
            Ok(answer)
        })
    }

    /// Responds to a call while the node is so overloaded that it delays rejections, or recovers from that. Sheds single-key
    /// requests before it reads their messages and allocates their futures, which leaves more CPU time for the admitted requests.
    async fn dispatch_overloaded(
        self: Arc<Self>,
        uri: http::Uri,
        mut call: Call<TimedBody>,
    ) -> Result<GrpcResponse, Infallible> {
        let Some((method, op)) = key_method(uri.path()) else {
            return self.dispatch_call(uri, call).await;
        };
        let (guard, arrived) = (self.api.guard(), self.api.now());
        let metadata = MetadataMap::from_headers(std::mem::take(&mut call.headers));
        let deadline = (self.api.window(arrived, &metadata)).map_or(arrived, |it| it.deadline);
        let timeout = grpc_timeout(&metadata).ok().flatten();
        call.headers = metadata.into_headers();
        let (admission, clock) = (&guard.admission, &*guard.clock);
        let lapsed_at = guard.coordinator.permits.lapsed_at();
        let overloaded = match self.recovery.window(lapsed_at, admission.limit(), arrived) {
            Some(window) => {
                let turn = window.enter(clock, deadline.saturating_sub(arrived)).await;
                if let Some(timeout) = timeout {
                    call.set_timeout((arrived + timeout).saturating_sub(clock.monotonic()));
                }
                if let Some(turn) = turn {
                    return turn.run(clock, self.dispatch_call(uri, call)).await;
                }
                // If the calls in the window only wait, a further one does no harm.
                (admission.active() > window.size / 2).then(|| admission.rejection_at(window.size))
            }
            None => admission.rejection_if_full(),
        };
        let Some(overloaded) = overloaded else {
            return self.dispatch_call(uri, call).await;
        };
        let span = guard.begin_span(method, op, &call.headers);
        let error = guard.shed(overloaded, Api::Grpc, op, arrived, span);
        guard.refusals.delay(clock, deadline).await;
        Ok(refuse(error.into()))
    }

    fn dispatch_call(self: &Arc<Self>, uri: http::Uri, call: Call<TimedBody>) -> ResponseFuture {
        let router = Arc::clone(self);
        match uri.path() {
            "/cache.CacheService/Set" => {
                router.dispatch_small::<pb::SetRequest>(call, MessageLimit::of_value)
            }
            "/cache.CacheService/Delete" => {
                router.dispatch_small::<pb::DeleteRequest>(call, MessageLimit::of_key)
            }
            "/cache.CacheService/Exists" => {
                router.dispatch_small::<pb::ExistsRequest>(call, MessageLimit::of_key)
            }
            "/cache.CacheService/Get" => Box::pin(async move {
                let api = router.api.for_caller(&call);
                let caller = Arc::clone(&call.caller);
                let (metadata, messages) = router.open(call, MessageLimit::of_key);
                let read = |request| api.get(&metadata, request);
                let has_token = |it: &EncodedGetResponse| it.rest.fill_token != 0;
                let answer = match messages.single().await {
                    Ok(received) => {
                        with_room(
                            &caller,
                            received,
                            EncodedGetResponse::bytes,
                            has_token,
                            read,
                        )
                        .await
                    }
                    Err(refused) => Err(router.count(Op::Get, refused)),
                };
                Ok(respond_get(answer, router.bytes_sent()))
            }),
            "/cache.CacheService/GetMany" => Box::pin(async move {
                let api = router.api.for_caller(&call);
                let caller = Arc::clone(&call.caller);
                let (metadata, messages) = router.open(call, MessageLimit::of_batch);
                let read = |request| api.get_many(&metadata, request);
                let bytes = |it: &GetResults| it.message().len();
                let answer = match messages.single().await {
                    Ok(received) => {
                        with_room(&caller, received, bytes, GetResults::has_tokens, read).await
                    }
                    Err(refused) => Err(refused),
                };
                let frame = answer.map(|(results, room)| hold_room(results.into_frame(), room));
                Ok(respond_encoded(frame, router.bytes_sent()))
            }),
            "/cache.CacheService/Update" => Box::pin(async move {
                let api = router.api.for_caller(&call);
                let caller = Arc::clone(&call.caller);
                let (metadata, messages) = router.open(call, MessageLimit::of_update);
                let answer = match messages.single().await {
                    Ok(received) => api.update_reserved(&caller, &metadata, received).await,
                    Err(refused) => Err(router.count(Op::Update, refused)),
                };
                Ok(respond_reserved(answer, router.bytes_sent()))
            }),
            path if path.starts_with("/cache.CacheService/") => Box::pin(async move {
                let api = router.api.for_caller(&call);
                Ok(api.call(uri.path(), call).await)
            }),
            _ => Box::pin(router.dispatch_other(uri, call)),
        }
    }

    /// Executes a request on one key whose response is small.
    fn dispatch_small<M>(
        self: Arc<Self>,
        call: Call<TimedBody>,
        bound: fn(&Limits) -> MessageLimit,
    ) -> ResponseFuture
    where
        M: KeyMessage<Response: Message> + Message + Default + 'static,
    {
        Box::pin(async move {
            let api = self.api.for_caller(&call);
            let (metadata, messages) = self.open(call, bound);
            let received = messages.single::<M>().await.map(Received::into_message);
            let answer = match received {
                Ok((request, _room)) => api.execute(&metadata, request).await,
                Err(refused) => Err(self.count(M::OP, refused)),
            };
            Ok(respond(answer, self.bytes_sent()))
        })
    }

    async fn dispatch_other(
        self: Arc<Self>,
        uri: http::Uri,
        call: Call<TimedBody>,
    ) -> Result<GrpcResponse, Infallible> {
        tokio::select! {
            biased;
            answer = self.dispatch_service(uri.path(), call) => Ok(answer),
            () = self.api.guard().clock.sleep(self.message_timeout) => {
                let max = self.message_timeout.as_secs_f64();
                let late = format!("the node did not respond within {max} s");
                Ok(refuse(Status::deadline_exceeded(late)))
            }
        }
    }

    /// Splits a call into its metadata and messages.
    fn open(
        &self,
        call: Call<TimedBody>,
        bound: fn(&Limits) -> MessageLimit,
    ) -> (MetadataMap, Messages<TimedBody>) {
        let bound = bound(&self.api.guard().limits);
        let messages = Messages::new(call.body, call.encoding, bound, call.caller);
        (MetadataMap::from_headers(call.headers), messages)
    }

    /// Counts a request in the metrics if its message was invalid or found no room in the transit budget (the memory
    /// limit for large messages).
    ///
    /// Such a request never reaches `RequestGuard`, which counts the other requests.
    fn count(&self, op: Op, refused: Status) -> Status {
        let code = match refused.code() {
            Code::InvalidArgument => telemetry::Code::InvalidArgument,
            Code::ResourceExhausted => telemetry::Code::ResourceExhausted,
            _ => return refused,
        };
        self.metrics().requests.get((Api::Grpc, op, code)).inc();
        refused
    }

    fn metrics(&self) -> &Metrics {
        &self.api.guard().metrics
    }

    fn bytes_sent(&self) -> &Count {
        self.metrics().response_bytes.get(Api::Grpc)
    }
}

/// A request body with a time limit. The timer only starts if the body does not arrive together with the headers. Also
/// counts the received bytes.
struct TimedBody {
    message: Incoming,
    router: Arc<Router>,
    end: Option<BoxFuture<()>>,
}

impl Body for TimedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.message).poll_frame(context) {
            if let Some(Ok(frame)) = &frame
                && let Some(data) = frame.data_ref()
            {
                let received = this.router.metrics().request_bytes.get(Api::Grpc);
                received.inc_by(data.len() as u64);
            }
            return Poll::Ready(
                frame.map(|frame| frame.map_err(|broken| Status::from_error(Box::new(broken)))),
            );
        }
        let end = this.end.get_or_insert_with(|| {
            let router = &this.router;
            router.api.guard().clock.sleep(router.message_timeout)
        });
        end.as_mut().poll(context).map(|()| {
            let max = this.router.message_timeout.as_secs_f64();
            let late = format!("the message did not arrive within {max} s");
            Some(Err(Status::deadline_exceeded(late)))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.message.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.message.size_hint()
    }
}
