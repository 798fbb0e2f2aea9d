//! Commands about the node, which replies like a Redis server: INFO, CONFIG GET, COMMAND, HELLO, TIME, PING and ECHO.

use crate::resp::{
    Port,
    clients::{Client, PortKind},
    commands::{
        command::About,
        command_info,
        table::{self, REDIS_VERSION, rows},
    },
    monitoring::{info, settings},
    wire::reply::{Protocol, Reply},
};

/// `client` is `None` for a script.
pub(in crate::resp) fn answer(port: &Port, client: Option<&Client>, question: About) -> Reply {
    let kind = client.map_or(PortKind::Standalone, Client::port_kind);
    match question {
        About::Ping(None) => Reply::Status("PONG"),
        About::Ping(Some(text)) | About::Echo(text) => Reply::Bytes(text),
        About::Time => time(port.guard.clock.system_millis()),
        About::Info(sections) => {
            let primary = client.and_then(|it| port.discovery.other_primary(it));
            info::reply(port, kind, primary.map(|it| (it.host, it.port)), &sections)
        }
        About::Config(patterns) => settings::reply(port, kind, &patterns),
        About::Fixed(reply) => reply,
        About::CommandCount => Reply::count(rows().count()),
        About::Commands(None) => Reply::Array(rows().map(command_info::describe).collect()),
        About::Commands(Some(names)) => {
            let found = names.iter().map(|name| {
                let row = table::find(name.as_bytes());
                row.map_or(Reply::Null, command_info::describe)
            });
            Reply::Array(found.collect())
        }
    }
}

/// The reply to HELLO.
pub(in crate::resp) fn hello(protocol: Protocol, port: &Port, client: &Client) -> Reply {
    let number = match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    let fields = [
        ("server", Reply::text("redis")),
        ("version", Reply::text(REDIS_VERSION)),
        ("proto", Reply::Integer(number)),
        ("id", Reply::Integer(client.id)),
        ("mode", Reply::text(client.port_kind().mode())),
        (
            "role",
            Reply::text(
                port.discovery
                    .other_primary(client)
                    .map_or("master", |_| "replica"),
            ),
        ),
        ("modules", Reply::Array(Vec::new())),
    ];
    Reply::fields(fields)
}

/// The reply to TIME: the Unix time in seconds, and the microseconds within the second.
pub(in crate::resp) fn time(wall_millis: u64) -> Reply {
    let parts = [wall_millis / 1000, wall_millis % 1000 * 1000];
    Reply::Array(parts.map(|part| Reply::text(part.to_string())).to_vec())
}
