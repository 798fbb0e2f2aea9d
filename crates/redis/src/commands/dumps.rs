//! DUMP and RESTORE, which move a value in the format of Redis, and the other commands of imports and backups.

use std::time::Duration;

use super::{
    call::Call,
    command::{BackupCommand, ParsedCommand, Question, SessionCommand},
    entry::{Entry, Life},
    expiry::bounded,
    members::on_key,
    row::{Group, ParseResult, other, read, write},
};
use crate::{
    key::Database,
    rdb::{self, Contents, Settings, Skipped},
    store::Value,
    wire::{
        fault::Fault,
        numbers::integer,
        parser::Arguments,
        reply::streamed::{STREAMED_BYTES_MIN, Shape, Streamed, bulk},
        reply::{OK, Reply},
        subcommand::{Subcommand, lower},
    },
};

pub(crate) const GROUPS: &[Group] = &[
    Group {
        commands: &[
            read("dump", 2, |command| {
                Ok(Call::listing(command, |_| Some(usize::MAX), |entry| Ok(dump(entry))).into())
            }),
            read("dumpex", 2, |command| {
                Ok(Call::listing(
                    command,
                    |_| Some(usize::MAX),
                    |entry| Ok(dump_with_expiry(entry)),
                )
                .into())
            }),
            other("dataid", 1, |_| {
                Ok(ParsedCommand::Cluster(Question::DataId))
            }),
            write("restore", -4, restore).options("REPLACE ABSTTL IDLETIME FREQ"),
            write("restore-asking", -4, restore),
        ],
        differences: "See [import and backup](import-backup.md). `IDLETIME` and `FREQ` have no effect. Only shard-cache has `DUMPEX` and `DATAID`. `DUMPEX` returns the results of `DUMP` and `PEXPIRETIME` from one read, which is no access. `DATAID` returns an id that changes when the cluster is flushed, loses a slot or restarts empty.",
    },
    Group {
        commands: &[
            other("allkeys", 1, |_| {
                Ok(ParsedCommand::Session(SessionCommand::AllKeys))
            }),
            other("backup", -2, backup).options("BEGIN CHANGES CUT"),
            other("deadline", 2, deadline),
        ],
        differences: "Only shard-cache has these commands, which [`import` and `backup`](internals/import-backup.md#commands) use.",
    },
];

/// `BACKUP BEGIN id`, `BACKUP CHANGES id token` and `BACKUP CUT id token [database key ...]`
fn backup(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("backup", command);
    let number = |place| integer(command.get(place)).map(i64::cast_unsigned);
    let step = match part.name.as_str() {
        "begin" => {
            part.check(3)?;
            BackupCommand::Begin { id: number(2)? }
        }
        "changes" => {
            part.check(4)?;
            BackupCommand::Changes {
                id: number(2)?,
                token: number(3)?,
            }
        }
        "cut" => {
            part.check(-4)?;
            let key_at = |place| {
                let database = u8::try_from(number(place)?).ok().and_then(Database::new);
                let database = database.filter(|_| place + 1 < command.len());
                Ok(database
                    .ok_or(Fault::Syntax)?
                    .stored(command.bytes(place + 1)))
            };
            let keys = (4..command.len())
                .step_by(2)
                .map(key_at)
                .collect::<Result<_, Fault>>()?;
            BackupCommand::Cut {
                id: number(2)?,
                token: number(3)?,
                keys,
            }
        }
        _ => return Err(part.unknown()),
    };
    Ok(ParsedCommand::Session(SessionCommand::Backup(Box::new(
        step,
    ))))
}

/// `DEADLINE millis`
fn deadline(command: &Arguments) -> ParseResult {
    let millis = u32::try_from(integer(command.get(1))?).map_err(|_| Fault::NoInteger)?;
    let time = Duration::from_millis(millis.into());
    Ok(ParsedCommand::Session(SessionCommand::Deadline(time)))
}

fn settings(entry: &Entry) -> Settings {
    let context = entry.context();
    Settings {
        now_millis: context.now_millis,
        system_offset: context.caller.system_offset,
        bytes_max: context.limit().bytes(),
        element_bytes_max: crate::collections::ELEMENT_BYTES_MAX,
    }
}

fn dump(entry: &Entry) -> Reply {
    match entry.raw() {
        None => Reply::Null,
        Some(Value::Tree(tree)) if entry.size() > STREAMED_BYTES_MIN => {
            let open = |value| rdb::Dump::new(&value, settings(entry));
            Streamed::reply(tree, Shape::Encoded, entry.size(), open, |dump| {
                let pieces = rdb::after_sum(dump.sizes(), |len| Box::new(bulk(len, dump.pieces())));
                Box::new(pieces.map(|it| Reply::Encoded(it.into())))
            })
        }
        Some(value) => Reply::Bytes(rdb::dump(value, settings(entry)).into()),
    }
}

/// The reply to DUMPEX.
pub fn dump_with_expiry(entry: &Entry) -> Reply {
    match dump(entry) {
        Reply::Null => Reply::NullArray,
        payload => Reply::Array(vec![
            payload,
            Reply::Integer(entry.expires_at().unwrap_or(-1)),
        ]),
    }
}

/// `RESTORE key millis payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ frequency]`
fn restore(command: &Arguments) -> ParseResult {
    let (mut replaces, mut is_absolute, mut has_usage, mut options) =
        (false, false, false, command.from(4));
    while let Some(option) = options.next() {
        let (max, error) = match lower(option).as_str() {
            name @ ("replace" | "absttl") => {
                *(if name == "replace" {
                    &mut replaces
                } else {
                    &mut is_absolute
                }) = true;
                continue;
            }
            "idletime" if !has_usage => (i64::MAX, "ERR Invalid IDLETIME value, must be >= 0"),
            "freq" if !has_usage => (255, "ERR Invalid FREQ value, must be >= 0 and <= 255"),
            _ => return Err(Fault::Syntax),
        };
        has_usage = true;
        if !(0..=max).contains(&integer(options.next().ok_or(Fault::Syntax)?)?) {
            return Err(Fault::Other(error));
        }
    }
    let life = match integer(command.get(2))? {
        ..0 => return Err(Fault::Other("ERR Invalid TTL value, must be >= 0")),
        0 => Life::Forever,
        millis => bounded(if is_absolute {
            Life::Until(millis)
        } else {
            Life::For(millis)
        })
        .ok_or(Fault::Expiry("restore"))?,
    };
    let payload = command.bytes(3);
    on_key(command, move |entry| {
        if entry.exists() && !replaces {
            return Err(Fault::Other("BUSYKEY Target key name already exists."));
        }
        match rdb::restore(&payload, settings(entry)) {
            Ok(Contents::Value(value)) => entry.put_restored(value, life)?,
            Ok(Contents::Empty) => drop(entry.delete()),
            Ok(Contents::Skipped(Skipped::Large { .. })) => {
                return Err(Fault::LargeCollection(entry.context().limit()));
            }
            Ok(Contents::Skipped(reason)) => {
                return Err(Fault::Described(format!(
                    "ERR shard-cache: cannot store {reason}"
                )));
            }
            Err(rdb::Error::Checksum) => {
                return Err(Fault::Other(
                    "ERR DUMP payload version or checksum are wrong",
                ));
            }
            Err(error) => return Err(Fault::Described(format!("ERR Bad data format: {error}"))),
        }
        Ok(OK)
    })
}
