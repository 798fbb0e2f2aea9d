//! Commands on lists.

use std::ops::Range;

use bytes::Bytes;

use super::{
    call::Call,
    entry::Entry,
    listing::listed,
    members::{at_least, key_count, on_key},
    row::{Group, ParseResult, read, read_one, write},
    scanning::signed_count,
};
use crate::{
    collections::{Collection as _, List},
    store::Value,
    wire::{
        fault::Fault,
        numbers::integer,
        parser::Arguments,
        reply::{OK, Reply},
    },
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        write("lpush", -3, |command| push(command, End::Left, false)),
        write("rpush", -3, |command| push(command, End::Right, false)),
        write("lpop", -2, |command| pop(command, End::Left, "lpop")),
        write("rpop", -2, |command| pop(command, End::Right, "rpop")),
        read("lrange", 4, range),
        read_one("llen", 2, |command| {
            on_key(command, |entry| Ok(Reply::count(entry.list()?.len())))
        }),
        write("ltrim", 4, trim),
        read_one("lindex", 3, element_at),
        write("lset", 4, set),
        write("lrem", 4, remove),
        write("linsert", 5, insert),
        write("lpushx", -3, |command| push(command, End::Left, true)),
        write("rpushx", -3, |command| push(command, End::Right, true)),
        read("lpos", -3, find).options("RANK COUNT MAXLEN"),
        write("lmove", 5, |command| {
            let from = End::parse(command.get(3))?;
            transfer(command, from, End::parse(command.get(4))?)
        })
        .keys(1, 2, 1),
        write("rpoplpush", 3, |command| {
            transfer(command, End::Right, End::Left)
        })
        .keys(1, 2, 1),
        write("lmpop", -4, pop_first).keys(0, 0, 0).options("COUNT"),
    ],
    differences: "",
}];

/// One of the ends of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Left,
    Right,
}

impl End {
    fn parse(given: &[u8]) -> Result<Self, Fault> {
        if given.eq_ignore_ascii_case(b"left") {
            Ok(Self::Left)
        } else if given.eq_ignore_ascii_case(b"right") {
            Ok(Self::Right)
        } else {
            Err(Fault::Syntax)
        }
    }

    fn push(self, list: &mut List, element: &[u8]) {
        match self {
            Self::Left => list.push_front(element),
            Self::Right => list.push_back(element),
        }
    }

    fn pop(self, list: &mut List) -> Option<Bytes> {
        match self {
            Self::Left => list.remove(0),
            Self::Right => list.remove(list.len().checked_sub(1)?),
        }
    }

    /// Removes up to `count` elements. Returns them, the outermost first.
    fn pop_many(self, list: &mut List, count: usize) -> Reply {
        let len = list.len();
        let count = count.min(len);
        let (popped, kept) = match self {
            Self::Left => (Reply::list(list.iter().take(count)), count..len),
            Self::Right => (Reply::list(list.iter().rev().take(count)), 0..len - count),
        };
        list.truncate_to(kept);
        popped
    }

    /// The positions of elements that equal `wanted`, beginning at this end. Compares at most `scanned_max` elements.
    fn matches(
        self,
        list: &List,
        wanted: &[u8],
        scanned_max: usize,
    ) -> impl Iterator<Item = usize> {
        let mut elements = list.iter();
        (0..list.len().min(scanned_max)).filter_map(move |scanned| {
            let (position, element) = match self {
                Self::Left => (scanned, elements.next()?),
                Self::Right => {
                    let element = elements.next_back()?;
                    (elements.len(), element)
                }
            };
            (element == wanted).then_some(position)
        })
    }
}

/// `LPUSH key element [element...]`. LPUSHX and RPUSHX require that the list exists.
fn push(command: &Arguments, end: End, must_exist: bool) -> ParseResult {
    let elements = command.bytes_from(2);
    let add = move |list: &mut List| {
        if !(must_exist && list.is_empty()) {
            elements.iter().for_each(|element| end.push(list, element));
        }
        Reply::count(list.len())
    };
    Ok(Call::adding(command, add).into())
}

/// `LPOP key [count]`. With a count, the reply is an array.
fn pop(command: &Arguments, end: End, name: &'static str) -> ParseResult {
    let count = match command.len() {
        2 => None,
        3 => Some(at_least(0, command.get(2), Fault::NotPositive)?),
        _ => return Err(Fault::LateCount(name)),
    };
    on_key(command, move |entry| {
        let mut list = entry.list()?;
        let popped = match count {
            None if list.is_empty() => return Ok(Reply::Null),
            Some(_) if list.is_empty() => return Ok(Reply::NullArray),
            Some(0) => return Ok(Reply::Array(Vec::new())),
            None => end.pop(&mut list).map_or(Reply::Null, Reply::Bytes),
            Some(count) => end.pop_many(&mut list, count),
        };
        entry.put_list(list)?;
        Ok(popped)
    })
}

