//! What commands on hashes, lists and sets have in common.

use super::{call::Call, entry::Entry, row::ParseResult};
use crate::wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply};

/// A command on the key that is its first argument.
pub(crate) fn on_key(
    command: &Arguments,
    apply: impl Fn(&mut Entry) -> Result<Reply, Fault> + Send + Sync + 'static,
) -> ParseResult {
    Ok(Call::on_key(command, apply).into())
}

/// A read that lists the whole collection at its first argument.
pub(crate) fn list_all(
    command: &Arguments,
    list: impl Fn(&mut Entry) -> Result<Reply, Fault> + Send + Sync + 'static,
) -> ParseResult {
    Ok(Call::listing(command, |_| Some(usize::MAX), list).into())
}

/// Parses an integer. Returns `fault` if the argument is not an integer or is below `least`.
pub(crate) fn at_least(least: i64, given: &[u8], fault: Fault) -> Result<usize, Fault> {
    let number = integer(given).ok().filter(|number| *number >= least);
    let number = number.and_then(|number| usize::try_from(number).ok());
    number.ok_or(fault)
}

/// Parses the argument `numkeys` of commands such as SINTERCARD.
pub(crate) fn key_count(given: &[u8]) -> Result<usize, Fault> {
    let fault = Fault::Other("ERR numkeys should be greater than 0");
    at_least(1, given, fault)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::table::call_of;

    fn apply(entry: &mut Entry, command: &str) -> Reply {
        let words: Vec<&str> = command.split(' ').collect();
        let call = call_of(&words);
        call.apply_to_one(entry)
    }

    #[test]
    fn commands_without_effect_write_nothing() {
        for (first, others) in [
            (
                "HSET k a 1 b 2",
                &[
                    "HSET k b 2 a 1",
                    "HSETNX k a 3",
                    "HINCRBY k a 0",
                    "HDEL k c",
                ][..],
            ),
            (
                "SADD k a b",
                &[
                    "SADD k b a",
                    "SREM k c",
                    "SMOVE k k a",
                    "SPOP k 0",
                    "SINTERSTORE k k k",
                ],
            ),
            (
                "RPUSH k a b",
                &[
                    "LTRIM k 0 -1",
                    "LSET k 0 a",
                    "LREM k 0 c",
                    "LPOP k 0",
                    "LMOVE k k LEFT LEFT",
                ],
            ),
        ] {
            let mut entry = Entry::for_tests(None, None);
            apply(&mut entry, first);
            let new = entry.into_change().expect("the key is new");
            for command in others {
                let mut entry = Entry::for_tests(new.value.clone(), new.expires_at);
                let reply = apply(&mut entry, command);
                assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
                assert!(!entry.is_changed(), "{command}");
            }
        }
    }
}
