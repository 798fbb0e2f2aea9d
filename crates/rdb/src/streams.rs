//! Streams. Their entries are in *blocks*: an id, and a listpack with these elements:
//!
//! ```text
//! block:  entries | deleted entries | number of shared names | shared names | 0 | entry...
//! entry:  flags | two differences from the id of the block | values, or else a count, names and values | number of elements
//! ```

use std::{borrow::Cow, collections::BTreeMap, io::Read, ops::RangeInclusive};

use super::{
    Contents, Dialect, Error, Settings,
    builder::Builder,
    compact::{Element, Elements, Encoding, has_boundary_size, listpack},
    input::Input,
    output,
    pieces::{Pieces, after_sum, of_items},
    types,
};
use crate::collections::{
    Collection as _, Stream,
    stream::{Consumer, Counters, Group, Pending, StreamEntry, StreamId},
};

const IS_DELETED: i64 = 1;
const HAS_SHARED_NAMES: i64 = 2;
/// A block that is written ends with this many entries or bytes.
const BLOCK_ENTRIES: usize = 100;
const BLOCK_BYTES: usize = 4096;
/// What a pending entry or a consumer counts towards the size of a stream, besides its names.
const RECORD_BYTES: usize = 32;
const MALFORMED: Error = Error::Malformed("a stream");

fn id(input: &mut Input<impl Read>) -> Result<StreamId, Error> {
    Ok(StreamId {
        millis: input.length()?,
        sequence: input.length()?,
    })
}

fn time(input: &mut Input<impl Read>) -> Result<Option<u64>, Error> {
    Ok(input.time()?.try_into().ok())
}

/// Reads a stream of the type with this number.
pub(super) fn read(
    input: &mut Input<impl Read>,
    number: u8,
    settings: Settings,
) -> Result<Contents, Error> {
    let (mut builder, mut top) = (Builder::new(settings), None);
    for _ in 0..input.length()? {
        if let (Some(first), Some(block)) = (builder.string(input)?, builder.string(input)?) {
            let first = StreamId::of_bytes(first.try_into().map_err(|_| MALFORMED)?);
            read_block(
                &mut builder,
                first,
                Elements::new(Encoding::Listpack, &block)?,
                &mut top,
            )?;
        }
    }
    let mut counters = Counters {
        entries_added: input.length()?,
        last_id: id(input)?,
        max_deleted_id: StreamId::MIN,
    };
    if number >= types::STREAM_WITH_COUNTERS {
        (_, counters.max_deleted_id, counters.entries_added) =
            (id(input)?, id(input)?, input.length()?);
    }
    if Some(counters.last_id) < top {
        return Err(MALFORMED);
    }
    builder.add(0, |stream| stream.set_counters(counters));
    (0..input.length()?).try_for_each(|_| read_group(&mut builder, input, number))?;
    if number >= types::STREAM_WITH_PRODUCERS {
        skip_producers(input)?;
    }
    Ok(builder.finish(true))
}

/// `top` is the id of the last entry so far.
fn read_block(
    builder: &mut Builder<Stream>,
    first: StreamId,
    mut block: Elements<'_>,
    top: &mut Option<StreamId>,
) -> Result<(), Error> {
    /// Reads this many names or values, as long as they fit into an entry.
    fn texts<'a>(block: &mut Elements<'a>, count: i64) -> Result<Vec<Cow<'a, [u8]>>, Error> {
        const PARTS_MAX: i64 = 1 << 20;
        (0..Some(count).filter(|it| *it <= PARTS_MAX).ok_or(MALFORMED)?)
            .map(|_| block.text())
            .collect()
    }
    let (_, _, shared) = (block.integer()?, block.integer()?, block.integer()?);
    let (names, _) = (texts(&mut block, shared)?, block.integer()?);
    builder.discard(names.iter().map(|it| it.len() + 1).sum());
    while !block.is_empty() && !builder.is_dropped() {
        let (flags, millis, sequence) = (block.integer()?, block.integer()?, block.integer()?);
        let id = StreamId {
            millis: first.millis.wrapping_add_signed(millis),
            sequence: first.sequence.wrapping_add_signed(sequence),
        };
        let parts = match flags & HAS_SHARED_NAMES {
            0 => block
                .integer()
                .and_then(|count| texts(&mut block, count.saturating_mul(2)))?,
            _ => {
                let values = texts(&mut block, shared)?;
                names
                    .iter()
                    .zip(values)
                    .flat_map(|(name, value)| [Cow::Borrowed(&**name), value])
                    .collect()
            }
        };
        block.integer()?;
        let size = size_of::<StreamId>() + parts.iter().map(|it| it.len() + 1).sum::<usize>();
        if flags & IS_DELETED == 0 && top.replace(id) >= Some(id) {
            return Err(MALFORMED);
        }
        builder.add(size, |stream| {
            (flags & IS_DELETED == 0).then(|| stream.push(id, &parts))
        });
    }
    Ok(())
}

