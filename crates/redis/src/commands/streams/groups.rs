//! XGROUP.

use super::{ids, see_consumer};
use crate::{
    collections::{
        Stream,
        stream::{Group, StreamId},
    },
    commands::{call::Call, entry::Entry, row::ParseResult},
    wire::{
        fault::{Fault, lossy_text},
        numbers::integer,
        parser::Arguments,
        reply::{OK, Reply},
        subcommand::Subcommand,
    },
};

const NO_STREAM: Fault = Fault::Other(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to \
     create an empty stream automatically.",
);

/// Checks that the stream has the group of a command `XGROUP | XINFO subcommand key group`.
pub(super) fn check_group(stream: &Stream, command: &Arguments) -> Result<(), Fault> {
    stream.group(command.get(3)).map(drop).ok_or_else(|| {
        let (key, group) = (lossy_text(command.get(2)), lossy_text(command.get(3)));
        Fault::Described(format!(
            "NOGROUP No such consumer group '{group}' for key name '{key}'"
        ))
    })
}

pub(super) fn parse(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("xgroup", command);
    let (arity, change): (i8, Change) = match part.name.as_str() {
        "create" | "setid" => return part.check(-5).and_then(|()| set(&part, command)),
        "destroy" => (4, destroy),
        "createconsumer" => (5, create_consumer),
        "delconsumer" => (5, delete_consumer),
        _ => return Err(part.unknown()),
    };
    part.check(arity)?;
    let given = command.clone();
    let apply = move |entry: &mut Entry| {
        let mut stream = entry.stream()?.ok_or(NO_STREAM)?;
        let count = change(entry, &mut stream, &given)?;
        entry.put_stream(stream).map(|()| Reply::count(count))
    };
    Ok(Call::on_key_at(command, 2, apply).into())
}

type Change = fn(&mut Entry, &mut Stream, &Arguments) -> Result<usize, Fault>;

fn destroy(entry: &mut Entry, stream: &mut Stream, command: &Arguments) -> Result<usize, Fault> {
    let existed = stream.remove_group(command.get(3));
    if existed {
        entry.note_event("xgroup-destroy");
    }
    Ok(existed.into())
}

fn create_consumer(
    entry: &mut Entry,
    stream: &mut Stream,
    command: &Arguments,
) -> Result<usize, Fault> {
    check_group(stream, command)?;
    let is_new = stream.consumer(command.get(3), command.get(4)).is_none();
    if is_new {
        see_consumer(entry, stream, (command.get(3), command.get(4)), false);
    }
    Ok(is_new.into())
}

fn delete_consumer(
    entry: &mut Entry,
    stream: &mut Stream,
    command: &Arguments,
) -> Result<usize, Fault> {
    check_group(stream, command)?;
    let pending = stream.remove_consumer(command.get(3), command.get(4));
    Ok(pending
        .inspect(|_| entry.note_event("xgroup-delconsumer"))
        .unwrap_or(0))
}

/// `XGROUP CREATE key group id | $ [MKSTREAM] [ENTRIESREAD count]`, and XGROUP SETID, which has no MKSTREAM.
fn set(part: &Subcommand<'_>, command: &Arguments) -> ParseResult {
    let (is_new, mut makes_stream, mut entries_read, mut place) =
        (part.name == "create", false, None, 5);
    while place < command.len() {
        if is_new && command.is(place, "mkstream") {
            makes_stream = true;
        } else if command.is(place, "entriesread") && place + 1 < command.len() {
            place += 1;
            entries_read = match integer(command.get(place))? {
                ..-1 => {
                    return Err(Fault::Other(
                        "ERR value for ENTRIESREAD must be positive or -1",
                    ));
                }
                count => u64::try_from(count).ok(),
            };
        } else {
            return Err(part.too_long());
        }
        place += 1;
    }
    let given = command.clone();
    let apply = move |entry: &mut Entry| {
        let mut stream = entry
            .stream()?
            .or_else(|| makes_stream.then(Stream::default))
            .ok_or(NO_STREAM)?;
        if !is_new {
            check_group(&stream, &given)?;
        }
        let last_delivered_id: StreamId = match given.get(4) {
            b"$" => stream.counters().last_id,
            id if is_new => ids::exact(id)?,
            id => ids::bound(id, 0)?,
        };
        if is_new && stream.group(given.get(3)).is_some() {
            return Err(Fault::Other("BUSYGROUP Consumer Group name already exists"));
        }
        stream.set_group(
            given.get(3),
            Group {
                last_delivered_id,
                entries_read,
            },
        );
        entry.note_event(if is_new {
            "xgroup-create"
        } else {
            "xgroup-setid"
        });
        entry.put_stream(stream).map(|()| OK)
    };
    Ok(Call::on_key_at(command, 2, apply).into())
}
