//! The state of a Sentinel connection, and its commands. No I/O.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};

use bytes::BytesMut;
use tokio::sync::watch;

use super::{
    Failover, Sentinel,
    master::Master,
    subscriptions::{Kind, Subscriptions, write_push},
};
use crate::resp::{
    clients::PortKind,
    commands::table::REDIS_VERSION,
    discovery::nodes::ListedNode,
    wire::{
        fault::{Fault, lossy_text},
        numbers::integer,
        parser::Arguments,
        reply::{OK, Protocol, Reply},
        subcommand::{Subcommand, has_count, lower},
    },
};

const SWITCH_MASTER: &str = "+switch-master";

/// The name and arity of each command.
const COMMANDS: [(&str, i8); 14] = [
    ("auth", -2),
    ("client", -2),
    ("command", -1),
    ("echo", 2),
    ("hello", -1),
    ("info", -1),
    ("ping", -1),
    ("psubscribe", -2),
    ("punsubscribe", -1),
    ("quit", -1),
    ("role", 1),
    ("sentinel", -2),
    ("subscribe", -2),
    ("unsubscribe", -1),
];

pub(super) struct Session {
    sentinel: Arc<Sentinel>,
    /// The address of the client.
    remote: SocketAddr,
    /// The address at which the client has reached this node.
    local: SocketAddr,
    id: i64,
    name: Reply,
    protocol: Protocol,
    subscriptions: Subscriptions,
    /// Set while the client has a subscription.
    failovers: Option<watch::Receiver<Option<Arc<Failover>>>>,
    /// Encoded replies and pushes that are not sent yet.
    output: BytesMut,
    /// Whether the connection ends after its output is sent.
    pub(super) is_over: bool,
}

impl Session {
    pub(super) fn new(sentinel: Arc<Sentinel>, remote: SocketAddr, local: SocketAddr) -> Self {
        Self {
            id: sentinel.accepted.fetch_add(1, Ordering::Relaxed) + 1,
            sentinel,
            remote,
            local,
            name: Reply::Null,
            protocol: Protocol::default(),
            subscriptions: Subscriptions::default(),
            failovers: None,
            output: BytesMut::new(),
            is_over: false,
        }
    }

    pub(super) const fn is_subscribed(&self) -> bool {
        self.failovers.is_some()
    }

    pub(super) fn take_output(&mut self) -> BytesMut {
        std::mem::take(&mut self.output)
    }

    pub(super) fn reply(&mut self, reply: &Reply) {
        reply.write(self.protocol, &mut self.output);
    }

