//! Commands on the expiry of keys.

use super::{
    call::Call,
    entry::{Entry, Life},
    expiry::{Unit, bounded},
    row::{Group, ParseResult, read_one, write},
};
use crate::wire::{
    fault::{Fault, lossy_text},
    numbers::integer,
    parser::Arguments,
    reply::Reply,
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        write("expire", -3, |command| {
            expire(command, "expire", Unit::Seconds, Life::For)
        })
        .options("NX XX GT LT"),
        read_one("ttl", 2, |command| {
            show(command, Unit::Seconds, Entry::now_millis)
        }),
        write("pexpire", -3, |command| {
            expire(command, "pexpire", Unit::Millis, Life::For)
        })
        .options("NX XX GT LT"),
        read_one("pttl", 2, |command| {
            show(command, Unit::Millis, Entry::now_millis)
        }),
        write("expireat", -3, |command| {
            expire(command, "expireat", Unit::Seconds, Life::Until)
        })
        .options("NX XX GT LT"),
        write("pexpireat", -3, |command| {
            expire(command, "pexpireat", Unit::Millis, Life::Until)
        })
        .options("NX XX GT LT"),
        read_one("expiretime", 2, |command| {
            show(command, Unit::Seconds, |_| 0)
        }),
        read_one("pexpiretime", 2, |command| {
            show(command, Unit::Millis, |_| 0)
        }),
        write("persist", 2, |command| {
            Ok(Call::on_key(command, |entry| {
                let has_expiry = entry.expires_at().is_some();
                if has_expiry {
                    entry.set_life(Life::Forever);
                }
                Ok(Reply::flag(has_expiry))
            })
            .into())
        }),
    ],
    differences: "Expiries are accurate to a few milliseconds. A time to live of more than about 4400 years is reduced to this limit.",
}];

/// For the options GT and LT, absolute expiry times that differ by at most this many milliseconds count as equal. A plain SET
/// converts its expiry time to a time to live, which counts from a slightly later moment.
const MARGIN_MILLIS: i64 = 2;

/// The condition that the key's current expiry must meet for EXPIRE to replace it. A value without an expiry counts as
/// expiring later than any given time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Always,
    /// NX
    Absent,
    /// XX
    Present,
    /// GT, which implies XX.
    Earlier,
    /// LT
    Later,
    /// LT with XX
    PresentAndLater,
}

impl Condition {
    /// Parses the options of EXPIRE. Each may be repeated.
    fn parse(command: &Arguments) -> Result<Self, Fault> {
        let options: [&[u8]; 4] = [b"nx", b"xx", b"gt", b"lt"];
        let mut given = [false; 4];
        for option in command.from(3) {
            let mut known = options.iter();
            let place = known.position(|known| known.eq_ignore_ascii_case(option));
            given[place.ok_or_else(|| Fault::Option(lossy_text(option)))?] = true;
        }
        match given {
            [true, false, false, false] => Ok(Self::Absent),
            [true, ..] => Err(Fault::NxWithOthers),
            [false, _, true, true] => Err(Fault::GtWithLt),
            [false, _, true, false] => Ok(Self::Earlier),
            [false, true, false, true] => Ok(Self::PresentAndLater),
            [false, false, false, true] => Ok(Self::Later),
            [false, true, false, false] => Ok(Self::Present),
            [false, false, false, false] => Ok(Self::Always),
        }
    }

    /// Whether `next` replaces the present expiry. Times that differ by up to `margin` are equal.
    pub(super) fn holds(self, present: Option<i64>, next: i64, margin: i64) -> bool {
        let is_earlier = present.is_some_and(|present| present.saturating_add(margin) < next);
        let is_later = present.is_none_or(|present| present > next.saturating_add(margin));
        match self {
            Self::Always => true,
            Self::Absent => present.is_none(),
            Self::Present => present.is_some(),
            Self::Earlier => is_earlier,
            Self::Later => is_later,
            Self::PresentAndLater => present.is_some() && is_later,
        }
    }
}

/// `EXPIRE key time [NX | XX | GT | LT]` and its variants.
fn expire(
    command: &Arguments,
    name: &'static str,
    unit: Unit,
    life: fn(i64) -> Life,
) -> ParseResult {
    let condition = Condition::parse(command)?;
    let millis = unit.millis(integer(command.get(2))?);
    let life = millis.and_then(|millis| bounded(life(millis)));
    let life = life.ok_or(Fault::Expiry(name))?;
    Ok(Call::on_key(command, move |entry| {
        let (next, margin) = match life {
            Life::For(millis) => (entry.now_millis().saturating_add(millis), 0),
            Life::Until(at) => (at, MARGIN_MILLIS),
            Life::Forever | Life::Kept => (i64::MAX, 0),
        };
        let is_set = entry.exists() && condition.holds(entry.expires_at(), next, margin);
        if is_set {
            entry.set_life(life);
        }
        Ok(Reply::flag(is_set))
    })
    .into())
}

/// Replies with the time from `start` to the key's expiry, in `unit`. `start` returns a Unix time in milliseconds: the
/// present time for TTL, and 0 for EXPIRETIME.
fn show(command: &Arguments, unit: Unit, start: fn(&Entry) -> i64) -> ParseResult {
    Ok(Call::on_key(command, move |entry| {
        Ok(Reply::Integer(match entry.expires_at() {
            Some(at) => unit.of_millis(at.saturating_sub(start(entry)).max(0)),
            None if entry.exists() => -1,
            None => -2,
        }))
    })
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearly_equal_times_are_neither_earlier_nor_later() {
        for (condition, present, is_set) in [
            (Condition::Earlier, None, false),
            (Condition::Earlier, Some(899), true),
            (Condition::Earlier, Some(900), false),
            (Condition::Later, Some(1100), false),
            (Condition::Later, Some(1101), true),
            (Condition::Later, None, true),
            (Condition::PresentAndLater, None, false),
        ] {
            let holds = condition.holds(present, 1000, 100);
            assert_eq!(holds, is_set, "{condition:?} {present:?}");
        }
    }
}
