//! SORT and SORT_RO.
//!
//! If a BY or GET pattern refers to other keys, a built-in Lua script executes the command. These keys depend on the
//! elements, and only scripts can read keys that are not known in advance.

use bytes::Bytes;

use super::{
    call::Call,
    command::{ParsedCommand, ScriptCall, ScriptName},
    entry::{Entry, Life},
    row::{Group, ParseResult, read, write},
};
use crate::{
    collections::{Collection as _, Kind, List, kind_of},
    wire::{
        fault::Fault,
        numbers::{float, integer},
        parser::Arguments,
        reply::Reply,
    },
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        write("sort", -2, |command| sort(command, true))
            .options("ASC DESC ALPHA LIMIT BY GET STORE"),
        read("sort_ro", -2, |command| sort(command, false)).options("ASC DESC ALPHA LIMIT BY GET"),
    ],
    differences: "A command can have at most 4 `GET` options. `ALPHA` compares bytes, regardless of the locale. With `*` in a pattern of `BY` or `GET`, the command has the [limits of a script](#scripts), and scripts cannot call it.",
}];

/// Maximum number of GET options in a command. Each option adds one value per element to the reply.
const GETS_MAX: usize = 4;

/// Executes the command if a pattern names other keys.
const SCRIPT: &[u8] = include_bytes!("sort.lua");
const NO_SCORE: Fault = Fault::Other("ERR One or more scores can't be converted into double");

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Order {
    Numbers,
    Bytes,
    /// The order of the collection.
    Unchanged,
}

#[derive(Clone, Debug)]
struct Options {
    order: Order,
    is_descending: bool,
    /// The number of elements to skip.
    offset: usize,
    count: usize,
    /// The BY pattern. With `*` replaced by an element, it names the key whose value determines that element's
    /// position. Empty if the elements themselves are compared.
    by: Bytes,
    /// The patterns of the GET options. `#` stands for the element itself.
    gets: Vec<Bytes>,
    destination: Option<Bytes>,
}

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern...] [ASC | DESC] [ALPHA] [STORE destination]`
fn sort(command: &Arguments, can_store: bool) -> ParseResult {
    let options = Options::parse(command, can_store)?;
    if options.names_other_keys() {
        return Ok(ParsedCommand::Script(Box::new(
            options.script(command.bytes(1)),
        )));
    }
    let Some(destination) = options.destination.clone() else {
        return Ok(Call::on_key(command, move |entry| {
            let results = options.results(entry)?;
            let results = results.map(|result| result.map_or(Reply::Null, Reply::Bytes));
            Ok(Reply::Array(results.collect()))
        })
        .into());
    };
    let names = vec![command.bytes(1), destination];
    Ok(Call::on_keys(command, names, move |entries| {
        let mut list = List::default();
        for result in options.results(&entries[0])? {
            list.push_back(&result.unwrap_or_default());
        }
        let count = list.len();
        entries[1].put_list(list)?;
        entries[1].set_life(Life::Forever);
        Ok(Reply::count(count))
    })
    .into())
}

impl Options {
    fn parse(command: &Arguments, can_store: bool) -> Result<Self, Fault> {
        let mut options = Self {
            order: Order::Numbers,
            is_descending: false,
            offset: 0,
            count: usize::MAX,
            by: Bytes::new(),
            gets: Vec::new(),
            destination: None,
        };
        let mut place = 2;
        while place < command.len() {
            place += options.add(command, place, can_store)?;
        }
        Ok(options)
    }

    /// Parses the option at the argument index `place`. Returns how many arguments it takes, including its name.
    fn add(&mut self, command: &Arguments, place: usize, can_store: bool) -> Result<usize, Fault> {
        let (option, next) = (command.get(place), command.get(place + 1));
        let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
        let left = command.len() - place - 1;
        if is(b"asc") || is(b"desc") {
            self.is_descending = is(b"desc");
            return Ok(1);
        }
        if is(b"alpha") {
            if self.order == Order::Numbers {
                self.order = Order::Bytes;
            }
            return Ok(1);
        }
        if is(b"limit") && left >= 2 {
            let (offset, count) = (integer(next)?, integer(command.get(place + 2))?);
            self.offset = usize::try_from(offset).unwrap_or(0);
            self.count = usize::try_from(count).unwrap_or(usize::MAX);
            return Ok(3);
        }
        if left == 0 {
            return Err(Fault::Syntax);
        }
        if is(b"by") {
            if next.contains(&b'*') {
                self.by = command.bytes(place + 1);
            } else {
                // As in Redis, a BY pattern without `*` disables sorting, even if another BY pattern has a `*`.
                self.order = Order::Unchanged;
            }
        } else if is(b"get") {
            if self.gets.len() == GETS_MAX {
                return Err(Fault::Other(
                    "ERR shard-cache: SORT supports at most 4 GET options",
                ));
            }
            self.gets.push(command.bytes(place + 1));
        } else if is(b"store") && can_store {
            self.destination = Some(command.bytes(place + 1));
        } else {
            return Err(Fault::Syntax);
        }
        Ok(2)
    }

    fn names_other_keys(&self) -> bool {
        let is_sorted_by_others = self.order != Order::Unchanged && !self.by.is_empty();
        is_sorted_by_others || self.gets.iter().any(|get| get.contains(&b'*'))
    }

    fn script(self, key: Bytes) -> ScriptCall {
        let order: &[u8] = match self.order {
            Order::Numbers => b"number",
            Order::Bytes => b"bytes",
            Order::Unchanged => b"unchanged",
        };
        let number = |number: usize| Bytes::from(number.to_string());
        let mut arguments = vec![
            Bytes::from_static(order),
            number(self.is_descending.into()),
            number(self.offset),
            number(self.count),
            self.by,
        ];
        arguments.extend(self.gets);
        ScriptCall {
            script: ScriptName::Text(Bytes::from_static(SCRIPT)),
            is_read_only: self.destination.is_none(),
            is_killable: false,
            keys: [key].into_iter().chain(self.destination).collect(),
            arguments,
        }
    }

    /// The values of the reply: the sorted elements within LIMIT, once for each GET option.
    ///
    /// A GET pattern other than `#` gives `None` (nil). It names no key, because commands with `*` in a GET pattern run
    /// as a script.
    fn results(&self, entry: &Entry) -> Result<impl Iterator<Item = Option<Bytes>>, Fault> {
        let mut elements = elements(entry)?;
        match self.order {
            Order::Unchanged => {}
            Order::Bytes => elements.sort_unstable(),
            Order::Numbers => elements = sorted_by_number(elements)?,
        }
        if self.is_descending {
            elements.reverse();
        }
        // Without GET, the elements are returned.
        let gets = self.gets.iter().map(|get| &get[..] == b"#");
        let gets: Vec<bool> = if self.gets.is_empty() {
            vec![true]
        } else {
            gets.collect()
        };
        let elements = elements.into_iter().skip(self.offset).take(self.count);
        Ok(elements.flat_map(move |element| {
            let results = gets.iter().map(|get| get.then(|| element.clone()));
            results.collect::<Vec<_>>()
        }))
    }
}