    /// Waits for the next failover, and adds its messages to the output. Never completes without a subscription.
    /// Cancel-safe.
    pub(super) async fn publish_next_failover(&mut self) {
        let Some(failovers) = &mut self.failovers else {
            return std::future::pending().await;
        };
        // The sender is part of `self.sentinel`, so the channel cannot close.
        let _never_closed = failovers.changed().await;
        let Some(failover) = failovers.borrow_and_update().clone() else {
            return;
        };
        let Failover { lost, nodes } = &*failover;
        let listing = nodes.list(PortKind::Standalone, self.remote.ip(), self.local.ip());
        let Some(master) = listing.next_master(self.remote.port()) else {
            return;
        };
        let old = nodes.listed(lost.id, &lost.address, self.local.ip());
        let (name, old, new) = (&self.sentinel.name, &old.address, &master.address);
        let text = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port);
        for message in self.subscriptions.messages(SWITCH_MASTER, &text) {
            write_push(&message, self.protocol, &mut self.output);
        }
    }

    /// Executes a command, and adds its replies to the output.
    pub(super) fn execute(&mut self, command: &Arguments) {
        match self.dispatch(command) {
            Ok(Some(reply)) => self.reply(&reply),
            Ok(None) => {}
            Err(fault) => self.reply(&fault.into()),
        }
    }

    /// Returns `None` if the command has written its replies itself.
    fn dispatch(&mut self, command: &Arguments) -> Result<Option<Reply>, Fault> {
        let name = lower(command.get(0));
        let Some(&(name, arity)) = COMMANDS.iter().find(|(known, _)| *known == name) else {
            return Ok(Some(unknown(command)));
        };
        if !has_count(command, arity) || (name == "ping" && command.len() > 2) {
            return Err(Fault::Count(name.to_owned()));
        }
        // In RESP2, a subscriber cannot tell replies from messages.
        let is_restricted = self.is_subscribed() && self.protocol == Protocol::Resp2;
        Ok(Some(match name {
            "subscribe" => return self.subscribe(Kind::Channel, command),
            "psubscribe" => return self.subscribe(Kind::Pattern, command),
            "unsubscribe" => return self.unsubscribe(Kind::Channel, command),
            "punsubscribe" => return self.unsubscribe(Kind::Pattern, command),
            "quit" => {
                self.is_over = true;
                OK
            }
            "ping" if is_restricted => {
                Reply::Array(vec![Reply::text("pong"), Reply::text(command.get(1))])
            }
            _ if is_restricted => Reply::error(format!(
                "ERR Can't execute '{name}': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT are allowed \
                 in this context"
            )),
            "ping" if command.len() == 1 => Reply::Status("PONG"),
            "ping" | "echo" => Reply::text(command.get(1)),
            // Some clients send the password of the master to Sentinels, too.
            "auth" => OK,
            "hello" => self.hello(command)?,
            "client" => self.client(command)?,
            "command" => describe_commands(command)?,
            "role" => self.master().role(),
            "info" => self.master().info(command, self.local.port()),
            _ => self.master().sentinel(command)?,
        }))
    }

    fn master(&self) -> Master<'_> {
        let nodes = self.sentinel.directory.nodes();
        Master {
            name: &self.sentinel.name,
            listing: nodes.list(PortKind::Standalone, self.remote.ip(), self.local.ip()),
            others: nodes
                .peers
                .into_iter()
                .filter_map(|it| {
                    Some(ListedNode {
                        id: it.id,
                        address: it.sentinel_address?,
                    })
                })
                .collect(),
        }
    }

    fn subscribe(&mut self, kind: Kind, command: &Arguments) -> Result<Option<Reply>, Fault> {
        let names = command.bytes_from(1);
        let confirmations = self.subscriptions.add(kind, names)?;
        self.confirm(&confirmations);
        Ok(None)
    }

    fn unsubscribe(&mut self, kind: Kind, command: &Arguments) -> Result<Option<Reply>, Fault> {
        let confirmations = self.subscriptions.remove(kind, command.bytes_from(1));
        self.confirm(&confirmations);
        Ok(None)
    }

    fn confirm(&mut self, confirmations: &[Vec<Reply>]) {
        if self.subscriptions.is_empty() {
            self.failovers = None;
        } else if self.failovers.is_none() {
            self.failovers = Some(self.sentinel.subscribe());
        }
        for confirmation in confirmations {
            write_push(confirmation, self.protocol, &mut self.output);
        }
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`
    fn hello(&mut self, command: &Arguments) -> Result<Reply, Fault> {
        let protocol = match command.from(1).next().map(integer) {
            None => self.protocol,
            Some(Ok(2)) => Protocol::Resp2,
            Some(Ok(3)) => Protocol::Resp3,
            Some(Ok(_)) => return Err(Fault::Protocol),
            Some(Err(_)) => return Err(Fault::NoProtocol),
        };
        let mut place = 2;
        while place < command.len() {
            let left = command.len() - place - 1;
            place += match lower(command.get(place)).as_str() {
                "auth" if left >= 2 => 3,
                "setname" if left >= 1 => {
                    self.name = Reply::text(command.get(place + 1));
                    2
                }
                _ => return Err(Fault::HelloOption(lossy_text(command.get(place)))),
            };
        }
        self.protocol = protocol;
        let number = if protocol == Protocol::Resp3 { 3 } else { 2 };
        Ok(Reply::fields([
            ("server", Reply::text("redis")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Integer(number)),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::text("sentinel")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }

    fn client(&mut self, command: &Arguments) -> Result<Reply, Fault> {
        let part = Subcommand::of("client", command);
        match part.name.as_str() {
            "setname" => {
                part.check(3)?;
                self.name = Reply::text(command.get(2));
                Ok(OK)
            }
            "getname" => part.check(2).map(|()| self.name.clone()),
            "id" => part.check(2).map(|()| Reply::Integer(self.id)),
            "setinfo" => part.check(4).map(|()| OK),
            _ => Err(part.unknown()),
        }
    }
}

/// The error for an unknown command. It tells a client that asks for keys why the port has none.
fn unknown(command: &Arguments) -> Reply {
    let unknown = Fault::unknown(command);
    Reply::error(format!(
        "{unknown}(this is the Sentinel port, which serves no keys)"
    ))
}

/// `COMMAND [COUNT]`
fn describe_commands(command: &Arguments) -> Result<Reply, Fault> {
    let part = Subcommand::of("command", command);
    let describe = |(name, arity): (&str, i8)| {
        let none = Reply::Array(Vec::new());
        let mut row = vec![Reply::text(name), Reply::Integer(arity.into())];
        // Flags, the positions of the keys, and ACL categories.
        row.push(none.clone());
        row.extend([0; 3].map(Reply::Integer));
        row.push(none);
        Reply::Array(row)
    };
    match part.name.as_str() {
        "" => Ok(Reply::Array(COMMANDS.map(describe).into())),
        "count" => part.check(2).map(|()| Reply::count(COMMANDS.len())),
        _ => Err(part.unknown()),
    }
}
