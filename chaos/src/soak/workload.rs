//! The steps of the workloads. Each client has its own keys, and works in numbered *rounds*. The value of a key follows
//! from the numbers in its name and the current round, so the memory of a client does not grow with its keys.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::step::{Command, Reply, Step, Tally};

/// Sessions that a round creates.
const SESSIONS: u64 = 300;
/// Locks, counters and collections that a round uses, each.
const UPDATED_KEYS: u64 = 4;
/// A session or collection is deleted after this many rounds. A full cache evicts some of them earlier.
const LIFE_ROUNDS: u64 = 48;
/// A counter is incremented in this many rounds.
const COUNTER_ROUNDS: u64 = 50;
const TOKEN_TTL: Duration = Duration::from_secs(1);
/// The time after which a token has certainly expired. G6 allows 500 ms beyond its TTL.
const TOKEN_EXPIRED: Duration = Duration::from_secs(2);
/// Keys that a round of [`Workload::Deletes`] deletes, and how many of them it sets first.
const DELETED_KEYS: u64 = 1000;
const SET_AND_DELETED_KEYS: u64 = 50;
const VALUE_BYTES: usize = 100;
/// A large hash gets one field in each of this many rounds. It then has 2 MiB, so nodes fetch it instead of sending it.
const LARGE_ROUNDS: u64 = 256;
const LARGE_FIELD_BYTES: usize = 8192;

/// For each type of collection, the commands that create it with the elements `a` and `b`, remove `a`, and list it.
const COLLECTIONS: [[(&str, &[&str]); 3]; UPDATED_KEYS as usize] = [
    [
        ("HSET", &["a", "1", "b", "2"]),
        ("HDEL", &["a"]),
        ("HKEYS", &[]),
    ],
    [("SADD", &["a", "b"]), ("SREM", &["a"]), ("SMEMBERS", &[])],
    [
        ("ZADD", &["1", "a", "2", "b"]),
        ("ZREM", &["a"]),
        ("ZRANGE", &["0", "-1"]),
    ],
    [
        ("RPUSH", &["a", "b"]),
        ("LREM", &["1", "a"]),
        ("LRANGE", &["0", "-1"]),
    ],
];

/// Steps with distinct keys, which may run concurrently.
pub(super) type Batch = Vec<Step>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Workload {
    /// Sessions, expiring tokens, locks, counters, collections and large hashes.
    Mixed,
    /// Deletes of distinct keys.
    Deletes,
}

impl Workload {
    pub(super) const fn progress(self, tally: &Tally) -> u64 {
        match self {
            Self::Mixed => tally.operations,
            Self::Deletes => tally.deletes,
        }
    }
}

/// The rounds of one client.
pub(super) struct Rounds {
    workload: Workload,
    client: usize,
    /// The number of the next round.
    round: u64,
    /// When the rounds whose tokens were not read yet have ended, oldest first.
    token_rounds: VecDeque<(Instant, u64)>,
}

impl Rounds {
    pub(super) const fn new(workload: Workload, client: usize) -> Self {
        Self {
            workload,
            client,
            round: 0,
            token_rounds: VecDeque::new(),
        }
    }

    /// The batches of the next round. All batches of the previous round must have ended.
    pub(super) fn next(&mut self) -> Vec<Batch> {
        let batches = match self.workload {
            Workload::Mixed => {
                let tokens = self.tokens();
                let parts = [
                    self.sessions(),
                    tokens,
                    self.locks(),
                    self.collections(),
                    self.large_hash(),
                ];
                parts
                    .into_iter()
                    .flatten()
                    .chain([self.counters()])
                    .collect()
            }
            Workload::Deletes => self.deletes(),
        };
        self.round += 1;
        batches
    }

    /// Whether the rounds so far have deleted this key, or let it expire. False for the keys of other clients.
    pub(super) fn has_removed(&self, key: &str) -> bool {
        let mut parts = key.split(':');
        let kind = parts.next();
        let numbers = Vec::from_iter(parts.filter_map(|it| it.parse::<u64>().ok()));
        let [client, round, index] = numbers[..] else {
            return false;
        };
        let is_old = round + LIFE_ROUNDS < self.round;
        client == self.client as u64
            && match kind {
                Some("session") => is_old && !is_permanent(index),
                Some("collection") => is_old,
                Some("large") => (round + 1) * LARGE_ROUNDS < self.round,
                Some("token") => self.token_rounds.front().is_some_and(|it| round < it.1),
                Some("lock" | "deleted" | "absent") => true,
                _ => false,
            }
    }