/// The position that an index stands for. A negative index counts from the end.
fn position_of(index: i64, len: usize) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).ok()?;
    if index < 0 {
        return len.checked_sub(distance);
    }
    (distance < len).then_some(distance)
}

/// The positions from one index to another, both included.
fn positions_of(start: i64, stop: i64, len: usize) -> Range<usize> {
    let count = i64::try_from(len).unwrap_or(i64::MAX);
    let absolute = |index: i64| if index < 0 { index + count } else { index };
    let start = absolute(start).clamp(0, count);
    let end = absolute(stop).saturating_add(1).clamp(start, count);
    let position = |index| usize::try_from(index).unwrap_or(len);
    position(start)..position(end)
}

fn range(command: &Arguments) -> ParseResult {
    let (start, stop) = (integer(command.get(2))?, integer(command.get(3))?);
    let count =
        move |value: &Value| Some(positions_of(start, stop, List::read(value).ok()?.len()).len());
    let list = move |entry: &mut Entry| {
        let list = entry.list()?;
        let range = positions_of(start, stop, list.len());
        let (first, count) = (range.start, range.len());
        Ok(listed!(entry, Array, count, |list| list
            .iter()
            .skip(first)
            .take(count)
            .map(Reply::Bytes)))
    };
    Ok(Call::listing(command, count, list).into())
}

fn trim(command: &Arguments) -> ParseResult {
    let (start, stop) = (integer(command.get(2))?, integer(command.get(3))?);
    on_key(command, move |entry| {
        let mut list = entry.list()?;
        let kept = positions_of(start, stop, list.len());
        if kept.len() < list.len() {
            list.truncate_to(kept);
            entry.put_list(list)?;
        }
        Ok(OK)
    })
}

/// `LINDEX key index`. Like Redis, checks the index only if the key exists.
fn element_at(command: &Arguments) -> ParseResult {
    let index = integer(command.get(2));
    on_key(command, move |entry| {
        let list = entry.list()?;
        if list.is_empty() {
            return Ok(Reply::Null);
        }
        let position = position_of(index.clone()?, list.len());
        let element = position.and_then(|position| list.get(position));
        Ok(element.map_or(Reply::Null, Reply::Bytes))
    })
}

/// `LSET key index element`. Like Redis, checks the index only if the key exists.
fn set(command: &Arguments) -> ParseResult {
    let (index, element) = (integer(command.get(2)), command.bytes(3));
    on_key(command, move |entry| {
        let mut list = entry.list()?;
        if list.is_empty() {
            return Err(Fault::NoKey);
        }
        let position = position_of(index.clone()?, list.len()).ok_or(Fault::Index)?;
        if list.get(position).as_ref() != Some(&element) {
            list.set(position, &element);
            entry.put_list(list)?;
        }
        Ok(OK)
    })
}

/// `LREM key count element`. A negative count removes matches from the tail of the list. A count of 0 removes all
/// matches.
fn remove(command: &Arguments) -> ParseResult {
    let (count, element) = (signed_count(command.get(2))?, command.bytes(3));
    let end = if count < 0 { End::Right } else { End::Left };
    let count = match usize::try_from(count.unsigned_abs()) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(count) => count,
    };
    on_key(command, move |entry| {
        let mut list = entry.list()?;
        let matches = end.matches(&list, &element, usize::MAX);
        let mut removed: Vec<usize> = matches.take(count).collect();
        if !removed.is_empty() {
            removed.sort_unstable();
            for position in removed.iter().rev() {
                list.remove(*position);
            }
            entry.put_list(list)?;
        }
        Ok(Reply::count(removed.len()))
    })
}

/// `LINSERT key BEFORE|AFTER pivot element`
fn insert(command: &Arguments) -> ParseResult {
    let place = command.get(2);
    let distance = if place.eq_ignore_ascii_case(b"before") {
        0
    } else if place.eq_ignore_ascii_case(b"after") {
        1
    } else {
        return Err(Fault::Syntax);
    };
    let (pivot, element) = (command.bytes(3), command.bytes(4));
    on_key(command, move |entry| {
        let mut list = entry.list()?;
        if list.is_empty() {
            return Ok(Reply::Integer(0));
        }
        let found = End::Left.matches(&list, &pivot, usize::MAX).next();
        let Some(position) = found else {
            return Ok(Reply::Integer(-1));
        };
        list.insert(position + distance, &element);
        let len = list.len();
        entry.put_list(list)?;
        Ok(Reply::count(len))
    })
}

