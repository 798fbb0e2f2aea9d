//! CLIENT LIST, CLIENT INFO, CLIENT KILL and CLIENT SETINFO.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::commands::MonitoringCommand;
use crate::{
    clock::Monotonic,
    notifications::TopicKind,
    resp::{
        Port,
        clients::Client,
        fault::{Fault, lossy_text},
        numbers::integer,
        parser::Arguments,
        reply::{Protocol, Reply},
        row::ParseResult,
        subcommand::{Subcommand, lower},
    },
    sync::lock,
    telemetry::ConnectionEnd,
};

/// Maximum length of the name and the version of a library, in bytes. CLIENT LIST also cuts a client's name to it.
const LABEL_BYTES_MAX: usize = 256;

/// Selects the clients that meet all conditions that are set.
#[derive(Clone, PartialEq, Default, Debug)]
pub(in crate::resp) struct Filter {
    ids: Option<BTreeSet<i64>>,
    kind: Option<ClientKind>,
    address: Option<String>,
    local_address: Option<String>,
    user: Option<String>,
    age_min: Duration,
    skips_caller: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum ClientKind {
    Normal,
    Subscriber,
    /// A master or a replica. No client of a node has this kind.
    Replication,
}

impl Filter {
    pub(in crate::resp) fn select(
        &self,
        port: &Port,
        caller: &Client,
        now: Monotonic,
    ) -> Vec<Arc<Client>> {
        let mut clients = port.clients.list();
        clients.retain(|it| !(self.skips_caller && it.id == caller.id) && self.matches(it, now));
        clients
    }

