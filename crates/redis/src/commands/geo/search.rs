//! GEOSEARCH, GEOSEARCHSTORE, and the forms of GEORADIUS.

use bytes::Bytes;

use super::{
    coordinates, distance_reply,
    earth::{Point, Shape},
    point, unit,
};
use crate::{
    collections::{Collection as _, SortedSet},
    commands::{call::Call, members::on_key, row::ParseResult, sorted_sets::replace},
    wire::{
        fault::{Fault, lossy_text},
        numbers::{float, integer},
        parser::Arguments,
        reply::Reply,
        subcommand::lower,
    },
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Search,
    SearchStore,
    /// GEORADIUS
    Radius {
        may_store: bool,
    },
    /// GEORADIUSBYMEMBER
    Member {
        may_store: bool,
    },
}

enum Centre {
    Point(Point),
    Member(Bytes),
}

/// A shape, and the length of the client's unit in metres.
type Area = (Shape, f64);

#[derive(Default)]
struct Options {
    centre: Option<Centre>,
    area: Option<Area>,
    is_descending: Option<bool>,
    count: Option<usize>,
    /// Whether the search ends with the first `count` places that it finds.
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_coordinates: bool,
    destination: Option<Bytes>,
    stores_distance: bool,
}

struct Place {
    member: Bytes,
    score: f64,
    /// In the client's unit.
    distance: f64,
}

fn length(given: &[u8], error: &'static str) -> Result<f64, Fault> {
    float(given).map_err(|_| Fault::Other(error))
}

fn circle(command: &Arguments, place: usize) -> Result<Area, Fault> {
    let radius = length(command.get(place), "ERR need numeric radius")?;
    if radius < 0.0 {
        return Err(Fault::Other("ERR radius cannot be negative"));
    }
    unit(command.get(place + 1)).map(|unit| {
        (
            Shape::Circle {
                radius: radius * unit,
            },
            unit,
        )
    })
}

fn rectangle(command: &Arguments, place: usize) -> Result<Area, Fault> {
    let width = length(command.get(place), "ERR need numeric width")?;
    let height = length(command.get(place + 1), "ERR need numeric height")?;
    if width.min(height) < 0.0 {
        return Err(Fault::Other("ERR height or width cannot be negative"));
    }
    unit(command.get(place + 2)).map(|unit| {
        (
            Shape::Rectangle {
                width: width * unit,
                height: height * unit,
            },
            unit,
        )
    })
}

