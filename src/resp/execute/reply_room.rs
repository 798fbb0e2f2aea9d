//! Memory for large replies. `frontend::transit` has the budget.
//!
//! A read that finds no room drops its reply, and is repeated when its reply is the next one of its connection.

use std::sync::Arc;

use super::{
    errors::refused,
    reply_order::ReplyPlace,
    requests::{Form, Requests, Route, encoded_reply},
};
use crate::{
    coordinator::{Command, Detail},
    frontend::{
        ApiError,
        transit::{ReplyRoom, SMALL_BYTES},
    },
    key::Key,
    resp::{
        commands::call::{Call, KeyFunction, Replies},
        wire::{reply::Reply, reply::streamed::STREAMED_BYTES_MIN},
    },
};

fn attach(mut reply: Reply, room: ReplyRoom) -> Reply {
    if let Some(last) = reply.last_string() {
        *last = room.attach_to(std::mem::take(last));
    }
    reply
}

impl Route {
    /// Reserves memory for the value of a GET. If there is no room, drops the value. The connection reads it again after it
    /// has written all earlier replies.
    pub(in crate::resp) fn reserve(&self, reply: Reply, key: &Key) -> Reply {
        match reply {
            Reply::Bytes(value) if value.len() > SMALL_BYTES => {
                match self.transit.try_reserve_ahead(value.len()) {
                    Some(room) => Reply::Bytes(room.attach_to(value)),
                    None => Reply::Deferred(Box::new((key.clone(), value.len()))),
                }
            }
            reply => reply,
        }
    }

    /// Reserves memory for a reply without waiting. Returns `None` if there is no room.
    pub(super) fn try_reserve(&self, reply: Reply) -> Option<Reply> {
        Some(match reply.held_bytes() {
            ..=SMALL_BYTES => reply,
            bytes => attach(reply, self.transit.try_reserve_ahead(bytes)?),
        })
    }

    /// Counts the memory of a reply that cannot wait or be repeated.
    #[inline]
    pub(in crate::resp) fn counted(&self, reply: Reply) -> Reply {
        match reply.held_bytes() {
            ..=SMALL_BYTES => reply,
            bytes => attach(reply, self.transit.count_reply(bytes)),
        }
    }

    /// Whether a large value of the key shares its memory with this node's store.
    pub(super) fn is_owner(&self, key: &Key) -> bool {
        self.guard.coordinator.owner_rank(key).is_some()
    }
}

impl Requests {
    /// Whether the connection must send other replies before that of this command.
    pub(super) fn is_ahead(&self) -> bool {
        self.route.sent_replies.is_ahead(self.place)
    }

    /// Waits for room. If there is little, first waits until the earlier replies are sent.
    async fn room_for(&self, bytes: usize) -> Result<ReplyRoom, ApiError> {
        let transit = &self.route.guard.transit;
        if let Some(room) = self.route.transit.try_reserve_ahead(bytes) {
            return Ok(room);
        }
        let meanwhile = transit.count_reply(bytes);
        if self.place == ReplyPlace::Combined {
            return Ok(meanwhile);
        }
        self.route.sent_replies.await_earlier(self.place).await;
        drop(meanwhile);
        Ok(transit.reserve_next(bytes).await?)
    }

    /// Waits until there is memory for a reply.
    pub(super) async fn reserved(&self, reply: Reply) -> Result<Reply, ApiError> {
        Ok(match reply.held_bytes() {
            ..=SMALL_BYTES => reply,
            bytes => attach(reply, Box::pin(self.room_for(bytes)).await?),
        })
    }

    /// Executes commands on one key that only read it. If the value is large and stored on other nodes, one of these nodes
    /// executes the commands. If their reply is large too, this node fetches the value, but not ahead of earlier replies.
    pub(in crate::resp) async fn read(&self, key: Key, mut function: KeyFunction) -> Reply {
        if self.is_ahead() {
            let ahead = Arc::new(KeyFunction {
                may_fetch: false,
                ..function
            });
            let reply = self.evaluate(key.clone(), &ahead).await;
            if let Some(reply) = reply.and_then(|it| self.route.try_reserve(it)) {
                return reply;
            }
            function = KeyFunction {
                may_fetch: true,
                ..Arc::unwrap_or_clone(ahead)
            };
            self.route.sent_replies.await_earlier(self.place).await;
            return Box::pin(self.with_new_deadline().read_next(key, function)).await;
        }
        self.read_next(key, function).await
    }

    async fn read_next(&self, key: Key, function: KeyFunction) -> Reply {
        let function = Arc::new(function);
        let reply = self.evaluate(key, &function).await.unwrap_or(Reply::Null);
        match function.replies {
            Replies::Single => self.reserved(reply).await.unwrap_or_else(|it| refused(&it)),
            Replies::Transaction | Replies::Pipeline => self.route.counted(reply),
        }
    }

    /// `None` if the function needs a value that it may not fetch.
    async fn evaluate(&self, key: Key, function: &Arc<KeyFunction>) -> Option<Reply> {
        let detail = match function.calls.iter().all(Call::is_backup) {
            true => Detail::WithoutAccess,
            false => Detail::ResultOnly,
        };
        let hit = match self
            .ask_for(key, Command::Evaluate(Arc::clone(function) as _), detail)
            .await
        {
            Ok(done) if done.updated.is_some() => return Some(encoded_reply(done)),
            Ok(done) if done.found && done.hit.is_none() && !function.may_fetch => return None,
            Ok(done) => done.hit,
            Err(refusal) => return Some(refused(&refusal)),
        };
        let flat_bytes = hit
            .as_ref()
            .and_then(|it| it.value.flat())
            .map_or(0, |it| it.len());
        let reply = function.execute(&mut self.route.entry(hit, function.caller));
        // An encoded reply needs less memory than its elements, which may also keep a flat value allocated.
        Some(match reply.value_bytes() {
            bytes @ 1..=STREAMED_BYTES_MIN if bytes.max(flat_bytes) > SMALL_BYTES => {
                Reply::Encoded(function.encode_reply(&reply))
            }
            _ => reply,
        })
    }

    /// Repeats a GET whose result was dropped for lack of memory. `bytes` is the last known size of the value.
    pub(in crate::resp) async fn read_deferred(&self, key: Key, mut bytes: usize) -> Reply {
        loop {
            // An owner sends such a value in pieces from its store.
            let needed = if bytes > STREAMED_BYTES_MIN && self.route.is_owner(&key) {
                0
            } else {
                bytes
            };
            let room = match self.room_for(needed).await {
                Ok(room) => room,
                Err(refusal) => return refused(&refusal),
            };
            let reply = match self
                .with_new_deadline()
                .ask(key.clone(), Command::Get)
                .await
            {
                Ok(done) => Form::Value.reply(done),
                Err(refusal) => return refused(&refusal),
            };
            match reply {
                Reply::Bytes(value) if value.len() > bytes => bytes = value.len(),
                reply => return attach(reply, room),
            }
        }
    }
}
