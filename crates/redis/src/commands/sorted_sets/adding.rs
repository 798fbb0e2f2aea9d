//! ZADD and ZINCRBY.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{on_key, score};
use crate::{
    collections::SortedSet,
    commands::{call::Call, row::ParseResult},
    wire::{fault::Fault, parser::Arguments, reply::Reply},
};

/// The options of ZADD. They precede the scores and members.
const OPTIONS: [&[u8]; 6] = [b"nx", b"xx", b"gt", b"lt", b"ch", b"incr"];

/// Which members ZADD adds or changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Condition {
    /// Whether the member must exist (XX) or must not (NX).
    exists: Option<bool>,
    /// How the new score must compare to the present one (GT, LT). Does not apply to new members.
    order: Option<Ordering>,
}

impl Condition {
    const NONE: Self = Self {
        exists: None,
        order: None,
    };

    /// `has` tells whether an option is given.
    fn new(has: impl Fn(&[u8]) -> bool) -> Result<Self, Fault> {
        let exists = match (has(b"nx"), has(b"xx")) {
            (false, false) => None,
            (true, false) => Some(false),
            (false, true) => Some(true),
            (true, true) => {
                return Err(Fault::Other(
                    "ERR XX and NX options at the same time are not compatible",
                ));
            }
        };
        let order = match (has(b"gt"), has(b"lt")) {
            (false, false) => None,
            (true, false) if exists != Some(false) => Some(Ordering::Greater),
            (false, true) if exists != Some(false) => Some(Ordering::Less),
            _ => {
                return Err(Fault::Other(
                    "ERR GT, LT, and/or NX options at the same time are not compatible",
                ));
            }
        };
        Ok(Self { exists, order })
    }

    fn holds(self, present: Option<f64>, score: f64) -> bool {
        let has_order = match (self.order, present) {
            (Some(order), Some(present)) => score.partial_cmp(&present) == Some(order),
            _ => true,
        };
        has_order && self.exists.is_none_or(|exists| exists == present.is_some())
    }
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member...]`
pub(super) fn add(command: &Arguments) -> ParseResult {
    let is_option = |given: &&[u8]| {
        let mut options = OPTIONS.iter();
        options.any(|option| option.eq_ignore_ascii_case(given))
    };
    let options = command.from(2).take_while(is_option).count();
    let has = |option: &[u8]| {
        let mut given = command.from(2).take(options);
        given.any(|given| given.eq_ignore_ascii_case(option))
    };
    let first = 2 + options;
    let parts = command.len() - first;
    if parts == 0 || !parts.is_multiple_of(2) {
        return Err(Fault::Syntax);
    }
    let condition = Condition::new(has)?;
    if has(b"incr") {
        if parts > 2 {
            return Err(Fault::Other(
                "ERR INCR option supports a single increment-element pair",
            ));
        }
        return increment_if(command, first, condition);
    }
    let members = (first..command.len()).step_by(2);
    let members = members.map(|place| Ok((score(command.get(place))?, command.bytes(place + 1))));
    let members = members.collect::<Result<Vec<_>, Fault>>()?;
    add_all(command, members, condition, has(b"ch"))
}

/// The number of added members, and of those with a new score.
#[derive(Clone, Copy, Default, Debug)]
struct Changes {
    added: i64,
    changed: i64,
}

impl Changes {
    fn note(&mut self, previous: Option<f64>, score: f64) {
        match previous {
            None => self.added += 1,
            previous if previous != Some(score) => self.changed += 1,
            Some(_) => {}
        }
    }
}

/// Adds members or changes their scores. Returns the number of added members. If `counts_changed` is set (option CH),
/// also counts the members whose score has changed.
fn add_all(
    command: &Arguments,
    members: Vec<(f64, Bytes)>,
    condition: Condition,
    counts_changed: bool,
) -> ParseResult {
    let add = move |set: &mut SortedSet| {
        let mut changes = Changes::default();
        for (score, member) in &members {
            if condition == Condition::NONE || condition.holds(set.score(member), *score) {
                changes.note(set.insert(member, *score), *score);
            }
        }
        Reply::Integer(changes.added + i64::from(counts_changed) * changes.changed)
    };
    Ok(Call::adding(command, add).into())
}

/// `ZINCRBY key increment member`
pub(super) fn increment(command: &Arguments) -> ParseResult {
    increment_if(command, 2, Condition::NONE)
}

/// Adds the number at `place` to the score of the member that the next argument names. Returns the new score, or null
/// if the condition does not hold.
fn increment_if(command: &Arguments, place: usize, condition: Condition) -> ParseResult {
    let (increment, member) = (score(command.get(place))?, command.bytes(place + 1));
    on_key(command, move |entry| {
        let mut set = entry.sorted_set()?;
        let present = set.score(&member);
        let sum = present.map_or(increment, |present| present + increment);
        // Only an existing member can have a sum of NaN. NX leaves such a member unchanged, so the reply is then null
        // and not this error.
        if sum.is_nan() && condition.exists != Some(false) {
            return Err(Fault::Other("ERR resulting score is not a number (NaN)"));
        }
        if !condition.holds(present, sum) {
            return Ok(Reply::Null);
        }
        if set.insert(&member, sum) != Some(sum) {
            entry.put_sorted_set(set)?;
        }
        Ok(Reply::Double(sum))
    })
}
