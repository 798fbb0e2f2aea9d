//! Commands on places. A place is a member of a sorted set, whose score is its position as a geohash.

mod earth;
mod search;

use self::{earth::Point, search::Form};
use super::{
    call::Call,
    members::on_key,
    row::{Group, ParseResult, read, write},
};
use crate::{
    collections::SortedSet,
    wire::{fault::Fault, numbers::float, parser::Arguments, reply::Reply, subcommand::lower},
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        write("geoadd", -5, add).options("NX XX CH"),
        read("geopos", -2, |command| {
            describe(command, Reply::NullArray, coordinates)
        }),
        read("geohash", -2, |command| {
            describe(command, Reply::Null, |point| {
                Reply::text(point.standard_hash())
            })
        }),
        read("geodist", -4, distance),
        read("geosearch", -7, |command| {
            search::parse(command, Form::Search)
        }),
        write("geosearchstore", -8, |command| {
            search::parse(command, Form::SearchStore)
        })
        .keys(1, 2, 1),
        write("georadius", -6, |command| {
            search::parse(command, Form::Radius { may_store: true })
        }),
        read("georadius_ro", -6, |command| {
            search::parse(command, Form::Radius { may_store: false })
        }),
        write("georadiusbymember", -5, |command| {
            search::parse(command, Form::Member { may_store: true })
        }),
        read("georadiusbymember_ro", -5, |command| {
            search::parse(command, Form::Member { may_store: false })
        }),
    ],
    differences: "Without `ASC` or `DESC`, the order of results can differ, and with `ANY` their choice.",
}];

/// Parses a longitude at `place`, and the latitude after it.
fn point(command: &Arguments, place: usize) -> Result<Point, Fault> {
    let (longitude, latitude) = (float(command.get(place))?, float(command.get(place + 1))?);
    let invalid = || {
        Fault::Described(format!(
            "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
        ))
    };
    Point::new(longitude, latitude).ok_or_else(invalid)
}

/// The length of a unit in metres.
fn unit(given: &[u8]) -> Result<f64, Fault> {
    match lower(given).as_str() {
        "m" => Ok(1.0),
        "km" => Ok(1000.0),
        "ft" => Ok(0.3048),
        "mi" => Ok(1609.34),
        _ => Err(Fault::Other(
            "ERR unsupported unit provided. please use M, KM, FT, MI",
        )),
    }
}

fn coordinates(point: Point) -> Reply {
    let number = |number: f64| {
        let text = format!("{number:.17}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        Reply::Typed(Box::new(Reply::text(text)), format!(",{text}\r\n").into())
    };
    Reply::Array(vec![number(point.longitude), number(point.latitude)])
}

fn distance_reply(distance: f64) -> Reply {
    Reply::text(format!("{distance:.4}"))
}

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member...]`
fn add(command: &Arguments) -> ParseResult {
    let options = Vec::from_iter(
        command
            .from(2)
            .map(lower)
            .take_while(|it| ["nx", "xx", "ch"].contains(&it.as_str())),
    );
    let [only_new, only_old, counts_changed] =
        ["nx", "xx", "ch"].map(|name| options.iter().any(|it| it == name));
    let first = 2 + options.len();
    if first == command.len()
        || !(command.len() - first).is_multiple_of(3)
        || (only_new && only_old)
    {
        return Err(Fault::Syntax);
    }
    let places = (first..command.len())
        .step_by(3)
        .map(|at| Ok((command.bytes(at + 2), point(command, at)?.score())));
    let places = places.collect::<Result<Vec<_>, Fault>>()?;
    let add = move |set: &mut SortedSet| {
        let counted = places.iter().filter(|(member, score)| {
            let is_allowed = if set.score(member).is_some() {
                !only_new
            } else {
                !only_old
            };
            is_allowed
                && set
                    .insert(member, *score)
                    .is_none_or(|old| counts_changed && old != *score)
        });
        Reply::count(counted.count())
    };
    Ok(Call::adding(command, add).into())
}

/// `GEOPOS | GEOHASH key [member...]`
fn describe(command: &Arguments, missing: Reply, reply: fn(Point) -> Reply) -> ParseResult {
    let members = command.bytes_from(2);
    on_key(command, move |entry| {
        let set = entry.sorted_set()?;
        let points = members
            .iter()
            .map(|member| set.score(member).map(Point::of_score));
        Ok(Reply::Array(
            points.map(|it| it.map_or(missing.clone(), reply)).collect(),
        ))
    })
}

/// `GEODIST key member member [unit]`
fn distance(command: &Arguments) -> ParseResult {
    let unit = match command.len() {
        4 => 1.0,
        5 => unit(command.get(4))?,
        _ => return Err(Fault::Syntax),
    };
    let members = [command.bytes(2), command.bytes(3)];
    on_key(command, move |entry| {
        let set = entry.sorted_set()?;
        let [one, other] = members
            .each_ref()
            .map(|it| set.score(it).map(Point::of_score));
        Ok(one.zip(other).map_or(Reply::Null, |(one, other)| {
            distance_reply(one.distance(other) / unit)
        }))
    })
}