    fn batch(
        &self,
        (kind, round, count): (&str, u64, u64),
        step: impl Fn(String, u64) -> Step,
    ) -> Batch {
        let key = |index| format!("{kind}:{}:{round}:{index}", self.client);
        (0..count).map(|index| step(key(index), index)).collect()
    }

    /// A number below `end` that varies from round to round.
    const fn scattered(&self, end: u64) -> u64 {
        (self.round.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % end
    }

    /// A session is created, overwritten in the next round, read, and deleted unless it is permanent.
    fn sessions(&self) -> Vec<Batch> {
        let of = |round| ("session", round, SESSIONS);
        let mut batches = vec![
            self.batch(of(self.round), |key, _| set(key, 0)),
            self.batch(of(self.round), |key, _| get(key, 0)),
        ];
        if let Some(previous) = self.round.checked_sub(1) {
            let recent = previous - self.scattered(self.round.min(LIFE_ROUNDS));
            batches.push(self.batch(of(previous), |key, _| set(key, 1)));
            batches.push(self.batch(of(recent), |key, _| get(key, 1)));
        }
        if let Some(ending) = self.round.checked_sub(LIFE_ROUNDS) {
            batches.push(self.batch(of(ending), |key, index| match index {
                _ if is_permanent(index) => get(key, 1),
                1..=UPDATED_KEYS => Step {
                    command: Command::GetDelete,
                    ..get(key, 1)
                },
                _ => Step::delete(key),
            }));
            let ended = of(self.scattered(ending + 1));
            batches.push(self.batch(ended, |key, index| match is_permanent(index) {
                true => get(key, 1),
                false => Step::get(key, None),
            }));
        }
        batches
    }

    fn tokens(&mut self) -> Vec<Batch> {
        let of = |round| ("token", round, SESSIONS / 2);
        let mut batches = vec![self.batch(of(self.round), |key, _| {
            let command = Command::Set(value(&key, 0), Some(TOKEN_TTL));
            Step::new(key, command, Reply::Done)
        })];
        let previous = self.round.checked_sub(1);
        (self.token_rounds).extend(previous.map(|round| (Instant::now(), round)));
        while let Some(&(ended, round)) = self.token_rounds.front()
            && ended.elapsed() > TOKEN_EXPIRED
        {
            self.token_rounds.pop_front();
            batches.push(self.batch(of(round), |key, _| Step::get(key, None)));
        }
        batches
    }

    fn locks(&self) -> Vec<Batch> {
        let holder = || format!("holder-{}", self.round);
        let steps = [
            (Command::Lock(holder()), 1, 1),
            (Command::Lock(holder()), 0, 1),
            (Command::Unlock(holder()), 1, 0),
        ];
        let batch = |(command, expected, if_evicted): (Command, i64, i64)| {
            self.batch(("lock", self.round, UPDATED_KEYS), |key, _| {
                Step::new(key, command.clone(), Reply::Number(expected))
                    .or(Reply::Number(if_evicted))
            })
        };
        steps.map(batch).into()
    }

    fn counters(&self) -> Batch {
        let expected = Reply::Number((self.round % COUNTER_ROUNDS + 1).cast_signed());
        let keys = ("counter", self.round / COUNTER_ROUNDS, UPDATED_KEYS);
        self.batch(keys, |key, _| {
            Step::new(key, Command::Increment, expected.clone()).or(Reply::Number(1))
        })
    }

    fn collections(&self) -> Vec<Batch> {
        let of = |round| ("collection", round, UPDATED_KEYS);
        let run = |round, command: usize, expected: Reply, if_evicted: Reply| {
            self.batch(of(round), |key, index| {
                let (name, arguments) = COLLECTIONS[index as usize][command];
                let command =
                    Command::Redis(name, arguments.iter().map(ToString::to_string).collect());
                Step::new(key, command, expected.clone()).or(if_evicted.clone())
            })
        };
        let mut batches = vec![run(self.round, 0, Reply::Number(2), Reply::Number(2))];
        if let Some(ending) = self.round.checked_sub(LIFE_ROUNDS) {
            let rest = Reply::List(vec![Reply::Text("b".to_owned())]);
            batches.push(run(ending, 1, Reply::Number(1), Reply::Number(0)));
            batches.push(run(ending, 2, rest, Reply::List(Vec::new())));
            batches.push(self.batch(of(ending), |key, _| Step::delete(key)));
        }
        batches
    }

    /// Each round adds a field to a large hash, and reads an earlier one. Every tenth field is removed at once.
    fn large_hash(&self) -> Vec<Batch> {
        let (number, field) = (self.round / LARGE_ROUNDS, self.round % LARGE_ROUNDS);
        let text = |field: u64| format!("{number}:{field:LARGE_FIELD_BYTES$}");
        let run = |name, arguments: Vec<String>, expected: Reply, if_evicted: Reply| {
            self.batch(("large", number, 1), |key, _| {
                Step::new(
                    key,
                    Command::Redis(name, arguments.clone()),
                    expected.clone(),
                )
                .or(if_evicted.clone())
            })
        };
        let (one, is_removed) = (Reply::Number(1), |field: u64| field % 10 == 9);
        let mut batches = vec![run(
            "HSET",
            vec![field.to_string(), text(field)],
            one.clone(),
            one.clone(),
        )];
        if is_removed(field) {
            batches.push(run("HDEL", vec![field.to_string()], one, Reply::Number(0)));
        }
        let earlier = self.scattered(field + 1);
        let expected = if is_removed(earlier) {
            Reply::Miss
        } else {
            Reply::Text(text(earlier))
        };
        batches.push(run(
            "HGET",
            vec![earlier.to_string()],
            expected,
            Reply::Miss,
        ));
        if let Some(previous) = number.checked_sub(1).filter(|_| field == 0) {
            batches.push(self.batch(("large", previous, 1), |key, _| Step::delete(key)));
        }
        batches
    }

    fn deletes(&self) -> Vec<Batch> {
        let (round, earlier) = (self.round, self.scattered(self.round + 1));
        let with_values = ("deleted", round, SET_AND_DELETED_KEYS);
        let others = ("absent", round, DELETED_KEYS - SET_AND_DELETED_KEYS);
        vec![
            self.batch(with_values, |key, _| set(key, 0)),
            self.batch(with_values, |key, _| Step::delete(key)),
            self.batch(others, |key, _| {
                Step::new(key, Command::GrpcDelete, Reply::Done)
            }),
            self.batch(("deleted", earlier, SET_AND_DELETED_KEYS), |key, _| {
                Step::get(key, None)
            }),
        ]
    }
}

/// Whether the session with this index in its round is never deleted.
const fn is_permanent(index: u64) -> bool {
    index.is_multiple_of(10)
}

/// The value of a key after `overwrites` overwrites.
fn value(key: &str, overwrites: u8) -> String {
    let mut value = format!("{key}={overwrites}");
    value.push_str(&".".repeat(VALUE_BYTES.saturating_sub(value.len())));
    value
}

pub(super) fn set(key: String, overwrites: u8) -> Step {
    let value = value(&key, overwrites);
    Step::set(key, value)
}

pub(super) fn get(key: String, overwrites: u8) -> Step {
    let value = value(&key, overwrites);
    Step::get(key, Some(value))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn exactly_the_deleted_keys_count_as_removed() {
        for workload in [Workload::Mixed, Workload::Deletes] {
            let mut rounds = Rounds::new(workload, 3);
            let steps = (0..LARGE_ROUNDS + 5).flat_map(|_| rounds.next()).flatten();
            let last = |step: Step| match step.command {
                Command::Get | Command::Set(_, Some(_)) => None,
                Command::Delete | Command::GrpcDelete | Command::GetDelete | Command::Unlock(_) => {
                    Some((step.key, true))
                }
                _ => Some((step.key, false)),
            };
            let mut keys = BTreeMap::new();
            keys.extend(steps.filter_map(last));
            assert!(keys.values().any(|is_deleted| *is_deleted));
            for (key, is_deleted) in keys {
                assert_eq!(rounds.has_removed(&key), is_deleted, "{key}");
                assert!(!Rounds::new(workload, 4).has_removed(&key), "{key}");
            }
        }
    }
}
