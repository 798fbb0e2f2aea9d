//! Writes unique keys at a limited rate. It deletes or overwrites some keys, immediately or after a while, so that the
//! checker can detect old values that reappear. Each key belongs to one writer, which sends one request at a time.
//! After a write with an unknown outcome, the writer abandons that key, except for the one retry of
//! `Retry::ElsewhereOnce`.

use std::{collections::VecDeque, time::Duration};

use shard_cache_client::Outcome as Effect;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use crate::{
    history::Updates,
    session::{Action, Session},
    updates::UpdateLoad,
};

/// Number of keys per writer that wait to be deleted or overwritten. With the defaults of `chaos/check`, a key waits
/// about 7 s, so that a fault often starts or ends between its two writes.
const WAITING_KEYS: usize = 40;
/// Maximum number of attempts to write a new key, with `Retry::FreshKeys`. Each attempt uses a different key.
const ATTEMPTS_MAX: u32 = 3;
/// Time to live of the values that expire.
const LIFE: Duration = Duration::from_secs(5);
/// Minimum size of a value in bytes. Shorter values are padded.
const VALUE_BYTES: usize = 96;

#[derive(Clone, Debug)]
pub(crate) struct LoadOptions {
    /// Prefix of all keys.
    pub(crate) run: String,
    pub(crate) writers: usize,
    /// Steps per second, over all writers. A step writes a new key, or overwrites or deletes an earlier one.
    pub(crate) rate: u32,
    pub(crate) retry: Retry,
    /// Whether to run atomic updates (counters and a lock) in addition to the writers.
    pub(crate) updates: bool,
}

/// How failed requests are retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Retry {
    /// Retries a write that was certainly not applied up to twice, each time with a new key. Does not retry reads.
    FreshKeys,
    /// Retries a read or a write once, immediately, at another node.
    ElsewhereOnce,
}

/// Load that runs until it is stopped.
#[derive(Debug)]
pub(crate) struct Load {
    stop: CancellationToken,
    writers: JoinSet<()>,
    updates: Option<UpdateLoad>,
}

impl Load {
    /// Starts the writers. Dropping the returned value cancels them.
    #[must_use]
    pub(crate) fn start(session: &Session, options: &LoadOptions) -> Self {
        let stop = CancellationToken::new();
        let mut writers = JoinSet::new();
        let pause = Duration::from_secs_f64(options.writers as f64 / f64::from(options.rate));
        for number in 0..options.writers {
            let writer = Writer {
                name: format!("{}-{number}", options.run),
                round: number,
                retry: options.retry,
                next_key: 0,
                session: session.clone(),
                waiting: VecDeque::new(),
            };
            writers.spawn(writer.run(pause, stop.clone()));
        }
        let updates = || UpdateLoad::start(session, &options.run, &stop);
        Self {
            updates: options.updates.then(updates),
            stop,
            writers,
        }
    }

    /// Stops after the requests in flight. Returns the results of the atomic updates.
    pub(crate) async fn stop(mut self) -> Option<Updates> {
        self.stop.cancel();
        while self.writers.join_next().await.is_some() {}
        match self.updates {
            Some(updates) => Some(updates.finish().await),
            None => None,
        }
    }
}

/// A key that will be overwritten or deleted.
struct Waiting {
    key: String,
    /// Label that is part of the key's next value, such as `v2`. `None` if the key will be deleted.
    round: Option<&'static str>,
}

struct Writer {
    name: String,
    round: usize,
    retry: Retry,
    next_key: usize,
    session: Session,
    waiting: VecDeque<Waiting>,
}

