//! The commands that store one key.

use bytes::Bytes;

use super::link::command;
use crate::{
    collections::{
        Collection, Hash, Kind, List, Set, SortedSet, Stream, flatten, kind_of, stream::StreamId,
    },
    rdb::{self, Contents, Settings},
    store::{Form, Value},
};

/// A larger value is sent in parts, because nodes limit the size of a command.
pub(super) const WHOLE_BYTES_MAX: usize = 16 << 20;
const PART_BYTES: usize = 512 << 10;

pub(super) enum Body {
    /// The payload of DUMP.
    Payload(Bytes),
    Value(Value),
}

/// A key as a source has it.
pub(super) struct Found {
    pub(super) database: u64,
    pub(super) key: Bytes,
    pub(super) expires_at: Option<i64>,
    /// The error says why the key is skipped. `None` if the value has expired.
    pub(super) body: Result<Option<Body>, String>,
}

pub(super) fn body_of(contents: Contents) -> Result<Option<Body>, String> {
    match contents {
        Contents::Value(value) => Ok(Some(Body::Value(value))),
        Contents::Empty => Ok(None),
        Contents::Skipped(reason) => Err(reason.to_string()),
    }
}

/// A key to import.
pub(super) struct Import {
    pub(super) database: u8,
    pub(super) key: Bytes,
    /// In milliseconds since the Unix epoch.
    pub(super) expires_at: Option<i64>,
    pub(super) body: Body,
}

fn text(value: impl ToString) -> Bytes {
    value.to_string().into()
}

impl Import {
    pub(super) fn size(&self) -> usize {
        match &self.body {
            Body::Payload(payload) => payload.len(),
            Body::Value(value) => value.size(),
        }
    }

    /// The value, if SET stores it as it is. SET takes one round trip between nodes, and RESTORE two.
    pub(super) fn plain_string(&self) -> Option<Bytes> {
        let Body::Value(value) = &self.body else {
            return None;
        };
        kind_of(value)
            .is_none()
            .then(|| flatten(value.clone()))
            .filter(|bytes| Form::of(bytes) == value.form())
    }

    /// The command that stores the whole key. It is safe to repeat.
    pub(super) fn whole(&self) -> Vec<u8> {
        match (self.plain_string(), self.expires_at, &self.body) {
            (Some(value), None, _) => command(&[&b"SET"[..], &self.key, &value]),
            (Some(value), Some(at), _) => {
                command(&[&b"SET"[..], &self.key, &value, b"PXAT", &text(at)])
            }
            (None, at, Body::Payload(payload)) => self.restore(payload, at),
            (None, at, Body::Value(value)) => {
                self.restore(&rdb::dump(value, Settings::VERBATIM), at)
            }
        }
    }

    fn restore(&self, payload: &[u8], expires_at: Option<i64>) -> Vec<u8> {
        command(&[
            &b"RESTORE"[..],
            &self.key,
            &text(expires_at.unwrap_or(0)),
            payload,
            b"REPLACE",
            b"ABSTTL",
        ])
    }

    pub(super) fn on_key(&self, name: &str, arguments: impl IntoIterator<Item = Bytes>) -> Vec<u8> {
        command(&Vec::from_iter(
            [text(name), self.key.clone()].into_iter().chain(arguments),
        ))
    }

    /// Commands `name key argument...` with about [`PART_BYTES`] each.
    fn in_parts<const N: usize>(
        &self,
        name: &str,
        elements: impl Iterator<Item = [Bytes; N]>,
    ) -> Vec<Vec<u8>> {
        let (mut commands, mut elements) = (Vec::new(), elements.peekable());
        while elements.peek().is_some() {
            let mut bytes = 0;
            let part = std::iter::from_fn(|| {
                let element = elements.next_if(|_| bytes < PART_BYTES)?;
                bytes += element.iter().map(|it| it.len() + 16).sum::<usize>();
                Some(element)
            });
            commands.push(self.on_key(name, part.flatten()));
        }
        commands
    }

