//! ZPOPMIN, ZPOPMAX and ZMPOP.

use bytes::Bytes;

use super::{on_key, ranges::select, scored};
use crate::collections::Collection as _;
use crate::{
    commands::{call::Call, entry::Entry, row::ParseResult},
    wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply},
};

/// The end of a sorted set from which members are removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    Lowest,
    Highest,
}

/// Removes up to `count` members. Returns them, converted by `item`.
fn take<T>(
    entry: &mut Entry,
    end: End,
    count: usize,
    item: fn((Bytes, f64)) -> T,
) -> Result<Vec<T>, Fault> {
    let mut set = entry.sorted_set()?;
    let (len, count) = (set.len(), count.min(set.len()));
    let positions = match end {
        End::Lowest => 0..count,
        End::Highest => len - count..len,
    };
    let members = select(&set, positions.clone(), end == End::Highest, item);
    if count > 0 {
        set.remove_range(positions);
        entry.put_sorted_set(set)?;
    }
    Ok(members)
}

/// `ZPOPMIN key [count]`, and ZPOPMAX.
pub(super) fn pop(command: &Arguments, end: End) -> ParseResult {
    let count = match command.len() {
        2 => None,
        3 => {
            let count = integer(command.get(2)).ok();
            let count = count.and_then(|count| usize::try_from(count).ok());
            Some(count.ok_or(Fault::NotPositive)?)
        }
        _ => return Err(Fault::Syntax),
    };
    on_key(command, move |entry| {
        let members = take(entry, end, count.unwrap_or(1), scored)?;
        Ok(if count.is_some() {
            Reply::Pairs(members)
        } else {
            // Without a count, the array is flat in RESP3, too.
            let parts = members.into_iter().flat_map(<[Reply; 2]>::from);
            Reply::Array(parts.collect())
        })
    })
}

/// `ZMPOP numkeys key [key...] MIN | MAX [COUNT count]`: removes members from the first sorted set that is not empty.
pub(super) fn pop_first(command: &Arguments) -> ParseResult {
    let positive = |place: usize, message| {
        let number = integer(command.get(place)).ok().filter(|it| *it > 0);
        let number = number.map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        number.ok_or(Fault::Other(message))
    };
    let keys = positive(1, "ERR numkeys should be greater than 0")?;
    let mut last = keys.saturating_add(2);
    let end = match command.get(last) {
        end if end.eq_ignore_ascii_case(b"min") => End::Lowest,
        end if end.eq_ignore_ascii_case(b"max") => End::Highest,
        _ => return Err(Fault::Syntax),
    };
    let mut count = 1;
    if command.len() > last + 2 && command.get(last + 1).eq_ignore_ascii_case(b"count") {
        last += 2;
        count = positive(last, "ERR count should be greater than 0")?;
    }
    if command.len() != last + 1 {
        return Err(Fault::Syntax);
    }
    let keys: Vec<Bytes> = (2..keys + 2).map(|place| command.bytes(place)).collect();
    Ok(Call::on_keys(command, keys.clone(), move |entries| {
        for (place, key) in keys.iter().enumerate() {
            let members = take(&mut entries[place], end, count, |member| {
                Reply::Array(<[Reply; 2]>::from(scored(member)).into())
            })?;
            if !members.is_empty() {
                let key = Reply::Bytes(key.clone());
                return Ok(Reply::Array(vec![key, Reply::Array(members)]));
            }
        }
        Ok(Reply::NullArray)
    })
    .into())
}
