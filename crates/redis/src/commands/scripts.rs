//! EVAL, EVALSHA and SCRIPT.

use super::{
    command::{ParsedCommand, Question, ScriptCall, ScriptName},
    row::{Group, ParseResult, other},
};
use crate::wire::{
    fault::Fault,
    numbers::integer,
    parser::Arguments,
    subcommand::{Subcommand, lower},
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        other("eval", -3, |command| {
            eval(command, ScriptName::Text(command.bytes(1)), false)
        }),
        other("evalsha", -3, |command| {
            eval(command, digest(command), false)
        }),
        other("eval_ro", -3, |command| {
            eval(command, ScriptName::Text(command.bytes(1)), true)
        }),
        other("evalsha_ro", -3, |command| {
            eval(command, digest(command), true)
        }),
        other("script", -2, script).options("EXISTS FLUSH KILL LOAD"),
    ],
    differences: "If a [script](#scripts) fails, none of its changes is stored. Scripts may use keys that the command does not name. They cannot run `FLUSHALL` and `FLUSHDB`. `SCRIPT KILL` also stops scripts that have written.",
}];

fn digest(command: &Arguments) -> ScriptName {
    ScriptName::Digest(lower(command.get(1)))
}

/// `EVAL text count key... argument...`
fn eval(command: &Arguments, script: ScriptName, is_read_only: bool) -> ParseResult {
    let count = integer(command.get(2))?;
    let count = usize::try_from(count).map_err(|_| Fault::NegativeKeys)?;
    let first = count.saturating_add(3);
    if first > command.len() {
        return Err(Fault::ManyKeys);
    }
    Ok(ParsedCommand::Script(Box::new(ScriptCall {
        script,
        keys: (3..first).map(|place| command.bytes(place)).collect(),
        arguments: command.bytes_from(first),
        is_read_only,
        is_killable: true,
    })))
}

fn script(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("script", command);
    Ok(ParsedCommand::Cluster(match part.name.as_str() {
        "load" => {
            part.check(3)?;
            Question::LoadScript(command.bytes(2))
        }
        "exists" => {
            part.check(-3)?;
            Question::AreLoaded(command.from(2).map(lower).collect())
        }
        "flush" => {
            let is_known = |option: &[u8]| {
                option.eq_ignore_ascii_case(b"async") || option.eq_ignore_ascii_case(b"sync")
            };
            if command.len() > 3 || !command.from(2).all(is_known) {
                return Err(Fault::Other(
                    "ERR SCRIPT FLUSH only support SYNC|ASYNC option",
                ));
            }
            Question::FlushScripts
        }
        "kill" => {
            part.check(2)?;
            Question::KillScripts
        }
        _ => return Err(part.unknown()),
    }))
}
