//! COMMAND and COMMAND GETKEYS, from which cluster clients learn where the keys of a command are.

use bytes::Bytes;

use super::{
    blocking, pubsub,
    row::{Group, Row},
    table,
};
use crate::wire::{
    fault::Fault, numbers::integer, parser::Arguments, reply::Reply, subcommand::has_count,
};

/// How to find keys that have no fixed positions. They follow the keys that [`Row::keys`] describes.
#[derive(Clone, Copy)]
enum MovableKeys {
    /// The argument at this position is the number of keys, which follow it.
    Counted(usize),
    /// As `Counted` at position 1, and each key is followed by a value.
    CountedPairs,
    /// The key after the option STORE of SORT.
    SortTarget,
    /// The key after the option STORE or STOREDIST of GEORADIUS, whose options begin at this position.
    GeoTarget(usize),
    /// The first half of the arguments after STREAMS.
    Streams,
}

fn movable_keys(row: &Row) -> Option<MovableKeys> {
    Some(match row.name {
        "lmpop" | "zmpop" | "sintercard" | "zunion" | "zinter" | "zdiff" | "zintercard" => {
            MovableKeys::Counted(1)
        }
        "blmpop" | "bzmpop" | "zunionstore" | "zinterstore" | "zdiffstore" => {
            MovableKeys::Counted(2)
        }
        "eval" | "evalsha" | "eval_ro" | "evalsha_ro" => MovableKeys::Counted(2),
        "sort" | "sort_ro" => MovableKeys::SortTarget,
        "msetex" => MovableKeys::CountedPairs,
        "georadius" => MovableKeys::GeoTarget(6),
        "georadiusbymember" => MovableKeys::GeoTarget(5),
        "xread" | "xreadgroup" => MovableKeys::Streams,
        _ => return None,
    })
}

fn is_in(groups: &[Group], row: &Row) -> bool {
    groups
        .iter()
        .flat_map(|it| it.commands)
        .any(|it| it.name == row.name)
}

/// An element of the reply to COMMAND: name, arity, flags, first key, last key, step, and ACL categories.
///
/// This is the format of Redis 6. redis-py needs the seventh element in RESP3, and go-redis 8 rejects the ten elements
/// of Redis 7.
pub fn describe(row: &Row) -> Reply {
    let (first, last, step) = row.keys;
    let list = |words: &[Option<&'static str>]| {
        Reply::Array(words.iter().flatten().copied().map(Reply::Status).collect())
    };
    Reply::Array(vec![
        Reply::text(row.name),
        Reply::Integer(row.arity.into()),
        list(&[
            flag_and_category(row).0,
            is_blocking(row).then_some("blocking"),
            movable_keys(row).map(|_| "movablekeys"),
        ]),
        Reply::Integer(first.into()),
        Reply::Integer(last.into()),
        Reply::Integer(step.into()),
        list(&categories(row)),
    ])
}

/// The ACL categories of a command, or of `command|subcommand`.
pub(super) fn categories_of(name: &str) -> impl Iterator<Item = &'static str> {
    let row = name
        .split('|')
        .next()
        .and_then(|it| table::find(it.as_bytes()));
    row.into_iter().flat_map(categories).flatten()
}

fn is_blocking(row: &Row) -> bool {
    is_in(blocking::GROUPS, row) || row.name.starts_with("xread")
}

fn flag_and_category(row: &Row) -> (Option<&'static str>, Option<&'static str>) {
    match row.name {
        _ if row.is_write => (Some("write"), Some("@write")),
        _ if is_in(pubsub::GROUPS, row) => (Some("pubsub"), Some("@pubsub")),
        _ if is_in(super::monitoring::GROUPS, row) => (Some("admin"), Some("@admin")),
        "eval" | "evalsha" => (None, Some("@scripting")),
        _ if row.keys.0 > 0 || movable_keys(row).is_some() => (Some("readonly"), Some("@read")),
        _ => (Some("fast"), None),
    }
}

/// The ACL categories of a command.
fn categories(row: &Row) -> [Option<&'static str>; 2] {
    [
        flag_and_category(row).1,
        is_blocking(row).then_some("@blocking"),
    ]
}

