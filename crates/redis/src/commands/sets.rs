//! Commands on sets.

use bytes::Bytes;

use super::{
    call::Call,
    entry::Entry,
    listing::listed,
    members::{at_least, key_count, list_all, on_key},
    row::{Group, ParseResult, read, read_one, write},
    scanning::{bounded, random_places, scan_options, scan_reply, signed_count},
};
use crate::{
    collections::{Collection as _, Set},
    wire::{fault::Fault, parser::Arguments, reply::Reply},
};

pub(crate) const GROUPS: &[Group] = &[
    Group {
        commands: &[
            write("sadd", -3, add),
            write("srem", -3, remove),
            read_one("sismember", 3, |command| {
                let member = command.bytes(2);
                on_set(command, move |set| Ok(Reply::flag(set.contains(&member))))
            }),
            read("smismember", -3, |command| {
                let members = command.bytes_from(2);
                on_set(command, move |set| {
                    let found = members.iter().map(|it| Reply::flag(set.contains(it)));
                    Ok(Reply::Array(found.collect()))
                })
            }),
            read("smembers", 2, |command| {
                list_all(command, |entry| {
                    let set = entry.set()?;
                    Ok(listed!(entry, Set, set.len(), |set| set
                        .iter()
                        .map(Reply::Bytes)))
                })
            }),
            read_one("scard", 2, |command| {
                on_set(command, |set| Ok(Reply::count(set.len())))
            }),
            write("spop", -2, pop),
            read("srandmember", -2, random),
            write("smove", 4, transfer).keys(1, 2, 1),
            read("sscan", -3, |command| {
                let options = scan_options(command)?;
                on_set(command, move |set| {
                    let scan = |cursor, count| set.scan(cursor, count);
                    scan_reply(&options, set.is_empty(), scan, |member| [member])
                })
            })
            .options("MATCH COUNT"),
        ],
        differences: "Sets of up to 512 members are returned in the order of their bytes, even if all are integers. The pattern of `SSCAN` can have at most 256 bytes if it contains `*`. `SRANDMEMBER` accepts negative counts down to -16,384, and its reply can have at most 8 MiB, or the size of the collection.",
    },
    Group {
        commands: &[
            read("sinter", -2, |command| look(command, intersection)).all_keys(),
            read("sunion", -2, |command| look(command, union)).all_keys(),
            read("sdiff", -2, |command| look(command, difference)).all_keys(),
            read("sintercard", -3, count_common)
                .keys(0, 0, 0)
                .options("LIMIT"),
            write("sinterstore", -3, |command| store(command, intersection)).all_keys(),
            write("sunionstore", -3, |command| store(command, union)).all_keys(),
            write("sdiffstore", -3, |command| store(command, difference)).all_keys(),
        ],
        differences: "",
    },
];

/// A command that only reads a set.
fn on_set(
    command: &Arguments,
    look: impl Fn(Set) -> Result<Reply, Fault> + Send + Sync + 'static,
) -> ParseResult {
    on_key(command, move |entry| look(entry.set()?))
}

fn set_reply(members: impl Iterator<Item = Bytes>) -> Reply {
    Reply::Set(members.map(Reply::Bytes).collect())
}

fn set_of(members: &[Bytes]) -> Set {
    let mut set = Set::default();
    insert_all(&mut set, members);
    set
}

/// Adds members. Returns how many are new.
fn insert_all(set: &mut Set, members: &[Bytes]) -> usize {
    members.iter().filter(|member| set.insert(member)).count()
}

/// Removes members. Returns how many existed.
fn remove_all(set: &mut Set, members: &[Bytes]) -> usize {
    members.iter().filter(|member| set.remove(member)).count()
}

fn add(command: &Arguments) -> ParseResult {
    let members = command.bytes_from(2);
    let add = move |set: &mut Set| Reply::count(insert_all(set, &members));
    Ok(Call::adding(command, add).into())
}

fn remove(command: &Arguments) -> ParseResult {
    let members = command.bytes_from(2);
    on_key(command, move |entry| {
        let mut set = entry.set()?;
        let removed = remove_all(&mut set, &members);
        if removed > 0 {
            entry.put_set(set)?;
        }
        Ok(Reply::count(removed))
    })
}

/// Chooses random members, which repeat if the count is negative.
fn choose(entry: &mut Entry, set: &Set, count: i64) -> Result<Vec<Bytes>, Fault> {
    let places = random_places(entry, set.len(), count)?;
    Ok(places.into_iter().filter_map(|it| set.nth(it)).collect())
}

/// `SPOP key [count]`. With a count, the reply is a set.
fn pop(command: &Arguments) -> ParseResult {
    let count = match command.len() {
        2 => None,
        3 => Some(at_least(0, command.get(2), Fault::NotPositive)?),
        _ => return Err(Fault::Syntax),
    };
    on_key(command, move |entry| {
        let mut set = entry.set()?;
        let limit = count.map_or(-1, |count| i64::try_from(count).unwrap_or(i64::MAX));
        let popped = choose(entry, &set, limit)?;
        if !popped.is_empty() {
            remove_all(&mut set, &popped);
            entry.put_set(set)?;
        }
        let mut popped = popped.into_iter();
        match count {
            None => Ok(popped.next().map_or(Reply::Null, Reply::Bytes)),
            Some(_) => Ok(set_reply(popped)),
        }
    })
}

