//! Unions, intersections and differences. Sets count as sorted sets whose members have score 1.

use bytes::Bytes;

use super::{replace, score, scored, sort};
use crate::{
    collections::{Collection as _, Set, SortedSet},
    commands::{
        call::Call,
        entry::{Entries, Entry},
        row::ParseResult,
    },
    wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply, subcommand::lower},
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Union,
    Intersection,
    /// The members of the first sorted set that no other one has.
    Difference,
}

/// How the weighted scores of a member are combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn parse(given: &[u8]) -> Result<Self, Fault> {
        match given {
            given if given.eq_ignore_ascii_case(b"sum") => Ok(Self::Sum),
            given if given.eq_ignore_ascii_case(b"min") => Ok(Self::Min),
            given if given.eq_ignore_ascii_case(b"max") => Ok(Self::Max),
            _ => Err(Fault::Syntax),
        }
    }

    fn apply(self, one: f64, other: f64) -> f64 {
        match self {
            Self::Sum => number_or_zero(one + other),
            Self::Min => one.min(other),
            Self::Max => one.max(other),
        }
    }
}

/// The sum of infinite scores with different signs is 0, and so is an infinite score with weight 0.
fn number_or_zero(score: f64) -> f64 {
    // Adding 0 turns -0 into 0.
    if score.is_nan() { 0.0 } else { score + 0.0 }
}

enum Members {
    SortedSet(SortedSet),
    Set(Set),
}

/// One input of an operation.
struct Source {
    members: Members,
    weight: f64,
}

impl Source {
    fn read(entry: &Entry, weight: f64) -> Result<Self, Fault> {
        let members = match entry.sorted_set() {
            Ok(set) => Members::SortedSet(set),
            Err(Fault::WrongType) => Members::Set(entry.set()?),
            Err(fault) => return Err(fault),
        };
        Ok(Self { members, weight })
    }

    fn len(&self) -> usize {
        match &self.members {
            Members::SortedSet(set) => set.len(),
            Members::Set(set) => set.len(),
        }
    }

    /// The weighted score of a member. NaN for an infinite score with weight 0.
    fn score(&self, member: &[u8]) -> Option<f64> {
        let score = match &self.members {
            Members::SortedSet(set) => set.score(member),
            Members::Set(set) => set.contains(member).then_some(1.0),
        };
        score.map(|score| score * self.weight)
    }

    /// Members with their weighted scores.
    fn iter(&self) -> impl Iterator<Item = (Bytes, f64)> {
        let members: Box<dyn Iterator<Item = (Bytes, f64)> + '_> = match &self.members {
            Members::SortedSet(set) => Box::new(set.iter()),
            Members::Set(set) => Box::new(set.iter().map(|member| (member, 1.0))),
        };
        members.map(|(member, score)| (member, number_or_zero(score * self.weight)))
    }
}

fn union(sources: &[Source], aggregate: Aggregate) -> Vec<(Bytes, f64)> {
    let mut members: Vec<_> = sources.iter().flat_map(Source::iter).collect();
    members.sort_by(|one, other| one.0.cmp(&other.0));
    members.dedup_by(|next, kept| {
        let is_same = next.0 == kept.0;
        if is_same {
            kept.1 = aggregate.apply(kept.1, next.1);
        }
        is_same
    });
    members
}

/// The first source must be the smallest one.
fn intersection(sources: &[Source], aggregate: Aggregate) -> impl Iterator<Item = (Bytes, f64)> {
    let members = sources.iter().take(1).flat_map(Source::iter);
    members.filter_map(move |(member, first)| {
        let mut scores = sources.iter().skip(1).map(|source| source.score(&member));
        let score = scores.try_fold(first, |total, score| Some(aggregate.apply(total, score?)))?;
        Some((member, score))
    })
}

fn difference(sources: &[Source]) -> Vec<(Bytes, f64)> {
    let Some((first, others)) = sources.split_first() else {
        return Vec::new();
    };
    // Pairs the first source with each other source, and iterates over the smaller of the two, so that subtracting many
    // small sorted sets from a large one is fast.
    let pairs = others.iter().map(|other| {
        if other.len() < first.len() {
            (other, first)
        } else {
            (first, other)
        }
    });
    let removed = pairs.flat_map(|(small, large)| {
        let members = small.iter().map(|(member, _)| member);
        members.filter(move |member| large.score(member).is_some())
    });
    let mut removed: Vec<Bytes> = removed.collect();
    removed.sort_unstable();
    let members = first.iter();
    members
        .filter(|(member, _)| removed.binary_search(member).is_err())
        .collect()
}

