//! Counters of commands and of error replies. Threads update them without locks.

use std::sync::{OnceLock, atomic::AtomicU64, atomic::Ordering::Relaxed};

use crate::{
    resp::{commands::table::CommandId, wire::reply::Reply},
    telemetry::striped::{Count, Striped},
};

/// Number of buckets of a histogram. Bucket n counts durations of up to 2^n microseconds. The last bucket, for about 18
/// minutes, also counts all longer durations.
const BUCKETS: usize = 31;
/// Maximum number of error codes that are counted separately. Further codes count only in the total.
const CODES_MAX: usize = 128;
/// Maximum length of an error code in bytes. An error without a valid code counts as `ERR`.
const CODE_BYTES_MAX: usize = 32;

/// How often a command occurs in a group of commands that have finished together.
pub(super) struct Tally {
    pub(super) command: CommandId,
    pub(super) calls: u64,
    /// Number of equal shares of the group's duration that belong to the command.
    pub(super) shares: u64,
}

#[derive(Default)]
struct Counters {
    nanos: AtomicU64,
    calls: [AtomicU64; BUCKETS],
}

/// The counters of each command, indexed by [`CommandId`]. They are allocated at the command's first call.
pub(super) struct CommandStatistics(Vec<OnceLock<Box<Striped<Counters>>>>);

/// The calls of one command since the node started.
pub(super) struct CommandTotals {
    pub(super) name: &'static str,
    pub(super) nanos: u64,
    /// Element n is the number of calls that took more than 2^(n-1) and at most 2^n microseconds.
    pub(super) buckets: [u64; BUCKETS],
}

impl CommandTotals {
    pub(super) fn calls(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

impl Default for CommandStatistics {
    fn default() -> Self {
        Self(CommandId::all().map(|_| OnceLock::new()).collect())
    }
}

impl CommandStatistics {
    /// Counts calls that took `share_nanos` each. Ignores [`CommandId::NONE`].
    pub(super) fn add(&self, tally: &Tally, share_nanos: u64) {
        let Some(counters) = self.0.get(usize::from(tally.command.0)) else {
            return;
        };
        let bucket = share_nanos.div_ceil(1000).next_power_of_two().ilog2() as usize;
        counters.get_or_init(Box::default).add(|it| {
            [
                (&it.nanos, share_nanos * tally.shares),
                (&it.calls[bucket.min(BUCKETS - 1)], tally.calls),
            ]
        });
    }

    /// The commands that clients have called.
    pub(super) fn totals(&self) -> impl Iterator<Item = CommandTotals> {
        let totals = CommandId::all()
            .zip(&self.0)
            .filter_map(|((_, name), counters)| {
                let counters = counters.get()?;
                Some(CommandTotals {
                    name,
                    nanos: counters.sum(|it| it.nanos.load(Relaxed)),
                    buckets: std::array::from_fn(|bucket| {
                        counters.sum(|it| it.calls[bucket].load(Relaxed))
                    }),
                })
            });
        totals.filter(|it| it.calls() > 0)
    }

    /// Number of calls of all commands.
    pub(super) fn calls(&self) -> u64 {
        self.totals().map(|it| it.calls()).sum()
    }
}

/// Counts error replies by their code, which is their first word.
pub(in crate::resp) struct ErrorStatistics {
    /// The codes in the order of their first occurrence.
    codes: Vec<OnceLock<(String, Count)>>,
    pub(super) total: Count,
}

impl Default for ErrorStatistics {
    fn default() -> Self {
        Self {
            codes: vec![OnceLock::new(); CODES_MAX],
            total: Count::default(),
        }
    }
}

impl ErrorStatistics {
    /// Counts a reply if it is an error.
    #[inline]
    pub(in crate::resp) fn note(&self, reply: &Reply) {
        match reply {
            Reply::Error(text) => self.add(text.as_bytes()),
            Reply::Encoded(encoded) if encoded.first() == Some(&b'-') => self.add(&encoded[1..]),
            _ => {}
        }
    }

    #[cold]
    fn add(&self, text: &[u8]) {
        self.total.inc();
        let word = text
            .split(u8::is_ascii_whitespace)
            .next()
            .unwrap_or_default();
        let is_code = (1..=CODE_BYTES_MAX).contains(&word.len())
            && word.iter().all(|it| it.is_ascii_uppercase() || *it == b'_');
        let code = str::from_utf8(word)
            .ok()
            .filter(|_| is_code)
            .unwrap_or("ERR");
        for place in &self.codes {
            let (known, count) = place.get_or_init(|| (code.to_owned(), Count::default()));
            if known == code {
                return count.inc();
            }
        }
    }

    pub(super) fn by_code(&self) -> impl Iterator<Item = (&str, u64)> {
        let codes = self.codes.iter().map_while(OnceLock::get);
        codes.map(|(code, count)| (code.as_str(), count.get()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_the_first_bucket_that_is_not_shorter() {
        let statistics = CommandStatistics::default();
        let tally = Tally {
            command: CommandId::EXEC,
            calls: 1,
            shares: 2,
        };
        for nanos in [0, 1000, 1001, 4000, 1 << 60] {
            statistics.add(&tally, nanos);
        }
        let totals = statistics.totals().next().unwrap();
        assert_eq!((totals.name, totals.nanos), ("exec", 12_002 + (1 << 61)));
        assert_eq!(totals.buckets[..4], [2, 1, 1, 0]);
        assert_eq!((totals.buckets[BUCKETS - 1], statistics.calls()), (1, 5));
    }

    #[test]
    fn the_number_of_error_codes_is_bounded() {
        let errors = ErrorStatistics::default();
        errors.note(&Reply::error("no:code here"));
        errors.note(&Reply::Encoded("-ERR\r\n".into()));
        errors.note(&Reply::Encoded(":-1\r\n".into()));
        for first in 'A'..='Z' {
            ('A'..='Z')
                .for_each(|second| errors.note(&Reply::error(format!("{first}{second} text"))));
        }
        assert_eq!(errors.by_code().next(), Some(("ERR", 2)));
        assert_eq!(
            (errors.by_code().count(), errors.total.get()),
            (CODES_MAX, 2 + 26 * 26)
        );
    }
}