    /// Commands that store a large key if they are executed in order. Only the whole series is safe to repeat.
    pub(super) fn parts(&self) -> Option<Vec<Vec<u8>>> {
        let Body::Value(value) = &self.body else {
            return None;
        };
        let mut commands = vec![self.on_key("DEL", [])];
        commands.extend(match kind_of(value) {
            None => {
                let starts = (0..value.size()).step_by(WHOLE_BYTES_MAX / 4);
                starts
                    .map(|at| self.on_key("APPEND", [value.slice(at..at + WHOLE_BYTES_MAX / 4)]))
                    .collect()
            }
            Some(Kind::List) => {
                self.in_parts("RPUSH", List::read(value).ok()?.iter().map(|it| [it]))
            }
            Some(Kind::Set) => self.in_parts("SADD", Set::read(value).ok()?.iter().map(|it| [it])),
            Some(Kind::SortedSet) => self.in_parts(
                "ZADD",
                SortedSet::read(value)
                    .ok()?
                    .iter()
                    .map(|(member, score)| [text(format_args!("{score:e}")), member]),
            ),
            Some(Kind::Hash) => self.hash_parts(&Hash::read(value).ok()?),
            Some(Kind::Stream) => self.stream_parts(&Stream::read(value).ok()?),
        });
        commands.extend(
            self.expires_at
                .map(|at| self.on_key("PEXPIREAT", [text(at)])),
        );
        Some(commands)
    }

    fn hash_parts(&self, hash: &Hash) -> Vec<Vec<u8>> {
        let mut commands = self.in_parts("HSET", hash.iter().map(<[Bytes; 2]>::from));
        commands.extend(hash.iter().filter_map(|(name, _)| {
            Some(self.on_key(
                "HPEXPIREAT",
                [text(hash.expiry_of(&name)?), text("FIELDS"), text(1), name],
            ))
        }));
        commands
    }

    /// A pending entry that was deleted from the stream cannot be claimed, so it is lost. It has no contents.
    fn stream_parts(&self, stream: &Stream) -> Vec<Vec<u8>> {
        let entries = stream.iter().map(|it| {
            self.on_key(
                "XADD",
                [text(it.id)]
                    .into_iter()
                    .chain(it.parts().map(Bytes::copy_from_slice)),
            )
        });
        let mut commands = Vec::from_iter(entries);
        for (name, group) in stream.groups() {
            let read = text(group.entries_read.map_or(-1, u64::cast_signed));
            let id = text(group.last_delivered_id);
            commands.push(command(&[
                &b"XGROUP"[..],
                b"CREATE",
                &self.key,
                &name,
                &id,
                b"MKSTREAM",
                b"ENTRIESREAD",
                &read,
            ]));
            commands.extend(
                stream.consumers(&name).map(|it| {
                    command(&[&b"XGROUP"[..], b"CREATECONSUMER", &self.key, &name, &it.0])
                }),
            );
            commands.extend(
                stream
                    .pending_ids(&name, None, StreamId::MIN..=StreamId::MAX)
                    .filter_map(|id| {
                        let pending = stream.pending(&name, id)?;
                        let options = format!(
                            "0 {id} TIME {} RETRYCOUNT {} FORCE JUSTID",
                            pending.delivered_at, pending.deliveries
                        );
                        let names = [name.clone().into(), pending.consumer.into()];
                        Some(self.on_key(
                            "XCLAIM",
                            names.into_iter().chain(options.split(' ').map(text)),
                        ))
                    }),
            );
        }
        let counters = stream.counters();
        let options = format!(
            "{} ENTRIESADDED {} MAXDELETEDID {}",
            counters.last_id, counters.entries_added, counters.max_deleted_id
        );
        commands.push(self.on_key("XSETID", options.split(' ').map(text)));
        commands
    }
}