/// A key of a command, by its place among the keys, with the weight of its scores.
type WeightedKey = (usize, f64);

/// Merges the weights of keys that are given several times, so that a short command cannot read a large value many
/// times. At most three weights remain for each key.
fn merged(keys: &[Bytes], mut sources: Vec<WeightedKey>, aggregate: Aggregate) -> Vec<WeightedKey> {
    /// Up to this many keys are not merged, because a sum with both infinities depends on the order of its terms.
    const UNMERGED_MAX: usize = 16;
    if sources.len() <= UNMERGED_MAX {
        return sources;
    }
    sources.sort_by(|one, other| {
        let names = keys[one.0].cmp(&keys[other.0]);
        names.then_with(|| one.1.total_cmp(&other.1))
    });
    let mut merged = Vec::with_capacity(sources.len());
    for same in sources.chunk_by(|one, other| keys[one.0] == keys[other.0]) {
        if aggregate == Aggregate::Sum {
            // Adds up positive, negative and zero weights separately. A single total would be wrong for infinite
            // scores: with the weights 2 and -1, the sum is inf - inf, which counts as 0, but the total weight 1 gives
            // inf.
            let sign = |weight: f64| weight.partial_cmp(&0.0);
            let by_sign = same.chunk_by(|one, other| sign(one.1) == sign(other.1));
            merged.extend(by_sign.map(|same| {
                let weights = same.iter().map(|(_, weight)| weight);
                (same[0].0, weights.sum::<f64>())
            }));
        } else {
            // For MIN and MAX, only the lowest and the highest weight of a key can determine the result.
            merged.extend(same.first());
            merged.extend(same[1..].last());
        }
    }
    merged.sort_by_key(|(key, _)| *key);
    merged
}

/// Parses `numkeys key [key...]` from `place` on.
fn source_keys(command: &Arguments, place: usize) -> Result<Vec<Bytes>, Fault> {
    let count = integer(command.get(place))?;
    if count < 1 {
        return Err(Fault::NoInputKeys(lower(command.get(0))));
    }
    let end = usize::try_from(count).unwrap_or(usize::MAX);
    let end = end.saturating_add(place + 1);
    if end > command.len() {
        return Err(Fault::Syntax);
    }
    Ok((place + 1..end).map(|place| command.bytes(place)).collect())
}

fn read_sources(
    entries: &Entries<'_>,
    first: usize,
    sources: &[WeightedKey],
) -> Result<Vec<Source>, Fault> {
    let sources = sources.iter();
    let sources = sources.map(|(key, weight)| Source::read(&entries[first + key], *weight));
    sources.collect()
}

/// Returns the sources sorted by size, the smallest first, as Redis orders them. The order matters, because a sum of
/// infinite scores depends on it.
fn read_sorted(
    entries: &Entries<'_>,
    first: usize,
    sources: &[WeightedKey],
) -> Result<Vec<Source>, Fault> {
    let mut sources = read_sources(entries, first, sources)?;
    sources.sort_by_key(Source::len);
    Ok(sources)
}

/// A parsed operation.
struct Combination {
    operation: Operation,
    aggregate: Aggregate,
    /// The weights of all keys.
    weights: Vec<f64>,
    has_scores: bool,
}

impl Combination {
    /// Parses `[WEIGHTS weight...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]` from `place` on.
    fn parse(
        command: &Arguments,
        mut place: usize,
        operation: Operation,
        keys: usize,
    ) -> Result<Self, Fault> {
        let mut combination = Self {
            operation,
            aggregate: Aggregate::Sum,
            weights: vec![1.0; keys],
            has_scores: false,
        };
        let is_weighted = operation != Operation::Difference;
        while place < command.len() {
            let option = command.get(place);
            let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
            if is(b"withscores") {
                combination.has_scores = true;
            } else if is(b"weights") && is_weighted && place + keys < command.len() {
                for weight in &mut combination.weights {
                    place += 1;
                    *weight = score(command.get(place))
                        .map_err(|_| Fault::Other("ERR weight value is not a float"))?;
                }
            } else if is(b"aggregate") && is_weighted {
                place += 1;
                combination.aggregate = Aggregate::parse(command.get(place))?;
            } else {
                return Err(Fault::Syntax);
            }
            place += 1;
        }
        Ok(combination)
    }