/// The elements of a list, set or sorted set, in their order.
fn elements(entry: &Entry) -> Result<Vec<Bytes>, Fault> {
    let Some(value) = entry.raw() else {
        return Ok(Vec::new());
    };
    match kind_of(value) {
        Some(Kind::List) => Ok(entry.list()?.iter().collect()),
        Some(Kind::Set) => Ok(entry.set()?.iter().collect()),
        Some(Kind::SortedSet) => {
            let set = entry.sorted_set()?;
            Ok(set.iter().map(|(member, _)| member).collect())
        }
        Some(Kind::Hash | Kind::Stream) | None => Err(Fault::WrongType),
    }
}

/// Elements with the same number are sorted by their bytes.
fn sorted_by_number(elements: Vec<Bytes>) -> Result<Vec<Bytes>, Fault> {
    let numbered = elements
        .into_iter()
        .map(|element| Ok((number(&element)?, element)));
    let mut numbered: Vec<(f64, Bytes)> = numbered.collect::<Result<_, Fault>>()?;
    numbered
        .sort_unstable_by(|(a, first), (b, second)| a.total_cmp(b).then_with(|| first.cmp(second)));
    Ok(numbered.into_iter().map(|(_, element)| element).collect())
}

/// The number that an element contains. As in Redis, leading blanks are skipped, a zero byte ends the number, and an
/// empty element is 0.
fn number(element: &[u8]) -> Result<f64, Fault> {
    let text = element.split(|byte| *byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Ok(0.0);
    }
    let number = float(text.trim_ascii_start()).map_err(|_| NO_SCORE)?;
    // A number that overflows to infinity, such as 1e400, is an error. The word `inf` is valid.
    if number.is_infinite() && text.iter().any(u8::is_ascii_digit) {
        return Err(NO_SCORE);
    }
    // Turns -0 into 0, because `total_cmp` would sort -0 before 0.
    Ok(number + 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_patterns_of_other_keys_need_a_script() {
        for (command, expected) in [
            (&["SORT", "k", "BY", "w*"][..], true),
            (&["SORT", "k", "GET", "w*"], true),
            (&["SORT", "k", "BY", "w*", "BY", "nosort"], false),
            (&["SORT", "k", "GET", "#", "GET", "other"], false),
        ] {
            let asked = sort(&Arguments::of_parts(command), true);
            assert_eq!(
                matches!(asked, Ok(ParsedCommand::Script(_))),
                expected,
                "{command:?}"
            );
        }
    }

    #[test]
    fn numbers_out_of_range_are_rejected() {
        assert_eq!(number(b"1e400"), Err(NO_SCORE));
        assert_eq!(number(b"-inf"), Ok(f64::NEG_INFINITY));
    }
}
