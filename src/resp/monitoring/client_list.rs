//! Selects, describes and disconnects clients, for CLIENT LIST, CLIENT INFO and CLIENT KILL.

use std::sync::Arc;

use crate::{
    clock::Monotonic,
    notifications::TopicKind,
    resp::{
        Port,
        clients::Client,
        commands::command::{ClientKind, Filter, LABEL_BYTES_MAX},
        wire::reply::{Protocol, Reply},
    },
    sync::lock,
    telemetry::ConnectionEnd,
};

pub(in crate::resp) fn select(
    filter: &Filter,
    port: &Port,
    caller: &Client,
    now: Monotonic,
) -> Vec<Arc<Client>> {
    let mut clients = port.clients.list();
    clients.retain(|it| !(filter.skips_caller && it.id == caller.id) && matches(filter, it, now));
    clients
}

fn matches(filter: &Filter, client: &Client, now: Monotonic) -> bool {
    let kind = if client.is_subscribed() {
        ClientKind::Subscriber
    } else {
        ClientKind::Normal
    };
    filter.ids.as_ref().is_none_or(|it| it.contains(&client.id))
        && filter.kind.is_none_or(|it| it == kind)
        && filter
            .address
            .as_ref()
            .is_none_or(|it| *it == address_of(client))
        && filter
            .local_address
            .as_ref()
            .is_none_or(|it| *it == local_address_of(client))
        && filter
            .user
            .as_ref()
            .is_none_or(|it| it == client.profile.labels().user())
        && now.saturating_sub(client.profile.connected) >= filter.age_min
}

/// Closes the connections of these clients. Returns their number.
pub(in crate::resp) fn kill(port: &Port, clients: &[Arc<Client>]) -> usize {
    let mut count = 0;
    for client in clients {
        if let Some(socket) = &client.socket {
            client.unblock(Reply::error("UNBLOCKED client killed via CLIENT KILL"));
            socket.connection.end(ConnectionEnd::Killed);
            port.clients.remove(client);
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
         lib-name={} lib-ver={} tot-net-in={} tot-net-out={} tot-cmds={}\n",
        client.id,
        address_of(client),
        local_address_of(client),
        labels.name,
        activity.database,
        activity.command.name().unwrap_or("NULL"),
        labels.user(),
        labels.library_name,
        labels.library_version,
        profile.received_bytes.get(),
        profile.sent_bytes.get(),
        profile.commands.get(),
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