    /// Returns a function that computes the members of the result, ordered like a sorted set. `first` is the place of
    /// the first source among the keys of the command.
    fn members(
        self,
        keys: &[Bytes],
        first: usize,
    ) -> impl Fn(&Entries<'_>) -> Result<Vec<(Bytes, f64)>, Fault> + use<> {
        let (operation, aggregate) = (self.operation, self.aggregate);
        let mut sources: Vec<WeightedKey> = self.weights.into_iter().enumerate().collect();
        // The other sources of a difference are subtracted from the first one, so it is not merged with them.
        let others = sources.split_off(usize::from(operation == Operation::Difference));
        sources.extend(merged(keys, others, aggregate));
        move |entries| {
            let mut members = match operation {
                Operation::Union => union(&read_sorted(entries, first, &sources)?, aggregate),
                Operation::Intersection => {
                    intersection(&read_sorted(entries, first, &sources)?, aggregate).collect()
                }
                Operation::Difference => difference(&read_sources(entries, first, &sources)?),
            };
            sort(&mut members);
            Ok(members)
        }
    }
}

/// A command with invalid options. As in Redis, if a source also has the wrong type, the command reports that error
/// instead. `destinations` is the number of keys before the sources.
fn invalid(
    command: &Arguments,
    keys: Vec<Bytes>,
    destinations: usize,
    fault: Fault,
) -> ParseResult {
    let sources: Vec<WeightedKey> = (0..keys.len() - destinations)
        .map(|key| (key, 1.0))
        .collect();
    Ok(Call::on_keys(command, keys, move |entries| {
        read_sources(entries, destinations, &sources)?;
        Err(fault.clone())
    })
    .into())
}

/// ZUNION, ZINTER and ZDIFF.
pub(super) fn combine(command: &Arguments, operation: Operation) -> ParseResult {
    let keys = source_keys(command, 1)?;
    let combination = match Combination::parse(command, 2 + keys.len(), operation, keys.len()) {
        Ok(combination) => combination,
        Err(fault) => return invalid(command, keys, 0, fault),
    };
    let has_scores = combination.has_scores;
    let members = combination.members(&keys, 0);
    Ok(Call::on_keys(command, keys, move |entries| {
        let members = members(entries)?.into_iter();
        Ok(if has_scores {
            Reply::Pairs(members.map(scored).collect())
        } else {
            Reply::list(members.map(|(member, _)| member))
        })
    })
    .into())
}

/// ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE, whose first key is the destination.
pub(super) fn store(command: &Arguments, operation: Operation) -> ParseResult {
    let sources = source_keys(command, 2)?;
    let count = sources.len();
    let mut keys = vec![command.bytes(1)];
    keys.extend_from_slice(&sources);
    let combination = match Combination::parse(command, 3 + count, operation, count) {
        Ok(combination) if combination.has_scores => Err(Fault::Syntax),
        parsed => parsed,
    };
    let combination = match combination {
        Ok(combination) => combination,
        Err(fault) => return invalid(command, keys, 1, fault),
    };
    let members = combination.members(&sources, 1);
    Ok(Call::on_keys(command, keys, move |entries| {
        let members = members(entries)?;
        replace(&mut entries[0], &members)
    })
    .into())
}

/// `ZINTERCARD numkeys key [key...] [LIMIT limit]`. Limit 0 means no limit.
pub(super) fn count_common(command: &Arguments) -> ParseResult {
    let keys = source_keys(command, 1)?;
    let limit = match limit(command, 2 + keys.len()) {
        Ok(0) => usize::MAX,
        Ok(limit) => limit,
        Err(fault) => return invalid(command, keys, 0, fault),
    };
    let sources = (0..keys.len()).map(|key| (key, 1.0)).collect();
    let sources = merged(&keys, sources, Aggregate::Sum);
    Ok(Call::on_keys(command, keys, move |entries| {
        let sources = read_sorted(entries, 0, &sources)?;
        let common = intersection(&sources, Aggregate::Sum);
        Ok(Reply::count(common.take(limit).count()))
    })
    .into())
}

/// Parses `[LIMIT limit]` from `first` on.
fn limit(command: &Arguments, first: usize) -> Result<usize, Fault> {
    let mut limit = 0;
    for place in (first..command.len()).step_by(2) {
        if !command.get(place).eq_ignore_ascii_case(b"limit") || place + 1 == command.len() {
            return Err(Fault::Syntax);
        }
        let given = integer(command.get(place + 1)).ok();
        let given = given.and_then(|limit| usize::try_from(limit).ok());
        limit = given.ok_or(Fault::Other("ERR LIMIT can't be negative"))?;
    }
    Ok(limit)
}
