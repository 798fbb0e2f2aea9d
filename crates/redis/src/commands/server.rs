//! Commands about the connection and the node.

use super::{
    blocking, client_list,
    command::{
        About, Credentials, HelloOption, ParsedCommand, Question, ReplyMode, SessionCommand,
    },
    command_info, documentation,
    row::{Group, ParseResult, other},
    tracking::TrackingCommand,
    unsupported,
};
use crate::{
    pattern::Pattern,
    security::TokenHash,
    wire::{
        fault::{Fault, lossy_text},
        numbers::{database, integer},
        parser::Arguments,
        reply::{Protocol, Reply},
        subcommand::{Subcommand, lower},
    },
};

pub(crate) const GROUPS: &[Group] = &[
    Group {
        commands: &[other("select", 2, select)],
        differences: "There are 16 databases, 0 to 15. gRPC and HTTP use database 0. A [user](security.md#users) has the same permissions in all databases.",
    },
    Group {
        commands: &[other("auth", -2, auth), other("hello", -1, hello)],
        differences: "The user name and password of these commands are the name and token of a [user](security.md#users). If the name is `default`, the node identifies the user by the token alone. If the cluster has no users, the name `default` works with any password.",
    },
    Group {
        commands: &[other("info", -1, |command| {
            let sections = command.from(1).map(lower).collect();
            Ok(ParsedCommand::Node(About::Info(sections)))
        })],
        differences: "`INFO` describes only the node that replies. See [monitoring](redis-monitoring.md#info) for the fields.",
    },
    Group {
        commands: &[
            other("client", -2, client).options("CACHING GETNAME GETREDIR ID INFO KILL LIST NO-EVICT NO-TOUCH REPLY SETINFO SETNAME TRACKING TRACKINGINFO UNBLOCK"),
            other("ping", -1, ping),
            other("echo", 2, |command| {
                Ok(ParsedCommand::Node(About::Echo(command.bytes(1))))
            }),
            other("quit", -1, |_| {
                Ok(ParsedCommand::Session(SessionCommand::Quit))
            }),
            other("reset", 1, |_| {
                Ok(ParsedCommand::Session(SessionCommand::Reset))
            }),
            other("time", 1, |_| Ok(ParsedCommand::Node(About::Time))),
            other("command", -1, commands).options("COUNT DOCS GETKEYS INFO LIST"),
            other("config", -2, config).options("GET SET"), other("acl", -2, acl).options("WHOAMI"),
        ],
        differences: "Only the listed subcommands and `HELP` exist. `CONFIG SET` changes only [`notify-keyspace-events`](redis-messages.md#keyspace-notifications). Client ids are large numbers, and are valid only at the node that has issued them. See [client-side caching](redis-messages.md#client-side-caching) for `CLIENT TRACKING`. `CLIENT LIST` and `CLIENT KILL` cover [the clients of the node that replies](redis-monitoring.md#clients). `COMMAND` describes commands in the format of Redis 6.", },
    Group {
        commands: &[other("wait", 3, |command| {
            let replicas = integer(command.get(1))?;
            let timeout = blocking::timeout_of(integer(command.get(2)).map_err(|_| Fault::Other("ERR timeout is not an integer or out of range"))? as f64)?;
            Ok(ParsedCommand::Cluster(Question::Copies { replicas, timeout, slots: None }))
        })],
        differences: "Returns the number of owners that have stored the connection's writes, minus one. Each write has reached a quorum before its reply. In a transaction or a script, `WAIT` returns the present number and does not block. `WAITAOF` does not exist.",
    },
];

/// `HELLO [version [AUTH user password] [SETNAME name]]`
fn hello(command: &Arguments) -> ParseResult {
    let protocol = match command.len() {
        1 => None,
        _ => match integer(command.get(1)) {
            Ok(2) => Some(Protocol::Resp2),
            Ok(3) => Some(Protocol::Resp3),
            Ok(_) => return Err(Fault::Protocol),
            Err(_) => return Err(Fault::NoProtocol),
        },
    };
    let (mut options, mut place) = (Vec::new(), 2);
    while place < command.len() {
        let option = command.get(place);
        let left = command.len() - place - 1;
        if option.eq_ignore_ascii_case(b"auth") && left >= 2 {
            options.push(Ok(HelloOption::Authenticate(Credentials {
                name: Some(command.bytes(place + 1)),
                token: TokenHash::of(command.get(place + 2)),
            })));
            place += 3;
        } else if option.eq_ignore_ascii_case(b"setname") && left >= 1 {
            options.push(name(command.get(place + 1)).map(HelloOption::SetName));
            place += 2;
        } else {
            options.push(Err(Fault::HelloOption(lossy_text(option))));
            break;
        }
    }
    Ok(ParsedCommand::Session(SessionCommand::Hello {
        protocol,
        options,
    }))
}

/// `AUTH [user] password`
fn auth(command: &Arguments) -> ParseResult {
    let (name, token) = match command.len() {
        2 => (None, command.get(1)),
        3 => (Some(command.bytes(1)), command.get(2)),
        _ => return Err(Fault::Syntax),
    };
    let token = TokenHash::of(token);
    let credentials = Credentials { name, token };
    Ok(ParsedCommand::Session(SessionCommand::Authenticate(
        credentials,
    )))
}

