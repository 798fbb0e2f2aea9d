//! The trace of a sampled command. Its first span has the command's name, as OpenTelemetry's conventions for Redis
//! require. All requests that the command makes are below that span.

use std::{pin::pin, sync::Arc};

use super::{errors::is_unknown, requests::Requests, transactions::ClientTransaction};
use crate::{
    clock::BoxFuture,
    frontend::{RequestGuard, request_guard::within_span},
    resp::{commands::table::CommandId, wire::reply::Reply},
    telemetry::{
        labels::Label,
        traces::{KeyValue, Span},
    },
};

/// A longer first word of an error is not recorded. Scripts choose their errors, which may contain user data.
const ERROR_CODE_BYTES_MAX: usize = 16;
const READ_PATH: &str = "shard_cache.read_path";

/// Begins the span of a command, if it is sampled. The protocol cannot carry a trace context.
#[inline]
pub(in crate::resp) fn begin_span(guard: &RequestGuard, command: CommandId) -> Option<Box<Span>> {
    if !guard.tracer.is_on() {
        return None;
    }
    let name = command.upper_case_name()?;
    let mut span = guard.tracer.begin_request(name, || None, || None)?;
    span.note([
        KeyValue::new("db.system.name", "shard-cache"),
        KeyValue::new("db.operation.name", name),
        KeyValue::new("network.protocol.name", "resp"),
    ]);
    Some(span)
}

impl Requests {
    /// Records why a transaction that only reads is not local, in the metrics and in its span. If its keys are read one by one,
    /// each read does that.
    pub(in crate::resp) fn note_quorum_reads(
        &self,
        transaction: &ClientTransaction,
        span: Option<&mut Span>,
    ) {
        if !transaction.is_read() || self.route.is_by_key(transaction, self.arrived) {
            return;
        }
        let fast_path = &self.route.guard.coordinator.fast_path;
        let cause = fast_path.count_quorum_reads(transaction.declared_keys(), self.accepts_local);
        if let Some((cause, span)) = cause.zip(span) {
            span.note([KeyValue::new(READ_PATH, cause.as_str())]);
        }
    }

    /// Executes a command with requests that belong to its span, and ends the span.
    pub(in crate::resp) fn traced<F: Future<Output = Reply> + Send>(
        self,
        mut span: Box<Span>,
        run: impl FnOnce(Self) -> F + Send + 'static,
    ) -> BoxFuture<Reply> {
        Box::pin(async move {
            let trace = Some(Arc::clone(span.scope()));
            let work = pin!(run(Self { trace, ..self }));
            let reply = within_span(Some(&span), work).await;
            conclude(&mut span, &reply);
            reply
        })
    }
}

/// Ends the span of a command that has made no requests. `reply` is `None` if it was written directly, and so is no error.
#[cold]
pub(in crate::resp) fn conclude_local_read(mut span: Box<Span>, reply: Option<&Reply>) {
    span.note([KeyValue::new(READ_PATH, "local")]);
    conclude(&mut span, reply.unwrap_or(&Reply::Null));
}

/// Records the reply of a command. By OpenTelemetry's conventions, errors of the client do not mark a server span as
/// failed.
fn conclude(span: &mut Span, reply: &Reply) {
    let code = error_code(reply);
    span.note(code.map(|it| KeyValue::new("db.response.status_code", it.to_owned())));
    match code {
        Some("MASTERDOWN") => span.fail("MASTERDOWN"),
        Some("LOADING") => span.fail("LOADING"),
        Some("OOM") => span.fail("OOM"),
        _ if is_unknown(reply) => span.fail("outcome_unknown"),
        _ => span.succeed(),
    }
}

/// The first word of an error reply, such as `WRONGTYPE`.
fn error_code(reply: &Reply) -> Option<&str> {
    let text = match reply {
        Reply::Error(text) => text.as_bytes(),
        Reply::Encoded(encoded) => encoded.strip_prefix(b"-")?,
        _ => return None,
    };
    let word = text.split(u8::is_ascii_whitespace).next()?;
    let is_code =
        (1..=ERROR_CODE_BYTES_MAX).contains(&word.len()) && word.iter().all(u8::is_ascii_uppercase);
    Some(
        str::from_utf8(word)
            .ok()
            .filter(|_| is_code)
            .unwrap_or("ERR"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_of_an_error_is_recorded() {
        let encoded = |text: &'static str| Reply::Encoded(text.into());
        for (reply, code) in [
            (
                Reply::error("WRONGTYPE Operation against a key"),
                Some("WRONGTYPE"),
            ),
            (encoded("-NOGROUP No such key\r\n"), Some("NOGROUP")),
            (encoded("-ann@example.com is blocked\r\n"), Some("ERR")),
            (encoded("+OK\r\n"), None),
            (Reply::Null, None),
        ] {
            assert_eq!(error_code(&reply), code, "{reply:?}");
        }
    }
}