    fn matches(&self, client: &Client, now: Monotonic) -> bool {
        let kind = if client.is_subscribed() {
            ClientKind::Subscriber
        } else {
            ClientKind::Normal
        };
        self.ids.as_ref().is_none_or(|it| it.contains(&client.id))
            && self.kind.is_none_or(|it| it == kind)
            && self
                .address
                .as_ref()
                .is_none_or(|it| *it == address_of(client))
            && self
                .local_address
                .as_ref()
                .is_none_or(|it| *it == local_address_of(client))
            && self
                .user
                .as_ref()
                .is_none_or(|it| it == client.profile.labels().user())
            && now.saturating_sub(client.profile.connected) >= self.age_min
    }
}

/// Parses the subcommands INFO, KILL, LIST and SETINFO of CLIENT.
pub(in crate::resp) fn parse(part: &Subcommand<'_>, command: &Arguments) -> ParseResult {
    let parsed = match part.name.as_str() {
        "info" => part.check(2).map(|()| MonitoringCommand::OwnClient),
        "kill" => part.check(-3).and_then(|()| parse_kill(command)),
        "list" => parse_list(command).map(MonitoringCommand::Clients),
        "setinfo" => part.check(4).and_then(|()| parse_library(command)),
        _ => Err(part.unknown()),
    };
    parsed.map(Into::into)
}

/// `CLIENT LIST [TYPE type | ID id [id ...]]`
fn parse_list(command: &Arguments) -> Result<Filter, Fault> {
    let mut filter = Filter::default();
    match (lower(command.get(2)).as_str(), command.len()) {
        (_, 2) => {}
        ("type", 4) => filter.kind = Some(parse_kind(command.get(3))?),
        ("id", 4..) => {
            let ids: Result<_, _> = command.from(3).map(integer).collect();
            filter.ids = Some(ids.map_err(|_| Fault::Other("ERR Invalid client ID"))?);
        }
        _ => return Err(Fault::Syntax),
    }
    Ok(filter)
}

/// `CLIENT KILL address` or `CLIENT KILL filter value [filter value ...]`
fn parse_kill(command: &Arguments) -> Result<MonitoringCommand, Fault> {
    let mut filter = Filter::default();
    if command.len() == 3 {
        filter.address = Some(lossy_text(command.get(2)));
        return Ok(MonitoringCommand::KillAddress(filter));
    }
    if !command.len().is_multiple_of(2) {
        return Err(Fault::Syntax);
    }
    filter.skips_caller = true;
    for place in (2..command.len()).step_by(2) {
        let value = command.get(place + 1);
        let positive = |error| {
            integer(value)
                .ok()
                .filter(|it| *it > 0)
                .ok_or(Fault::Other(error))
        };
        match (lower(command.get(place)).as_str(), lower(value).as_str()) {
            ("id", _) => {
                filter.ids = Some([positive("ERR client-id should be greater than 0")?].into())
            }
            ("type", _) => filter.kind = Some(parse_kind(value)?),
            ("addr", _) => filter.address = Some(lossy_text(value)),
            ("laddr", _) => filter.local_address = Some(lossy_text(value)),
            ("user", _) => filter.user = Some(lossy_text(value)),
            ("maxage", _) => {
                let seconds = positive("ERR maxage should be greater than 0")?;
                filter.age_min = Duration::from_secs(seconds.cast_unsigned());
            }
            ("skipme", "yes") => filter.skips_caller = true,
            ("skipme", "no") => filter.skips_caller = false,
            _ => return Err(Fault::Syntax),
        }
    }
    Ok(MonitoringCommand::Kill(filter))
}

fn parse_kind(word: &[u8]) -> Result<ClientKind, Fault> {
    match lower(word).as_str() {
        "normal" => Ok(ClientKind::Normal),
        "pubsub" => Ok(ClientKind::Subscriber),
        "master" | "replica" | "slave" => Ok(ClientKind::Replication),
        _ => Err(Fault::ClientType(lossy_text(word))),
    }
}

/// `CLIENT SETINFO LIB-NAME name` or `CLIENT SETINFO LIB-VER version`
fn parse_library(command: &Arguments) -> Result<MonitoringCommand, Fault> {
    let (attribute, value) = (lossy_text(command.get(2)), command.get(3));
    let set = match attribute.to_ascii_lowercase().as_str() {
        "lib-name" => MonitoringCommand::SetLibraryName,
        "lib-ver" => MonitoringCommand::SetLibraryVersion,
        _ => return Err(Fault::ClientAttribute(attribute)),
    };
    if !value.iter().all(u8::is_ascii_graphic) {
        return Err(Fault::AttributeCharacters(attribute));
    }
    if value.len() > LABEL_BYTES_MAX {
        return Err(Fault::LongAttribute {
            attribute,
            size: value.len(),
            max: LABEL_BYTES_MAX,
        });
    }
    Ok(set(lossy_text(value)))
}

/// Closes the connections of these clients. Returns their number.
pub(in crate::resp) fn kill(clients: &[Arc<Client>]) -> usize {
    let mut count = 0;
    for client in clients {
        if let Some(socket) = &client.socket {
            client.unblock(Reply::error("UNBLOCKED client killed via CLIENT KILL"));
            socket.connection.end(ConnectionEnd::Killed);
            count += 1;
        }
    }
    count
}

/// The reply to CLIENT LIST: a line for each client.
pub(in crate::resp) fn describe(clients: &[Arc<Client>], now: Monotonic) -> Reply {
    Reply::Text(
        clients
            .iter()
            .map(|it| line(it, now))
            .collect::<String>()
            .into(),
    )
}

fn line(client: &Client, now: Monotonic) -> String {
    let (profile, activity) = (&client.profile, client.profile.activity());
    let [channels, patterns, shard_channels] = {
        let topics = lock(&client.topics);
        let kinds = [
            TopicKind::Channel,
            TopicKind::Pattern,
            TopicKind::ShardChannel,
        ];
        kinds.map(|kind| topics.iter().filter(|it| it.kind == kind).count())
    };
    let flags = [
        ('O', profile.is_monitor()),
        ('P', client.is_subscribed()),
        ('x', activity.queued.is_some()),
        ('b', client.is_blocked()),
        ('t', activity.is_tracking),
    ];
    let flags: String = flags
        .into_iter()
        .filter_map(|(flag, is_set)| is_set.then_some(flag))
        .collect();
    let flags = if flags.is_empty() { "N" } else { &flags };
    let [age, idle] = [profile.connected, activity.at].map(|at| now.saturating_sub(at).as_secs());
    let queued = activity.queued.map_or(-1, usize::cast_signed);
    let push_bytes = client.mailbox.bytes();
    let protocol = match client.protocol() {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    let labels = profile.labels();
    format!(
        "id={} addr={} laddr={} name={:.LABEL_BYTES_MAX$} age={age} idle={idle} flags={flags} db={} sub={channels} \
         psub={patterns} ssub={shard_channels} multi={queued} omem={push_bytes} cmd={} user={} resp={protocol} \
         lib-name={} lib-ver={}\n",
        client.id,
        address_of(client),
        local_address_of(client),
        labels.name,
        activity.database,
        activity.command.name().unwrap_or("NULL"),
        labels.user(),
        labels.library_name,
        labels.library_version,
    )
}

/// The client's host and port. Empty for a client in the process of the node.
pub(super) fn address_of(client: &Client) -> String {
    client
        .socket
        .as_ref()
        .map_or_else(String::new, |it| it.remote.to_string())
}

fn local_address_of(client: &Client) -> String {
    client
        .socket
        .as_ref()
        .map_or_else(String::new, |it| it.local.to_string())
}
