//! Redis clients with local reads, in a database of their own. Each read must return every acknowledged write, and every
//! number that an earlier read has returned.
//!
//! Each *round* has new keys, whose numbers only rise: a counter, a string, and a pair that scripts increment together. After
//! bursts of concurrent writes at random nodes, each client reads at the node of its write, and at another one.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use rand::{RngExt as _, rngs::SmallRng, seq::IndexedRandom as _};

use crate::{
    cluster::{Cluster, lock},
    history::{Event, Invariant},
    options::option_rng,
    redis_client::RedisClient,
    redis_reply::Reply,
    world::Nanos,
};

const DATABASE: &str = "14";
/// A round has this many bursts, each with this many clients.
const BURSTS: u32 = 25;
const CLIENTS: u32 = 4;
/// A client disconnects if its commands take longer.
const PATIENCE: Duration = Duration::from_secs(2);
/// A round ends with a pause, after which nodes read the pair locally again.
const LAST_PAUSE: Duration = Duration::from_secs(4);
/// Increments both keys of the pair, of which it declares one. It has no spaces, because they separate arguments.
const SCRIPT: &str = "redis.call('INCR',KEYS[1]);return(redis.call('INCR',ARGV[1]))";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Subject {
    Counter,
    /// One client at a time sets it to the number of the burst.
    Text,
    Pair,
}

#[derive(Default)]
struct Numbers {
    /// The highest number that a write can have stored.
    attempted: BTreeMap<Subject, u32>,
    /// The highest number that a write has acknowledged, or a read has returned.
    acknowledged: BTreeMap<Subject, u32>,
    /// A failed write of the string can take effect later, and lower its number.
    has_failed_set: bool,
}

struct Round<'a> {
    cluster: &'a Cluster,
    /// The start of the names of all keys.
    prefix: String,
    began: Nanos,
    numbers: Mutex<Numbers>,
}

/// Runs rounds until the virtual time `until`.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let (world, mut rng) = (
        cluster.world(),
        option_rng(cluster.options().seed, *b"loc_read"),
    );
    let pause_max = Duration::from_secs(2) * CLIENTS / cluster.options().load.local_reads;
    for number in (0_u64..).take_while(|_| world.now() < until) {
        let round = Round {
            cluster: &cluster,
            prefix: if rng.random() {
                format!("{{{number}}}")
            } else {
                number.to_string()
            },
            began: world.now(),
            numbers: Mutex::default(),
        };
        for burst in (1..=BURSTS).take_while(|_| world.now() < until) {
            world.sleep(pause_max.mul_f64(rng.random())).await;
            join_all(
                (0..CLIENTS).map(|client| {
                    round.client(burst, client, rand::SeedableRng::from_rng(&mut rng))
                }),
            )
            .await;
        }
        world.sleep(LAST_PAUSE).await;
        for node in cluster.running() {
            join_all(
                [Subject::Counter, Subject::Text, Subject::Pair]
                    .map(|it| round.read(it, node, false)),
            )
            .await;
        }
    }
}

