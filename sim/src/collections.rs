//! Redis clients that use a list as a queue and a hash as a set of counters, in a database of their own.
//!
//! Each *round* has new keys. Most rounds first fill them until they are trees, so that nodes send patches, and references
//! above `Topology::inline_bytes`. In the other rounds, pops often block. After bursts of concurrent commands, a client
//! reads both keys, and a `ledger` for each checks that no command was lost or repeated. `queues` has rounds on a
//! list that is mostly empty.

mod ledger;
pub(crate) mod queues;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};

use self::ledger::{Failure, Ledger};
use crate::{
    cluster::Cluster,
    history::{Event, Invariant},
    options::option_rng,
    redis_client::RedisClient,
    redis_reply::{MAY_BE_APPLIED, Reply},
    world::Nanos,
};

const DATABASE: &str = "13";
/// Number of elements in a filled key. A collection becomes a tree at 32 elements.
const FILLED: u32 = 36;
/// A round has this many bursts, each with this many commands.
const BURSTS: u32 = 12;
const COMMANDS: u32 = 4;
/// A client disconnects if its command takes longer.
const PATIENCE: Duration = Duration::from_secs(2);
/// Replaces `PATIENCE` with `Load::awaits_outcomes`. It exceeds `server.limits.max_request_timeout`.
const OUTCOME_PATIENCE: Duration = Duration::from_secs(40);
/// Number of attempts of a command that ends a round.
const TRIES: u32 = 4;
/// Adds an element to both keys. It has no spaces, because they separate arguments.
const SCRIPT: &str =
    "redis.call('RPUSH',KEYS[1],ARGV[1]);return(redis.call('HINCRBY',KEYS[2],ARGV[1],1))";

#[derive(Clone, Copy)]
enum Action {
    Push,
    Increment,
    /// A push and an increment in one script.
    Both,
    Pop,
}

struct Round<'a> {
    cluster: &'a Cluster,
    rng: SmallRng,
    list: Ledger,
    hash: Ledger,
}

/// Runs rounds until the virtual time `until`.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    for number in (0_u64..).take_while(|_| cluster.world().now() < until) {
        let round = Round::new(&cluster, "queue", number, *b"col_user");
        round.run(until).await;
    }
}

impl<'a> Round<'a> {
    /// `list` is the prefix of the list's key, and `rng` the name of the random generator.
    fn new(cluster: &'a Cluster, list: &str, number: u64, rng: [u8; 8]) -> Self {
        Self {
            cluster,
            rng: option_rng(cluster.options().seed ^ number << 32, rng),
            list: Ledger::new(format!("{list}-{number}")),
            hash: Ledger::new(format!("counts-{number}")),
        }
    }

    async fn run(mut self, until: Nanos) {
        let (cluster, world) = (self.cluster, self.cluster.world());
        let (began, list, hash) = (world.now(), self.list.key.clone(), self.hash.key.clone());
        if self.rng.random_ratio(3, 4) {
            let ids = |suffix| String::from_iter((0..FILLED).map(|id| format!(" {id}{suffix}")));
            let pushed = self.send(format!("RPUSH {list}{}", ids(""))).await.err();
            let set = self.send(format!("HSET {hash}{}", ids(" 1"))).await.err();
            for id in 0..FILLED {
                self.list.add(id, pushed);
                self.hash.add(id, set);
            }
        }
        let pause_max = Duration::from_secs(2) * COMMANDS / cluster.options().load.collections;
        for burst in (0..BURSTS).take_while(|_| world.now() < until) {
            world.sleep(pause_max.mul_f64(self.rng.random())).await;
            self.burst(FILLED + burst * COMMANDS).await;
        }
        self.judge_list(began).await;
        if let Some(Reply::Array(pairs)) = self.repeat(format!("HGETALL {hash}")).await {
            for [field, count] in pairs.as_chunks().0 {
                self.hash.find(number_in(field), number_in(count));
            }
            self.judge(&self.hash, began);
        }
        for key in [list, hash] {
            self.repeat(format!("DEL {key}")).await;
        }
    }

    async fn burst(&mut self, first_id: u32) {
        let has_transactions = self.cluster.options().load.transactions > 0;
        let commands = (first_id..first_id + COMMANDS).map(|id| {
            let (list, hash) = (&self.list.key, &self.hash.key);
            let (action, text) = match self.rng.random_range(0..10) {
                0 if has_transactions => {
                    (Action::Both, format!("EVAL {SCRIPT} 2 {list} {hash} {id}"))
                }
                0..4 => (Action::Push, format!("RPUSH {list} {id}")),
                4..7 => (Action::Increment, format!("HINCRBY {hash} {id} 1")),
                7 => (Action::Pop, format!("LPOP {list}")),
                _ => (Action::Pop, format!("BLPOP {list} 0.2")),
            };
            let sent = self.send(text);
            async move { (id, action, sent.await) }
        });
        let results = join_all(Vec::from_iter(commands)).await;
        self.record(results);
    }

