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
        wire::{fault::Fault, parser::Arguments, reply::Protocol},
    },
    update::Function,
    version::{Stamp, Version},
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
    let replies = function.replies();
    let calls = function.commands.into_iter().map(|command| {
        let command = Arguments::of_parts(&command.arguments);
        call(&command).ok()
    });
    let watched = function.watched.map(|watched| {
        let version =
            |ballot: peer::Ballot| Version::new(Stamp::from_raw(ballot.stamp), ballot.writer);
        Box::new(WatchedState {
            newest: watched.newest.map(version),
            has_value: watched.has_value,
            verified_millis: watched.verified_millis,
        })
    });
    Some(KeyFunction {
        calls: calls.collect::<Option<_>>()?,
        replies: match replies {
            WireReplies::Single => Replies::Single,
            WireReplies::Transaction => Replies::Transaction,
            WireReplies::Pipeline => Replies::Pipeline,
        },
        may_fetch: true,
        watched,
        caller: Caller {
            protocol: if function.resp3 {
                Protocol::Resp3
            } else {
                Protocol::Resp2
            },
            system_offset: function.system_offset,
            // Nodes forward functions only if all members run a release that supports them. Every such release also
            // supports lists, sets and sorted sets.
            has_collections: true,
            has_streams: function.has_streams,
            has_large_elements: function.has_large_elements,
            has_events: function.has_events,
            seed: function.seed,
            script_timeout_millis: function.script_timeout_millis,
            value_bytes_max: function.value_bytes_max,
        },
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