impl Round<'_> {
    async fn client(&self, burst: u32, client: u32, mut rng: SmallRng) {
        let (running, delay) = (
            self.cluster.running(),
            self.cluster.options().network.delay.0 * 4,
        );
        let [node, other] = [(); 2].map(|()| running.choose(&mut rng).copied().unwrap_or_default());
        let subject = match (client, rng.random()) {
            (0, _) => Subject::Text,
            (_, true) => Subject::Counter,
            (_, false) => Subject::Pair,
        };
        self.cluster
            .world()
            .sleep(delay.mul_f64(rng.random()))
            .await;
        self.write(subject, node, burst).await;
        self.read(subject, node, false).await;
        self.read(subject, other, rng.random_ratio(1, 4)).await;
    }

    async fn write(&self, subject: Subject, node: u16, burst: u32) {
        let prefix = &self.prefix;
        *lock(&self.numbers).attempted.entry(subject).or_default() += 1;
        let command = match subject {
            Subject::Counter => format!("INCR {prefix}:counter"),
            Subject::Text => format!("SET {prefix}:text {burst}"),
            Subject::Pair => format!("EVAL {SCRIPT} 1 {prefix}:first {prefix}:second"),
        };
        let stored = match self.send(node, &command).await {
            Some(Reply::Status) => Some(burst),
            Some(Reply::Integer(number)) => u32::try_from(number).ok(),
            _ => None,
        };
        let numbers = &mut *lock(&self.numbers);
        numbers.has_failed_set |= subject == Subject::Text && stored.is_none();
        let acknowledged = numbers.acknowledged.entry(subject).or_default();
        *acknowledged = stored.unwrap_or_default().max(*acknowledged);
    }

    async fn read(&self, subject: Subject, node: u16, is_watching: bool) {
        let prefix = &self.prefix;
        let least = lock(&self.numbers)
            .acknowledged
            .get(&subject)
            .copied()
            .unwrap_or_default();
        let command = match subject {
            Subject::Counter => format!("GET {prefix}:counter"),
            Subject::Text => format!("GETRANGE {prefix}:text 0 -1"),
            Subject::Pair if least % 2 == 0 => format!("MGET {prefix}:first {prefix}:second"),
            Subject::Pair => format!("GET {prefix}:second"),
        };
        let command = if is_watching {
            format!("WATCH {prefix}:watched; {command}")
        } else {
            command
        };
        let found = match self.send(node, &command).await {
            None | Some(Reply::Error(_)) => return,
            Some(Reply::Array(values)) => Vec::from_iter(values.iter().map(number_in)),
            Some(value) => vec![number_in(&value)],
        };
        self.cluster.count_path("read of a local client judged", 1);
        let mut numbers = lock(&self.numbers);
        let most = numbers.attempted.get(&subject).copied().unwrap_or_default();
        let is_judged = subject != Subject::Text || !numbers.has_failed_set;
        let invariant = if found.iter().any(|it| *it > most) {
            Invariant::NoInvention
        } else if is_judged && found.iter().any(|it| *it < least) {
            Invariant::ReadYourWrites
        } else if found.first() != found.last() {
            Invariant::Serializable
        } else {
            let known = numbers.acknowledged.entry(subject).or_default();
            *known = found.iter().copied().fold(*known, u32::max);
            return;
        };
        self.cluster.recorder().mark(Event::Broken {
            invariant,
            written_ns: Some(self.began),
            what: format!("local reads: {command} at node-{node} returned {found:?} instead of one number from {least} to {most}"),
        });
    }

    /// Sends commands that are separated by semicolons and spaces. Returns the last reply, or the first error.
    async fn send(&self, node: u16, text: &str) -> Option<Reply> {
        let mut client = RedisClient::new(self.cluster, node, &self.cluster.redis(node)?);
        let commands = format!("SELECT {DATABASE}; {text}");
        let execution = async move {
            let mut reply = None;
            for command in commands.split("; ") {
                let words = Vec::from_iter(command.split(' ').map(|it| Bytes::from(it.to_owned())));
                reply = Reply::decode(&mut client.execute(&words).await);
                if matches!(reply, None | Some(Reply::Error(_))) {
                    break;
                }
            }
            reply
        };
        let reply = self.cluster.request(node, PATIENCE, execution).await;
        self.cluster
            .world()
            .note(|| format!("{text} at node-{node}: {reply:?}"));
        reply.ok().flatten()
    }
}

/// 0 for a key without a value. Any other reply becomes a number that no client writes.
fn number_in(reply: &Reply) -> u32 {
    match reply {
        Reply::Null => 0,
        Reply::Bytes(digits) if digits.is_empty() => 0,
        Reply::Bytes(digits) => String::from_utf8_lossy(digits).parse().unwrap_or(u32::MAX),
        _ => u32::MAX,
    }
}
