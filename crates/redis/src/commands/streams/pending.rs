//! Commands on the entries that consumers have received and not acknowledged: XACK, XPENDING, XCLAIM and XAUTOCLAIM.

use super::{
    DELIVERED_BYTES_MAX, entry_reply, id_reply, ids, natural, now_millis, see_consumer, with_group,
};
use crate::{
    collections::{
        Stream,
        stream::{Group, Pending, StreamId},
    },
    commands::{entry::Entry, members::on_key, row::ParseResult},
    wire::{
        fault::{Fault, lossy_text},
        numbers::integer,
        parser::Arguments,
        reply::Reply,
        subcommand::lower,
    },
};

const DEFAULT_CLAIMS: usize = 100;
/// XAUTOCLAIM examines this many pending entries for each one that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;

/// The stream of a command `NAME key group`.
fn stream_of(entry: &Entry, command: &Arguments) -> Result<Stream, Fault> {
    with_group(entry, command.get(1), command.get(2), "")
}

/// `XACK key group id [id...]`
pub(super) fn acknowledge(command: &Arguments) -> ParseResult {
    let (group, ids) = (
        command.bytes(2),
        command
            .from(3)
            .map(ids::exact)
            .collect::<Result<Vec<_>, _>>(),
    );
    on_key(command, move |entry| {
        let Some(mut stream) = entry.stream()?.filter(|it| it.group(&group).is_some()) else {
            return Ok(Reply::Integer(0));
        };
        let count = ids
            .as_ref()
            .map_err(Fault::clone)?
            .iter()
            .filter(|id| stream.set_pending(&group, **id, None))
            .count();
        entry.put_stream(stream).map(|()| Reply::count(count))
    })
}

/// `XPENDING key group [[IDLE millis] start end count [consumer]]`
pub(super) fn list(command: &Arguments) -> ParseResult {
    let given = command.clone();
    if command.len() == 3 {
        return on_key(command, move |entry| {
            Ok(summary(&stream_of(entry, &given)?, given.get(2)))
        });
    } else if !(6..=9).contains(&command.len()) {
        return Err(Fault::Syntax);
    }
    let (idle_min, first) = match command.is(3, "idle") {
        true => (natural(integer(command.get(4))?) as u64, 5),
        false => (0, 3),
    };
    if command.len() < first + 3 {
        return Err(Fault::Syntax);
    }
    let count = natural(integer(command.get(first + 2))?);
    let (start, end) = (
        ids::start(command.get(first))?,
        ids::end(command.get(first + 1))?,
    );
    on_key(command, move |entry| {
        let (stream, group, now) = (stream_of(entry, &given)?, given.get(2), now_millis(entry));
        let rows = stream
            .pending_ids(group, given.from(first + 3).next(), start..=end)
            .filter_map(|id| {
                let Pending {
                    consumer,
                    delivered_at,
                    deliveries,
                } = stream.pending(group, id)?;
                let idle = Some(now.saturating_sub(delivered_at)).filter(|it| *it >= idle_min)?;
                Some(Reply::Array(vec![
                    id_reply(id),
                    Reply::Bytes(consumer.into()),
                    Reply::count(idle),
                    Reply::count(deliveries),
                ]))
            });
        Ok(Reply::Array(rows.take(count).collect()))
    })
}

fn summary(stream: &Stream, group: &[u8]) -> Reply {
    let ids = |consumer: Option<&[u8]>| {
        stream.pending_ids(group, consumer, StreamId::MIN..=StreamId::MAX)
    };
    let consumers = stream.consumers(group).filter_map(|(name, _)| {
        let count = Some(ids(Some(&name)).len()).filter(|it| *it > 0)?;
        Some(Reply::Array(vec![
            Reply::Bytes(name.into()),
            Reply::text(count.to_string()),
        ]))
    });
    let [first, last] =
        [ids(None).next(), ids(None).next_back()].map(|it| it.map_or(Reply::Null, id_reply));
    let count = ids(None).len();
    let consumers = if count == 0 {
        Reply::NullArray
    } else {
        Reply::Array(consumers.collect())
    };
    Reply::Array(vec![Reply::count(count), first, last, consumers])
}

/// What XCLAIM and XAUTOCLAIM do with a pending entry. Both begin with `NAME key group consumer idle`.
struct Claim {
    command: Arguments,
    idle_min: u64,
    has_only_ids: bool,
    /// Whether to claim entries that are not pending.
    is_forced: bool,
    deliveries: Option<u64>,
    delivered: Delivered,
}

#[derive(Clone, Copy)]
enum Delivered {
    Ago(i64),
    At(i64),
}

enum Claimed {
    /// Contains the element of the reply.
    Yes(Reply),
    No,
    /// The entry was deleted from the stream, and is no longer pending.
    Deleted,
}

fn number(given: &[u8], what: &str, command: &Arguments) -> Result<i64, Fault> {
    let name = || lossy_text(command.get(0)).to_uppercase();
    integer(given)
        .map_err(|_| Fault::Described(format!("ERR Invalid {what} argument for {}", name())))
}

impl Claim {
    fn parse(command: &Arguments) -> Result<Self, Fault> {
        Ok(Self {
            idle_min: natural(number(command.get(4), "min-idle-time", command)?) as u64,
            command: command.clone(),
            has_only_ids: false,
            is_forced: false,
            deliveries: None,
            delivered: Delivered::Ago(0),
        })
    }

    fn names(&self) -> (&[u8], &[u8]) {
        (self.command.get(2), self.command.get(3))
    }

