//! Commands on sorted sets.
//!
//! - `adding`: ZADD and ZINCRBY. `popping`: ZPOPMIN, ZPOPMAX and ZMPOP.
//! - `ranges`: commands on members between two ranks, scores or members.
//! - `combining`: unions, intersections and differences.

mod adding;
mod combining;
mod popping;
mod ranges;

use bytes::Bytes;

use self::{
    combining::Operation,
    popping::End,
    ranges::{By, Form},
};
use super::{
    call::Call,
    entry::Entry,
    row::{Group, ParseResult, read, read_one, write},
    scanning::{bounded, random_places, scan_options, scan_reply, signed_count},
};
use crate::{
    collections::{Collection as _, SortedSet},
    wire::{
        fault::Fault,
        numbers::float,
        parser::Arguments,
        reply::{Reply, double},
    },
};

pub(crate) const GROUPS: &[Group] = &[
    Group {
        commands: &[
            write("zadd", -4, adding::add).options("NX XX GT LT CH INCR"),
            read_one("zscore", 3, |command| {
                let member = command.bytes(2);
                on_sorted_set(command, move |set| optional_score(set.score(&member)))
            }),
            write("zincrby", 4, adding::increment),
            write("zrem", -3, remove),
            read_one("zcard", 2, |command| {
                on_sorted_set(command, |set| Reply::count(set.len()))
            }),
            read_one("zrank", -3, |command| rank(command, "zrank")).options("WITHSCORE"),
            read_one("zrevrank", -3, |command| rank(command, "zrevrank")).options("WITHSCORE"),
            read("zmscore", -3, |command| {
                let members = command.bytes_from(2);
                on_sorted_set(command, move |set| {
                    let scores = members.iter().map(|member| set.score(member));
                    Reply::Array(scores.map(optional_score).collect())
                })
            }),
            write("zpopmin", -2, |command| popping::pop(command, End::Lowest)),
            write("zpopmax", -2, |command| popping::pop(command, End::Highest)),
            write("zmpop", -4, popping::pop_first)
                .keys(0, 0, 0)
                .options("COUNT"),
            read("zrandmember", -2, random).options("WITHSCORES"),
            read("zscan", -3, scan).options("MATCH COUNT"),
        ],
        differences: "The pattern of `ZSCAN` can have at most 256 bytes if it contains `*`. `ZRANDMEMBER` accepts negative counts down to -16,384, and its reply can have at most 8 MiB, or the size of the collection.",
    },
    Group {
        commands: &[
            read("zrange", -4, |command| ranges::range(command, Form::Any))
                .options("BYSCORE BYLEX REV LIMIT WITHSCORES"),
            read("zrevrange", -4, |command| {
                ranges::range(command, Form::Reversed(By::Rank))
            })
            .options("WITHSCORES"),
            read("zrangebyscore", -4, |command| {
                ranges::range(command, Form::Forward(By::Score))
            })
            .options("LIMIT WITHSCORES"),
            read("zrevrangebyscore", -4, |command| {
                ranges::range(command, Form::Reversed(By::Score))
            })
            .options("LIMIT WITHSCORES"),
            read("zrangebylex", -4, |command| {
                ranges::range(command, Form::Forward(By::Member))
            })
            .options("LIMIT"),
            read("zrevrangebylex", -4, |command| {
                ranges::range(command, Form::Reversed(By::Member))
            })
            .options("LIMIT"),
            write("zrangestore", -5, ranges::store)
                .keys(1, 2, 1)
                .options("BYSCORE BYLEX REV LIMIT"),
            read("zcount", 4, |command| ranges::count(command, By::Score)),
            read("zlexcount", 4, |command| ranges::count(command, By::Member)),
            write("zremrangebyrank", 4, |command| {
                ranges::remove(command, By::Rank)
            }),
            write("zremrangebyscore", 4, |command| {
                ranges::remove(command, By::Score)
            }),
            write("zremrangebylex", 4, |command| {
                ranges::remove(command, By::Member)
            }),
        ],
        differences: "",
    },
    Group {
        commands: &[
            read("zunion", -3, |command| {
                combining::combine(command, Operation::Union)
            })
            .keys(0, 0, 0)
            .options("WEIGHTS AGGREGATE WITHSCORES"),
            read("zinter", -3, |command| {
                combining::combine(command, Operation::Intersection)
            })
            .keys(0, 0, 0)
            .options("WEIGHTS AGGREGATE WITHSCORES"),
            read("zdiff", -3, |command| {
                combining::combine(command, Operation::Difference)
            })
            .keys(0, 0, 0)
            .options("WITHSCORES"),
            write("zunionstore", -4, |command| {
                combining::store(command, Operation::Union)
            })
            .options("WEIGHTS AGGREGATE"),
            write("zinterstore", -4, |command| {
                combining::store(command, Operation::Intersection)
            })
            .options("WEIGHTS AGGREGATE"),
            write("zdiffstore", -4, |command| {
                combining::store(command, Operation::Difference)
            }),
            read("zintercard", -3, combining::count_common)
                .keys(0, 0, 0)
                .options("LIMIT"),
        ],
        differences: "",
    },
];

