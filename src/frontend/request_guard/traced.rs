//! OpenTelemetry server spans of client requests. If a request is not sampled, tracing costs no more than reading its
//! header `traceparent`.

use std::{pin::Pin, sync::Arc, time::Duration};

use http::{HeaderMap, HeaderName, StatusCode};

use super::RequestGuard;
use crate::{
    coordinator::CommandResult,
    frontend::status::{ApiError, http_status},
    telemetry::{
        Api, Code, Exemplar, Op,
        labels::Label as _,
        traces::{KeyValue, Span, SpanScope},
    },
    trace::TraceParent,
};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

impl RequestGuard {
    /// Starts the span of a request, if it is sampled. `name` is the gRPC method, or the HTTP method and the route.
    pub(crate) fn begin_span(
        &self,
        name: &'static str,
        op: Op,
        headers: &HeaderMap,
    ) -> Option<Box<Span>> {
        let parent = || TraceParent::parse(headers.get(TRACEPARENT)?.to_str().ok()?);
        let mut span = self.tracer.begin_request(name, parent, || state(headers))?;
        span.note([
            KeyValue::new("db.system.name", "shard-cache"),
            KeyValue::new("db.operation.name", op.as_str()),
        ]);
        match name.split_once(' ') {
            None => span.note([
                KeyValue::new("rpc.system.name", "grpc"),
                KeyValue::new("rpc.method", name),
            ]),
            Some((method, route)) => span.note([
                KeyValue::new("http.request.method", method),
                KeyValue::new("http.route", route),
                KeyValue::new("url.scheme", "http"),
            ]),
        }
        Some(span)
    }

    /// Makes a sampled request the exemplar of the histogram of durations.
    pub(crate) fn note_exemplar(&self, api: Api, op: Op, trace: &SpanScope, taken: Duration) {
        self.metrics
            .request_exemplars
            .get((api, op))
            .note(Exemplar {
                trace_id: trace.trace_id(),
                taken,
                at_millis: self.clock.system_millis(),
            });
    }
}

/// Runs `work` in the context of `span`, so that its log lines contain the trace id.
pub(crate) fn within_span<'a, F: Future>(
    span: Option<&Span>,
    mut work: Pin<&'a mut F>,
) -> impl Future<Output = F::Output> + use<'a, F> {
    let context = span.map(|span| span.scope().context());
    std::future::poll_fn(move |poll| {
        let _attached = context.as_ref().map(|context| context.clone().attach());
        work.as_mut().poll(poll)
    })
}

/// What the server span of a successful call shows.
pub(crate) trait SpanResult {
    /// The status over HTTP.
    fn http_status(&self, op: Op) -> StatusCode;

    fn describe(&self, op: Op, span: &mut Span);
}

impl SpanResult for CommandResult {
    fn http_status(&self, op: Op) -> StatusCode {
        http_status(op, self)
    }

    fn describe(&self, op: Op, span: &mut Span) {
        span.note(match (op, &self.updated) {
            (Op::Get | Op::Exists, _) => Some(KeyValue::new("shard_cache.hit", self.found)),
            // The reply of a Redis command says whether it has changed anything.
            (_, Some(it)) if it.reply.is_none() => {
                Some(KeyValue::new("shard_cache.applied", it.unmet.is_none()))
            }
            _ => None,
        });
    }
}

/// Runs a call that consists of several requests, such as a batch, in one server span. The requests have no server spans.
pub(crate) async fn in_call_span<T: SpanResult>(
    api: Api,
    op: Op,
    span: Option<Box<Span>>,
    work: Pin<&mut impl Future<Output = Result<T, ApiError>>>,
) -> Result<T, ApiError> {
    /// Records a cancellation if it is dropped with its span.
    struct Open(Option<Box<Span>>, Api);

    impl Drop for Open {
        fn drop(&mut self) {
            self.0.iter_mut().for_each(|span| abandon(span, self.1));
        }
    }

    let mut open = Open(span, api);
    let outcome = within_span(open.0.as_deref(), work).await;
    if let Some(mut span) = open.0.take() {
        conclude(&mut span, api, op, &outcome);
    }
    outcome
}

/// Records the result of a request.
pub(super) fn conclude(
    span: &mut Span,
    api: Api,
    op: Op,
    outcome: &Result<impl SpanResult, ApiError>,
) {
    let refused = outcome.as_ref().err().map(ApiError::statuses);
    outcome.iter().for_each(|done| done.describe(op, span));
    match api {
        Api::Grpc => {
            let code = refused.map_or(Code::Ok, |refused| refused.label);
            span.note([KeyValue::new("rpc.response.status_code", code.as_str())]);
        }
        Api::Http => {
            let answered = outcome.as_ref().map(|done| done.http_status(op));
            let status = answered.unwrap_or_else(|error| error.statuses().http);
            let status = i64::from(status.as_u16());
            span.note([KeyValue::new("http.response.status_code", status)]);
        }
        // The Redis protocol has no status codes.
        Api::Resp => {}
    }
    match refused {
        None => span.succeed(),
        Some(refused) if refused.http.is_server_error() => span.fail(refused.reason),
        Some(refused) => decline(span, refused.reason),
    }
}

/// Records that the client cancelled the request.
pub(super) fn abandon(span: &mut Span, api: Api) {
    if api == Api::Grpc {
        let code = Code::Cancelled.as_str();
        span.note([KeyValue::new("rpc.response.status_code", code)]);
    }
    decline(span, "cancelled");
}

/// Records why a request was rejected. By OpenTelemetry's conventions, errors of the client do not mark a server span
/// as failed.
fn decline(span: &mut Span, reason: &'static str) {
    span.note([KeyValue::new("shard_cache.refusal", reason)]);
    span.succeed();
}

/// Logs the end of a request at level debug.
pub(super) fn log_finished(span: Option<&Span>, api: Api, op: Op, code: Code, duration: Duration) {
    let _attached = span.map(|span| span.scope().context().attach());
    tracing::debug!(
        api = api.as_str(),
        op = op.as_str(),
        code = code.as_str(),
        duration_micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX),
        "request finished"
    );
}

/// Joins all `tracestate` headers into one list.
fn state(headers: &HeaderMap) -> Option<Arc<str>> {
    let mut values = headers
        .get_all(TRACESTATE)
        .iter()
        .filter_map(|value| value.to_str().ok());
    let first = values.next()?.to_owned();
    TraceParent::valid_state(&values.fold(first, |list, more| list + "," + more))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn states_in_several_headers_are_one_list() {
        let mut headers = HeaderMap::new();
        assert_eq!(state(&headers), None);
        headers.append(TRACESTATE, HeaderValue::from_static("a=1"));
        headers.append(TRACESTATE, HeaderValue::from_static("b=2"));
        assert_eq!(state(&headers).as_deref(), Some("a=1,b=2"));
    }
}