    /// Adds the results of commands to the ledgers. Each has the id that its command may have added.
    fn record(&mut self, results: Vec<(u32, Action, Result<Reply, Failure>)>) {
        for (id, action, result) in results {
            let failure = result.as_ref().err().copied();
            match (action, result) {
                (Action::Push, _) => self.list.add(id, failure),
                (Action::Increment, _) => self.hash.add(id, failure),
                (Action::Both, _) => {
                    self.list.add(id, failure);
                    self.hash.add(id, failure);
                }
                (Action::Pop, Ok(Reply::Null) | Err(Failure::Refused)) => {}
                (Action::Pop, Ok(reply)) => self.list.find(number_in(&reply), 1),
                (Action::Pop, Err(Failure::Unknown)) => self.list.unknown_pops += 1,
            }
        }
    }

    async fn judge_list(&mut self, began: Nanos) {
        let read = format!("LRANGE {} 0 -1", self.list.key);
        if let Some(Reply::Array(elements)) = self.repeat(read).await {
            elements
                .iter()
                .for_each(|it| self.list.find(number_in(it), 1));
            self.judge(&self.list, began);
        }
    }

    fn judge(&self, ledger: &Ledger, began: Nanos) {
        self.cluster.count_path("collection judged", 1);
        if let Some(what) = ledger.violation() {
            self.cluster.recorder().mark(Event::Broken {
                invariant: Invariant::Linearizable,
                written_ns: Some(began),
                what: format!("{}, used from {began} ns on: {what}", ledger.key),
            });
        }
    }

    async fn repeat(&mut self, text: String) -> Option<Reply> {
        for _ in 0..TRIES {
            if let Ok(reply) = self.send(text.clone()).await {
                return Some(reply);
            }
        }
        None
    }

    /// Sends a command, whose arguments are separated by spaces, to a random node after a short random delay.
    fn send(&mut self, text: String) -> impl Future<Output = Result<Reply, Failure>> + use<'a> {
        let cluster = self.cluster;
        let node = cluster
            .running()
            .choose(&mut self.rng)
            .copied()
            .unwrap_or_default();
        let delay = (cluster.options().network.delay.0 * 4).mul_f64(self.rng.random());
        async move {
            cluster.world().sleep(delay).await;
            let mut client =
                RedisClient::new(cluster, node, &cluster.redis(node).ok_or(Failure::Refused)?);
            let words = Vec::from_iter(text.split(' ').map(|it| Bytes::from(it.to_owned())));
            let execution = async move {
                match Reply::decode(&mut client.execute(&["SELECT".into(), DATABASE.into()]).await)
                {
                    Some(Reply::Status) => Reply::decode(&mut client.execute(&words).await),
                    refusal => refusal,
                }
            };
            let awaits_outcome = cluster.options().load.awaits_outcomes;
            let patience = match awaits_outcome {
                true => OUTCOME_PATIENCE,
                false => PATIENCE,
            };
            let began = cluster.world().now();
            let reply = cluster.request(node, patience, execution).await;
            cluster
                .world()
                .note(|| format!("{text} at node-{node}: {reply:?}"));
            match reply.ok().flatten() {
                Some(Reply::Error(error)) if !error.contains(MAY_BE_APPLIED) => {
                    Err(Failure::Refused)
                }
                reply @ (Some(Reply::Error(_)) | None) => {
                    if awaits_outcome {
                        cluster.recorder().mark(Event::Broken {
                            invariant: Invariant::OutcomeKnown,
                            written_ns: Some(began),
                            what: format!("{text} at node-{node}, sent at {began} ns: {reply:?}"),
                        });
                    }
                    Err(Failure::Unknown)
                }
                Some(reply) => Ok(reply),
            }
        }
    }
}

/// The number in a string, or at the end of an array. Any other reply becomes an id that no client adds.
fn number_in(reply: &Reply) -> u32 {
    let number = match reply {
        Reply::Bytes(digits) => String::from_utf8_lossy(digits).parse().ok(),
        Reply::Array(parts) => parts.last().map(number_in),
        _ => None,
    };
    number.unwrap_or(u32::MAX)
}
