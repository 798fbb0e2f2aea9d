//! XREAD and XREADGROUP.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    DELIVERED_BYTES_MAX, entry_reply, id_reply, ids, natural, now_millis, range, see_consumer,
    with_group,
};
use crate::{
    collections::{
        Collection as _, Stream,
        stream::{Pending, StreamId},
    },
    commands::{
        blocking::timeout_of,
        call::Call,
        command::{BlockingCall, ParsedCommand, Queueing, Source, StreamStarts},
        entry::{Entries, Entry},
        listing::listed,
        row::ParseResult,
    },
    wire::{
        fault::{Fault, lossy_text},
        numbers::integer,
        parser::Arguments,
        reply::Reply,
        subcommand::lower,
    },
};

/// Where a read begins in a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Start {
    After(StreamId),
    /// `$`: after the entries that the stream has when the command begins.
    End,
    /// `+`: at the last entry.
    Last,
    /// `>`: after the entries that the group has received.
    Undelivered,
}

#[derive(Clone, Debug)]
struct Reader {
    group: Bytes,
    consumer: Bytes,
    /// Whether the entries become pending. False with NOACK.
    acknowledges: bool,
}

/// A parsed XREAD or XREADGROUP.
#[derive(Clone, Debug)]
struct StreamRead {
    reader: Option<Reader>,
    /// Maximum number of entries from each stream.
    count: usize,
    streams: Vec<(Bytes, Start)>,
}

/// `XREAD [COUNT count] [BLOCK millis] STREAMS key [key...] id [id...]`. XREADGROUP also has `GROUP group consumer [NOACK]`.
pub(super) fn parse(command: &Arguments, has_group: bool) -> ParseResult {
    let (mut count, mut block, mut names, mut acknowledges, mut place) =
        (usize::MAX, None, None, true, 1);
    loop {
        let (option, left) = (
            lower(command.get(place)),
            command.len().saturating_sub(place + 1),
        );
        place += match (option.as_str(), left) {
            ("streams", 1..) => break,
            ("count", 1..) => {
                count = Some(natural(integer(command.get(place + 1))?))
                    .filter(|it| *it > 0)
                    .unwrap_or(usize::MAX);
                2
            }
            ("block", 1..) => {
                block = Some(timeout(command.get(place + 1))?);
                2
            }
            ("group", 2..) | ("noack", _) if !has_group => {
                let option = option.to_uppercase();
                return Err(Fault::Described(format!(
                    "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
                )));
            }
            ("group", 2..) => {
                names = Some((command.bytes(place + 1), command.bytes(place + 2)));
                3
            }
            ("noack", _) => {
                acknowledges = false;
                1
            }
            _ => return Err(Fault::Syntax),
        };
    }
    let given = command.bytes_from(place + 1);
    if !given.len().is_multiple_of(2) {
        let (name, newest) = if has_group {
            ("xreadgroup", '>')
        } else {
            ("xread", '$')
        };
        return Err(Fault::Described(format!(
            "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{newest}' must be specified."
        )));
    } else if has_group && names.is_none() {
        return Err(Fault::Other("ERR Missing GROUP option for XREADGROUP"));
    }
    let (keys, starts) = given.split_at(given.len() / 2);
    let streams = keys
        .iter()
        .zip(starts)
        .map(|(key, start)| Ok((key.clone(), Start::parse(start, has_group)?)));
    let read = StreamRead {
        reader: names.map(|(group, consumer)| Reader {
            group,
            consumer,
            acknowledges,
        }),
        count,
        streams: streams.collect::<Result<_, Fault>>()?,
    };
    let call = read.call_of(command);
    let Some(timeout) = block else {
        return Ok(call.into());
    };
    BlockingCall::check_keys(keys.len())?;
    Ok(ParsedCommand::Block(Box::new(BlockingCall {
        call,
        sources: read.sources(),
        timeout,
        streams: Some(Arc::new(read)),
    })))
}

fn timeout(given: &[u8]) -> Result<Option<Duration>, Fault> {
    let millis = integer(given)
        .map_err(|_| Fault::Other("ERR timeout is not an integer or out of range"))?;
    timeout_of(millis as f64)
}