fn read_group(
    builder: &mut Builder<Stream>,
    input: &mut Input<impl Read>,
    number: u8,
) -> Result<(), Error> {
    let (group, last_delivered_id) = (builder.string(input)?.unwrap_or_default(), id(input)?);
    let entries_read = if number >= types::STREAM_WITH_COUNTERS {
        input.length()?
    } else {
        u64::MAX
    };
    let state = Group {
        last_delivered_id,
        entries_read: Some(entries_read).filter(|it| *it != u64::MAX),
    };
    builder.add(group.len() + RECORD_BYTES, |stream| {
        let entries_read = match number {
            types::STREAM => stream.entries_up_to(last_delivered_id),
            _ => state.entries_read,
        };
        stream.set_group(
            &group,
            Group {
                entries_read,
                ..state
            },
        )
    });
    let mut deliveries = BTreeMap::new();
    for _ in 0..input.length()? {
        let (id, at, count) = (
            StreamId::of_bytes(input.array()?),
            time(input)?.unwrap_or(0),
            input.length()?,
        );
        builder.add(RECORD_BYTES, |_| deliveries.insert(id, (at, count)));
    }
    let mut read_pending = |builder: &mut Builder<Stream>,
                            input: &mut Input<_>,
                            name: &[u8],
                            consumer: Option<Consumer>| {
        let (size, count) = (
            2 * (group.len() + name.len()) + RECORD_BYTES,
            input.length()?,
        );
        if let Some(consumer) = consumer.or((count > 0).then_some(Consumer {
            seen_at: 0,
            active_at: None,
        })) {
            builder.add(size, |stream| stream.set_consumer(&group, name, consumer));
        }
        for _ in 0..count {
            let id = StreamId::of_bytes(input.array()?);
            let (delivered_at, deliveries) = deliveries
                .remove(&id)
                .or(builder.is_dropped().then_some((0, 0)))
                .ok_or(MALFORMED)?;
            builder.add(size, |stream| {
                stream.set_pending(
                    &group,
                    id,
                    Some(&Pending {
                        consumer: name.to_vec(),
                        delivered_at,
                        deliveries,
                    }),
                )
            });
        }
        Ok::<_, Error>(())
    };
    for _ in 0..input.length()? {
        let (name, seen_at) = (
            builder.string(input)?.unwrap_or_default(),
            time(input)?.unwrap_or(0),
        );
        let active_at = if number >= types::STREAM_WITH_ACTIVITY {
            time(input)?
        } else {
            Some(seen_at)
        };
        read_pending(builder, input, &name, Some(Consumer { seen_at, active_at }))?;
    }
    if number >= types::STREAM_WITH_RELEASES {
        // Entries that a consumer has released with XNACK go to a consumer without a name, from which others can claim them.
        read_pending(builder, input, b"", None)?;
    }
    Ok(())
}

/// Skips the ids by which Redis 8.6 detects that a producer repeats an entry.
fn skip_producers(input: &mut Input<impl Read>) -> Result<(), Error> {
    input.skip_lengths(2)?;
    for _ in 0..input.length()? {
        input.skip_string()?;
        (0..input.length()?)
            .try_for_each(|_| input.skip_string().and_then(|()| input.skip_lengths(2)))?;
    }
    input.skip_lengths(2)
}

/// Whether servers disagree on the encoding of a name or value in the stream.
pub(super) fn has_boundary(stream: &Stream) -> bool {
    stream.iter().any(|it| it.parts().any(has_boundary_size))
}

