//! XINFO.

use super::{adding::BLOCK_ENTRIES, entry_reply, groups::check_group, id_reply, now_millis};
use crate::{
    collections::{
        Collection as _, Stream,
        stream::{Group, StreamId},
    },
    commands::{call::Call, entry::Entry, row::ParseResult},
    wire::{
        fault::Fault, numbers::integer, parser::Arguments, reply::Reply, subcommand::Subcommand,
    },
};

const DEFAULT_COUNT: usize = 10;

/// Describes a stream at a system time.
type Look = dyn Fn(&Stream, u64) -> Result<Reply, Fault> + Send + Sync;

pub(super) fn parse(command: &Arguments) -> ParseResult {
    let (part, given) = (Subcommand::of("xinfo", command), command.clone());
    let describe = |look: Box<Look>| {
        Call::on_key_at(command, 2, move |entry: &mut Entry| {
            look(&entry.stream()?.ok_or(Fault::NoKey)?, now_millis(entry))
        })
    };
    Ok(match part.name.as_str() {
        "groups" => part
            .check(3)
            .map(|()| describe(Box::new(|stream, _| Ok(groups(stream)))))?,
        "consumers" => {
            part.check(4)?;
            describe(Box::new(move |stream, now| {
                check_group(stream, &given).map(|()| consumers(stream, given.get(3), now))
            }))
        }
        "stream" => {
            part.check(-3)?;
            let count = match (command.len(), command.is(3, "full")) {
                (3, _) => None,
                (4, true) => Some(DEFAULT_COUNT),
                (6, true) if command.is(4, "count") => Some(match integer(command.get(5))? {
                    0 => usize::MAX,
                    count => usize::try_from(count).unwrap_or(DEFAULT_COUNT),
                }),
                _ => return Err(part.too_long()),
            };
            describe(Box::new(move |stream, _| Ok(whole(stream, count))))
                .with_listed(move |_| count)
        }
        _ => return Err(part.unknown()),
    }
    .into())
}

fn pending_ids<'a>(
    stream: &'a Stream,
    group: &[u8],
    consumer: Option<&[u8]>,
) -> impl ExactSizeIterator<Item = StreamId> + use<'a> {
    stream.pending_ids(group, consumer, StreamId::MIN..=StreamId::MAX)
}

fn progress(stream: &Stream, group: Group) -> [(&'static str, Reply); 3] {
    [
        ("last-delivered-id", id_reply(group.last_delivered_id)),
        (
            "entries-read",
            group.entries_read.map_or(Reply::Null, Reply::count),
        ),
        ("lag", stream.lag(group).map_or(Reply::Null, Reply::count)),
    ]
}

fn groups(stream: &Stream) -> Reply {
    let describe = |(name, group): (Vec<u8>, Group)| {
        let counts = [
            ("name", Reply::text(&name)),
            ("consumers", Reply::count(stream.consumers(&name).len())),
            (
                "pending",
                Reply::count(pending_ids(stream, &name, None).len()),
            ),
        ];
        Reply::fields(counts.into_iter().chain(progress(stream, group)))
    };
    Reply::Array(stream.groups().map(describe).collect())
}

fn consumers(stream: &Stream, group: &[u8], now: u64) -> Reply {
    let since = |at: u64| Reply::count(now.saturating_sub(at));
    let rows = stream.consumers(group).map(|(name, consumer)| {
        Reply::fields([
            ("name", Reply::text(&name)),
            (
                "pending",
                Reply::count(pending_ids(stream, group, Some(&name)).len()),
            ),
            ("idle", since(consumer.seen_at)),
            (
                "inactive",
                consumer.active_at.map_or(Reply::Integer(-1), since),
            ),
        ])
    });
    Reply::Array(rows.collect())
}

/// The reply to XINFO STREAM. With FULL, `count` limits each list of entries.
fn whole(stream: &Stream, count: Option<usize>) -> Reply {
    let (counters, blocks) = (stream.counters(), stream.len().div_ceil(BLOCK_ENTRIES));
    let mut fields = vec![
        ("length", Reply::count(stream.len())),
        ("radix-tree-keys", Reply::count(blocks)),
        ("radix-tree-nodes", Reply::count(blocks + 1)),
        ("last-generated-id", id_reply(counters.last_id)),
        ("max-deleted-entry-id", id_reply(counters.max_deleted_id)),
        ("entries-added", Reply::count(counters.entries_added)),
        ("recorded-first-entry-id", id_reply(stream.first_id())),
    ];
    match count {
        None => fields.extend([
            ("groups", Reply::count(stream.groups().len())),
            (
                "first-entry",
                stream.iter().next().map_or(Reply::Null, entry_reply),
            ),
            (
                "last-entry",
                stream.iter().next_back().map_or(Reply::Null, entry_reply),
            ),
        ]),
        Some(count) => fields.extend([
            (
                "entries",
                Reply::Array(stream.iter().take(count).map(entry_reply).collect()),
            ),
            (
                "groups",
                Reply::Array(
                    stream
                        .groups()
                        .map(|(name, group)| whole_group(stream, &name, group, count))
                        .collect(),
                ),
            ),
        ]),
    }
    Reply::fields(fields)
}

fn whole_group(stream: &Stream, name: &[u8], group: Group, count: usize) -> Reply {
    let pending = |consumer: Option<&[u8]>| {
        let rows = pending_ids(stream, name, consumer)
            .take(count)
            .filter_map(|id| {
                let pending = stream.pending(name, id)?;
                let owner = consumer.is_none().then(|| Reply::text(&pending.consumer));
                let numbers = [pending.delivered_at, pending.deliveries].map(Reply::count);
                Some(Reply::Array(
                    [id_reply(id)]
                        .into_iter()
                        .chain(owner)
                        .chain(numbers)
                        .collect(),
                ))
            });
        [
            (
                "pel-count",
                Reply::count(pending_ids(stream, name, consumer).len()),
            ),
            ("pending", Reply::Array(rows.collect())),
        ]
    };
    let consumers = stream.consumers(name).map(|(name, consumer)| {
        let times = [
            ("name", Reply::text(&name)),
            ("seen-time", Reply::count(consumer.seen_at)),
            (
                "active-time",
                consumer.active_at.map_or(Reply::Integer(-1), Reply::count),
            ),
        ];
        Reply::fields(times.into_iter().chain(pending(Some(&name))))
    });
    let fields = [("name", Reply::text(name))]
        .into_iter()
        .chain(progress(stream, group))
        .chain(pending(None));
    Reply::fields(fields.chain([("consumers", Reply::Array(consumers.collect()))]))
}