fn on_key(
    command: &Arguments,
    apply: impl Fn(&mut Entry) -> Result<Reply, Fault> + Send + Sync + 'static,
) -> ParseResult {
    Ok(Call::on_key(command, apply).into())
}

/// A command that only reads a sorted set.
fn on_sorted_set(
    command: &Arguments,
    look: impl Fn(&SortedSet) -> Reply + Send + Sync + 'static,
) -> ParseResult {
    on_key(command, move |entry| Ok(look(&entry.sorted_set()?)))
}

fn optional_score(score: Option<f64>) -> Reply {
    score.map_or(Reply::Null, Reply::Double)
}

/// A member with its score, as [`Reply::Pairs`] and [`Reply::Array`] need them.
fn scored((member, score): (Bytes, f64)) -> (Reply, Reply) {
    (Reply::Bytes(member), Reply::Double(score))
}

/// A score or weight in the arguments of a command. Numbers beyond the range of floats are errors.
fn score(given: &[u8]) -> Result<f64, Fault> {
    let score = float(given)?;
    let mut digits = given
        .iter()
        .take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_finite_and_not_zero = digits.any(|byte| (b'1'..=b'9').contains(byte));
    if is_finite_and_not_zero && (score.is_infinite() || score == 0.0) {
        return Err(Fault::NoFloat);
    }
    // Adding 0 turns -0 into 0.
    Ok(score + 0.0)
}

/// Sorts members by score, and those with the same score by their bytes.
fn sort(members: &mut [(Bytes, f64)]) {
    members.sort_unstable_by(|one, other| {
        let scores = one.1.total_cmp(&other.1);
        scores.then_with(|| one.0.cmp(&other.0))
    });
}

/// Replaces a value of any type with a sorted set that never expires. Returns their number.
pub(super) fn replace(entry: &mut Entry, members: &[(Bytes, f64)]) -> Result<Reply, Fault> {
    entry.delete();
    entry.put_sorted_set(SortedSet::of(members))?;
    Ok(Reply::count(members.len()))
}

fn remove(command: &Arguments) -> ParseResult {
    let members = command.bytes_from(2);
    on_key(command, move |entry| {
        let mut set = entry.sorted_set()?;
        let removed = members.iter().filter_map(|it| set.remove(it)).count();
        if removed > 0 {
            entry.put_sorted_set(set)?;
        }
        Ok(Reply::count(removed))
    })
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`. A negative count allows repetitions.
fn random(command: &Arguments) -> ParseResult {
    let count = match command.len() {
        2 => None,
        _ => Some(signed_count(command.get(2))?),
    };
    let has_scores = match command.len() {
        2 | 3 => false,
        4 if command.get(3).eq_ignore_ascii_case(b"withscores") => true,
        _ => return Err(Fault::Syntax),
    };
    if has_scores && count.is_some_and(|count| count.unsigned_abs() > i64::MAX.unsigned_abs() / 2) {
        return Err(Fault::OutOfRange);
    }
    on_key(command, move |entry| {
        let set = entry.sorted_set()?;
        let Some(count) = count else {
            if set.is_empty() {
                return Ok(Reply::Null);
            }
            let member = set.nth(entry.random(set.len()));
            return Ok(member.map_or(Reply::Null, |(member, _)| Reply::Bytes(member)));
        };
        let places = random_places(entry, set.len(), count)?;
        let members = places.into_iter().filter_map(|place| set.nth(place));
        match has_scores {
            true => bounded(entry, members.map(scored)).map(Reply::Pairs),
            false => {
                bounded(entry, members.map(|(member, _)| Reply::Bytes(member))).map(Reply::Array)
            }
        }
    })
}

fn scan(command: &Arguments) -> ParseResult {
    let options = scan_options(command)?;
    on_key(command, move |entry| {
        let set = entry.sorted_set()?;
        let scan = |cursor, count| set.scan(cursor, count);
        // ZSCAN returns scores as strings, even in RESP3.
        scan_reply(&options, set.is_empty(), scan, |(member, score)| {
            [member, double(score).into()]
        })
    })
}

/// `ZRANK key member [WITHSCORE]`, and ZREVRANK.
fn rank(command: &Arguments, name: &'static str) -> ParseResult {
    let (member, has_score) = (command.bytes(2), command.len() == 4);
    if command.len() > 4 {
        return Err(Fault::LateCount(name));
    } else if has_score && !command.is(3, "withscore") {
        return Err(Fault::Syntax);
    }
    on_sorted_set(command, move |set| {
        let rank = set.rank(&member).map(|rank| {
            Reply::count(if name == "zrank" {
                rank
            } else {
                set.len() - 1 - rank
            })
        });
        match (rank, has_score) {
            (None, false) => Reply::Null,
            (None, true) => Reply::NullArray,
            (Some(rank), false) => rank,
            (Some(rank), true) => Reply::Array(vec![rank, optional_score(set.score(&member))]),
        }
    })
}
