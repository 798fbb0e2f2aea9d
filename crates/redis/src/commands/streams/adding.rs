//! XADD, XTRIM, XDEL and XSETID.

use super::{id_reply, ids, now_millis};
use crate::{
    collections::{
        Collection as _, Stream,
        stream::{Counters, StreamId},
    },
    commands::{members::on_key, row::ParseResult},
    wire::{
        fault::Fault,
        numbers::integer,
        parser::Arguments,
        reply::{OK, Reply},
    },
};

/// Trimming with `~` removes only whole *blocks*. A block ends with this many entries or bytes.
pub(super) const BLOCK_ENTRIES: usize = 100;
const BLOCK_BYTES: usize = 4096;
const DEFAULT_LIMIT: usize = 100 * BLOCK_ENTRIES;

#[derive(Clone, Copy)]
enum Threshold {
    Length(usize),
    Id(StreamId),
}

/// The options of XADD and XTRIM.
#[derive(Clone, Copy, Default)]
struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    /// Maximum number of entries to remove. 0 for no limit.
    limit: Option<usize>,
    needs_stream: bool,
}

/// Parses a number that must not be negative.
fn not_negative(given: &[u8], error: &'static str) -> Result<usize, Fault> {
    usize::try_from(integer(given)?).map_err(|_| Fault::Other(error))
}

impl Options {
    /// Also returns the place of the first argument that is no option.
    fn parse(command: &Arguments, is_add: bool) -> Result<(Self, usize), Fault> {
        let (mut options, mut place) = (Self::default(), 2);
        while place < command.len() {
            let (has_more, is_length) = (place + 1 < command.len(), command.is(place, "maxlen"));
            if has_more && (is_length || command.is(place, "minid")) {
                if options.threshold.is_some() {
                    return Err(Fault::Other(
                        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                    ));
                }
                let has_operator =
                    place + 2 < command.len() && matches!(command.get(place + 1), b"~" | b"=");
                options.is_approximate = has_operator && command.get(place + 1) == b"~";
                place += 1 + usize::from(has_operator);
                options.threshold = Some(match is_length {
                    true => Threshold::Length(not_negative(
                        command.get(place),
                        "ERR The MAXLEN argument must be >= 0.",
                    )?),
                    false => Threshold::Id(ids::exact(command.get(place))?),
                });
            } else if has_more && command.is(place, "limit") {
                place += 1;
                options.limit = Some(not_negative(
                    command.get(place),
                    "ERR The LIMIT argument must be >= 0.",
                )?);
            } else if is_add && command.is(place, "nomkstream") {
                options.needs_stream = true;
            } else if is_add {
                break;
            } else {
                return Err(Fault::Syntax);
            }
            place += 1;
        }
        Err(Fault::Other(match (options.threshold, options.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if !is_add => {
                "ERR syntax error, XTRIM must be called with a trimming strategy"
            }
            (_, Some(_)) if !options.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok((options, place)),
        }))
    }

    /// Returns the number of removed entries.
    fn trim(self, stream: &mut Stream) -> usize {
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::Length(length)) => stream.len().saturating_sub(length),
            Some(Threshold::Id(id)) => stream.rank(id),
        };
        if self.is_approximate {
            let limit = Some(self.limit.unwrap_or(DEFAULT_LIMIT)).filter(|it| *it > 0);
            count = whole_blocks(stream, count.min(limit.unwrap_or(usize::MAX)));
        }
        stream.remove_range(0..count);
        count
    }
}

/// The number of entries in the blocks that lie within the first `count` entries.
fn whole_blocks(stream: &Stream, count: usize) -> usize {
    let (mut whole, mut bytes) = (0, 0);
    for (entry, number) in stream.iter().zip(1..=count) {
        bytes += entry.size();
        if number - whole == BLOCK_ENTRIES || bytes >= BLOCK_BYTES || number == stream.len() {
            (whole, bytes) = (number, 0);
        }
    }
    whole
}

/// The id of a new entry, as the client gives it.
#[derive(Clone, Copy)]
enum NewId {
    /// `*`
    Automatic,
    /// `millis-*`
    Within(u64),
    Exact(StreamId),
}

impl NewId {
    fn parse(given: &[u8]) -> Result<Self, Fault> {
        Ok(match given.strip_suffix(b"-*") {
            None if given == b"*" => Self::Automatic,
            None => Self::Exact(ids::exact(given)?),
            Some(millis) => Self::Within(ids::number(millis)?),
        })
    }

