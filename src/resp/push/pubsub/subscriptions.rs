//! The subscriptions of one client, and the messages that it receives.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;

use crate::{
    frontend::RequestGuard,
    notifications::{Delivery, Subscriber, Topic, TopicKind},
    resp::{
        clients::Client,
        wire::{
            fault::Fault,
            reply::{Reply, push},
        },
    },
    sync::lock,
    telemetry::ConnectionEnd,
};

/// Maximum number of channels and patterns to which one client subscribes.
const SUBSCRIPTIONS_MAX: usize = 100_000;

impl Subscriber for Client {
    fn deliver(&self, delivery: &mut Delivery<'_>) {
        if let Some(is_own_key) = self.socket.as_ref().and_then(|it| it.is_own_key.as_ref())
            && event_key(delivery.channel, delivery.message).is_some_and(|name| !is_own_key(name))
        {
            return;
        }
        let (protocol, topic) = (self.protocol(), delivery.topic);
        let encoded = delivery.encodings[protocol as usize].get_or_insert_with(|| {
            let parts = [&topic.name, delivery.channel, delivery.message];
            let parts = parts.map(|part| Reply::Bytes(part.clone()));
            match topic.kind {
                TopicKind::Channel => push(protocol, "message", &parts[1..]),
                TopicKind::Pattern => push(protocol, "pmessage", &parts),
                TopicKind::ShardChannel => push(protocol, "smessage", &parts[1..]),
            }
        });
        self.push(encoded.clone());
    }

    fn close(&self, topic: &Topic) -> bool {
        // Invalidations come from the client's own node.
        let is_closed = topic.name != "__redis__:invalidate" && self.mailbox.close();
        if let Some(socket) = self.socket.as_ref().filter(|_| is_closed) {
            socket.connection.end(ConnectionEnd::MessagesLost);
        }
        is_closed
    }
}

/// The name of the key, if a message is a keyspace notification.
fn event_key<'a>(channel: &'a [u8], message: &'a [u8]) -> Option<&'a [u8]> {
    if channel.starts_with(b"__keyevent@") {
        return Some(message);
    }
    let mut parts = channel
        .strip_prefix(b"__keyspace@")?
        .splitn(2, |byte| *byte == b':');
    parts.nth(1)
}

/// Executes SUBSCRIBE or one of its relatives. The subscriptions begin when the future is first polled.
pub(in crate::resp) async fn subscribe(
    guard: &RequestGuard,
    client: &Arc<Client>,
    topics: Vec<Topic>,
) -> Result<Reply, Fault> {
    for topic in &topics {
        Fault::check_name(&topic.name, guard.limits.max_key_size)?;
    }
    let confirmations = {
        let mut subscribed = lock(&client.topics);
        let count = subscribed.len() + topics.iter().filter(|it| !subscribed.contains(it)).count();
        if count > SUBSCRIPTIONS_MAX {
            return Ok(Reply::error(format!(
                "ERR shard-cache: the connection would have {count} subscriptions: at most {SUBSCRIPTIONS_MAX} are allowed"
            )));
        }
        let mut count = topics
            .first()
            .map_or(0, |it| count_of(&subscribed, it.kind));
        let confirmations = topics.iter().map(|topic| {
            count += usize::from(subscribed.insert(topic.clone()));
            confirmation(
                client,
                topic.kind,
                "subscribe",
                Reply::Bytes(topic.name.clone()),
                count,
            )
        });
        let confirmations = confirmations.collect();
        client.set_subscribed(true);
        confirmations
    };
    let subscriber = Arc::clone(client) as Arc<dyn Subscriber>;
    guard
        .notifications
        .subscribe(&topics, client.id, &subscriber)
        .await;
    Ok(Reply::Pushes(confirmations))
}

/// Executes UNSUBSCRIBE or one of its relatives. Without names, ends all subscriptions of this kind.
pub(in crate::resp) fn unsubscribe(
    guard: &RequestGuard,
    client: &Client,
    kind: TopicKind,
    names: Vec<Bytes>,
) -> Reply {
    let mut subscribed = lock(&client.topics);
    let topics: Vec<Topic> = if names.is_empty() {
        subscribed
            .iter()
            .filter(|it| it.kind == kind)
            .cloned()
            .collect()
    } else {
        names.into_iter().map(|name| Topic { kind, name }).collect()
    };
    guard.notifications.unsubscribe(&topics, client.id);
    // The messages that have arrived so far precede the confirmations.
    let mut pushes = client.mailbox.take(usize::MAX);
    let (mut count, verb) = (count_of(&subscribed, kind), "unsubscribe");
    if topics.is_empty() {
        pushes.push(confirmation(client, kind, verb, Reply::Null, count));
    }
    for topic in topics {
        count -= usize::from(subscribed.remove(&topic));
        pushes.push(confirmation(
            client,
            kind,
            verb,
            Reply::Bytes(topic.name),
            count,
        ));
    }
    client.set_subscribed(!subscribed.is_empty());
    Reply::Pushes(pushes)
}

/// Ends all subscriptions of a client without confirmations.
pub(in crate::resp) fn unsubscribe_all(guard: &RequestGuard, client: &Client) {
    if client.is_subscribed() {
        let topics = Vec::from_iter(std::mem::take(&mut *lock(&client.topics)));
        guard.notifications.unsubscribe(&topics, client.id);
        client.set_subscribed(false);
    }
}

/// The number of subscriptions that confirmations of this kind report. Shard channels are counted separately.
fn count_of(subscribed: &BTreeSet<Topic>, kind: TopicKind) -> usize {
    let first_shard_channel = Topic {
        kind: TopicKind::ShardChannel,
        name: Bytes::new(),
    };
    let shard_channels = subscribed.range(first_shard_channel..).count();
    match kind {
        TopicKind::Channel | TopicKind::Pattern => subscribed.len() - shard_channels,
        TopicKind::ShardChannel => shard_channels,
    }
}

fn confirmation(client: &Client, kind: TopicKind, verb: &str, name: Reply, count: usize) -> Bytes {
    let prefix = match kind {
        TopicKind::Channel => "",
        TopicKind::Pattern => "p",
        TopicKind::ShardChannel => "s",
    };
    push(
        client.protocol(),
        &format!("{prefix}{verb}"),
        &[name, Reply::count(count)],
    )
}
