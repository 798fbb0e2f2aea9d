//! SET, and other commands on strings that change the expiry.

use super::{
    super::{
        entry::Life,
        expiry::{Unit, life_of, positive},
        row::ParseResult,
    },
    get, on_key, persist,
};
use crate::resp::wire::{
    fault::Fault,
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

/// The options of `SET key value [NX | XX] [GET] [EX | PX | EXAT | PXAT time | KEEPTTL]`, in any order.
#[derive(Clone, Copy, Debug)]
pub(in crate::resp) struct SetOptions {
    life: Life,
    when: When,
    returns_previous: bool,
}

impl SetOptions {
    pub(in crate::resp) fn parse(command: &Arguments) -> Result<Self, Fault> {
        let (mut when, mut returns_previous) = (When::Always, false);
        let (mut place, mut expiry) = (3, None);
        while place < command.len() {
            let is = |name: &[u8]| command.get(place).eq_ignore_ascii_case(name);
            if is(b"nx") && when != When::Present {
                when = When::Absent;
            } else if is(b"xx") && when != When::Absent {
                when = When::Present;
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
            Some((option, time)) => life_of(option, time, "set")?,
        };
        Ok(Self {
            life,
            when,
            returns_previous,
        })
    }

    /// The time to live, if the command does not depend on the current value: it has none of NX, XX, GET and KEEPTTL.
    pub(in crate::resp) fn plain_life(self) -> Option<Life> {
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
    on_key(command, move |entry| {
        let previous = options.returns_previous.then(|| get(entry));
        let previous = previous.transpose()?;
        let is_met = match options.when {
            When::Always => true,
            When::Absent => !entry.exists(),
            When::Present => entry.exists(),
        };
        if !is_met {
            return Ok(previous.unwrap_or(Reply::Null));
        }
        entry.put_string(value.clone())?;
        entry.set_life(options.life);
        Ok(previous.unwrap_or(OK))
    })
}

/// `SETEX key time value`
pub(super) fn set_for(command: &Arguments, name: &'static str, unit: Unit) -> ParseResult {
    let life = positive(command.get(2), unit, name, Life::For)?;
    let value = command.bytes(3);
    on_key(command, move |entry| {
        entry.put_string(value.clone())?;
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
