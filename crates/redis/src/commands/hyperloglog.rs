//! Commands on HyperLogLogs, which are strings in the format of Redis.

mod counts;
mod in_place;
mod registers;

use self::registers::Registers;
use super::{
    call::Call,
    entry::Entry,
    members::on_key,
    row::{Group, ParseResult, read, write},
};
use crate::wire::{
    fault::Fault,
    parser::Arguments,
    reply::{OK, Reply},
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        write("pfadd", -2, add),
        read("pfcount", -2, count).all_keys(),
        write("pfmerge", -2, merge).all_keys(),
    ],
    differences: "`PFCOUNT` does not store its result in the value.",
}];

/// If at most this many bytes change, owners get only these bytes.
const PATCHED_BYTES_MAX: usize = 64;

fn registers_of(entry: &Entry) -> Result<Registers, Fault> {
    match entry.string()? {
        None => Ok(Registers::default()),
        Some(value) => Registers::decode(&value.slice(0..registers::BYTES_MAX + 1)),
    }
}

fn store(entry: &mut Entry, registers: &Registers) -> Result<(), Fault> {
    let (old, new) = (entry.bytes()?.unwrap_or_default(), registers.encode());
    let changed = old
        .iter()
        .zip(&new)
        .enumerate()
        .filter(|(_, (old, new))| old != new);
    let changed = Vec::from_iter(
        changed
            .map(|(offset, _)| offset)
            .take(PATCHED_BYTES_MAX + 1),
    );
    if !registers.is_dense() || old.len() != new.len() || changed.len() > PATCHED_BYTES_MAX {
        return entry.put_string(new.into());
    }
    changed
        .into_iter()
        .try_for_each(|offset| entry.put_part(offset, &new[offset..=offset]))
}

/// `PFADD key [element...]`
fn add(command: &Arguments) -> ParseResult {
    let observed = Vec::from_iter(command.from(2).map(registers::observe));
    on_key(command, move |entry| {
        if let Some(is_changed) = in_place::raise(entry, &observed)? {
            return Ok(Reply::flag(is_changed));
        }
        let mut registers = registers_of(entry)?;
        let is_changed =
            observed.iter().filter(|it| registers.raise(**it)).count() > 0 || !entry.exists();
        if is_changed {
            store(entry, &registers)?;
        }
        Ok(Reply::flag(is_changed))
    })
}

fn union<'a>(mut entries: impl Iterator<Item = &'a Entry>) -> Result<Registers, Fault> {
    let first = entries
        .next()
        .map_or(Ok(Registers::default()), registers_of)?;
    entries.try_fold(first, |all, entry| Ok(all.merged(&registers_of(entry)?)))
}

/// `PFCOUNT key [key...]`
fn count(command: &Arguments) -> ParseResult {
    if command.len() == 2 {
        return on_key(command, |entry| {
            let value = entry
                .string()?
                .map(|it| it.slice(0..registers::BYTES_MAX + 1));
            Ok(Reply::count(value.map_or(Ok(0), |it| counts::of(&it))?))
        });
    }
    Ok(Call::on_keys(command, command.bytes_from(1), |entries| {
        Ok(Reply::count(union(entries.iter())?.estimate()))
    })
    .into())
}

/// `PFMERGE destination [source...]`
fn merge(command: &Arguments) -> ParseResult {
    let call = Call::on_keys(command, command.bytes_from(1), |entries| {
        let all = union(entries.iter())?;
        store(&mut entries[0], &all).map(|()| OK)
    });
    Ok(call.into())
}
