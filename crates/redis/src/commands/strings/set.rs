//! SET, and other commands on strings that change the expiry.

use bytes::Bytes;

use super::{
    super::{
        call::Call,
        entry::{Entry, Life},
        expiry::{Unit, life_of, positive},
        row::ParseResult,
    },
    get, on_key, persist,
};
use crate::store::{Class, Value};
use crate::wire::{
    fault::Fault,
    numbers::integer,
    parser::Arguments,
    reply::{OK, Reply},
};

/// When SET or MSET stores its values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum When {
    Always,
    Absent,
    Present,
}

impl When {
    /// Stores the string of a command whose condition is met. The expiry stays the same.
    pub(super) fn store(self, entry: &mut Entry, value: &Bytes) -> Result<(), Fault> {
        // Only the holder of a lock knows its token. An empty value can be the placeholder of a transaction.
        let is_renewal = entry.class() == Class::Lock
            && !value.is_empty()
            && entry.raw().and_then(Value::flat) == Some(value);
        let class = match self {
            Self::Always if !is_renewal => Class::Ordinary,
            Self::Absent => Class::Lock,
            Self::Always | Self::Present => entry.class().renewed(),
        };
        entry.put_string(value.clone())?;
        entry.set_class(class);
        Ok(())
    }
}

/// Stores the string of a command that returns the previous one. A counter that is reset in this way keeps its class, and so does
/// a lock that is taken over.
pub(super) fn swap(entry: &mut Entry, value: &Bytes) -> Result<(), Fault> {
    let class = entry.class();
    entry.put_string(value.clone())?;
    entry.set_class(class);
    Ok(())
}

/// The options of `SET key value [NX | XX | IFEQ value] [GET] [EX | PX | EXAT | PXAT time | KEEPTTL]`, in any order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SetOptions {
    life: Life,
    when: When,
    returns_previous: bool,
    /// The place of the argument that the present value must equal.
    expected: Option<usize>,
}

impl SetOptions {
    pub(crate) fn parse(command: &Arguments) -> Result<Self, Fault> {
        Self::parse_from(command, 3, "set")
    }

    fn parse_from(command: &Arguments, first: usize, name: &'static str) -> Result<Self, Fault> {
        let (mut when, mut returns_previous, mut expected) = (When::Always, false, None);
        let (mut place, mut expiry) = (first, None);
        while place < command.len() {
            let is = |name: &[u8]| command.get(place).eq_ignore_ascii_case(name);
            if is(b"nx") && when != When::Present {
                when = When::Absent;
            } else if is(b"xx") && when != When::Absent && expected.is_none() {
                when = When::Present;
            } else if is(b"ifeq") && when == When::Always && place + 1 < command.len() {
                place += 1;
                (when, expected) = (When::Present, Some(place));
            } else if is(b"get") {
                returns_previous = true;
            } else {
                place = expiry_option(command, place, &mut expiry, b"keepttl")?;
                continue;
            }
            place += 1;
        }
        let life = match expiry.map(|place| (command.get(place), command.get(place + 1))) {
            None => Life::Forever,
            Some((option, _)) if option.eq_ignore_ascii_case(b"keepttl") => Life::Kept,
            Some((option, time)) => life_of(option, time, name)?,
        };
        Ok(Self {
            life,
            when,
            returns_previous,
            expected,
        })
    }

    /// The time to live, if the command does not depend on the current value: it has no condition, GET or KEEPTTL.
    pub(crate) fn plain_life(self) -> Option<Life> {
        let is_plain = self.when == When::Always && !self.returns_previous;
        (is_plain && self.life != Life::Kept).then_some(self.life)
    }
}

/// Parses an option of SET or GETEX that concerns the expiry: EX, PX, EXAT, PXAT, or the option without a time that
/// `timeless` names (KEEPTTL or PERSIST).
///
/// Returns the argument index of the next option, and stores the index of this one in `expiry`. The same option may be
/// repeated, and the last one counts.
fn expiry_option(
    command: &Arguments,
    place: usize,
    expiry: &mut Option<usize>,
    timeless: &[u8],
) -> Result<usize, Fault> {
    let is = |name: &[u8]| command.get(place).eq_ignore_ascii_case(name);
    let has_time = is(b"ex") || is(b"px") || is(b"exat") || is(b"pxat");
    let is_same = expiry.is_none_or(|previous| is(command.get(previous)));
    let next = place + 1 + usize::from(has_time);
    if !(has_time || is(timeless)) || !is_same || next > command.len() {
        return Err(Fault::Syntax);
    }
    *expiry = Some(place);
    Ok(next)
}