    fn after(self, last: StreamId, now_millis: u64) -> Result<StreamId, Fault> {
        const EXHAUSTED: Fault = Fault::Other(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        );
        const TOO_LOW: Fault = Fault::Other(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        );
        let next = last.next().ok_or(EXHAUSTED)?;
        let first_of = |millis| {
            next.max(StreamId {
                millis,
                sequence: 0,
            })
        };
        match self {
            Self::Automatic => Ok(first_of(now_millis)),
            Self::Within(millis) => Some(first_of(millis))
                .filter(|it| it.millis == millis)
                .ok_or(TOO_LOW),
            Self::Exact(id) => (id >= next).then_some(id).ok_or(TOO_LOW),
        }
    }
}

/// `XADD key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] id name value [name value...]`
pub(super) fn add(command: &Arguments) -> ParseResult {
    let (options, place) = Options::parse(command, true)?;
    let id = (place < command.len())
        .then(|| NewId::parse(command.get(place)))
        .transpose()?;
    let parts = command.bytes_from((place + 1).min(command.len()));
    let id = id
        .filter(|_| !parts.is_empty() && parts.len().is_multiple_of(2))
        .ok_or(Fault::LateCount("xadd"))?;
    if matches!(id, NewId::Exact(StreamId::MIN)) {
        return Err(Fault::Other(
            "ERR The ID specified in XADD must be greater than 0-0",
        ));
    }
    on_key(command, move |entry| {
        if options.needs_stream && !entry.exists() {
            return Ok(Reply::Null);
        }
        let mut stream = entry.stream()?.unwrap_or_default();
        let id = id.after(stream.counters().last_id, now_millis(entry))?;
        stream.add(id, &parts);
        entry.note_event("xadd");
        if options.trim(&mut stream) > 0 {
            entry.note_event("xtrim");
        }
        entry.put_stream(stream)?;
        Ok(id_reply(id))
    })
}

/// `XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count]`
pub(super) fn trim(command: &Arguments) -> ParseResult {
    let (options, _) = Options::parse(command, false)?;
    remove(command, "xtrim", move |stream| Ok(options.trim(stream)))
}

/// `XDEL key id [id...]`
pub(super) fn delete(command: &Arguments) -> ParseResult {
    let ids: Result<Vec<_>, _> = command.from(2).map(ids::exact).collect();
    remove(command, "xdel", move |stream| {
        Ok(ids
            .as_ref()
            .map_err(Fault::clone)?
            .iter()
            .filter(|id| stream.delete(**id))
            .count())
    })
}

/// A command that removes entries, and replies with their number.
fn remove(
    command: &Arguments,
    event: &'static str,
    remove: impl Fn(&mut Stream) -> Result<usize, Fault> + Send + Sync + 'static,
) -> ParseResult {
    on_key(command, move |entry| {
        let Some(mut stream) = entry.stream()? else {
            return Ok(Reply::Integer(0));
        };
        let count = remove(&mut stream)?;
        if count > 0 {
            entry.note_event(event);
            entry.put_stream(stream)?;
        }
        Ok(Reply::count(count))
    })
}

/// `XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]`
pub(super) fn set_id(command: &Arguments) -> ParseResult {
    let (last_id, mut added, mut deleted) = (ids::exact(command.get(2))?, None, StreamId::MIN);
    for place in (3..command.len()).step_by(2) {
        let (has_value, given) = (place + 1 < command.len(), command.get(place + 1));
        if has_value && command.is(place, "entriesadded") {
            added = Some(not_negative(given, "ERR entries_added must be positive")?);
        } else if has_value && command.is(place, "maxdeletedid") {
            deleted = ids::exact(given)?;
            if last_id < deleted {
                return Err(Fault::Other(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                ));
            }
        } else {
            return Err(Fault::Syntax);
        }
    }
    on_key(command, move |entry| {
        let mut stream = entry.stream()?.ok_or(Fault::NoKey)?;
        let old = stream.counters();
        if last_id < old.max_deleted_id {
            return Err(Fault::Other(
                "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
            ));
        } else if stream
            .iter()
            .next_back()
            .is_some_and(|top| last_id < top.id)
        {
            return Err(Fault::Other(
                "ERR The ID specified in XSETID is smaller than the target stream top item",
            ));
        } else if added.is_some_and(|added| added < stream.len()) {
            return Err(Fault::Other(
                "ERR The entries_added specified in XSETID is smaller than the target stream length",
            ));
        }
        stream.set_counters(Counters {
            last_id,
            max_deleted_id: if deleted == StreamId::MIN {
                old.max_deleted_id
            } else {
                deleted
            },
            entries_added: added.map_or(old.entries_added, |it| it as u64),
        });
        entry.note_event("xsetid");
        entry.put_stream(stream).map(|()| OK)
    })
}