/// The options of `LPOS key element [RANK rank] [COUNT count] [MAXLEN len]`, in any order.
struct SearchOptions {
    /// The first match to return. Negative ranks count from the end of the list.
    rank: i64,
    /// Maximum number of matches. Without COUNT, the reply is a number instead of an array.
    count: Option<usize>,
    /// Maximum number of elements that are compared.
    scanned_max: usize,
}

impl SearchOptions {
    fn parse(command: &Arguments) -> Result<Self, Fault> {
        const ZERO_RANK: Fault = Fault::Other(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
             from the end of the list",
        );
        // 0 stands for no limit.
        let limit = |given: &[u8], fault| {
            let limit = at_least(0, given, Fault::Other(fault));
            limit.map(|limit| if limit == 0 { usize::MAX } else { limit })
        };
        let mut options = Self {
            rank: 1,
            count: None,
            scanned_max: usize::MAX,
        };
        for place in (3..command.len()).step_by(2) {
            if place + 1 == command.len() {
                return Err(Fault::Syntax);
            }
            let (option, given) = (command.get(place), command.get(place + 1));
            if option.eq_ignore_ascii_case(b"rank") {
                options.rank = signed_count(given)?;
                if options.rank == 0 {
                    return Err(ZERO_RANK);
                }
            } else if option.eq_ignore_ascii_case(b"count") {
                options.count = Some(limit(given, "ERR COUNT can't be negative")?);
            } else if option.eq_ignore_ascii_case(b"maxlen") {
                options.scanned_max = limit(given, "ERR MAXLEN can't be negative")?;
            } else {
                return Err(Fault::Syntax);
            }
        }
        Ok(options)
    }
}

fn find(command: &Arguments) -> ParseResult {
    let (element, options) = (command.bytes(2), SearchOptions::parse(command)?);
    let end = if options.rank < 0 {
        End::Right
    } else {
        End::Left
    };
    let skipped = usize::try_from(options.rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    on_key(command, move |entry| {
        let list = entry.list()?;
        let matches = end.matches(&list, &element, options.scanned_max);
        let mut matches = matches.skip(skipped).map(Reply::count);
        Ok(match options.count {
            None => matches.next().unwrap_or(Reply::Null),
            Some(count) => Reply::Array(matches.take(count).collect()),
        })
    })
}

/// Moves an element from one list to another, or within one.
fn transfer(command: &Arguments, from: End, to: End) -> ParseResult {
    let names = vec![command.bytes(1), command.bytes(2)];
    let is_same = names[0] == names[1];
    Ok(Call::on_keys(command, names, move |entries| {
        let mut source = entries[0].list()?;
        let Some(element) = from.pop(&mut source) else {
            return Ok(Reply::Null);
        };
        if !is_same {
            let mut target = entries[1].list()?;
            to.push(&mut target, &element);
            entries[1].put_list(target)?;
            entries[0].put_list(source)?;
        } else if from != to && !source.is_empty() {
            to.push(&mut source, &element);
            entries[0].put_list(source)?;
        }
        Ok(Reply::Bytes(element))
    })
    .into())
}

/// `LMPOP numkeys key [key...] LEFT|RIGHT [COUNT count]`. Removes elements of the first list that is not empty.
fn pop_first(command: &Arguments) -> ParseResult {
    const NO_COUNT: Fault = Fault::Other("ERR count should be greater than 0");
    let end_place = key_count(command.get(1))?.saturating_add(2);
    let end = End::parse(command.get(end_place))?;
    let options = end_place + 1;
    let has_count =
        command.len() > options + 1 && command.get(options).eq_ignore_ascii_case(b"count");
    let count = if has_count {
        at_least(1, command.get(options + 1), NO_COUNT)?
    } else {
        1
    };
    if command.len() != options + if has_count { 2 } else { 0 } {
        return Err(Fault::Syntax);
    }
    let names: Vec<Bytes> = (2..end_place).map(|place| command.bytes(place)).collect();
    Ok(Call::on_keys(command, names.clone(), move |entries| {
        for (place, name) in names.iter().enumerate() {
            let mut list = entries[place].list()?;
            if !list.is_empty() {
                let popped = end.pop_many(&mut list, count);
                entries[place].put_list(list)?;
                return Ok(Reply::Array(vec![Reply::Bytes(name.clone()), popped]));
            }
        }
        Ok(Reply::NullArray)
    })
    .into())
}
