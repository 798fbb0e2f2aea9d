//! `GET|PUT|POST|DELETE /v1/keys/{key}`, with the value as the raw body.
//!
//! Keys are percent-decoded and must be valid UTF-8, as in gRPC. A body with the content type `text/*` that is valid
//! UTF-8 is stored as text, every other body as bytes. Reads return text as `text/plain`, bytes as
//! `application/octet-stream`, and collections, such as Redis lists, as `application/json`. A miss is 404.

use std::{pin::pin, sync::Arc};

use axum::{
    extract::{self, ConnectInfo, State},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http::{HeaderMap, Method, Uri, header, request::Parts};
use http_body::Body as _;

use super::{
    Caller, conditions,
    parameters::{KeyParameters, PageWanted, PostOperation},
    responses::{self, Shape},
    upload,
};
use crate::{
    clock::Monotonic,
    collections::{JsonPage, kind_of, page_to_json},
    coordinator::{Command, CommandResult, Hit, Request, Ttl},
    envelope::FillChange,
    frontend::{
        ApiError, Invalid, Limits, RequestGuard, Reservation, convert,
        fills::{Fill, Filled, Filler},
        request_guard::in_call_span,
    },
    key::Key,
    store::{Form, Value},
    telemetry::{Api, Op, traces::Span},
    update::{Change, Condition},
};

const PREFIX: &str = "/v1/keys/";

pub(super) async fn read(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: extract::Request,
) -> Response {
    let arrived = guard.clock.monotonic();
    // Drops the body, which is unused and not `Sync`.
    let parts = request.into_parts().0;
    let span = guard.begin_span("GET /v1/keys/{key}", Op::Get, &parts.headers);
    let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
    let parameters = KeyParameters::parse(&parts.method, &parts.uri);
    if let Ok(
        parameters @ KeyParameters {
            fill: Some(fill), ..
        },
    ) = &parameters
    {
        return read_or_fill(&guard, &caller, &parts, span, parameters, *fill).await;
    }
    let mut shape = Shape::String;
    let read = {
        let work = pin!(async {
            let parameters = parameters?;
            let request = checked(&guard, arrived, &caller, &parts, &parameters, Command::Get)?;
            let (key, page) = (request.key.clone(), parameters.page);
            let read =
                read_reserved(&guard, Request { trace, ..request }, page, &mut shape).await?;
            guard.note_response(&caller.origin, &caller.access, &key, &read);
            Ok(read)
        });
        guard.execute(Api::Http, Op::Get, arrived, span, work).await
    };
    respond(&guard, read, |read| {
        responses::read(read, shape, &parts.headers)
    })
}

/// Serves a `GET` that fills its miss.
async fn read_or_fill(
    guard: &RequestGuard,
    caller: &Caller,
    parts: &Parts,
    span: Option<Box<Span>>,
    parameters: &KeyParameters,
    fill: Fill,
) -> Response {
    let (arrived, mut shape) = (guard.clock.monotonic(), Shape::String);
    let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
    let filled = {
        let work = pin!(async {
            let checked = checked(guard, arrived, caller, parts, parameters, Command::Get);
            let first = pin!(async {
                let (request, trace) = (checked.clone()?, trace.clone());
                Ok(guard
                    .coordinator
                    .execute(Request { trace, ..request })
                    .await
                    .result?)
            });
            let read = guard
                .execute(Api::Http, Op::Get, arrived, None, first)
                .await?;
            let Request { key, options, .. } = checked.clone()?;
            let mut filled = match guard.is_fresh(&read) {
                true => Filled::from(read),
                false => {
                    let filler = Filler::new(guard, Api::Http, fill, options, trace.clone());
                    Box::pin(filler.complete_unless(&key, read, caller.disconnected())).await?
                }
            };
            if let Some(hit) = &mut filled.read.hit {
                let (body, form);
                (body, form, shape) = body_of(hit, parameters.page, &guard.limits)?;
                // Reading the key again would lose a token, so the value is kept while it waits for room.
                let room = guard.transit.reserve(body.len()).await?;
                hit.value = Value::of_flat(room.attach_to(body), form);
            }
            guard.note_response(&caller.origin, &caller.access, &key, &filled.read);
            Ok(filled)
        });
        in_call_span(Api::Http, Op::Get, span, work).await
    };
    respond(guard, filled, |filled| {
        responses::filled(filled, shape, &parts.headers)
    })
}

/// Serves `PUT`, where the body is the value, and `POST`, where the parameters name the change to the stored value.
pub(super) async fn store(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: extract::Request,
) -> Response {
    let headers = request.headers();
    let condition = match conditions::of_write(headers)
        .and_then(|condition| conditions::check_body(headers).map(|()| condition))
    {
        Ok(condition) => condition,
        Err(unsupported) => return unsupported.into_response(),
    };
    let guard = &*guard;
    let arrived = guard.clock.monotonic();
    let parameters = KeyParameters::parse(request.method(), request.uri());
    let condition = parameters
        .as_ref()
        .map_or(Ok(Condition::Always), |it| with_token(condition, it));
    let (name, op) = match (request.method(), &condition) {
        (&Method::POST, _) => ("POST /v1/keys/{key}", Op::Update),
        (_, Ok(Condition::Always)) => ("PUT /v1/keys/{key}", Op::Set),
        (_, _) => ("PUT /v1/keys/{key}", Op::Update),
    };
    let span = guard.begin_span(name, op, headers);
    let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
    let work = pin!(async move {
        let (parameters, condition) = (parameters?, condition?);
        let ttl = parameters.ttl.map_or(Ok(Ttl::Default), convert::ttl)?;
        let ttl = convert::update_ttl(ttl, parameters.initial_ttl)?;
        let key = key(guard, request.uri())?;
        guard.check_key(
            &caller.access,
            parameters.fill_token.map_or(op, |_| Op::Set),
            &key,
        )?;
        let (change, _room) = change(guard, parameters.post_operation, request).await?;
        let mut command = match (condition, change) {
            (Condition::Always, Change::Set(value)) => Command::Set { value, ttl },
            what => Command::Update {
                what: Box::new(what),
                ttl,
            },
        };
        guard.seal(&mut command, parameters.stale_after)?;
        // The request's timeout starts after the upload, because the duration of the upload depends on the client.
        let options = parameters.options(&command, guard, guard.clock.monotonic())?;
        let request = Request {
            key,
            command,
            options,
            trace,
        };
        guard.note_request(&caller.origin, &caller.access, &request);
        Ok(guard.coordinate(request).await.result?)
    });
    respond(
        guard,
        guard.execute(Api::Http, op, arrived, span, work).await,
        |written| responses::stored(&written),
    )
}

pub(super) async fn remove(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: extract::Request,
) -> Response {
    let arrived = guard.clock.monotonic();
    let parts = request.into_parts().0;
    let condition = match conditions::of_write(&parts.headers) {
        Ok(condition) => condition,
        Err(unsupported) => return unsupported.into_response(),
    };
    let asked = KeyParameters::parse(&parts.method, &parts.uri).and_then(|parameters| {
        let change = match (parameters.fill_token, parameters.keep_stale) {
            (Some(token), _) => Change::Fill(FillChange::Release(token)),
            (None, Some(time)) => Change::Fill(FillChange::Invalidate(time)),
            (None, None) => Change::Delete,
        };
        let command = match (with_token(condition, &parameters)?, change) {
            (Condition::Always, Change::Delete) => Command::Delete,
            what => Command::Update {
                what: Box::new(what),
                ttl: Ttl::Default,
            },
        };
        Ok((parameters, command))
    });
    let op = asked.as_ref().map_or(Op::Delete, |it| it.1.op());
    let span = guard.begin_span("DELETE /v1/keys/{key}", op, &parts.headers);
    let trace = span.as_deref().map(|span| Arc::clone(span.scope()));
    let work = pin!(async {
        let (parameters, command) = asked?;
        let request = checked(&guard, arrived, &caller, &parts, &parameters, command)?;
        let request = Request { trace, ..request };
        Ok(guard.coordinate(request).await.result?)
    });
    respond(
        &guard,
        guard.execute(Api::Http, op, arrived, span, work).await,
        |removed| responses::removed(&removed),
    )
}

/// Reads a key and reserves memory (*room*) for its value until the last byte of the response is written, so that
/// clients that do not read their responses cannot exhaust the node's memory.
///
/// The size is known only after the read. If there is no room, the request drops the value and waits, because holding
/// the value would use memory without a reservation. It reads the key again when there is room.
async fn read_reserved(
    guard: &RequestGuard,
    mut request: Request,
    page: Option<PageWanted>,
    shape: &mut Shape,
) -> Result<CommandResult, ApiError> {
    let (mut room, mut reserved) = (None, 0);
    loop {
        let mut read = guard.coordinator.execute(request.clone()).await.result?;
        let Some(hit) = &mut read.hit else {
            return Ok(read);
        };
        let (body, form);
        (body, form, *shape) = body_of(hit, page, &guard.limits)?;
        let bytes = body.len();
        // If the value has outgrown the reservation since the previous read, that reservation is released before a new
        // one is made.
        let enough = room.take().filter(|_| reserved >= bytes);
        if let Some(room) = enough.or_else(|| guard.transit.try_reserve(bytes)) {
            let bytes = room.attach_to(body);
            hit.value = Value::of_flat(bytes, form);
            return Ok(read);
        }
        drop((read, body));
        room = Some(guard.transit.reserve(bytes).await?);
        reserved = bytes;
        // The second read gets the full timeout again, because the wait for room does not count towards it.
        let options = &mut request.options;
        let budget = options.deadline.saturating_sub(options.arrived);
        options.arrived = guard.clock.monotonic();
        options.deadline = options.arrived.saturating_add(budget);
    }
}

/// The body of the response to a read. A string is returned whole, even if the client asks for a page.
fn body_of(
    hit: &Hit,
    page: Option<PageWanted>,
    limits: &Limits,
) -> Result<(Bytes, Form, Shape), Invalid> {
    let value = &hit.value;
    let page = page.and_then(|it| {
        page_to_json(
            value,
            hit.as_of_millis,
            it.cursor,
            it.count,
            limits.max_value_size,
        )
    });
    if let Some(JsonPage { json, len, cursor }) = page {
        return Ok((json.into(), Form::Text, Shape::Page { len, cursor }));
    }
    convert::check_readable(value, limits)?;
    let (bytes, form) = convert::readable(hit.clone());
    Ok((
        bytes,
        form,
        kind_of(value).map_or(Shape::String, |_| Shape::Collection),
    ))
}

fn checked(
    guard: &RequestGuard,
    arrived: Monotonic,
    caller: &Caller,
    parts: &Parts,
    parameters: &KeyParameters,
    mut command: Command,
) -> Result<Request, ApiError> {
    let key = key(guard, &parts.uri)?;
    let permission = match &command {
        Command::Get if parameters.fill.is_some() => Op::Update,
        Command::Update { what, .. }
            if matches!(
                **what,
                (Condition::Always | Condition::Token(_), Change::Fill(_))
            ) =>
        {
            Op::Delete
        }
        command => command.op(),
    };
    guard.check_key(&caller.access, permission, &key)?;
    guard.seal(&mut command, None)?;
    let request = Request {
        key,
        options: parameters.options(&command, guard, arrived)?,
        command,
        trace: None,
    };
    guard.note_request(&caller.origin, &caller.access, &request);
    Ok(request)
}

/// The condition of a write: that of its headers, or its fill token.
fn with_token(condition: Condition, parameters: &KeyParameters) -> Result<Condition, Invalid> {
    match (parameters.fill_token, condition) {
        (None, condition) => Ok(condition),
        (Some(token), Condition::Always) => Ok(Condition::Token(token)),
        (Some(_), _) => Err(Invalid::Parameter {
            name: "fill_token",
            reason: "it excludes If-Match and If-None-Match".to_owned(),
        }),
    }
}

/// The change that a request makes, and the memory reservation for its body.
async fn change(
    guard: &RequestGuard,
    post_operation: Option<PostOperation>,
    request: extract::Request,
) -> Result<(Change, Reservation), ApiError> {
    let change = match post_operation {
        None => Change::Set,
        Some(PostOperation::Append) => Change::Append,
        Some(PostOperation::Add(_) | PostOperation::Touch)
            if request.body().size_hint().lower() > 0 =>
        {
            let reason = "add and touch take no body".to_owned();
            return Err(Invalid::Parameters { reason }.into());
        }
        Some(PostOperation::Add(number)) => return Ok((Change::Add(number), Reservation::EMPTY)),
        Some(PostOperation::Touch) => return Ok((Change::Touch, Reservation::EMPTY)),
    };
    let (value, room) = receive_value(guard, request).await?;
    Ok((change(value), room))
}

/// The body of a request as a value, and the memory reservation for it.
pub(super) async fn receive_value(
    guard: &RequestGuard,
    request: extract::Request,
) -> Result<(Value, Reservation), ApiError> {
    let declared_text = is_text(request.headers());
    let (bytes, room) = upload::receive(guard, request).await?;
    let received = guard.metrics.request_bytes.get(Api::Http);
    received.inc_by(bytes.len() as u64);
    let is_text = declared_text && std::str::from_utf8(&bytes).is_ok();
    let form = if is_text { Form::Text } else { Form::Bytes };
    let value = convert::value(bytes, form, &guard.limits)?;
    Ok((value, room))
}

fn key(guard: &RequestGuard, uri: &Uri) -> Result<Key, Invalid> {
    let encoded = uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let bytes = percent_decoded(encoded.as_bytes());
    if std::str::from_utf8(&bytes).is_err() {
        return Err(Invalid::KeyNotText);
    }
    convert::key(bytes.into(), &guard.limits)
}

/// Decodes `%XX`. A percent sign without two hexadecimal digits is kept as it is.
fn percent_decoded(encoded: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(encoded.len());
    let mut rest = encoded;
    while let [first, after @ ..] = rest {
        let digit = |at: usize| {
            after
                .get(at)
                .and_then(|&byte| char::from(byte).to_digit(16))
        };
        let escaped = match (first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => u8::try_from(high * 16 + low).ok(),
            _ => None,
        };
        decoded.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() {
            &after[2..]
        } else {
            after
        };
    }
    decoded
}

fn is_text(headers: &HeaderMap) -> bool {
    let declared = headers
        .get(header::CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    declared
        .and_then(|kind| kind.get(..5))
        .is_some_and(|kind| kind.eq_ignore_ascii_case("text/"))
}

fn respond<T>(
    guard: &RequestGuard,
    outcome: Result<T, ApiError>,
    answered: impl FnOnce(T) -> Response,
) -> Response {
    let response = match outcome {
        Ok(outcome) => answered(outcome),
        Err(error) => responses::refused(&error),
    };
    responses::counted(guard, response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_percent_decoded() {
        for (encoded, decoded) in [
            ("user%3A1%2Fx", "user:1/x"),
            ("a/b", "a/b"),
            ("%00%1b%5B31m", "\0\u{1b}[31m"),
            ("100%", "100%"),
            ("%zz%4", "%zz%4"),
            ("a+b", "a+b"),
        ] {
            assert_eq!(
                percent_decoded(encoded.as_bytes()),
                decoded.as_bytes(),
                "{encoded}"
            );
        }
    }
}
