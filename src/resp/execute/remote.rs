//! Commands that another node has forwarded to the owner of their key.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use shard_cache_proto::peer::{self, function::Replies as WireReplies};

use super::scripts;
use crate::{
    expired_fields::RemoveExpiredFields,
    resp::{
        commands::{
            call::{Call, KeyFunction, Replies, WatchedState},
            command::ParsedCommand,
            entry::Caller,
            table,
        },
        wire::{fault::Fault, parser::Arguments},
    },
    update::Function,
};

/// Decodes a forwarded *function*: Redis commands on one key that are executed together on its value.
pub fn decode_function(encoded: &Bytes) -> Option<Arc<dyn Function>> {
    let function = peer::Function::decode(encoded.clone()).ok()?;
    if function.removes_expired_fields {
        return Some(Arc::new(RemoveExpiredFields));
    }
    decode(function).map(|function| Arc::new(function) as Arc<dyn Function>)
}

/// Decodes a function that another node has encoded.
fn decode(function: peer::Function) -> Option<KeyFunction> {
    let (replies, caller) = (function.replies(), Caller::decode(&function));
    let calls = function.commands.into_iter().map(|command| {
        let command = Arguments::of_parts(&command.arguments);
        call(&command).ok()
    });
    Some(KeyFunction {
        calls: calls.collect::<Option<_>>()?,
        replies: match replies {
            WireReplies::Single => Replies::Single,
            WireReplies::Transaction => Replies::Transaction,
            WireReplies::Pipeline => Replies::Pipeline,
        },
        may_fetch: true,
        watched: function
            .watched
            .map(|it| Box::new(WatchedState::decode(it))),
        caller,
    })
}

/// Parses a command or script that only reads or changes the values of its keys. Other commands are a syntax error.
pub(in crate::resp) fn call(command: &Arguments) -> Result<Call, Fault> {
    match table::parse(command)?.without_blocking() {
        ParsedCommand::Call(call) => Ok(call),
        ParsedCommand::Script(call) => scripts::decode(*call, command),
        _ => Err(Fault::Syntax),
    }
}
