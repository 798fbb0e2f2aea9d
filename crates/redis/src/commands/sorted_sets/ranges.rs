//! Commands on the members between two ranks, scores or members.

use std::ops::Range;

use bytes::Bytes;

use super::{on_key, on_sorted_set, replace, scored};
use crate::{
    collections::{Collection as _, SortedSet},
    commands::{call::Call, entry::Entry, listing::listed, row::ParseResult},
    store::Value,
    wire::{
        fault::Fault,
        numbers::{float, integer},
        parser::Arguments,
        reply::Reply,
    },
};

/// Whether the limits of a range are ranks, scores or members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum By {
    Rank,
    Score,
    /// A lexicographic range (BYLEX), for sorted sets whose members all have the same score.
    Member,
}

/// How a command chooses the type and the direction of its range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// By the options BYSCORE, BYLEX and REV.
    Any,
    /// Like `Any`, but WITHSCORES is not allowed. For ZRANGESTORE.
    Stored,
    Forward(By),
    /// From the highest to the lowest score. The command names the upper limit before the lower one.
    Reversed(By),
}

/// One limit of a range: a position between two members.
#[derive(Clone, Debug)]
struct Limit {
    at: Point,
    /// Whether members that are equal to `at` are before this position.
    is_behind: bool,
}

#[derive(Clone, Debug)]
enum Point {
    Start,
    End,
    /// Counted from the end if negative. -1 is the last member.
    Rank(i64),
    Score(f64),
    Member(Bytes),
}

impl Limit {
    /// Parses one limit. `is_upper` is set for the limit with the higher score.
    fn parse(given: &Bytes, by: By, is_upper: bool) -> Result<Self, Fault> {
        let (at, is_exclusive) = match by {
            By::Rank => (Point::Rank(integer(given)?), false),
            By::Score => {
                let exclusive = given.strip_prefix(b"(");
                let number = match exclusive.unwrap_or(given) {
                    // Like Redis, accepts an empty number as 0, and spaces before a number.
                    [] => 0.0,
                    number => float(number.trim_ascii_start())
                        .map_err(|_| Fault::Other("ERR min or max is not a float"))?,
                };
                (Point::Score(number), exclusive.is_some())
            }
            By::Member => match &given[..] {
                b"-" => (Point::Start, false),
                b"+" => (Point::End, false),
                [b'[', ..] => (Point::Member(given.slice(1..)), false),
                [b'(', ..] => (Point::Member(given.slice(1..)), true),
                _ => return Err(Fault::Other("ERR min or max not valid string range item")),
            },
        };
        let is_behind = is_upper != is_exclusive;
        Ok(Self { at, is_behind })
    }

    /// The number of members before this limit.
    fn position(&self, set: &SortedSet) -> usize {
        match &self.at {
            Point::Start => 0,
            Point::End => set.len(),
            Point::Rank(rank) => {
                let len = i64::try_from(set.len()).unwrap_or(i64::MAX);
                let rank = if *rank < 0 { rank + len } else { *rank };
                let position = rank.saturating_add(self.is_behind.into());
                usize::try_from(position.clamp(0, len)).unwrap_or_default()
            }
            Point::Score(at) => {
                set.partition_point(|_, score| score < *at || (self.is_behind && score <= *at))
            }
            Point::Member(at) => {
                set.partition_point(|member, _| member < at || (self.is_behind && member == at))
            }
        }
    }
}

/// A range of a sorted set.
#[derive(Clone, Debug)]
struct Selection {
    lower: Limit,
    upper: Limit,
    /// Whether the member with the highest score is the first one.
    is_reversed: bool,
    /// The number of members to skip.
    offset: usize,
    /// The maximum number of members to select after the skipped ones.
    count: usize,
}

impl Selection {
    /// Parses the two limits in the arguments `first` and `first + 1`. A reversed range has the upper limit first.
    fn parse(command: &Arguments, first: usize, by: By, is_reversed: bool) -> Result<Self, Fault> {
        let (mut lower, mut upper) = (command.bytes(first), command.bytes(first + 1));
        if is_reversed {
            (lower, upper) = (upper, lower);
        }
        let mut limits = [
            Limit::parse(&lower, by, false)?,
            Limit::parse(&upper, by, true)?,
        ];
        for limit in &mut limits {
            if let Point::Rank(rank) = &mut limit.at
                && is_reversed
            {
                // Converts a rank in descending order to a rank in ascending order: 0 becomes -1, and -1 becomes 0.
                *rank = -1 - *rank;
            }
        }
        let [lower, upper] = limits;
        Ok(Self {
            lower,
            upper,
            is_reversed,
            offset: 0,
            count: usize::MAX,
        })
    }

    fn positions(&self, set: &SortedSet) -> Range<usize> {
        let start = self.lower.position(set);
        let end = self.upper.position(set).max(start);
        let offset = self.offset.min(end - start);
        let count = self.count.min(end - start - offset);
        if self.is_reversed {
            end - offset - count..end - offset
        } else {
            start + offset..start + offset + count
        }
    }
}

/// The members at these positions, converted by `item`.
pub(super) fn select<T>(
    set: &SortedSet,
    positions: Range<usize>,
    is_reversed: bool,
    item: impl FnMut((Bytes, f64)) -> T,
) -> Vec<T> {
    members(set, positions, is_reversed).map(item).collect()
}