impl Writer {
    async fn run(mut self, pause: Duration, stop: CancellationToken) {
        let mut ticks = interval(pause);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let due = self.waiting.len() > WAITING_KEYS;
            let waiting = if due { self.waiting.pop_front() } else { None };
            match waiting {
                Some(waiting) => self.change(waiting).await,
                None => self.create().await,
            }
        }
    }

    /// Writes a new key. If the write fails, [`Retry`] decides whether and how it is repeated.
    async fn create(&mut self) {
        let attempts = match self.retry {
            Retry::FreshKeys => ATTEMPTS_MAX,
            Retry::ElsewhereOnce => 1,
        };
        for attempt in 1..=attempts {
            let number = self.next_key;
            self.next_key += 1;
            let key = format!("{}-{number}", self.name);
            let life = (number % 10 == 5).then_some(LIFE);
            match self.write(&key, Some("v1"), life, attempt).await {
                Ok(value) => {
                    if number.is_multiple_of(2) {
                        self.read_own(&key, value.as_deref()).await;
                    }
                    self.plan(number, key).await;
                    return;
                }
                Err(Effect::NotApplied) => {}
                Err(Effect::Unknown) => return,
            }
        }
    }

    /// Chooses what happens to a new key. Out of every ten keys, two are overwritten or deleted immediately, and three
    /// later. One key expires, and four stay unchanged.
    async fn plan(&mut self, number: usize, key: String) {
        let (round, soon) = match number % 10 {
            0 => (None, true),
            1 => (Some("v2"), true),
            2 | 3 => (None, false),
            4 => (Some("v2"), false),
            _ => return,
        };
        let waiting = Waiting { key, round };
        if soon {
            self.change(waiting).await;
        } else {
            self.waiting.push_back(waiting);
        }
    }

    async fn change(&mut self, Waiting { key, round }: Waiting) {
        if let Ok(value) = self.write(&key, round, None, 1).await {
            self.read_own(&key, value.as_deref()).await;
        }
    }

    /// Writes a value with the label `round`, or deletes the key if there is no label. Returns the written value.
    async fn write(
        &mut self,
        key: &str,
        round: Option<&str>,
        life: Option<Duration>,
        attempt: u32,
    ) -> Result<Option<String>, Effect> {
        let node = self.node();
        let value = round.map(|round| filled(key, round));
        let first = self.write_at(node, key, value, life, attempt).await;
        let Err(effect) = first else {
            return first;
        };
        if self.retry == Retry::FreshKeys {
            return first;
        }
        let other = self.session.pick_other(self.round, node);
        // The retry writes a different value, because the checker uses the value to tell which write a read has
        // returned.
        let value = round.map(|round| filled(key, &format!("{round} again")));
        let second = self.write_at(other, key, value, life, 2).await;
        match effect {
            Effect::NotApplied => second,
            // The first attempt may still take effect later. Returns its unknown outcome even if the retry succeeded,
            // so that the key is not used again.
            Effect::Unknown => first,
        }
    }

    async fn write_at(
        &self,
        node: usize,
        key: &str,
        value: Option<String>,
        life: Option<Duration>,
        attempt: u32,
    ) -> Result<Option<String>, Effect> {
        let action = value
            .as_deref()
            .map_or(Action::Delete, |value| Action::Set(value, life));
        self.session.attempt(node, key, action, attempt).await?;
        Ok(value)
    }

    /// Reads a key back at the next node in turn, which is usually not the node that received the write.
    ///
    /// Prints a wrong value to standard error immediately. Whether the run fails is decided afterwards, by the checker.
    async fn read_own(&mut self, key: &str, expected: Option<&str>) {
        let node = self.node();
        let mut read = self.session.attempt(node, key, Action::Get, 1).await;
        if read.is_err() && self.retry == Retry::ElsewhereOnce {
            let other = self.session.pick_other(self.round, node);
            read = self.session.attempt(other, key, Action::Get, 2).await;
        }
        if let Ok(found) = read
            && found.as_deref() != expected
        {
            eprintln!("VIOLATION: {key} at node {node} is {found:?} instead of {expected:?}");
        }
    }

    fn node(&mut self) -> usize {
        self.round += 1;
        self.session.pick(self.round)
    }
}

fn filled(key: &str, round: &str) -> String {
    let value = format!("{key} {round} ");
    format!("{value:.<VALUE_BYTES$}")
}