impl Options {
    fn parse(command: &Arguments, form: Form) -> Result<Self, Fault> {
        let mut options = Self::default();
        let mut place = match form {
            Form::Search => 2,
            Form::SearchStore => {
                options.destination = Some(command.bytes(1));
                3
            }
            Form::Radius { .. } => {
                (options.centre, options.area) = (
                    Some(Centre::Point(point(command, 2)?)),
                    Some(circle(command, 4)?),
                );
                6
            }
            Form::Member { .. } => {
                (options.centre, options.area) = (
                    Some(Centre::Member(command.bytes(2))),
                    Some(circle(command, 3)?),
                );
                5
            }
        };
        while place < command.len() {
            place += 1 + options.add(command, place, form)?;
        }
        let name = || lossy_text(command.get(0));
        let error = if options.destination.is_some() && options.has_details() {
            let what = if form == Form::SearchStore {
                "GEOSEARCHSTORE"
            } else {
                "STORE option in GEORADIUS"
            };
            format!("{what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if options.centre.is_none() {
            format!(
                "exactly one of FROMMEMBER or FROMLONLAT can be specified for {}",
                name()
            )
        } else if options.area.is_none() {
            format!(
                "exactly one of BYRADIUS and BYBOX can be specified for {}",
                name()
            )
        } else if options.takes_any && options.count.is_none() {
            "the ANY argument requires COUNT argument".to_owned()
        } else {
            return Ok(options);
        };
        Err(Fault::Described(format!("ERR {error}")))
    }

    /// Parses the option at `place`. Returns the number of its arguments.
    fn add(&mut self, command: &Arguments, place: usize, form: Form) -> Result<usize, Fault> {
        let may_store = matches!(
            form,
            Form::Radius { may_store: true } | Form::Member { may_store: true }
        );
        let (option, next) = (lower(command.get(place)), place + 1);
        let arguments = match option.as_str() {
            "storedist" if !may_store => 0,
            "count" | "store" | "storedist" | "frommember" => 1,
            "fromlonlat" | "byradius" => 2,
            "bybox" => 3,
            _ => 0,
        };
        match option.as_str() {
            _ if next + arguments > command.len() => return Err(Fault::Syntax),
            "withdist" => self.with_distance = true,
            "withhash" => self.with_hash = true,
            "withcoord" => self.with_coordinates = true,
            "any" => self.takes_any = true,
            "asc" | "desc" => self.is_descending = Some(option == "desc"),
            "count" => {
                let count = usize::try_from(integer(command.get(next))?)
                    .ok()
                    .filter(|it| *it > 0);
                self.count = Some(count.ok_or(Fault::Other("ERR COUNT must be > 0"))?);
            }
            "store" | "storedist" if may_store => {
                (self.destination, self.stores_distance) =
                    (Some(command.bytes(next)), option == "storedist");
            }
            "storedist" if form == Form::SearchStore => self.stores_distance = true,
            "frommember" if self.centre.is_none() => {
                self.centre = Some(Centre::Member(command.bytes(next)))
            }
            "fromlonlat" if self.centre.is_none() => {
                self.centre = Some(Centre::Point(point(command, next)?))
            }
            "byradius" if self.area.is_none() => self.area = Some(circle(command, next)?),
            "bybox" if self.area.is_none() => self.area = Some(rectangle(command, next)?),
            _ => return Err(Fault::Syntax),
        }
        Ok(arguments)
    }

    const fn has_details(&self) -> bool {
        self.with_distance || self.with_hash || self.with_coordinates
    }

    fn search(&self, set: &SortedSet) -> Result<Vec<Place>, Fault> {
        const NO_MEMBER: Fault = Fault::Other("ERR could not decode requested zset member");
        let (Some(centre), Some((shape, unit)), false) = (&self.centre, self.area, set.is_empty())
        else {
            return Ok(Vec::new());
        };
        let centre = match centre {
            Centre::Point(point) => *point,
            Centre::Member(member) => Point::of_score(set.score(member).ok_or(NO_MEMBER)?),
        };
        let candidates = shape.cells(centre).into_iter().flat_map(|scores| {
            let [first, end] = [scores.start, scores.end]
                .map(|bound| set.partition_point(|_, score| score < bound));
            set.iter().skip(first).take(end.saturating_sub(first))
        });
        let found = candidates.filter_map(|(member, score)| {
            Some(Place {
                member,
                score,
                distance: shape.distance_within(centre, Point::of_score(score))? / unit,
            })
        });
        let count = self.count.unwrap_or(usize::MAX);
        let mut places =
            Vec::from_iter(found.take(if self.takes_any { count } else { usize::MAX }));
        match self
            .is_descending
            .or(self.count.filter(|_| !self.takes_any).map(|_| false))
        {
            None => {}
            Some(false) => places.sort_by(|one, other| one.distance.total_cmp(&other.distance)),
            Some(true) => places.sort_by(|one, other| other.distance.total_cmp(&one.distance)),
        }
        places.truncate(count);
        Ok(places)
    }

    fn reply(
        &self,
        Place {
            member,
            score,
            distance,
        }: Place,
    ) -> Reply {
        if !self.has_details() {
            return Reply::Bytes(member);
        }
        let mut parts = vec![Reply::Bytes(member)];
        parts.extend(self.with_distance.then(|| distance_reply(distance)));
        parts.extend(self.with_hash.then_some(Reply::Integer(score as i64)));
        parts.extend(
            self.with_coordinates
                .then(|| coordinates(Point::of_score(score))),
        );
        Reply::Array(parts)
    }
}

pub(super) fn parse(command: &Arguments, form: Form) -> ParseResult {
    let options = Options::parse(command, form)?;
    let Some(destination) = options.destination.clone() else {
        return on_key(command, move |entry| {
            Ok(Reply::Array(
                options
                    .search(&entry.sorted_set()?)?
                    .into_iter()
                    .map(|it| options.reply(it))
                    .collect(),
            ))
        });
    };
    let source = command.bytes(if form == Form::SearchStore { 2 } else { 1 });
    let call = Call::on_keys(command, vec![destination, source], move |entries| {
        let places = options.search(&entries[1].sorted_set()?)?.into_iter();
        let members = places.map(|it| {
            (
                it.member,
                if options.stores_distance {
                    it.distance
                } else {
                    it.score
                },
            )
        });
        replace(&mut entries[0], &Vec::from_iter(members))
    });
    Ok(call.into())
}
