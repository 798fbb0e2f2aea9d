//! Clients that *reload* a group of keys: one transaction flushes its database and sets some of the keys. Other clients read the
//! group, also with DBSIZE between their reads. The judge takes a reload for one write of all keys.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use rand::{RngExt as _, rngs::SmallRng};

use super::{
    CLIENTS, Group, KEYS, REQUESTS, Workload,
    judge::{Access, Effect, Operation},
    requests::{PATIENCE, ask, command, id_in, transact},
};
use crate::{
    keyspace::is_ample, plant::PlantedBug, redis_client::RedisClient, redis_reply::Reply,
    world::Nanos,
};

/// A reload without a reply may flush its database at any later time, so the clients then move to the next of these.
const DATABASES: [u8; 4] = [15, 8, 7, 6];
/// Longest pause before the next group.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// A transaction that reads all keys. If `set` is not empty, it then flushes the database, and sets these keys to `id`.
#[derive(Clone, Copy)]
struct Reload {
    id: u64,
    /// A bit mask.
    set: u8,
    /// Whether DBSIZE follows the first read.
    counts: bool,
    /// Implements the bug `FlushedInParts`.
    is_in_parts: bool,
}

impl Workload {
    /// Reloads one group after another until the virtual time `until`. Evicted keys would hide a partial reload, and the time
    /// of a scan is not within the bound of a run with one fault.
    pub(super) async fn run_reloads(&self, until: Nanos) {
        let (world, options) = (self.cluster.world(), self.cluster.options());
        if options.has_one_fault || !is_ample(&options.topology) {
            return;
        }
        let (mut rng, mut databases) = (self.rng(*b"tx_loads", 0), &DATABASES[..]);
        for number in 0.. {
            let pause = crate::world::nanos(PAUSE_MAX.mul_f64(rng.random()));
            world.sleep_until(until.min(world.now() + pause)).await;
            let Some(database) = databases.first().copied().filter(|_| world.now() < until) else {
                return;
            };
            let group = Group::new(number, database, world.now());
            let clients = (0..CLIENTS).map(|client| self.run_reloader(group, client, until));
            let operations = join_all(clients).await.concat();
            let may_flush = |it: &Operation| it.effect == Effect::Possible && !it.writes.is_empty();
            if operations.iter().any(may_flush) {
                databases = &databases[1..];
            }
            self.judge(group, &operations);
        }
    }

    async fn run_reloader(&self, group: Group, client: u64, until: Nanos) -> Vec<Operation> {
        let (world, options) = (self.cluster.world(), self.cluster.options());
        let mut rng = self.rng(*b"tx_table", group.number * CLIENTS + client);
        let pause_max = 16 * (options.network.delay.0 + options.network.jitter.0);
        let mut operations = Vec::new();
        for id in (client * REQUESTS..).take(REQUESTS as usize) {
            world.sleep(pause_max.mul_f64(rng.random())).await;
            if world.now() >= until {
                break;
            }
            let is_in_parts = options.plant == Some(PlantedBug::FlushedInParts);
            let reload = Reload::draw(&mut rng, id, is_in_parts);
            let node = rng.random_range(0..options.topology.nodes);
            operations.push(self.send_reload(reload, group, node).await);
        }
        operations
    }

    async fn send_reload(&self, reload: Reload, group: Group, node: u16) -> Operation {
        let (cluster, began) = (&self.cluster, self.cluster.world().now());
        let result = match cluster.redis(node) {
            None => Err(Effect::None),
            Some(port) => {
                let shared = cluster.clone();
                let execution = async move {
                    let client = RedisClient::new(&shared, node, &port);
                    reload.execute(group, client).await
                };
                let executed = cluster.request(node, PATIENCE, execution).await;
                executed.unwrap_or(Err(Effect::Possible))
            }
        };
        let flushed = (0..KEYS).filter(|_| reload.set != 0);
        let writes = flushed.map(|key| (key, reload.sets(key).then_some(reload.id)));
        if result.is_ok() && reload.set != 0 {
            cluster.count_path("group reloaded", 1);
        }
        Operation {
            name: if reload.set == 0 { "EXEC" } else { "reload" },
            node,
            began,
            ended: cluster.world().now(),
            effect: result.as_ref().err().copied().unwrap_or(Effect::Certain),
            reads: result.unwrap_or_default(),
            writes: writes.collect(),
        }
    }
}

impl Reload {
    fn draw(rng: &mut SmallRng, id: u64, is_in_parts: bool) -> Self {
        Self {
            id,
            set: match rng.random_bool(0.3) {
                true => rng.random_range(1..1 << KEYS),
                false => 0,
            },
            counts: rng.random_bool(0.3),
            is_in_parts,
        }
    }

    const fn sets(self, key: usize) -> bool {
        self.set >> key & 1 == 1
    }

    /// Returns what the transaction has read, or else the effect that it may have.
    async fn execute(self, group: Group, mut client: RedisClient) -> Result<Vec<Access>, Effect> {
        let client = &mut client;
        let select = command("SELECT", [group.database.to_string().into()]);
        ask(client, &select).await?;
        // Half of the reloads read nothing, so that they can have no key in common.
        let reads = if self.set != 0 && self.id.is_multiple_of(2) {
            0
        } else {
            KEYS
        };
        let mut commands = Vec::from_iter((0..reads).map(|key| command("GET", [group.key(key)])));
        let counts = self.counts && reads > 0;
        if counts {
            commands.insert(1, command("DBSIZE", []));
        }
        let value = Bytes::from(self.id.to_string());
        let keys = (0..KEYS).filter(|key| self.sets(*key));
        let set = command("MSET", keys.flat_map(|it| [group.key(it), value.clone()]));
        if self.set != 0 {
            commands.push(command("FLUSHDB", []));
            commands.extend((!self.is_in_parts).then(|| set.clone()));
        }
        ask(client, &command("MULTI", [])).await?;
        for command in &commands {
            ask(client, command).await?;
        }
        let Reply::Array(mut replies) = ask(client, &command("EXEC", [])).await? else {
            return Err(Effect::None);
        };
        if self.set != 0 && self.is_in_parts {
            transact(client, &[set]).await.or(Err(Effect::Possible))?;
        }
        // DBSIZE can fail by itself.
        if counts && replies.len() > 1 {
            replies.remove(1);
        }
        let mut replies = replies.into_iter();
        Ok((0..reads).map(|key| (key, id_in(replies.next()))).collect())
    }
}