/// `SRANDMEMBER key [count]`. With a count, the reply is an array.
fn random(command: &Arguments) -> ParseResult {
    let count = match command.len() {
        2 => None,
        3 => Some(signed_count(command.get(2))?),
        _ => return Err(Fault::Syntax),
    };
    on_key(command, move |entry| {
        let set = entry.set()?;
        let mut chosen = choose(entry, &set, count.unwrap_or(-1))?.into_iter();
        match count {
            None => Ok(chosen.next().map_or(Reply::Null, Reply::Bytes)),
            Some(_) => bounded(entry, chosen.map(Reply::Bytes)).map(Reply::Array),
        }
    })
}

/// `SMOVE source destination member`
fn transfer(command: &Arguments) -> ParseResult {
    let (names, member) = (vec![command.bytes(1), command.bytes(2)], command.bytes(3));
    let is_same = names[0] == names[1];
    Ok(Call::on_keys(command, names, move |entries| {
        let mut source = entries[0].set()?;
        if source.is_empty() {
            return Ok(Reply::flag(false));
        }
        let mut target = entries[1].set()?;
        if is_same || !source.contains(&member) {
            return Ok(Reply::flag(source.contains(&member)));
        }
        source.remove(&member);
        entries[0].put_set(source)?;
        if target.insert(&member) {
            entries[1].put_set(target)?;
        }
        Ok(Reply::flag(true))
    })
    .into())
}

/// Combines sets. Returns each member once.
type Combine = fn(&[Set]) -> Vec<Bytes>;

/// The members that all sets have.
fn common(sets: &[Set]) -> impl Iterator<Item = Bytes> {
    let smallest = sets.iter().min_by_key(|set| set.len());
    let members = smallest.into_iter().flat_map(Set::iter);
    members.filter(move |member| sets.iter().all(|set| set.contains(member)))
}

fn intersection(sets: &[Set]) -> Vec<Bytes> {
    common(sets).collect()
}

fn union(sets: &[Set]) -> Vec<Bytes> {
    let mut members: Vec<Bytes> = sets.iter().flat_map(Set::iter).collect();
    members.sort();
    members.dedup();
    members
}

/// The members of the first set that no other set has.
fn difference(sets: &[Set]) -> Vec<Bytes> {
    let Some((first, others)) = sets.split_first() else {
        return Vec::new();
    };
    // Pairs the first set with each other set, and iterates over the smaller of the two, so that subtracting many small
    // sets from a large one is fast.
    let pairs = others.iter().map(|other| {
        if other.len() < first.len() {
            (other, first)
        } else {
            (first, other)
        }
    });
    let removed =
        pairs.flat_map(|(small, large)| small.iter().filter(move |it| large.contains(it)));
    let mut removed: Vec<Bytes> = removed.collect();
    removed.sort();
    let members = first.iter();
    members
        .filter(|member| removed.binary_search(member).is_err())
        .collect()
}

/// Removes repeated key names, which do not affect an intersection, union or difference. The first key stays in place,
/// because SDIFF subtracts the others from it.
fn distinct(mut names: Vec<Bytes>) -> Vec<Bytes> {
    let mut others = names.split_off(names.len().min(1));
    others.sort_unstable();
    others.dedup();
    names.extend(others);
    names
}

fn sets_of<'a>(entries: impl Iterator<Item = &'a Entry>) -> Result<Vec<Set>, Fault> {
    entries.map(Entry::set).collect()
}

fn look(command: &Arguments, combine: Combine) -> ParseResult {
    let names = distinct(command.bytes_from(1));
    Ok(Call::on_keys(command, names, move |entries| {
        let members = combine(&sets_of(entries.iter())?);
        Ok(set_reply(members.into_iter()))
    })
    .into())
}

/// `SINTERCARD numkeys key [key...] [LIMIT limit]`
fn count_common(command: &Arguments) -> ParseResult {
    const NEGATIVE_LIMIT: Fault = Fault::Other("ERR LIMIT can't be negative");
    let options = key_count(command.get(1))?.saturating_add(2);
    if options > command.len() {
        return Err(Fault::ManyKeys);
    }
    let mut limit = 0;
    for place in (options..command.len()).step_by(2) {
        if place + 1 == command.len() || !command.get(place).eq_ignore_ascii_case(b"limit") {
            return Err(Fault::Syntax);
        }
        limit = at_least(0, command.get(place + 1), NEGATIVE_LIMIT)?;
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    let names = (2..options).map(|place| command.bytes(place));
    let names = distinct(names.collect());
    Ok(Call::on_keys(command, names, move |entries| {
        let sets = sets_of(entries.iter())?;
        Ok(Reply::count(common(&sets).take(limit).count()))
    })
    .into())
}

/// Combines the sets at all keys but the first, and stores the result at the first key. That key loses its value, of
/// any type, and its expiry.
fn store(command: &Arguments, combine: Combine) -> ParseResult {
    let mut names = vec![command.bytes(1)];
    names.extend(distinct(command.bytes_from(2)));
    Ok(Call::on_keys(command, names, move |entries| {
        let members = combine(&sets_of(entries.iter().skip(1))?);
        let count = members.len();
        if !holds(&entries[0], &members) {
            entries[0].delete();
            entries[0].put_set(set_of(&members))?;
        }
        Ok(Reply::count(count))
    })
    .into())
}

/// Whether a key already has exactly these members, and no expiry.
fn holds(entry: &Entry, members: &[Bytes]) -> bool {
    let is_same =
        |set: Set| set.len() == members.len() && members.iter().all(|it| set.contains(it));
    entry.expires_at().is_none() && entry.set().is_ok_and(is_same)
}
