//! The console's routes for keys. Unlike `/v1/keys`, they reach binary keys and all databases: keys and prefixes are in
//! URL-safe base64.

use std::pin::pin;

use axum::{
    Json,
    extract::{ConnectInfo, Request as HttpRequest, State},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use bytes::Bytes;
use futures_util::future::try_join_all;
use http::{HeaderMap, Uri};
use serde::Deserialize;
use serde_json::{Value as Document, json};

use super::{Console, ConsoleError};
use crate::{
    collections,
    config::parse_duration,
    coordinator::{Command, CommandResult, Hit, Request, RequestOptions, Ttl},
    documents::explanation::{explanation_document, version_document},
    frontend::{ApiError, Invalid, RequestGuard, ScanParameters, convert, summary},
    http::{
        Caller,
        keys::receive_value,
        parameters::{parse_query, read},
    },
    key::{DATABASES, Database, Key},
    keyspace::ScanPage,
    pattern::Pattern,
    telemetry::{Api, Op},
    update::{Change, Condition},
};

/// A look-up returns at most this many bytes of the value.
const SHOWN_BYTES_MAX: usize = 64 * 1024;
/// The number of elements on one page of a collection.
const SHOWN_ELEMENTS: usize = 200;
const CONCURRENT_READS: usize = 16;
const PATTERN_BYTES_MAX: usize = 256;

type Reply = Result<Json<Document>, ConsoleError>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyParameters {
    #[serde(default)]
    database: u8,
    key: String,
    ttl: Option<String>,
    /// Where the page of a collection begins.
    #[serde(default)]
    cursor: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PageParameters {
    #[serde(default)]
    database: u8,
    prefix: String,
    #[serde(default)]
    cursor: u64,
    #[serde(default)]
    limit: usize,
    /// Whether `prefix` is a glob pattern for whole keys.
    #[serde(default)]
    pattern: bool,
    /// Whether to add the type, size and expiry of each key.
    #[serde(default)]
    details: bool,
}

fn database(number: u8) -> Result<Database, Invalid> {
    Database::new(number).ok_or_else(|| Invalid::Parameter {
        name: "database",
        reason: format!("`{number}`; expected 0 to {}", DATABASES - 1),
    })
}

fn decoded(name: &'static str, text: &str) -> Result<Bytes, Invalid> {
    let reason = |error| format!("{error}; expected URL-safe base64 without padding");
    let bytes = BASE64.decode(text).map(Bytes::from);
    bytes.map_err(|it| Invalid::Parameter {
        name,
        reason: reason(it),
    })
}

fn key_and_ttl(guard: &RequestGuard, uri: &Uri) -> Result<(Key, Ttl), Invalid> {
    let given: KeyParameters = parse_query(uri)?;
    let name = decoded("key", &given.key)?;
    let (size, max) = (name.len(), guard.limits.max_key_size);
    if size > max {
        return Err(Invalid::LongKey { size, max });
    }
    let ttl = read("ttl", given.ttl, parse_duration)?.map_or(Ok(Ttl::Default), convert::ttl)?;
    Ok((Key::new(database(given.database)?.stored(name)), ttl))
}

/// Reads a key from all its owners. If the read fails, the response still explains it.
pub(super) async fn look_up(
    State(Console { guard, .. }): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
) -> Reply {
    let arrived = guard.clock.monotonic();
    let (key, _) = key_and_ttl(&guard, &uri)?;
    let KeyParameters { cursor, .. } = parse_query(&uri)?;
    guard.check_key(&caller.access, Op::Get, &key)?;
    let mut explained = None;
    let result = {
        let work = pin!(async {
            let deadline = guard.deadline(arrived, None)?;
            let outcome = guard.coordinator.inspect(&key, arrived, deadline).await;
            explained =
                (outcome.explain).map(|it| convert::wire_explain(*it, &guard.node, &*guard.clock));
            Ok(outcome.result?)
        });
        guard.execute(Api::Http, Op::Get, arrived, None, work).await
    };
    let (read, error) = match result {
        Ok(read) => (read, None),
        Err(error) if explained.is_some() => (CommandResult::default(), Some(error.to_string())),
        Err(error) => return Err(error.into()),
    };
    Ok(Json(json!({
        "error": error,
        "version": read.version.map(|it| version_document(&convert::wire_version(it))),
        "value": read.hit.map(|hit| value_document(hit, cursor)),
        "explain": explained.as_ref().map(explanation_document),
    })))
}

fn value_document(
    Hit {
        value,
        expires_in,
        as_of_millis,
    }: Hit,
    cursor: u64,
) -> Document {
    let kind = summary::kind_name(&value);
    // JSON needs room for its punctuation.
    let page = collections::page_to_json(
        &value,
        as_of_millis,
        cursor,
        SHOWN_ELEMENTS,
        SHOWN_BYTES_MAX / 2,
    );
    let readable = page.as_ref().map_or_else(
        || value.slice(0..SHOWN_BYTES_MAX + 1),
        |it| it.json.clone().into(),
    );
    json!({
        "kind": kind,
        "size_bytes": value.size(),
        "elements": page.as_ref().map(|it| it.len),
        "next_cursor": page.as_ref().map(|it| it.cursor),
        "expires_in_millis": expires_in.map(|it| it.as_millis() as u64),
        "beginning": BASE64.encode(&readable[..readable.len().min(SHOWN_BYTES_MAX)]),
        "is_truncated": readable.len() > SHOWN_BYTES_MAX,
    })
}

async fn execute(
    guard: &RequestGuard,
    key: Key,
    command: Command,
) -> Result<CommandResult, ApiError> {
    let (op, arrived) = (command.op(), guard.clock.monotonic());
    let work = pin!(async {
        let request = Request {
            key,
            command,
            options: RequestOptions::quorum(arrived, guard.deadline(arrived, None)?),
            trace: None,
        };
        Ok(guard.coordinate(request).await.result?)
    });
    guard.execute(Api::Http, op, arrived, None, work).await
}

/// Changes one key. The response says whether it had a value.
async fn change(guard: &RequestGuard, key: Key, command: Command) -> Reply {
    let done = execute(guard, key, command).await?;
    Ok(Json(json!({ "found": done.found })))
}

pub(super) async fn set(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: HttpRequest,
) -> Reply {
    let guard = &console.guard;
    console.admit_change(console.may_change(&caller), request.headers())?;
    let (key, ttl) = key_and_ttl(guard, request.uri())?;
    let (value, _room) = receive_value(guard, request).await?;
    change(guard, key, Command::Set { value, ttl }).await
}

pub(super) async fn touch(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Reply {
    console.admit_change(console.may_change(&caller), &headers)?;
    let (key, ttl) = key_and_ttl(&console.guard, &uri)?;
    let what = Box::new((Condition::Always, Change::Touch));
    change(&console.guard, key, Command::Update { what, ttl }).await
}

pub(super) async fn delete(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Reply {
    console.admit_change(console.may_change(&caller), &headers)?;
    let (key, _) = key_and_ttl(&console.guard, &uri)?;
    change(&console.guard, key, Command::Delete).await
}

async fn scan(
    guard: &RequestGuard,
    caller: Caller,
    uri: &Uri,
    headers: &HeaderMap,
    is_for_deletion: bool,
) -> Result<(Database, ScanPage), ApiError> {
    let given: PageParameters = parse_query(uri)?;
    let database = database(given.database)?;
    let prefix = decoded("prefix", &given.prefix)?;
    let pattern = given.pattern.then(|| Pattern(prefix.clone()));
    if given.pattern && prefix.len() > PATTERN_BYTES_MAX {
        let reason = format!(
            "a pattern of {} bytes; at most {PATTERN_BYTES_MAX} are allowed",
            prefix.len()
        );
        return Err(Invalid::Parameter {
            name: "prefix",
            reason,
        }
        .into());
    }
    let parameters = ScanParameters {
        database,
        prefix: pattern.as_ref().map_or(prefix, Pattern::prefix),
        cursor: given.cursor,
        limit: given.limit,
    };
    let context = guard.context(
        Api::Http,
        caller.access,
        "/api/v1/console/keys",
        Op::Scan,
        headers,
        Ok(None),
    );
    let mut page = match is_for_deletion {
        true => guard.scan_for_deletion(context, parameters).await?,
        false => guard.scan_all_keys(context, parameters).await?,
    };
    page.keys
        .retain(|key| pattern.as_ref().is_none_or(|it| it.matches(key)));
    Ok((database, page))
}

pub(super) async fn list(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Reply {
    let guard = &console.guard;
    let (database, page) = scan(guard, caller, &uri, &headers, false).await?;
    let mut document = json!({
        "keys": Vec::from_iter(page.keys.iter().map(|it| BASE64.encode(it))),
        "next_cursor": page.next_cursor.map(|it| it.to_string()),
    });
    if parse_query::<PageParameters>(&uri)?.details {
        let mut details = Vec::new();
        for names in page.keys.chunks(CONCURRENT_READS) {
            let keys = names.iter().map(|it| Key::new(database.stored(it.clone())));
            let reads = Vec::from_iter(keys.map(|key| execute(guard, key, summary::command())));
            details.extend(
                try_join_all(reads)
                    .await?
                    .into_iter()
                    .map(summary::of_result),
            );
        }
        document["details"] = details.into();
    }
    Ok(Json(document))
}

/// Deletes one page of the keys with a prefix.
pub(super) async fn delete_page(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Reply {
    let guard = &console.guard;
    console.admit_change(console.may_change(&caller), &headers)?;
    let (database, page) = scan(guard, caller, &uri, &headers, true).await?;
    let deadline = guard.clock.monotonic() + guard.limits.max_request_timeout;
    let deleted = guard
        .delete_keys(Api::Http, database, &page.keys, deadline)
        .await?;
    Ok(Json(json!({
        "deleted": deleted,
        "next_cursor": page.next_cursor.map(|it| it.to_string()),
    })))
}
