//! The Redis commands on a group of keys, and what their replies say.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};

use super::{
    Group, KEYS,
    judge::{Access, Effect, Operation},
};
use crate::{
    cluster::Cluster,
    plant::PlantedBug,
    redis_client::RedisClient,
    redis_reply::{MAY_BE_APPLIED, Reply},
};

/// A client disconnects if its request takes longer.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// Values are this long, so that they travel by reference in some runs.
const VALUE_BYTES: usize = 24;
/// `ARGV` has one character per key: `r` reads it, `s` sets it to `ARGV[2]`, and `d` deletes it. A key can occur twice.
const SCRIPT: &str = "local values = {} \
    for i, key in ipairs(KEYS) do \
        local action = ARGV[1]:sub(i, i) \
        if action == 'r' then values[i] = redis.call('GET', key) \
        elseif action == 's' then redis.call('SET', key, ARGV[2]) \
        else redis.call('DEL', key) end \
    end \
    return values";

type Command = Vec<Bytes>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    Exec,
    /// WATCH and GET, and then the writes in a transaction.
    Watch,
    Script,
    /// One command: GET, SET or DEL of one key, or MGET, MSET or DEL of several.
    Command,
}

/// A request that reads keys, and then changes keys. Each set of keys is a bit mask.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    form: Form,
    /// The value that it sets.
    id: u64,
    read: u8,
    set: u8,
    deleted: u8,
}

fn keys(mask: u8) -> impl Iterator<Item = usize> {
    (0..KEYS).filter(move |key| mask >> key & 1 == 1)
}

pub(super) fn command(name: &'static str, arguments: impl IntoIterator<Item = Bytes>) -> Command {
    [name.into()].into_iter().chain(arguments).collect()
}

impl Group {
    pub(super) fn key(self, key: usize) -> Bytes {
        format!("group-{}-{key}", self.number).into()
    }
}

impl Request {
    pub(super) const READ_ALL: Self = Self {
        form: Form::Exec,
        id: 0,
        read: 0b111,
        set: 0,
        deleted: 0,
    };

    pub(super) fn draw(rng: &mut SmallRng, group: Group, id: u64) -> Self {
        let one = 1 << rng.random_range(0..KEYS);
        let several = *[0b011, 0b101, 0b110, 0b111].choose(rng).unwrap_or(&0b111);
        let form = *[Form::Exec, Form::Script, Form::Watch]
            .choose(rng)
            .unwrap_or(&Form::Exec);
        let single = if group.has_single_writes {
            one
        } else {
            several
        };
        let (form, read, set, deleted) = match rng.random_range(0..100) {
            0..25 => (form, several, several, 0),
            25..40 => (form, 0b111 ^ one, one, 0),
            40..45 => (form, several, several & !one, one),
            45..55 => (Form::Exec, several, 0, 0),
            55..58 => (Form::Script, several, 0, 0),
            58..66 => (Form::Command, several, 0, 0),
            66..76 => (Form::Command, one, 0, 0),
            76..82 => (Form::Command, 0, several, 0),
            82..85 => (Form::Command, 0, 0, several),
            85..87 => (Form::Command, 0, 0, single),
            87..90 => (form, single, single, 0),
            _ => (Form::Command, 0, single, 0),
        };
        Self {
            form,
            id,
            read,
            set,
            deleted,
        }
    }

    /// Sends the request to a node.
    pub(super) async fn send(self, cluster: &Cluster, group: Group, node: u16) -> Operation {
        let began = cluster.world().now();
        let is_one_round = cluster.options().plant == Some(PlantedBug::NoSecondRead)
            && self.form == Form::Exec
            && self.set | self.deleted == 0;
        let result = match cluster.redis(node) {
            None => Err(Effect::None),
            Some(port) => {
                let shared = cluster.clone();
                let connect = move || RedisClient::new(&shared, node, &port);
                let execution = async move {
                    match is_one_round {
                        true => self.read_in_one_round(group, connect).await,
                        false => self.execute(group, connect()).await,
                    }
                };
                let executed = cluster.request(node, PATIENCE, execution).await;
                executed.unwrap_or(Err(Effect::Possible))
            }
        };
        let writes = keys(self.set).map(|key| (key, Some(self.id)));
        let writes = Vec::from_iter(writes.chain(keys(self.deleted).map(|key| (key, None))));
        let operation = Operation {
            name: match self.form {
                Form::Exec => "EXEC",
                Form::Watch => "WATCH",
                Form::Script => "script",
                Form::Command => "command",
            },
            node,
            began,
            ended: cluster.world().now(),
            effect: result.as_ref().err().copied().unwrap_or(Effect::Certain),
            reads: result.unwrap_or_default(),
            writes,
        };
        cluster
            .world()
            .note(|| format!("group {}: {operation}", group.number));
        let path = match operation.effect {
            Effect::Certain => "request on a group executed",
            Effect::Possible => "request on a group unknown",
            Effect::None => "request on a group refused",
        };
        cluster.count_path(path, 1);
        operation
    }

