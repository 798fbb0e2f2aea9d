//! COMMAND and COMMAND GETKEYS, from which cluster clients learn where the keys of a command are.

use bytes::Bytes;

use super::{
    blocking, pubsub,
    row::{Group, Row},
    table,
};
use crate::resp::wire::{
    fault::Fault, numbers::integer, parser::Arguments, reply::Reply, subcommand::has_count,
};

/// How to find keys that have no fixed positions. They follow the keys that [`Row::keys`] describes.
#[derive(Clone, Copy)]
enum MovableKeys {
    /// The argument at this position is the number of keys, which follow it.
    Counted(usize),
    /// The key after the option STORE of SORT.
    SortTarget,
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
pub(in crate::resp) fn describe(row: &Row) -> Reply {
    let (first, last, step) = row.keys;
    let is_movable = movable_keys(row).is_some();
    let (flag, category) = match row.name {
        _ if row.is_write => (Some("write"), Some("@write")),
        _ if is_in(pubsub::GROUPS, row) => (Some("pubsub"), Some("@pubsub")),
        _ if is_in(super::monitoring::GROUPS, row) => (Some("admin"), Some("@admin")),
        "eval" | "evalsha" => (None, Some("@scripting")),
        _ if first > 0 || is_movable => (Some("readonly"), Some("@read")),
        _ => (Some("fast"), None),
    };
    let is_blocking = is_in(blocking::GROUPS, row);
    let list = |words: &[Option<&'static str>]| {
        Reply::Array(words.iter().flatten().copied().map(Reply::Status).collect())
    };
    Reply::Array(vec![
        Reply::text(row.name),
        Reply::Integer(row.arity.into()),
        list(&[
            flag,
            is_blocking.then_some("blocking"),
            is_movable.then_some("movablekeys"),
        ]),
        Reply::Integer(first.into()),
        Reply::Integer(last.into()),
        Reply::Integer(step.into()),
        list(&[category, is_blocking.then_some("@blocking")]),
    ])
}

/// The keys of a command, for COMMAND GETKEYS.
pub(in crate::resp) fn keys(command: &Arguments) -> Result<Vec<Bytes>, Fault> {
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
