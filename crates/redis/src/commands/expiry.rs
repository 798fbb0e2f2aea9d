//! Times to live in the arguments of commands.

use super::entry::Life;
use crate::wire::{fault::Fault, numbers::integer};

/// Largest time to live, and latest expiry time, in milliseconds. Larger values are reduced to it, so that the expiry
/// fits the 48 bits that the store keeps.
const MILLIS_MAX: i64 = (1 << 47) - 1;
/// An approximation of the current time, in milliseconds since the Unix epoch. Used to reject times to live whose
/// expiry would overflow.
const PRESENT_MILLIS: i64 = 1_700_000_000_000;

/// The unit of a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    Seconds,
    Millis,
}

impl Unit {
    /// The amount in milliseconds, or `None` if that exceeds 64 bits.
    pub(crate) const fn millis(self, amount: i64) -> Option<i64> {
        match self {
            Self::Seconds => amount.checked_mul(1000),
            Self::Millis => Some(amount),
        }
    }

    /// The amount in this unit, rounded to the nearest one.
    pub(crate) const fn of_millis(self, millis: i64) -> i64 {
        match self {
            Self::Seconds => millis.saturating_add(500) / 1000,
            Self::Millis => millis,
        }
    }
}

/// Converts milliseconds to a relative or an absolute expiry.
type LifeOf = fn(i64) -> Life;

/// Parses the expiry that is given after one of the options EX, PX, EXAT and PXAT.
pub(crate) fn life_of(option: &[u8], given: &[u8], command: &'static str) -> Result<Life, Fault> {
    let options: [(&[u8], Unit, LifeOf); 4] = [
        (b"ex", Unit::Seconds, Life::For),
        (b"px", Unit::Millis, Life::For),
        (b"exat", Unit::Seconds, Life::Until),
        (b"pxat", Unit::Millis, Life::Until),
    ];
    let found = options
        .into_iter()
        .find(|(name, ..)| name.eq_ignore_ascii_case(option));
    let (_, unit, life) = found.ok_or(Fault::Syntax)?;
    positive(given, unit, command, life)
}

/// Parses a time to live or an expiry time. Fails unless it is positive.
pub(crate) fn positive(
    given: &[u8],
    unit: Unit,
    command: &'static str,
    life: LifeOf,
) -> Result<Life, Fault> {
    let amount = integer(given)?;
    let millis = unit.millis(amount).filter(|_| amount > 0);
    let life = millis.and_then(|millis| bounded(life(millis)));
    life.ok_or(Fault::Expiry(command))
}

/// Limits a time to live or an expiry time to `MILLIS_MAX`. `None` if the present time plus the time to live overflows
/// an `i64`.
pub(crate) fn bounded(life: Life) -> Option<Life> {
    match life {
        Life::For(millis) if millis > i64::MAX - PRESENT_MILLIS => None,
        Life::For(millis) => Some(Life::For(millis.min(MILLIS_MAX))),
        Life::Until(millis) => Some(Life::Until(millis.min(MILLIS_MAX))),
        Life::Forever | Life::Kept => Some(life),
    }
}
