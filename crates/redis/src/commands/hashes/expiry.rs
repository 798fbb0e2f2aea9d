//! Commands on the expiry of fields, and those with the same syntax.

use bytes::Bytes;

use super::optional;
use crate::{
    collections::{Collection as _, Hash},
    commands::{
        entry::{Entry, Life},
        expiry::Unit,
        expiry_commands::Condition,
        members::{at_least, on_key},
        row::{Group, ParseResult, read, write},
        scanning::bounded,
    },
    wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply, subcommand::lower},
};

pub(super) const GROUP: Group = Group {
    commands: &[
        write("hexpire", -6, |command| expire(command, "hexpire", "ex")).options("NX XX GT LT"),
        write("hpexpire", -6, |command| expire(command, "hpexpire", "px")).options("NX XX GT LT"),
        write("hexpireat", -6, |command| {
            expire(command, "hexpireat", "exat")
        })
        .options("NX XX GT LT"),
        write("hpexpireat", -6, |command| {
            expire(command, "hpexpireat", "pxat")
        })
        .options("NX XX GT LT"),
        read("httl", -5, |command| {
            show(command, Unit::Seconds, Entry::now_millis)
        }),
        read("hpttl", -5, |command| {
            show(command, Unit::Millis, Entry::now_millis)
        }),
        read("hexpiretime", -5, |command| {
            show(command, Unit::Seconds, |_| 0)
        }),
        read("hpexpiretime", -5, |command| {
            show(command, Unit::Millis, |_| 0)
        }),
        write("hpersist", -5, persist),
        write("hgetdel", -5, get_and_delete),
        write("hgetex", -5, get_and_expire).options("EX PX EXAT PXAT PERSIST"),
        write("hsetex", -6, set).options("FNX FXX EX PX EXAT PXAT KEEPTTL"),
    ],
    differences: "The last three are those of Redis 8.",
};

/// The latest expiry, in milliseconds since the Unix epoch.
const EXPIRY_MAX: i64 = (1 << 46) - 1;
const NO_FIELD: Reply = Reply::Integer(-2);
const NO_EXPIRY: Reply = Reply::Integer(-1);
const NOT_POSITIVE: &str = "ERR Number of fields must be a positive integer";