fn select(command: &Arguments) -> ParseResult {
    let database = database(command.get(1))?;
    Ok(ParsedCommand::Session(SessionCommand::Select(database)))
}

fn client(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("client", command);
    let (arity, session) = match part.name.as_str() {
        "setname" => {
            part.check(3)?;
            (3, SessionCommand::SetName(name(command.get(2))?))
        }
        "getname" => (2, SessionCommand::Name),
        "id" => (2, SessionCommand::Id),
        "info" | "kill" | "list" | "setinfo" => return client_list::parse(&part, command),
        "reply" => {
            part.check(3)?;
            let mode = match lower(command.get(2)).as_str() {
                "on" => ReplyMode::On,
                "off" => ReplyMode::Off,
                "skip" => ReplyMode::Skip,
                _ => return Err(Fault::Syntax),
            };
            (3, SessionCommand::SetReplies(mode))
        }
        "no-evict" | "no-touch" => (3, SessionCommand::Ignored),
        "tracking" | "caching" | "getredir" | "trackinginfo" => {
            let tracking = TrackingCommand::parse(&part, command)?;
            (-2, SessionCommand::Tracking(tracking))
        }
        "unblock" => {
            part.check(-3)?;
            (-3, unblock(&part, command)?)
        }
        _ => return Err(part.unknown()),
    };
    part.check(arity)?;
    let is_switch =
        |given: &[u8]| given.eq_ignore_ascii_case(b"on") || given.eq_ignore_ascii_case(b"off");
    if part.name.starts_with("no-") && !is_switch(command.get(2)) {
        return Err(Fault::Syntax);
    }
    Ok(ParsedCommand::Session(session))
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`
fn unblock(part: &Subcommand<'_>, command: &Arguments) -> Result<SessionCommand, Fault> {
    let reply = match (command.len(), lower(command.get(3)).as_str()) {
        (3, _) | (4, "timeout") => Reply::NullArray,
        (4, "error") => Reply::error("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
        (4, _) => {
            return Err(Fault::Other(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => return Err(part.too_long()),
    };
    Ok(SessionCommand::Unblock(integer(command.get(2))?, reply))
}

fn name(given: &[u8]) -> Result<String, Fault> {
    let is_legal = given.iter().all(u8::is_ascii_graphic);
    let name = std::str::from_utf8(given).ok().filter(|_| is_legal);
    name.map(str::to_owned).ok_or(Fault::Name)
}

fn ping(command: &Arguments) -> ParseResult {
    let text = match command.len() {
        1 => None,
        2 => Some(command.bytes(1)),
        _ => return Err(Fault::LateCount("ping")),
    };
    Ok(ParsedCommand::Node(About::Ping(text)))
}

fn config(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("config", command);
    match part.name.as_str() {
        "get" => {
            part.check(-3)?;
            let patterns = command.bytes_from(2).into_iter().map(Pattern);
            Ok(ParsedCommand::Node(About::Config(patterns.collect())))
        }
        "set" if command.len() < 4 || !command.len().is_multiple_of(2) => {
            Err(Fault::Count("config|set".to_owned()))
        }
        "set" if command.len() == 4 && command.is(2, "notify-keyspace-events") => {
            let flags = lossy_text(command.get(3)).parse().map_err(|_| {
                Fault::Other(
                    "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. \
                     Use 'Ag$lshzxeKEtmdn'.",
                )
            })?;
            Ok(ParsedCommand::Cluster(Question::SetEvents(flags)))
        }
        "set" | "rewrite" => Err(Fault::Other(
            "ERR shard-cache: CONFIG can set only notify-keyspace-events: change the node's configuration instead",
        )),
        "resetstat" => Err(Fault::Other(
            "ERR shard-cache: statistics cannot be reset: they count from the start of the node",
        )),
        _ => Err(part.unknown()),
    }
}

fn acl(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("acl", command);
    match part.name.as_str() {
        "whoami" => part
            .check(2)
            .map(|()| ParsedCommand::Session(SessionCommand::User)),
        "help" => Err(part.unknown()),
        _ => Err(unsupported::ACL),
    }
}

fn commands(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("command", command);
    Ok(ParsedCommand::Node(match part.name.as_str() {
        "" => About::Commands(None),
        "count" => {
            part.check(2)?;
            About::CommandCount
        }
        "docs" => About::Fixed(documentation::docs(&Vec::from_iter(
            command.from(2).map(lower),
        ))),
        "list" => About::Fixed(documentation::list(command)?),
        "getkeys" => {
            part.check(-3)?;
            let described = Arguments::of_parts(&command.bytes_from(2));
            About::Fixed(Reply::list(command_info::keys(&described)?.into_iter()))
        }
        "info" => {
            let names: Vec<_> = command.from(2).map(lower).collect();
            About::Commands(Some(names).filter(|names| !names.is_empty()))
        }
        _ => return Err(part.unknown()),
    }))
}