pub(super) fn set(command: &Arguments) -> ParseResult {
    let (value, options) = (command.bytes(2), SetOptions::parse(command)?);
    let expected = options.expected.map(|place| command.bytes(place));
    on_key(command, move |entry| {
        let previous = options.returns_previous.then(|| get(entry));
        let previous = previous.transpose()?;
        let is_met = match options.when {
            When::Always => true,
            When::Absent => !entry.exists(),
            When::Present if expected.is_some() => entry.bytes()? == expected,
            When::Present => entry.exists(),
        };
        if !is_met {
            return Ok(previous.unwrap_or(Reply::Null));
        }
        match options.when {
            When::Always if options.returns_previous => swap(entry, &value)?,
            when => when.store(entry, &value)?,
        }
        entry.set_life(options.life);
        Ok(previous.unwrap_or(OK))
    })
}

/// `SETEX key time value`
pub(super) fn set_for(command: &Arguments, name: &'static str, unit: Unit) -> ParseResult {
    let life = positive(command.get(2), unit, name, Life::For)?;
    let value = command.bytes(3);
    on_key(command, move |entry| {
        When::Always.store(entry, &value)?;
        entry.set_life(life);
        Ok(OK)
    })
}

/// `GETEX key [EX | PX | EXAT | PXAT time | PERSIST]`
pub(super) fn get_and_touch(command: &Arguments) -> ParseResult {
    let (mut place, mut expiry) = (2, None);
    while place < command.len() {
        place = expiry_option(command, place, &mut expiry, b"persist")?;
    }
    let life = match expiry.map(|place| (command.get(place), command.get(place + 1))) {
        None => Ok(Life::Kept),
        Some((option, _)) if option.eq_ignore_ascii_case(b"persist") => Ok(Life::Forever),
        Some((option, time)) => life_of(option, time, "getex"),
    };
    on_key(command, move |entry| {
        let value = get(entry)?;
        if entry.exists() {
            // As in Redis, an invalid time is only an error if the key has a value.
            match life.clone()? {
                Life::Forever => persist(entry),
                life => entry.set_life(life),
            }
        }
        Ok(value)
    })
}

/// `DELIFEQ key value`
pub(super) fn delete_if_equal(command: &Arguments) -> ParseResult {
    let expected = Some(command.bytes(2));
    on_key(command, move |entry| {
        Ok(Reply::flag(entry.bytes()? == expected && entry.delete()))
    })
}

/// `MSETEX count key value [key value...] [NX | XX] [EX | PX | EXAT | PXAT time | KEEPTTL]`
pub(super) fn set_many_for(command: &Arguments) -> ParseResult {
    let count = integer(command.get(1))
        .ok()
        .and_then(|it| usize::try_from(it).ok())
        .filter(|it| *it > 0);
    let count = count.ok_or(Fault::Other("ERR invalid numkeys value"))?;
    if count > (command.len() - 2) / 2 {
        return Err(Fault::Other("ERR wrong number of key-value pairs"));
    }
    let options = SetOptions::parse_from(command, 2 + 2 * count, "msetex")?;
    if options.returns_previous || options.expected.is_some() {
        return Err(Fault::Syntax);
    }
    let (names, values): (_, Vec<_>) = (1..=count)
        .map(|pair| (command.bytes(2 * pair), command.bytes(2 * pair + 1)))
        .unzip();
    let call = Call::on_keys(command, names, move |entries| {
        if options.when != When::Always
            && entries
                .iter()
                .any(|it| it.exists() != (options.when == When::Present))
        {
            return Ok(Reply::flag(false));
        }
        for (key, value) in values.iter().enumerate() {
            options.when.store(&mut entries[key], value)?;
            entries[key].set_life(options.life);
        }
        Ok(Reply::flag(true))
    });
    Ok(call.into())
}