fn members(
    set: &SortedSet,
    positions: Range<usize>,
    is_reversed: bool,
) -> impl Iterator<Item = (Bytes, f64)> {
    let mut members = set.iter();
    let mut skipped = if is_reversed {
        set.len() - positions.end
    } else {
        positions.start
    };
    positions.map_while(move |_| match (std::mem::take(&mut skipped), is_reversed) {
        (skipped, true) => members.nth_back(skipped),
        (skipped, false) => members.nth(skipped),
    })
}

/// The options of ZRANGE and similar commands.
struct Options {
    by: By,
    is_reversed: bool,
    has_scores: bool,
    /// The arguments of LIMIT.
    offset: i64,
    count: i64,
}

impl Options {
    /// Parses `[BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]` from `place` on.
    fn parse(command: &Arguments, mut place: usize, form: Form) -> Result<Self, Fault> {
        let is_free = matches!(form, Form::Any | Form::Stored);
        let (by, is_reversed) = match form {
            Form::Any | Form::Stored => (By::Rank, false),
            Form::Forward(by) => (by, false),
            Form::Reversed(by) => (by, true),
        };
        let mut options = Self {
            by,
            is_reversed,
            has_scores: false,
            offset: 0,
            count: -1,
        };
        while place < command.len() {
            let option = command.get(place);
            let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
            if is(b"withscores") && form != Form::Stored {
                options.has_scores = true;
            } else if is(b"limit") && place + 2 < command.len() {
                options.offset = integer(command.get(place + 1))?;
                options.count = integer(command.get(place + 2))?;
                place += 2;
            } else if is(b"rev") && is_free && !options.is_reversed {
                options.is_reversed = true;
            } else if is(b"byscore") && is_free && options.by == By::Rank {
                options.by = By::Score;
            } else if is(b"bylex") && is_free && options.by == By::Rank {
                options.by = By::Member;
            } else {
                return Err(Fault::Syntax);
            }
            place += 1;
        }
        options.check()?;
        Ok(options)
    }

    fn check(&self) -> Result<(), Fault> {
        if self.by == By::Rank && self.count != -1 {
            return Err(Fault::Other(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if self.by == By::Member && self.has_scores {
            return Err(Fault::Other(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        Ok(())
    }

    /// Parses the two limits in the arguments `first` and `first + 1`.
    fn selection(&self, command: &Arguments, first: usize) -> Result<Selection, Fault> {
        let mut selection = Selection::parse(command, first, self.by, self.is_reversed)?;
        // Redis ignores the offset of a range of ranks.
        if self.by != By::Rank {
            // A negative count is no limit. With a negative offset, the range is empty.
            let count = usize::try_from(self.count).unwrap_or(usize::MAX);
            let limit = usize::try_from(self.offset).map(|offset| (offset, count));
            (selection.offset, selection.count) = limit.unwrap_or((0, 0));
        }
        Ok(selection)
    }
}

/// ZRANGE and the older commands for ranges.
pub(super) fn range(command: &Arguments, form: Form) -> ParseResult {
    let options = Options::parse(command, 4, form)?;
    let (selection, has_scores) = (options.selection(command, 2)?, options.has_scores);
    let counted = selection.clone();
    let count = move |value: &Value| Some(counted.positions(&SortedSet::read(value).ok()?).len());
    let list = move |entry: &mut Entry| {
        let set = entry.sorted_set()?;
        let (Range { start, end }, is_reversed) =
            (selection.positions(&set), selection.is_reversed);
        let member = |(member, _)| Reply::Bytes(member);
        Ok(match has_scores {
            true => listed!(entry, Pairs, end - start, |set| members(
                set,
                start..end,
                is_reversed
            )
            .map(scored)),
            false => listed!(entry, Array, end - start, |set| members(
                set,
                start..end,
                is_reversed
            )
            .map(member)),
        })
    };
    Ok(Call::listing(command, count, list).into())
}

/// `ZRANGESTORE destination source start stop`, with the options of ZRANGE except WITHSCORES.
pub(super) fn store(command: &Arguments) -> ParseResult {
    let selection = Options::parse(command, 5, Form::Stored)?.selection(command, 3)?;
    let keys = vec![command.bytes(1), command.bytes(2)];
    Ok(Call::on_keys(command, keys, move |entries| {
        let set = entries[1].sorted_set()?;
        let members = select(&set, selection.positions(&set), false, |member| member);
        replace(&mut entries[0], &members)
    })
    .into())
}

/// ZCOUNT and ZLEXCOUNT.
pub(super) fn count(command: &Arguments, by: By) -> ParseResult {
    let selection = Selection::parse(command, 2, by, false)?;
    on_sorted_set(command, move |set| {
        Reply::count(selection.positions(set).len())
    })
}

/// ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.
pub(super) fn remove(command: &Arguments, by: By) -> ParseResult {
    let selection = Selection::parse(command, 2, by, false)?;
    on_key(command, move |entry| {
        let mut set = entry.sorted_set()?;
        let positions = selection.positions(&set);
        let removed = positions.len();
        if removed > 0 {
            set.remove_range(positions);
            entry.put_sorted_set(set)?;
        }
        Ok(Reply::count(removed))
    })
}
