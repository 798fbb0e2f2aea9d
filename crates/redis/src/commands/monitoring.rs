//! Parses SLOWLOG, LATENCY and MONITOR.

use super::{
    command::{About, LatencyCommand, MonitoringCommand, ParsedCommand, SessionCommand},
    row::{Group, ParseResult, other},
};
use crate::wire::{
    fault::Fault,
    numbers::integer,
    parser::Arguments,
    reply::Reply,
    subcommand::{Subcommand, lower},
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        other("slowlog", -2, slowlog).options("GET HELP LEN RESET"),
        other("latency", -2, latency).options("DOCTOR HELP HISTOGRAM HISTORY LATEST RESET"),
        other("monitor", 1, |_| Ok(MonitoringCommand::Monitor.into())),
    ],
    differences: "They cover only the Redis commands that the replying node has received. [Durations](redis-monitoring.md#durations) include the wait for other nodes. Scripts cannot call these commands.",
}];

/// Number of entries that `SLOWLOG GET` returns by default.
const DEFAULT_SLOW_COUNT: usize = 10;

const SLOWLOG_HELP: [&str; 11] = [
    "SLOWLOG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET [<count>]",
    "    Return the newest <count> entries (default: 10, -1 for all). An entry has an id,",
    "    a timestamp, the duration in microseconds, the arguments, and the client's",
    "    address and name.",
    "LEN",
    "    Return the number of entries.",
    "RESET",
    "    Remove all entries.",
    "HELP",
    "    Print this help.",
];

const LATENCY_HELP: [&str; 13] = [
    "LATENCY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "DOCTOR",
    "    Return a summary of the latency spikes.",
    "HISTOGRAM [<command> ...]",
    "    Return the cumulative distribution of the durations of these commands, or of all.",
    "HISTORY <event>",
    "    Return the times and durations of the spikes. The only event is 'command'.",
    "LATEST",
    "    Return the latest and the longest spike.",
    "RESET [<event> ...]",
    "    Remove the spikes of these events, or of all.",
    "HELP",
    "    Print this help.",
];

impl From<MonitoringCommand> for ParsedCommand {
    fn from(command: MonitoringCommand) -> Self {
        Self::Session(SessionCommand::Monitoring(Box::new(command)))
    }
}

/// Parses the subcommand HELP, which returns these lines.
pub(crate) fn help(part: &Subcommand<'_>, lines: &[&'static str]) -> ParseResult {
    part.check(2)?;
    let lines = lines.iter().copied().map(Reply::Status);
    Ok(ParsedCommand::Node(About::Fixed(Reply::Array(
        lines.collect(),
    ))))
}

fn slowlog(command: &Arguments) -> ParseResult {
    const COUNT: Fault = Fault::Other("ERR count should be greater than or equal to -1");
    let part = Subcommand::of("slowlog", command);
    let (arity, parsed) = match part.name.as_str() {
        "get" if command.len() == 2 => (2, MonitoringCommand::SlowCommands(DEFAULT_SLOW_COUNT)),
        "get" => {
            let count = match integer(command.get(2)).map_err(|_| COUNT)? {
                -1 => usize::MAX,
                count => usize::try_from(count).map_err(|_| COUNT)?,
            };
            (3, MonitoringCommand::SlowCommands(count))
        }
        "len" => (2, MonitoringCommand::SlowCount),
        "reset" => (2, MonitoringCommand::ResetSlowLog),
        "help" => return help(&part, &SLOWLOG_HELP),
        _ => return Err(part.unknown()),
    };
    part.check(arity)?;
    Ok(parsed.into())
}

fn latency(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("latency", command);
    let names = || command.from(2).map(lower).collect();
    let (arity, parsed) = match part.name.as_str() {
        "latest" => (2, LatencyCommand::Latest),
        "history" => (3, LatencyCommand::History(lower(command.get(2)))),
        "reset" => (-2, LatencyCommand::Reset(names())),
        "histogram" => (-2, LatencyCommand::Histogram(names())),
        "doctor" => (2, LatencyCommand::Doctor),
        "help" => return help(&part, &LATENCY_HELP),
        _ => return Err(part.unknown()),
    };
    part.check(arity)?;
    Ok(MonitoringCommand::Latency(parsed).into())
}
