//! Reads values.

use std::io::Read;

use super::{
    Contents, Error, Settings, Skipped, VALKEY_VERSION,
    builder::Builder,
    compact::{Elements, Encoding},
    input::{Header, Input},
    streams, types,
};
use crate::{
    collections::{Collection, Hash, List, Set, SortedSet},
    store::{Form, Value},
};

/// Reads a value of the type with this number.
pub(super) fn value<R: Read>(
    input: &mut Input<R>,
    number: u8,
    settings: Settings,
) -> Result<Contents, Error> {
    use Encoding::{Intset, Listpack, Ziplist};
    let version = input.version;
    let reader = Reader { input, settings };
    match number {
        types::VALKEY_EXPIRING_HASH if version >= VALKEY_VERSION => {
            reader.hash(|_| Ok(None), |input| Ok(Some(input.time()?)))
        }
        types::VALKEY_EXPIRING_HASH.. if version >= VALKEY_VERSION => {
            Err(Error::UnknownType { number, version })
        }
        types::STRING => reader.string(),
        types::LIST => reader.members(List::push_back),
        types::LIST_ZIPLIST => reader.compact(Ziplist, push),
        types::LIST_OF_ZIPLISTS => reader.blocks(Ziplist),
        types::LIST_OF_LISTPACKS => reader.blocks(Listpack),
        types::SET => reader.members(Set::insert),
        types::SET_INTSET => reader.compact(Intset, insert),
        types::SET_LISTPACK => reader.compact(Listpack, insert),
        types::SORTED_SET => reader.sorted_set(|input| input.array().map(f64::from_le_bytes)),
        types::SORTED_SET_WITH_TEXT => reader.sorted_set(text_score),
        types::SORTED_SET_ZIPLIST => reader.compact(Ziplist, insert_scored),
        types::SORTED_SET_LISTPACK => reader.compact(Listpack, insert_scored),
        types::HASH => reader.hash(|_| Ok(None), |_| Ok(None)),
        types::HASH_ZIPLIST => reader.compact_hash(Ziplist, false),
        types::HASH_LISTPACK => reader.compact_hash(Listpack, false),
        types::EXPIRING_HASH => {
            // Each field has 0, or its expiry minus the earliest one plus 1.
            let earliest = reader.input.time()?;
            reader.hash(
                |input| {
                    Ok(input
                        .length()?
                        .checked_sub(1)
                        .map(|it| earliest.saturating_add_unsigned(it)))
                },
                |_| Ok(None),
            )
        }
        types::EXPIRING_HASH_LISTPACK => reader
            .input
            .time()
            .and_then(|_earliest| reader.compact_hash(Listpack, true)),
        types::STREAM
        | types::STREAM_WITH_COUNTERS
        | types::STREAM_WITH_ACTIVITY
        | types::STREAM_WITH_PRODUCERS
        | types::STREAM_WITH_RELEASES => streams::read(input, number, settings),
        types::MODULE => {
            let name = module_name(input.length()?);
            input
                .skip_module_data()
                .map(|()| Contents::Skipped(Skipped::Module(name)))
        }
        types::ARRAY => skip_array(input).map(|()| Contents::Skipped(Skipped::Type("an array"))),
        types::HASH_ZIPMAP => input
            .skip_string()
            .map(|()| Contents::Skipped(Skipped::Type("a hash in the format of Redis 2.4"))),
        _ => Err(Error::UnknownType { number, version }),
    }
}

struct Reader<'a, R> {
    input: &'a mut Input<R>,
    settings: Settings,
}

