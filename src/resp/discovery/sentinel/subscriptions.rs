//! The channels and patterns to which a Sentinel connection has subscribed.

use std::collections::BTreeSet;

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::{
    pattern::Pattern,
    resp::wire::{
        fault::Fault,
        reply::{Protocol, Reply},
    },
};

/// Maximum number of subscriptions of a connection. A Redis Sentinel has fewer channels.
const SUBSCRIPTIONS_MAX: usize = 128;
/// Maximum size of a channel or pattern in bytes.
const NAME_BYTES_MAX: usize = 256;

const TOO_MANY: Fault = Fault::Other(
    "ERR a Sentinel connection can have at most 128 subscriptions, with names of at most 256 bytes",
);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    Channel,
    Pattern,
}

#[derive(Default)]
pub(super) struct Subscriptions(BTreeSet<(Kind, Bytes)>);

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds subscriptions, and returns a confirmation for each. If they exceed a limit, adds none.
    pub(super) fn add(&mut self, kind: Kind, names: Vec<Bytes>) -> Result<Vec<Vec<Reply>>, Fault> {
        let is_new = |name: &&Bytes| !self.0.contains(&(kind, Bytes::clone(name)));
        let added: BTreeSet<_> = names.iter().filter(is_new).collect();
        if self.0.len() + added.len() > SUBSCRIPTIONS_MAX
            || added.iter().any(|name| name.len() > NAME_BYTES_MAX)
        {
            return Err(TOO_MANY);
        }
        let confirmations = names.into_iter().map(|name| {
            // The copy releases the buffer of the command.
            self.0.insert((kind, Bytes::copy_from_slice(&name)));
            self.confirmation(kind, "subscribe", Reply::Bytes(name))
        });
        Ok(confirmations.collect())
    }

    /// Removes subscriptions, and returns a confirmation for each. Without names, removes all of this kind.
    pub(super) fn remove(&mut self, kind: Kind, mut names: Vec<Bytes>) -> Vec<Vec<Reply>> {
        if names.is_empty() {
            let all = self.0.iter().filter(|(other, _)| *other == kind);
            names.extend(all.map(|(_, name)| name.clone()));
        }
        if names.is_empty() {
            return vec![self.confirmation(kind, "unsubscribe", Reply::Null)];
        }
        let confirmations = names.into_iter().map(|name| {
            self.0.remove(&(kind, name.clone()));
            self.confirmation(kind, "unsubscribe", Reply::Bytes(name))
        });
        confirmations.collect()
    }

    /// A message for each subscription that matches the channel.
    pub(super) fn messages(&self, channel: &str, text: &str) -> Vec<Vec<Reply>> {
        let (channel, text) = (channel.as_bytes(), text.as_bytes());
        let messages = self.0.iter().filter_map(|(kind, name)| {
            let parts: &[&[u8]] = match kind {
                Kind::Channel if name == channel => &[b"message", channel, text],
                Kind::Pattern if Pattern(name.clone()).matches(channel) => {
                    &[b"pmessage", name, channel, text]
                }
                Kind::Channel | Kind::Pattern => return None,
            };
            Some(parts.iter().map(Reply::text).collect())
        });
        messages.collect()
    }

    fn confirmation(&self, kind: Kind, command: &str, name: Reply) -> Vec<Reply> {
        let prefix = if kind == Kind::Pattern { "p" } else { "" };
        let command = Reply::text(format!("{prefix}{command}"));
        vec![command, name, Reply::count(self.0.len())]
    }
}

/// Appends a message or confirmation to `out`: a push in RESP3, and an array in RESP2.
pub(super) fn write_push(parts: &[Reply], protocol: Protocol, out: &mut BytesMut) {
    let marker = match protocol {
        Protocol::Resp2 => '*',
        Protocol::Resp3 => '>',
    };
    out.put_slice(format!("{marker}{}\r\n", parts.len()).as_bytes());
    parts.iter().for_each(|part| part.write(protocol, out));
}
