//! The type, size and expiry of a value. If the value is large, an owner computes them, so that it need not be transferred.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value as Json, json};

use crate::{
    collections::{Kind, kind_of},
    coordinator::{Command, CommandResult},
    store::{Form, Value},
    update::{Effect, Function, Input},
};

/// Differs from all encoded Redis commands.
const ENCODED: &[u8] = b"\xffsummary";

#[derive(Debug)]
struct Summary;

pub(crate) fn kind_name(value: &Value) -> &'static str {
    match (kind_of(value), value.form()) {
        (Some(Kind::Hash), _) => "hash",
        (Some(Kind::Set), _) => "set",
        (Some(Kind::List), _) => "list",
        (Some(Kind::SortedSet), _) => "sorted set",
        (Some(Kind::Stream), _) => "stream",
        (None, Form::Text) => "text",
        (None, Form::Bytes) => "bytes",
    }
}

fn document(value: &Value, expires_at: Option<u64>, now_millis: u64) -> Json {
    let expires_in = expires_at.map(|at| at.saturating_sub(now_millis));
    json!({ "kind": kind_name(value), "size_bytes": value.size(), "expires_in_millis": expires_in })
}

impl Function for Summary {
    fn apply(&self, input: &Input<'_>) -> Effect {
        let summary = input.value.map_or(Json::Null, |value| {
            document(value, input.expires_at, input.now_millis)
        });
        Effect {
            new: None,
            reply: summary.to_string().into(),
        }
    }

    fn encode(&self) -> Bytes {
        Bytes::from_static(ENCODED)
    }

    fn payload_bytes(&self) -> usize {
        0
    }
}

pub(crate) fn decode_function(encoded: &Bytes) -> Option<Arc<dyn Function>> {
    (encoded == ENCODED).then(|| Arc::new(Summary) as _)
}

/// The read whose result [`of_result`] takes.
pub(crate) fn command() -> Command {
    Command::Evaluate(Arc::new(Summary))
}

/// Null if the key has no value.
pub(crate) fn of_result(done: CommandResult) -> Json {
    match (done.updated.and_then(|it| it.reply), done.hit) {
        (Some(reply), _) => serde_json::from_slice(&reply).unwrap_or_default(),
        (None, hit) => hit.map_or(Json::Null, |hit| {
            document(&hit.value, hit.expires_at(), hit.as_of_millis)
        }),
    }
}