/// The keys of a command, for COMMAND GETKEYS.
pub fn keys(command: &Arguments) -> Result<Vec<Bytes>, Fault> {
    const INVALID: Fault = Fault::Other("ERR Invalid arguments specified for command");
    let row = table::find(command.get(0)).ok_or(Fault::Other("ERR Invalid command specified"))?;
    let movable = movable_keys(row);
    if (row.keys.0 == 0 && movable.is_none()) || is_in(pubsub::GROUPS, row) {
        return Err(Fault::Other("ERR The command has no key arguments"));
    }
    if !has_count(command, row.arity) {
        return Err(Fault::Other(
            "ERR Invalid number of arguments specified for command",
        ));
    }
    let mut places = fixed_places(row, command.len());
    match movable {
        None => {}
        Some(MovableKeys::Counted(at)) => {
            let count = integer(command.get(at))
                .ok()
                .and_then(|it| usize::try_from(it).ok());
            let count = count.filter(|it| *it < command.len() - at).ok_or(INVALID)?;
            places.extend(at + 1..=at + count);
        }
        Some(MovableKeys::CountedPairs) => {
            let count = integer(command.get(1))
                .ok()
                .and_then(|it| usize::try_from(it).ok());
            places.extend(
                (1..=count.filter(|it| *it < command.len() / 2).ok_or(INVALID)?)
                    .map(|pair| 2 * pair),
            );
        }
        Some(MovableKeys::GeoTarget(first)) => {
            places.extend(
                (first + 1..command.len())
                    .rfind(|it| command.is(it - 1, "store") || command.is(it - 1, "storedist")),
            );
        }
        Some(MovableKeys::Streams) => {
            let mut place = 1;
            while place < command.len() && !command.is(place, "streams") {
                place += if command.is(place, "group") { 3 } else { 1 };
            }
            places.extend((place + 1..).take(command.len().saturating_sub(place + 1) / 2));
        }
        Some(MovableKeys::SortTarget) => {
            places.extend(sort_target(command).filter(|_| row.is_write))
        }
    }
    // Only a script can be called without keys.
    if places.is_empty() && !row.name.starts_with("eval") {
        return Err(INVALID);
    }
    Ok(places
        .into_iter()
        .map(|place| command.bytes(place))
        .collect())
}

/// The positions that [`Row::keys`] describes, in a command with `count` arguments.
fn fixed_places(row: &Row, count: usize) -> Vec<usize> {
    let (first, last, step) = row.keys;
    if first == 0 {
        return Vec::new();
    }
    let size = |number: i8| usize::from(number.unsigned_abs());
    let last = if last < 0 {
        count.saturating_sub(size(last))
    } else {
        size(last).min(count - 1)
    };
    (size(first)..=last).step_by(size(step)).collect()
}

/// The position of the key after the last STORE option of SORT.
fn sort_target(command: &Arguments) -> Option<usize> {
    let (mut place, mut target) = (2, None);
    while place + 1 < command.len() {
        place += match command.get(place).to_ascii_lowercase().as_slice() {
            b"store" => {
                target = Some(place + 1);
                2
            }
            b"by" | b"get" => 2,
            b"limit" => 3,
            _ => 1,
        };
    }
    target
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_at_fixed_and_movable_positions() {
        for (command, expected) in [
            ("MSET a 1 b 2", Some("a b")),
            ("blpop a b 0", Some("a b")),
            ("memory usage a", Some("a")),
            ("eval text 2 a b c", Some("a b")),
            ("evalsha digest 0 c", Some("")),
            ("blmpop 0 2 a b left", Some("a b")),
            ("zunionstore a 2 b c weights 1 2", Some("a b c")),
            ("sintercard 2 a b", Some("a b")),
            ("sort a by store limit 0 1 STORE b", Some("a b")),
            ("sort a get store alpha", Some("a")),
            ("zdiff 3 a b", None),
            ("zdiff -1 a", None),
            ("zdiff 0 a", None),
            ("memory stats", None),
            ("spublish a b", None),
            ("get", None),
            ("ping a", None),
        ] {
            let found = keys(&Arguments::of_parts(
                &command.split(' ').collect::<Vec<_>>(),
            ));
            let found = found.ok().map(|it| it.join(&b' '));
            assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{command}");
        }
    }
}