/// The type and the value.
pub(super) fn write(stream: &Stream, dialect: Dialect) -> Pieces<'_> {
    let has_consumers = stream
        .groups()
        .any(|(name, _)| stream.consumers(&name).len() > 0);
    let number = match (dialect, has_consumers) {
        (Dialect::Redis6, _) => types::STREAM,
        (Dialect::Redis70, _) | (_, false) => types::STREAM_WITH_COUNTERS,
        (_, true) => types::STREAM_WITH_ACTIVITY,
    };
    let entries = after_sum(blocks(stream).map(|_| 1), move |count| {
        let mut first = vec![number];
        output::length(count, &mut first);
        of_items(first, blocks(stream), move |block, out| {
            write_block(&block, dialect, out)
        })
    });
    let (counters, mut out) = (stream.counters(), Vec::new());
    output::length(stream.len(), &mut out);
    write_id(counters.last_id, &mut out);
    if number >= types::STREAM_WITH_COUNTERS {
        write_id(stream.first_id(), &mut out);
        write_id(counters.max_deleted_id, &mut out);
        output::length(counters.entries_added, &mut out);
    }
    output::length(stream.groups().len(), &mut out);
    let groups = stream
        .groups()
        .flat_map(move |(name, group)| write_group(stream, number, name.to_vec(), group));
    Box::new(entries.chain([out]).chain(groups))
}

fn blocks(stream: &Stream) -> impl Iterator<Item = Vec<StreamEntry<'_>>> {
    let mut entries = stream.iter().peekable();
    std::iter::from_fn(move || {
        let (mut block, mut bytes) = (Vec::new(), 0);
        while let Some(entry) =
            entries.next_if(|_| block.len() < BLOCK_ENTRIES && bytes < BLOCK_BYTES)
        {
            bytes += entry.size();
            block.push(entry);
        }
        Some(block).filter(|it| !it.is_empty())
    })
}

fn write_id(id: StreamId, out: &mut Vec<u8>) {
    output::length(id.millis, out);
    output::length(id.sequence, out);
}

fn write_block(entries: &[StreamEntry<'_>], dialect: Dialect, out: &mut Vec<u8>) {
    let (first, number) = (entries[0].id, |number: usize| {
        Element::Integer(number as i64)
    });
    let names = Vec::from_iter(entries[0].parts().step_by(2));
    let mut elements = vec![number(entries.len()), number(0), number(names.len())];
    elements.extend(names.iter().copied().map(Element::Text).chain([number(0)]));
    for entry in entries {
        let (start, shares_names) = (
            elements.len(),
            entry.parts().step_by(2).eq(names.iter().copied()),
        );
        let differences = [
            entry.id.millis.wrapping_sub(first.millis),
            entry.id.sequence.wrapping_sub(first.sequence),
        ];
        elements.push(Element::Integer(if shares_names {
            HAS_SHARED_NAMES
        } else {
            0
        }));
        elements.extend(differences.map(|it| Element::Integer(it.cast_signed())));
        match shares_names {
            true => elements.extend(entry.parts().skip(1).step_by(2).map(Element::Text)),
            false => elements.extend(
                [number(entry.parts().count() / 2)]
                    .into_iter()
                    .chain(entry.parts().map(Element::Text)),
            ),
        }
        elements.push(number(elements.len() - start));
    }
    output::string(&first.to_bytes(), out);
    output::string(
        &listpack(elements.into_iter(), dialect.pads_boundaries()),
        out,
    );
}

fn write_group(stream: &Stream, number: u8, name: Vec<u8>, group: Group) -> Pieces<'_> {
    const ALL: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;
    let (mut first, ids, group_name) = (
        Vec::new(),
        stream.pending_ids(&name, None, ALL),
        name.clone(),
    );
    output::string(&name, &mut first);
    write_id(group.last_delivered_id, &mut first);
    if number >= types::STREAM_WITH_COUNTERS {
        output::length(group.entries_read.unwrap_or(u64::MAX), &mut first);
    }
    output::length(ids.len(), &mut first);
    let pending = of_items(first, ids, move |id, out| {
        let (at, deliveries) = stream
            .pending(&group_name, id)
            .map_or((0, 0), |it| (it.delivered_at, it.deliveries));
        out.extend(id.to_bytes().into_iter().chain(at.to_le_bytes()));
        output::length(deliveries, out);
    });
    let (mut count, consumers) = (Vec::new(), stream.consumers(&name));
    output::length(consumers.len(), &mut count);
    let consumers = consumers.flat_map(move |(consumer, Consumer { seen_at, active_at })| {
        let (mut first, ids) = (Vec::new(), stream.pending_ids(&name, Some(&consumer), ALL));
        output::string(&consumer, &mut first);
        first.extend(seen_at.to_le_bytes());
        if number >= types::STREAM_WITH_ACTIVITY {
            first.extend(active_at.unwrap_or(u64::MAX).to_le_bytes());
        }
        output::length(ids.len(), &mut first);
        of_items(first, ids, |id, out| out.extend(id.to_bytes()))
    });
    Box::new(pending.chain([count]).chain(consumers))
}