    fn apply(&self, stream: &mut Stream, id: StreamId, now: u64) -> Claimed {
        let ((group, consumer), old) = (self.names(), stream.pending(self.names().0, id));
        let Some(entry) = stream.get(id) else {
            return if stream.set_pending(group, id, None) {
                Claimed::Deleted
            } else {
                Claimed::No
            };
        };
        let deliveries = match old {
            Some(old) if now.saturating_sub(old.delivered_at) >= self.idle_min => old.deliveries,
            None if self.is_forced => 1,
            Some(_) | None => return Claimed::No,
        };
        let reply = if self.has_only_ids {
            id_reply(id)
        } else {
            entry_reply(entry)
        };
        let at = match self.delivered {
            Delivered::Ago(millis) => now.cast_signed().saturating_sub(millis),
            Delivered::At(millis) => millis,
        };
        let pending = Pending {
            consumer: consumer.to_vec(),
            delivered_at: u64::try_from(at).unwrap_or(now).min(now),
            deliveries: self
                .deliveries
                .unwrap_or(deliveries.saturating_add((!self.has_only_ids).into())),
        };
        stream.set_pending(group, id, Some(&pending));
        Claimed::Yes(reply)
    }
}

/// `XCLAIM key group consumer idle id [id...] [IDLE millis] [TIME millis] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
pub(super) fn claim(command: &Arguments) -> ParseResult {
    let (mut claim, mut last_id) = (Claim::parse(command)?, StreamId::MIN);
    let ids = Vec::from_iter(command.from(5).map_while(|it| ids::exact(it).ok()));
    let mut options = command.from(5 + ids.len());
    while let Some(option) = options.next() {
        let unknown = || {
            Fault::Described(format!(
                "ERR Unrecognized XCLAIM option '{}'",
                lossy_text(option)
            ))
        };
        let mut value = |what| number(options.next().ok_or_else(unknown)?, what, command);
        match lower(option).as_str() {
            "force" => claim.is_forced = true,
            "justid" => claim.has_only_ids = true,
            "idle" => claim.delivered = Delivered::Ago(value("IDLE option")?),
            "time" => claim.delivered = Delivered::At(value("TIME option")?),
            "retrycount" => claim.deliveries = u64::try_from(value("RETRYCOUNT option")?).ok(),
            "lastid" => last_id = ids::exact(options.next().ok_or_else(unknown)?)?,
            _ => return Err(unknown()),
        }
    }
    on_key(command, move |entry| {
        let (mut stream, now, name) = (
            stream_of(entry, &claim.command)?,
            now_millis(entry),
            claim.names().0,
        );
        if let Some(group) = stream
            .group(name)
            .filter(|it| it.last_delivered_id < last_id)
        {
            stream.set_group(
                name,
                Group {
                    last_delivered_id: last_id,
                    ..group
                },
            );
        }
        let (mut claimed, mut bytes) = (Vec::new(), 0);
        for id in &ids {
            if let Claimed::Yes(reply) = claim.apply(&mut stream, *id, now) {
                bytes += reply.encoded_bytes();
                if bytes > 3 * DELIVERED_BYTES_MAX {
                    return Err(Fault::Other(
                        "ERR shard-cache: the reply would exceed 12 MiB: claim fewer entries",
                    ));
                }
                claimed.push(reply);
            }
        }
        see_consumer(entry, &mut stream, claim.names(), !claimed.is_empty());
        entry.put_stream(stream).map(|()| Reply::Array(claimed))
    })
}

/// `XAUTOCLAIM key group consumer idle start [COUNT count] [JUSTID]`
pub(super) fn claim_idle(command: &Arguments) -> ParseResult {
    const COUNT_MAX: i64 = i64::MAX / 16;
    let (mut claim, start, mut count) = (
        Claim::parse(command)?,
        ids::start(command.get(5))?,
        DEFAULT_CLAIMS,
    );
    let mut options = command.from(6);
    while let Some(option) = options.next() {
        match lower(option).as_str() {
            "justid" => claim.has_only_ids = true,
            "count" => {
                let given = integer(options.next().ok_or(Fault::Syntax)?)
                    .ok()
                    .filter(|it| (1..=COUNT_MAX).contains(it));
                count = natural(given.ok_or(Fault::Other("ERR COUNT must be > 0"))?);
            }
            _ => return Err(Fault::Syntax),
        }
    }
    on_key(command, move |entry| {
        let (before, now) = (stream_of(entry, &claim.command)?, now_millis(entry));
        let (mut stream, mut claimed, mut deleted, mut bytes) =
            (before.clone(), Vec::new(), Vec::new(), 0);
        let mut ids = before.pending_ids(claim.names().0, None, start..=StreamId::MAX);
        for id in ids.by_ref().take(count.saturating_mul(ATTEMPTS_PER_CLAIM)) {
            let (list, reply) = match claim.apply(&mut stream, id, now) {
                Claimed::Yes(reply) => (&mut claimed, reply),
                Claimed::Deleted => (&mut deleted, id_reply(id)),
                Claimed::No => continue,
            };
            bytes += reply.encoded_bytes();
            list.push(reply);
            if claimed.len() + deleted.len() == count || bytes >= DELIVERED_BYTES_MAX {
                break;
            }
        }
        see_consumer(entry, &mut stream, claim.names(), !claimed.is_empty());
        entry.put_stream(stream)?;
        Ok(Reply::Array(vec![
            id_reply(ids.next().unwrap_or_default()),
            Reply::Array(claimed),
            Reply::Array(deleted),
        ]))
    })
}