impl Start {
    fn parse(given: &[u8], has_group: bool) -> Result<Self, Fault> {
        match (given, has_group) {
            (b"$" | b"+", true) => Err(Fault::Described(format!(
                "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
                 specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty result set.",
                lossy_text(given)
            ))),
            (b">", false) => Err(Fault::Other(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            (b"$", false) => Ok(Self::End),
            (b"+", false) => Ok(Self::Last),
            (b">", true) => Ok(Self::Undelivered),
            (id, _) => ids::exact(id).map(Self::After),
        }
    }

    fn argument(self) -> Bytes {
        match self {
            Self::After(id) => id.to_string().into(),
            Self::End => "$".into(),
            Self::Last => "+".into(),
            Self::Undelivered => ">".into(),
        }
    }

    /// The number of entries that XREAD skips.
    fn rank(self, stream: &Stream) -> usize {
        match self {
            Self::After(id) => id.next().map_or(stream.len(), |it| stream.rank(it)),
            Self::Last => stream.len().saturating_sub(1),
            Self::End | Self::Undelivered => stream.len(),
        }
    }
}

impl StreamStarts for StreamRead {
    fn last_entry(&self, stream: usize) -> Option<Call> {
        let (key, Start::End | Start::Last) = &self.streams[stream] else {
            return None;
        };
        match range(
            &Arguments::of_parts(&[&b"xrevrange"[..], key, b"+", b"-", b"count", b"1"]),
            true,
        ) {
            Ok(ParsedCommand::Call(call)) => Some(call),
            _ => None,
        }
    }

    fn fixed(&self, replies: &[(usize, Bytes)]) -> (Call, Vec<Source>) {
        let mut read = self.clone();
        for (stream, reply) in replies {
            read.fix_start(*stream, reply);
        }
        (read.call(), read.sources())
    }
}

impl StreamRead {
    /// The read without waiting. Its command has the present starts, so that an owner can execute it.
    fn call(&self) -> Call {
        let mut parts: Vec<Bytes> = match &self.reader {
            None => vec!["xread".into()],
            Some(it) => vec![
                "xreadgroup".into(),
                "group".into(),
                it.group.clone(),
                it.consumer.clone(),
            ],
        };
        parts.extend(
            self.reader
                .iter()
                .filter(|it| !it.acknowledges)
                .map(|_| "noack".into()),
        );
        parts.extend([
            "count".into(),
            self.count.min(isize::MAX as usize).to_string().into(),
            "streams".into(),
        ]);
        parts.extend(self.streams.iter().map(|(key, _)| key.clone()));
        parts.extend(self.streams.iter().map(|(_, start)| start.argument()));
        self.call_of(&Arguments::of_parts(&parts))
    }

    fn call_of(&self, command: &Arguments) -> Call {
        let (read, count) = (self.clone(), self.count);
        let mut call = match self.streams[..] {
            [(_, start)] => {
                let call = Call::on_key_at(command, command.len() - 2, move |entry| {
                    read.apply(&mut Entries::one(entry))
                });
                call.with_listed(move |value| {
                    let stream = Stream::read(value).ok()?;
                    Some(count.min(stream.len() - start.rank(&stream)))
                })
            }
            _ => Call::on_keys(
                command,
                self.streams.iter().map(|it| it.0.clone()).collect(),
                move |entries| read.apply(entries),
            ),
        };
        call.is_write = self.reader.is_some();
        call.allows_oom = call.is_write;
        call
    }

    /// What a blocked client does with each stream.
    fn sources(&self) -> Vec<Source> {
        let source = |stream: &(Bytes, Start)| {
            let on_stream = |count| {
                Self {
                    reader: self.reader.clone(),
                    count,
                    streams: vec![stream.clone()],
                }
                .call()
            };
            let queueing = self
                .reader
                .as_ref()
                .map_or(Queueing::None, |it| Queueing::ByGroup(it.group.clone()));
            Source {
                probe: on_stream(1),
                take: on_stream(self.count),
                queueing,
            }
        };
        self.streams.iter().map(source).collect()
    }

    /// Fixes the start in a stream, given the encoded reply to [`StreamStarts::last_entry`].
    fn fix_start(&mut self, stream: usize, reply: &[u8]) {
        // The lines are the headers of two arrays and of a string, and then the id.
        let last = reply
            .split(|byte| *byte == b'\n')
            .nth(3)
            .and_then(|it| ids::exact(it.trim_ascii_end()).ok());
        let start = &mut self.streams[stream].1;
        *start = Start::After(match start {
            Start::Last => last.and_then(StreamId::previous).unwrap_or_default(),
            _ => last.unwrap_or_default(),
        });
    }

    fn apply(&self, entries: &mut Entries<'_>) -> Result<Reply, Fault> {
        let mut found = Vec::new();
        for (place, (key, start)) in self.streams.iter().enumerate() {
            let entry = &mut entries[place];
            let listed = match &self.reader {
                Some(reader) => Reply::Array(reader.read(entry, key, *start, self.count)?),
                None => {
                    let stream = entry.stream()?.unwrap_or_default();
                    let first = start.rank(&stream);
                    let count = self.count.min(stream.len() - first);
                    listed!(entry, Array, count, |stream| stream
                        .iter()
                        .skip(first)
                        .take(count)
                        .map(entry_reply))
                }
            };
            let is_history = self.reader.is_some() && *start != Start::Undelivered;
            if is_history || !matches!(&listed, Reply::Array(it) if it.is_empty()) {
                found.push((Reply::Bytes(key.clone()), listed));
            }
        }
        Ok(if found.is_empty() {
            Reply::NullArray
        } else {
            Reply::NestedMap(found)
        })
    }
}

impl Reader {
    fn read(
        &self,
        entry: &mut Entry,
        key: &[u8],
        start: Start,
        count: usize,
    ) -> Result<Vec<Reply>, Fault> {
        let before = with_group(entry, key, &self.group, " in XREADGROUP with GROUP option")?;
        let (mut stream, now) = (before.clone(), now_millis(entry));
        let listed = match start {
            Start::After(id) => id.next().map_or(Vec::new(), |first| {
                self.read_again(&before, &mut stream, first, count, now)
            }),
            _ => self.read_new(&before, &mut stream, count, now),
        };
        let is_active = start == Start::Undelivered && self.acknowledges && !listed.is_empty();
        see_consumer(entry, &mut stream, (&self.group, &self.consumer), is_active);
        entry.put_stream(stream).map(|()| listed)
    }

    fn pending(&self, delivered_at: u64, deliveries: u64) -> Pending {
        Pending {
            consumer: self.consumer.to_vec(),
            delivered_at,
            deliveries,
        }
    }

    /// Delivers entries that the group has not received.
    fn read_new(&self, before: &Stream, stream: &mut Stream, count: usize, now: u64) -> Vec<Reply> {
        let Some(group) = before.group(&self.group) else {
            return Vec::new();
        };
        let (mut last, pending) = (None, self.pending(now, 1));
        let entries = before
            .iter()
            .skip(Start::After(group.last_delivered_id).rank(before));
        let listed = deliver(entries.take(count).map(|entry| {
            if self.acknowledges {
                stream.set_pending(&self.group, entry.id, Some(&pending));
            }
            last = Some(entry.id);
            entry_reply(entry)
        }));
        if let Some(last) = last {
            stream.set_group(&self.group, before.advanced(group, listed.len(), last));
        }
        listed
    }

    /// Delivers the pending entries of the consumer again.
    fn read_again(
        &self,
        before: &Stream,
        stream: &mut Stream,
        first: StreamId,
        count: usize,
        now: u64,
    ) -> Vec<Reply> {
        let ids = before.pending_ids(&self.group, Some(&self.consumer), first..=StreamId::MAX);
        deliver(ids.take(count).map(
            |id| match (before.get(id), before.pending(&self.group, id)) {
                (Some(entry), Some(old)) => {
                    stream.set_pending(
                        &self.group,
                        id,
                        Some(&self.pending(now, old.deliveries.saturating_add(1))),
                    );
                    entry_reply(entry)
                }
                _ => Reply::Array(vec![id_reply(id), Reply::NullArray]),
            },
        ))
    }
}

/// Takes entries until they have [`DELIVERED_BYTES_MAX`] bytes.
fn deliver(mut entries: impl Iterator<Item = Reply>) -> Vec<Reply> {
    let (mut listed, mut bytes) = (Vec::new(), 0);
    while bytes < DELIVERED_BYTES_MAX
        && let Some(entry) = entries.next()
    {
        bytes += entry.encoded_bytes();
        listed.push(entry);
    }
    listed
}