/// Parses `FIELDS count` at `place`, and returns the following arguments. Each field has `width` of them.
fn fields(
    command: &Arguments,
    place: usize,
    width: usize,
    not_positive: &'static str,
) -> Result<Vec<Bytes>, Fault> {
    if !command.is(place, "fields") {
        return Err(Fault::Other(
            "ERR Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let count = at_least(1, command.get(place + 1), Fault::Other(not_positive))?;
    let parts = command.bytes_from(place + 2);
    if count.checked_mul(width) != Some(parts.len()) {
        return Err(Fault::Other(
            "ERR The `numfields` parameter must match the number of arguments",
        ));
    }
    Ok(parts)
}

/// A command on a hash with these parsed arguments. As in Redis, a wrong type is reported before wrong arguments.
fn on_hash<T: Send + Sync + 'static>(
    command: &Arguments,
    parsed: Result<T, Fault>,
    run: impl Fn(&mut Entry, &T) -> Result<Reply, Fault> + Send + Sync + 'static,
) -> ParseResult {
    on_key(command, move |entry| {
        entry.hash()?;
        run(entry, parsed.as_ref().map_err(Fault::clone)?)
    })
}

/// An expiry that a command gives to fields.
#[derive(Clone, Copy)]
struct NewExpiry {
    life: Life,
    command: &'static str,
}

impl NewExpiry {
    /// `option` is `ex`, `px`, `exat` or `pxat`.
    fn parse(option: &str, given: &[u8], command: &'static str) -> Result<Self, Fault> {
        let amount = integer(given)?;
        if amount < 0 {
            return Err(Fault::Other("ERR invalid expire time, must be >= 0"));
        }
        let unit = if option.starts_with('e') {
            Unit::Seconds
        } else {
            Unit::Millis
        };
        let millis = unit.millis(amount).ok_or(Fault::Expiry(command))?;
        Ok(Self {
            life: if option.ends_with("at") {
                Life::Until(millis)
            } else {
                Life::For(millis)
            },
            command,
        })
    }

    /// The expiry in hybrid time. `None` if the command sets none.
    fn time(self, entry: &Entry) -> Result<Option<i64>, Fault> {
        let at = match self.life {
            Life::Forever | Life::Kept => return Ok(None),
            Life::For(millis) => entry.now_millis().saturating_add(millis),
            Life::Until(at) => at,
        };
        if at > EXPIRY_MAX {
            return Err(Fault::Expiry(self.command));
        }
        Ok(Some(
            at.saturating_sub(entry.context().caller.system_offset),
        ))
    }
}

/// The hash of an entry while a command changes its fields.
struct Fields {
    hash: Hash,
    now_millis: u64,
    /// Each event once, in the order in which it first occurred.
    events: Vec<&'static str>,
}

impl Fields {
    fn of(entry: &Entry) -> Result<Self, Fault> {
        Ok(Self {
            hash: entry.hash()?,
            now_millis: entry.context().now_millis,
            events: Vec::new(),
        })
    }

    fn note(&mut self, event: &'static str) {
        if !self.events.contains(&event) {
            self.events.push(event);
        }
    }

    fn delete(&mut self, name: &[u8]) {
        if self.hash.remove(name) {
            self.note("hdel");
        }
    }

    /// Sets the expiry of an existing field. If that time has passed, deletes the field and returns `false`.
    fn expire(&mut self, name: &[u8], at: i64) -> bool {
        let at = u64::try_from(at).ok().filter(|at| *at > self.now_millis);
        match at {
            Some(at) => {
                self.hash.set_expiry(name, at);
                self.note("hexpire");
            }
            None => self.delete(name),
        }
        at.is_some()
    }

    /// Removes the expiry of an existing field. Returns whether it had one.
    fn persist(&mut self, name: &[u8]) -> bool {
        let had_expiry = self.hash.expiry_of(name).is_some();
        if had_expiry {
            self.hash.remove_expiry(name);
            self.note("hpersist");
        }
        had_expiry
    }

    fn store(self, entry: &mut Entry) -> Result<(), Fault> {
        self.events.iter().for_each(|event| entry.note_event(event));
        if self.hash.largest_change().is_some() {
            entry.put_hash(self.hash)
        } else {
            Ok(())
        }
    }
}

/// Calls `change` for each of these fields that exists, with its value. Returns the results, with `missing` for the others.
fn for_each(
    entry: &mut Entry,
    names: &[Bytes],
    missing: &Reply,
    change: impl Fn(&mut Fields, &[u8], Bytes) -> Reply,
) -> Result<Reply, Fault> {
    let mut fields = Fields::of(entry)?;
    let replies = names.iter().map(|name| {
        fields
            .hash
            .get(name)
            .map_or(missing.clone(), |value| change(&mut fields, name, value))
    });
    let reply = Reply::Array(bounded(entry, replies)?);
    fields.store(entry).map(|()| reply)
}

/// `HEXPIRE key time [NX | XX | GT | LT] FIELDS count field [field...]` and its variants. `unit` is the option of SET that
/// has the same meaning of `time`.
fn expire(command: &Arguments, name: &'static str, unit: &str) -> ParseResult {
    let expiry = NewExpiry::parse(unit, command.get(2), name);
    let (condition, place) = match lower(command.get(3)).as_str() {
        "nx" => (Condition::Absent, 4),
        "xx" => (Condition::Present, 4),
        "gt" => (Condition::Earlier, 4),
        "lt" => (Condition::Later, 4),
        _ => (Condition::Always, 3),
    };
    let names = fields(
        command,
        place,
        1,
        "ERR Parameter `numFields` should be greater than 0",
    );
    let parsed = expiry.and_then(|expiry| Ok((expiry, names?)));
    on_hash(command, parsed, move |entry, (expiry, names)| {
        let at = expiry.time(entry)?.unwrap_or_default();
        for_each(entry, names, &NO_FIELD, |fields, name, _| {
            Reply::Integer(
                match condition.holds(fields.hash.expiry_of(name).map(u64::cast_signed), at, 0) {
                    false => 0,
                    true if fields.expire(name, at) => 1,
                    true => 2,
                },
            )
        })
    })
}

/// Replies with the time from `start` to the expiry of each field, rounded up.
fn show(command: &Arguments, unit: Unit, start: fn(&Entry) -> i64) -> ParseResult {
    let names = fields(command, 2, 1, NOT_POSITIVE);
    on_hash(command, names, move |entry, names| {
        let start = start(entry) - entry.context().caller.system_offset;
        for_each(entry, names, &NO_FIELD, |fields, name, _| {
            let millis = fields.hash.expiry_of(name).map(|at| {
                at.cast_signed()
                    .saturating_sub(start)
                    .max(0)
                    .cast_unsigned()
            });
            millis.map_or(NO_EXPIRY, |it| {
                Reply::count(if unit == Unit::Seconds {
                    it.div_ceil(1000)
                } else {
                    it
                })
            })
        })
    })
}

fn persist(command: &Arguments) -> ParseResult {
    let names = fields(command, 2, 1, NOT_POSITIVE);
    on_hash(command, names, move |entry, names| {
        for_each(entry, names, &NO_FIELD, |fields, name, _| {
            if fields.persist(name) {
                Reply::Integer(1)
            } else {
                NO_EXPIRY
            }
        })
    })
}

fn get_and_delete(command: &Arguments) -> ParseResult {
    let names = fields(command, 2, 1, NOT_POSITIVE);
    on_hash(command, names, move |entry, names| {
        for_each(entry, names, &optional(None), |fields, name, value| {
            fields.delete(name);
            Reply::Bytes(value)
        })
    })
}

/// The options of HGETEX and HSETEX.
struct Options {
    expiry: Option<NewExpiry>,
    /// Whether all fields must exist (FXX), or none (FNX).
    exists: Option<bool>,
    parts: Vec<Bytes>,
}

impl Options {
    fn parse(command: &Arguments, name: &'static str) -> Result<Self, Fault> {
        let (is_set, mut expiry, mut exists, mut place) = (name == "hsetex", None, None, 2);
        let (timeless, life) = if is_set {
            ("keepttl", Life::Kept)
        } else {
            ("persist", Life::Forever)
        };
        while place < command.len() && !command.is(place, "fields") {
            let option = lower(command.get(place));
            let new = match option.as_str() {
                "ex" | "px" | "exat" | "pxat" => {
                    place += 1;
                    Some(NewExpiry::parse(&option, command.get(place), name)?)
                }
                "fnx" | "fxx" if is_set && exists.replace(option == "fxx").is_some() => {
                    return Err(Fault::Other(
                        "ERR Only one of FXX or FNX arguments can be specified",
                    ));
                }
                "fnx" | "fxx" if is_set => None,
                _ if option == timeless => Some(NewExpiry {
                    life,
                    command: name,
                }),
                _ => {
                    return Err(Fault::Described(format!(
                        "ERR unknown argument: {}",
                        String::from_utf8_lossy(command.get(place))
                    )));
                }
            };
            if new.is_some_and(|new| expiry.replace(new).is_some()) {
                let timeless = timeless.to_uppercase();
                return Err(Fault::Described(format!(
                    "ERR Only one of EX, PX, EXAT, PXAT or {timeless} arguments can be specified"
                )));
            }
            place += 1;
        }
        let parts = fields(
            command,
            place,
            1 + usize::from(is_set),
            "ERR invalid number of fields",
        )?;
        Ok(Self {
            expiry,
            exists,
            parts,
        })
    }

    fn time(&self, entry: &Entry) -> Result<Option<i64>, Fault> {
        self.expiry.map_or(Ok(None), |it| it.time(entry))
    }
}

/// `HGETEX key [EX | PX | EXAT | PXAT time | PERSIST] FIELDS count field [field...]`
fn get_and_expire(command: &Arguments) -> ParseResult {
    let options = Options::parse(command, "hgetex");
    on_hash(command, options, |entry, options| {
        let at = options.time(entry)?;
        for_each(
            entry,
            &options.parts,
            &optional(None),
            |fields, name, value| {
                if let Some(at) = at {
                    fields.expire(name, at);
                } else if options.expiry.is_some() {
                    fields.persist(name);
                }
                Reply::Bytes(value)
            },
        )
    })
}

/// `HSETEX key [FNX | FXX] [EX | PX | EXAT | PXAT time | KEEPTTL] FIELDS count field value [field value...]`
fn set(command: &Arguments) -> ParseResult {
    let options = Options::parse(command, "hsetex")?;
    on_key(command, move |entry| {
        let (mut fields, at, pairs) = (
            Fields::of(entry)?,
            options.time(entry)?,
            options.parts.as_chunks::<2>().0,
        );
        if options.exists.is_some_and(|exists| {
            pairs
                .iter()
                .any(|[name, _]| fields.hash.get(name).is_some() != exists)
        }) {
            return Ok(Reply::flag(false));
        }
        fields.note("hset");
        for [name, value] in pairs {
            match options.expiry {
                Some(_) => fields.hash.insert_keeping_expiry(name, value),
                None => fields.hash.insert(name, value),
            };
            if let Some(at) = at {
                fields.expire(name, at);
            }
        }
        fields.store(entry).map(|()| Reply::flag(true))
    })
}
