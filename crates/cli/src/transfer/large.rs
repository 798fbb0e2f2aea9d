//! Stores a key that is too large for one command. Its parts go to a *draft* with another name, which replaces the key when it
//! is complete. The draft of an interrupted import expires.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    cluster::{Cluster, Effect, is_transient},
    link::{Reply, command},
    writes::{Import, WHOLE_BYTES_MAX, text},
};
use crate::{
    collections::{
        Collection as _, Hash, Kind, List, Set, SortedSet, Stream, kind_of, stream::StreamId,
    },
    exit::Failure,
    store::Value,
};

const PART_BYTES: usize = 512 << 10;
/// The parts are sent in pipelines of about this size, because a node executes a pipeline as one update.
const PIPELINED_BYTES: usize = 256 << 10;
const PIPELINED_COMMANDS: usize = 1000;
/// A draft expires this long after its last part.
const DRAFT_SECONDS: u32 = 300;
/// After this many attempts, only the time limit of the retries remains.
const ATTEMPTS_MAX: usize = 10;

/// An error, and whether another attempt may succeed.
type Setback = (String, bool);

/// Returns the error for which the key is skipped, if any. After a transient error, begins again.
pub(super) async fn store(
    cluster: &Cluster,
    import: &Import,
    value: &Value,
) -> Result<Option<String>, Failure> {
    let draft = Draft {
        key: text(format_args!(
            "shard-cache:import:{:032x}",
            xxh3_128(&import.key)
        )),
    };
    let Some(parts) = draft.parts(value) else {
        return Ok(Some("a malformed collection".to_owned()));
    };
    let (mut retries, mut attempts) = (cluster.retries(), 0);
    loop {
        attempts += 1;
        match draft.store(cluster, import, &parts).await? {
            Ok(()) => return Ok(None),
            Err((error, true)) => {
                // A late command of the failed attempt would damage the next draft.
                cluster.await_abandoned().await;
                if attempts < ATTEMPTS_MAX {
                    retries = cluster.retries();
                }
                retries.pause(&error).await?;
            }
            Err((error, false)) => {
                cluster
                    .execute_with(
                        Effect::Writes,
                        import.database,
                        &[draft.on_key("DEL", [])],
                        |_, _| Ok(()),
                    )
                    .await?;
                return Ok(Some(error));
            }
        }
    }
}

/// Commands that build a value if they are executed in order.
struct Parts {
    elements: Vec<Vec<u8>>,
    /// The command that returns the length after `elements`, and the right length.
    length: (&'static str, usize),
    /// They set the expiries of fields, which can shorten the value.
    expiries: Vec<Vec<u8>>,
}

struct Draft {
    key: Bytes,
}

impl Draft {
    async fn store(
        &self,
        cluster: &Cluster,
        import: &Import,
        parts: &Parts,
    ) -> Result<Result<(), Setback>, Failure> {
        let (name, length) = parts.length;
        let expiry = match import.expires_at {
            Some(at) => self.on_key("PEXPIREAT", [text(at)]),
            None => self.on_key("PERSIST", []),
        };
        let (begin, count) = ([self.on_key("DEL", [])], [self.on_key(name, [])]);
        let end = [expiry, self.on_key("RENAME", [import.key.clone()])];
        for (commands, is_count) in [
            (&begin[..], false),
            (&parts.elements, false),
            (&count, true),
            (&parts.expiries, false),
            (&end, false),
        ] {
            match self.send(cluster, import.database, commands).await? {
                Ok(last) if is_count && last != Reply::Integer(length as i64) => {
                    return Ok(Err((
                        "the cluster has evicted a part of the value".to_owned(),
                        false,
                    )));
                }
                Ok(_) => {}
                // The value has expired meanwhile, or was evicted. The verification tells which.
                Err((error, _)) if error == "ERR no such key" => {
                    let delete = [command(&[&b"DEL"[..], &import.key])];
                    return cluster
                        .execute_with(Effect::Writes, import.database, &delete, |_, _| Ok(()))
                        .await
                        .map(Ok);
                }
                Err(setback) => return Ok(Err(setback)),
            }
        }
        Ok(Ok(()))
    }

    /// Sends commands in order, and extends the life of the draft. Returns the last reply, or the first error.
    async fn send(
        &self,
        cluster: &Cluster,
        database: u8,
        mut commands: &[Vec<u8>],
    ) -> Result<Result<Reply, Setback>, Failure> {
        let (extend, mut last) = (self.on_key("EXPIRE", [text(DRAFT_SECONDS)]), Reply::Null);
        while !commands.is_empty() {
            let mut bytes = 0;
            let fits = |it: &&Vec<u8>| {
                bytes += it.len();
                bytes - it.len() < PIPELINED_BYTES
            };
            let mut some = Vec::from_iter(
                commands
                    .iter()
                    .take(PIPELINED_COMMANDS)
                    .take_while(fits)
                    .map(Vec::as_slice),
            );
            let (count, mut first_error) = (some.len(), None);
            some.push(&extend);
            let sent = cluster.attempt(Effect::Writes, database, &some, |index, reply| {
                match reply {
                    Reply::Error(error) => {
                        first_error.get_or_insert((error.clone(), is_transient(&error)));
                    }
                    reply if index < count => last = reply,
                    _ => {}
                }
                Ok(())
            });
            let failed = sent.await?.err().map(|error| (error, true));
            if let Some(error) = first_error.or(failed) {
                return Ok(Err(error));
            }
            commands = &commands[count..];
        }
        Ok(Ok(last))
    }

    fn on_key(&self, name: &str, arguments: impl IntoIterator<Item = Bytes>) -> Vec<u8> {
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

    fn parts(&self, value: &Value) -> Option<Parts> {
        let mut expiries = Vec::new();
        let (elements, length) = match kind_of(value) {
            None => {
                let starts = (0..value.size()).step_by(WHOLE_BYTES_MAX / 4);
                let appends = starts
                    .map(|at| self.on_key("APPEND", [value.slice(at..at + WHOLE_BYTES_MAX / 4)]));
                (appends.collect(), ("STRLEN", value.size()))
            }
            Some(Kind::List) => {
                let list = List::read(value).ok()?;
                (
                    self.in_parts("RPUSH", list.iter().map(|it| [it])),
                    ("LLEN", list.len()),
                )
            }
            Some(Kind::Set) => {
                let set = Set::read(value).ok()?;
                (
                    self.in_parts("SADD", set.iter().map(|it| [it])),
                    ("SCARD", set.len()),
                )
            }
            Some(Kind::SortedSet) => {
                let set = SortedSet::read(value).ok()?;
                let members = set
                    .iter()
                    .map(|(member, score)| [text(format_args!("{score:e}")), member]);
                (self.in_parts("ZADD", members), ("ZCARD", set.len()))
            }
            Some(Kind::Hash) => {
                let hash = Hash::read(value).ok()?;
                expiries.extend(hash.iter().filter_map(|(name, _)| {
                    Some(self.on_key(
                        "HPEXPIREAT",
                        [text(hash.expiry_of(&name)?), text("FIELDS"), text(1), name],
                    ))
                }));
                (
                    self.in_parts("HSET", hash.iter().map(<[Bytes; 2]>::from)),
                    ("HLEN", hash.len()),
                )
            }
            Some(Kind::Stream) => {
                let stream = Stream::read(value).ok()?;
                (self.stream_parts(&stream), ("XLEN", stream.len()))
            }
        };
        Some(Parts {
            elements,
            length,
            expiries,
        })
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