    /// Implements the bug `NoSecondRead`.
    async fn read_in_one_round(
        self,
        group: Group,
        connect: impl Fn() -> RedisClient,
    ) -> Result<Vec<Access>, Effect> {
        let get = |key: usize| {
            Self {
                form: Form::Command,
                read: 1_u8 << key,
                ..self
            }
            .execute(group, connect())
        };
        Ok(try_join_all(keys(self.read).map(get)).await?.concat())
    }

    /// Returns what the request has read, or else the effect that it may have.
    async fn execute(self, group: Group, mut client: RedisClient) -> Result<Vec<Access>, Effect> {
        let client = &mut client;
        let named = |mask| keys(mask).map(move |key| group.key(key));
        let value = Bytes::from(format!("{:0VALUE_BYTES$}", self.id));
        let gets = Vec::from_iter(named(self.read).map(|key| command("GET", [key])));
        let sets = named(self.set).map(|key| command("SET", [key, value.clone()]));
        let writes =
            Vec::from_iter(sets.chain(named(self.deleted).map(|key| command("DEL", [key]))));
        ask(
            client,
            &command("SELECT", [group.database.to_string().into()]),
        )
        .await?;
        let replies = match (self.form, &gets[..], &writes[..]) {
            (Form::Exec, ..) => transact(client, &[gets, writes].concat()).await?,
            (Form::Watch, ..) => {
                ask(client, &command("WATCH", named(self.read)))
                    .await
                    .or(Err(Effect::None))?;
                let mut replies = Vec::new();
                for get in &gets {
                    replies.push(ask(client, get).await.or(Err(Effect::None))?);
                }
                transact(client, &writes).await?;
                replies
            }
            (Form::Script, ..) => {
                let parts = [(self.read, "r"), (self.set, "s"), (self.deleted, "d")];
                let actions = parts
                    .map(|(mask, action)| action.repeat(mask.count_ones() as usize))
                    .concat();
                let start = [SCRIPT.into(), actions.len().to_string().into()];
                let names = parts.into_iter().flat_map(|(mask, _)| named(mask));
                let arguments = start
                    .into_iter()
                    .chain(names)
                    .chain([actions.into(), value.clone()]);
                elements(ask(client, &command("EVAL", arguments)).await?)?
            }
            (Form::Command, [only], []) | (Form::Command, [], [only]) => {
                vec![ask(client, only).await?]
            }
            (Form::Command, _, []) => {
                elements(ask(client, &command("MGET", named(self.read))).await?)?
            }
            (Form::Command, ..) if self.set == 0 => {
                vec![ask(client, &command("DEL", named(self.deleted))).await?]
            }
            (Form::Command, ..) => {
                let pairs = named(self.set).flat_map(|key| [key, value.clone()]);
                vec![ask(client, &command("MSET", pairs)).await?]
            }
        };
        let mut replies = replies.into_iter();
        Ok(keys(self.read)
            .map(|key| (key, id_in(replies.next())))
            .collect())
    }
}

/// Returns whether the flush was acknowledged.
pub(super) async fn flush(cluster: &Cluster, node: u16, database: u8) -> bool {
    let Some(port) = cluster.redis(node) else {
        return false;
    };
    let shared = cluster.clone();
    let execution = async move {
        let client = &mut RedisClient::new(&shared, node, &port);
        ask(client, &command("SELECT", [database.to_string().into()])).await?;
        ask(client, &command("FLUSHDB", [])).await
    };
    matches!(cluster.request(node, PATIENCE, execution).await, Ok(Ok(_)))
}

pub(super) async fn transact(
    client: &mut RedisClient,
    commands: &[Command],
) -> Result<Vec<Reply>, Effect> {
    ask(client, &command("MULTI", [])).await?;
    for command in commands {
        ask(client, command).await?;
    }
    elements(ask(client, &command("EXEC", [])).await?)
}

pub(super) async fn ask(client: &mut RedisClient, command: &[Bytes]) -> Result<Reply, Effect> {
    let reply = Reply::decode(&mut client.execute(command).await);
    without_error(reply.ok_or(Effect::Possible)?)
}

fn without_error(reply: Reply) -> Result<Reply, Effect> {
    match reply {
        Reply::Error(text) if text.contains(MAY_BE_APPLIED) => Err(Effect::Possible),
        Reply::Error(_) => Err(Effect::None),
        reply => Ok(reply),
    }
}

/// The elements of an array. Any other reply is the null of an aborted EXEC.
fn elements(reply: Reply) -> Result<Vec<Reply>, Effect> {
    match reply {
        Reply::Array(replies) => replies.into_iter().map(without_error).collect(),
        _ => Err(Effect::None),
    }
}

/// The value that GET has returned. A malformed reply becomes a value that no request writes.
pub(super) fn id_in(reply: Option<Reply>) -> Option<u64> {
    let id = match reply {
        Some(Reply::Null) => return None,
        Some(Reply::Bytes(digits)) => String::from_utf8_lossy(&digits).parse().ok(),
        _ => None,
    };
    id.or(Some(u64::MAX))
}