impl<R: Read> Reader<'_, R> {
    fn string(self) -> Result<Contents, Error> {
        let (header, bytes_max) = (self.input.header()?, self.settings.bytes_max);
        let Some(bytes) = self.input.string_after(&header, bytes_max)? else {
            return Ok(Contents::Skipped(Skipped::Large { bytes_max }));
        };
        let form = if matches!(
            header,
            Header::Plain {
                is_marked: true,
                ..
            }
        ) {
            Form::Bytes
        } else {
            Form::of(&bytes)
        };
        Ok(Contents::Value(Value::string(bytes.into(), form)))
    }

    /// Reads a count, and calls `read` that often.
    fn counted<T: Collection>(
        self,
        read: impl Fn(&mut Builder<T>, &mut Input<R>) -> Result<(), Error>,
    ) -> Result<Contents, Error> {
        let mut builder = Builder::new(self.settings);
        (0..self.input.length()?).try_for_each(|_| read(&mut builder, self.input))?;
        Ok(builder.finish(false))
    }

    fn members<T: Collection, U>(self, add: fn(&mut T, &[u8]) -> U) -> Result<Contents, Error> {
        self.counted(|builder, input| {
            if let Some(member) = builder.string(input)? {
                builder.add(member.len(), |it| add(it, &member));
            }
            Ok(())
        })
    }

    fn sorted_set(self, score: fn(&mut Input<R>) -> Result<f64, Error>) -> Result<Contents, Error> {
        self.counted(|builder, input| {
            let (member, score) = (builder.string(input)?, score(input)?);
            member.map_or(Ok(()), |member| add_scored(builder, &member, score))
        })
    }

    /// `before` and `after` read the expiry of a field, if the type has it in that place.
    fn hash(
        self,
        before: impl Fn(&mut Input<R>) -> Result<Option<i64>, Error>,
        after: impl Fn(&mut Input<R>) -> Result<Option<i64>, Error>,
    ) -> Result<Contents, Error> {
        let settings = self.settings;
        self.counted(|builder, input| {
            let (first, name, value, second) = (
                before(input)?,
                builder.string(input)?,
                builder.string(input)?,
                after(input)?,
            );
            if let Some((name, value)) = name.zip(value) {
                add_field(builder, &name, &value, first.or(second), settings);
            }
            Ok(())
        })
    }

    fn compact<T: Collection>(
        self,
        encoding: Encoding,
        add: impl Fn(&mut Builder<T>, &mut Elements<'_>) -> Result<(), Error>,
    ) -> Result<Contents, Error> {
        let mut builder = Builder::new(self.settings);
        add_compact(&mut builder, self.input, encoding, add)?;
        Ok(builder.finish(false))
    }

    fn compact_hash(self, encoding: Encoding, has_expiries: bool) -> Result<Contents, Error> {
        let settings = self.settings;
        self.compact(encoding, |builder, elements| {
            let (name, value) = (elements.text()?, elements.text()?);
            add_field(
                builder,
                &name,
                &value,
                has_expiries.then(|| elements.integer()).transpose()?,
                settings,
            );
            Ok(())
        })
    }

    /// A list that consists of compact lists. With listpacks, a block can also be one large element.
    fn blocks(self, encoding: Encoding) -> Result<Contents, Error> {
        const ONE_ELEMENT: u64 = 1;
        self.counted(|builder: &mut Builder<List>, input| {
            if matches!(encoding, Encoding::Ziplist) || input.length()? != ONE_ELEMENT {
                return add_compact(builder, input, encoding, push);
            }
            if let Some(element) = builder.string(input)? {
                builder.add(element.len(), |list| list.push_back(&element));
            }
            Ok(())
        })
    }
}

fn add_compact<T: Collection>(
    builder: &mut Builder<T>,
    input: &mut Input<impl Read>,
    encoding: Encoding,
    add: impl Fn(&mut Builder<T>, &mut Elements<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let Some(bytes) = builder.string(input)? else {
        return Ok(());
    };
    let mut elements = Elements::new(encoding, &bytes)?;
    while !elements.is_empty() && !builder.is_dropped() {
        add(builder, &mut elements)?;
    }
    Ok(())
}

fn push(builder: &mut Builder<List>, elements: &mut Elements<'_>) -> Result<(), Error> {
    elements
        .text()
        .map(|element| builder.add(element.len(), |list| list.push_back(&element)))
}

fn insert(builder: &mut Builder<Set>, elements: &mut Elements<'_>) -> Result<(), Error> {
    elements
        .text()
        .map(|member| builder.add(member.len(), |set| set.insert(&member)))
}

fn insert_scored(
    builder: &mut Builder<SortedSet>,
    elements: &mut Elements<'_>,
) -> Result<(), Error> {
    let (member, score) = (elements.text()?, parse_score(&elements.text()?));
    add_scored(builder, &member, score)
}

/// NaN if the text is no number.
fn parse_score(text: &[u8]) -> f64 {
    str::from_utf8(text)
        .ok()
        .and_then(|it| it.parse().ok())
        .unwrap_or(f64::NAN)
}

fn text_score(input: &mut Input<impl Read>) -> Result<f64, Error> {
    Ok(match input.byte()? {
        253 => f64::NAN,
        254 => f64::INFINITY,
        255 => f64::NEG_INFINITY,
        length => parse_score(&input.bytes(length.into())?),
    })
}

fn add_scored(builder: &mut Builder<SortedSet>, member: &[u8], score: f64) -> Result<(), Error> {
    if score.is_nan() {
        return Err(Error::Malformed("a score"));
    }
    builder.add(member.len(), |set| set.insert(member, score));
    Ok(())
}

/// `expiry` is a system time. 0 and -1 stand for none.
fn add_field(
    builder: &mut Builder<Hash>,
    name: &[u8],
    value: &[u8],
    expiry: Option<i64>,
    settings: Settings,
) {
    const EXPIRY_MAX: i64 = (1 << 47) - 1;
    let expiry = expiry.filter(|it| *it > 0).map(|at| {
        at.saturating_sub(settings.system_offset)
            .clamp(0, EXPIRY_MAX)
            .cast_unsigned()
    });
    builder.add(name.len() + value.len(), |hash| {
        if expiry.is_none_or(|at| at > settings.now_millis) {
            hash.insert(name, value);
            expiry.inspect(|at| hash.set_expiry(name, *at));
        }
    });
}

/// The id of a module's type has nine letters of six bits, and a version of ten bits.
fn module_name(id: u64) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (1..=9)
        .map(|letter| char::from(LETTERS[(id >> (64 - 6 * letter) & 63) as usize]))
        .collect()
}

fn skip_array(input: &mut Input<impl Read>) -> Result<(), Error> {
    let (count, has_cursor) = (input.length()?, input.length()? != 0);
    input.skip_lengths(has_cursor.into())?;
    (0..count).try_for_each(|_| match (input.length()?, input.length()?) {
        (_index, 1 | 2) => input.skip(8),
        _ => input.skip_string(),
    })
}
