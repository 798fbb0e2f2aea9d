//! The keys, clients and users with the most traffic.
//!
//! Each connection counts down a random number of bytes. The message in which the count ends is a *sample*, and stands for
//! the mean *interval* plus its remaining bytes. The distances are exponentially distributed, so the sums have no bias, and
//! a large message counts with about its exact size. The interval adapts, so that samples take little time under any load.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use shard_cache_proto::cluster as pb;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    amounts::Amounts,
    sketch::{Entry, Sketch},
};
use crate::{
    clock::{Clock, Monotonic},
    key::Database,
    sync::{Mutex, lock},
    telemetry::{Api, labels::Label as _},
};

/// The bounds of the interval, in bytes.
const INTERVAL_MIN: u32 = 1 << 10;
const INTERVAL_MAX: u32 = 1 << 20;
/// The interval doubles after this many samples within a second. It halves after a second with less than a quarter of them.
const SECOND_SAMPLES_MAX: u32 = 32;
const SECOND: Duration = Duration::from_secs(1);
/// The weight of a sample falls by the factor e in this many seconds.
const DECAY_SECONDS: f64 = 30.0;
/// A key with fewer samples may be there by chance. It is reported only if its messages were larger than the interval.
const KEY_SAMPLES_MIN: u32 = 3;
/// Longer names of clients are cut.
const NAME_CHARACTERS_MAX: usize = 256;

/// All connections with the same values count as one client.
#[derive(Clone, Copy)]
pub(crate) struct ClientName<'a> {
    pub(crate) api: Api,
    pub(crate) address: Option<IpAddr>,
    /// From CLIENT SETNAME.
    pub(crate) name: &'a str,
    pub(crate) user: Option<&'a str>,
}

/// The result of [`Traffic::draw`].
pub(crate) struct Draw {
    /// The bytes for which the latest message stands. `None` if it is no sample.
    pub(crate) weight: Option<u64>,
    /// The bytes until the next sample, and their mean.
    pub(crate) distance: u64,
    pub(crate) interval: u32,
}

/// The countdown of one connection.
#[derive(Default)]
pub struct Sampler {
    distance: AtomicI64,
    interval: AtomicU32,
}

impl Sampler {
    /// Counts a message. If the result is `true`, call [`Self::take_sample`].
    #[inline]
    pub(crate) fn is_due(&self, bytes: usize) -> bool {
        let distance = self.distance.load(Relaxed) - bytes as i64;
        self.distance.store(distance, Relaxed);
        distance < 0
    }

    /// Chooses the next sample. Returns the number of bytes for which the latest message stands.
    pub(crate) fn take_sample(&self, traffic: &Traffic) -> Option<u64> {
        let draw = traffic.draw(
            self.interval.load(Relaxed),
            self.distance.load(Relaxed).unsigned_abs(),
        );
        self.distance.store(draw.distance.cast_signed(), Relaxed);
        self.interval.store(draw.interval, Relaxed);
        draw.weight
    }
}

pub struct Traffic {
    clock: Arc<dyn Clock>,
    started: Monotonic,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    interval: u32,
    draws: u64,
    /// When the sums last decayed, and the number of samples since then at the present interval.
    decayed_at: Monotonic,
    samples: u32,
    /// Each key has the interval at its first sample.
    keys: Sketch<(Bytes, u32)>,
    clients: Sketch<pb::Traffic>,
    users: Sketch<pb::Traffic>,
}

impl State {
    fn distance(&mut self) -> u64 {
        self.draws += 1;
        let uniform =
            ((xxh3_64(&self.draws.to_le_bytes()) >> 11) + 1) as f64 / (1_u64 << 53) as f64;
        (-uniform.ln() * f64::from(self.interval)) as u64
    }

    fn advance_to(&mut self, now: Monotonic) {
        let passed = now.saturating_sub(self.decayed_at);
        if passed < SECOND {
            return;
        }
        let factor = (-passed.as_secs_f64() / DECAY_SECONDS).exp();
        self.keys.decay(factor);
        self.clients.decay(factor);
        self.users.decay(factor);
        if self.samples < SECOND_SAMPLES_MAX / 4 {
            self.interval = (self.interval >> passed.as_secs().min(31)).max(INTERVAL_MIN);
        }
        (self.decayed_at, self.samples) = (now, 0);
    }
}

impl Traffic {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let started = clock.monotonic();
        let state = Mutex::new(State {
            interval: INTERVAL_MIN,
            decayed_at: started,
            ..State::default()
        });
        Self {
            clock,
            started,
            state,
        }
    }

    /// Handles a countdown with this `interval` that has ended `excess` bytes before the end of a message. The interval is 0 at
    /// the first message of a connection.
    pub(crate) fn draw(&self, mut interval: u32, mut excess: u64) -> Draw {
        let state = &mut *lock(&self.state);
        state.advance_to(self.clock.monotonic());
        if interval == 0 {
            let first = state.distance();
            interval = state.interval;
            if let Some(distance) = first.checked_sub(excess) {
                return Draw {
                    weight: None,
                    distance,
                    interval,
                };
            }
            excess -= first;
        }
        state.samples += u32::from(interval >= state.interval);
        if state.samples >= SECOND_SAMPLES_MAX && state.interval < INTERVAL_MAX {
            (state.interval, state.samples) = (2 * state.interval, SECOND_SAMPLES_MAX / 2);
        }
        Draw {
            weight: Some(u64::from(interval) + excess),
            distance: state.distance(),
            interval: state.interval,
        }
    }

    /// Adds a sample. `key` is in its stored form.
    pub(crate) fn add(&self, key: Option<&[u8]>, client: ClientName<'_>, amounts: Amounts) {
        let (state, user) = (&mut *lock(&self.state), client.user.unwrap_or("default"));
        if let Some(key) = key {
            state.keys.add(
                key,
                || (Bytes::copy_from_slice(key), state.interval),
                amounts,
            );
        }
        let of_user = || pb::Traffic {
            user: user.to_owned(),
            ..pb::Traffic::default()
        };
        let of_client = || pb::Traffic {
            api: client.api.as_str().to_owned(),
            address: client
                .address
                .map(|it| it.to_canonical().to_string())
                .unwrap_or_default(),
            name: client.name.chars().take(NAME_CHARACTERS_MAX).collect(),
            ..of_user()
        };
        state.clients.add(
            (client.api as u8, client.address, client.name, user),
            of_client,
            amounts,
        );
        state.users.add(user, of_user, amounts);
    }

    /// Sets the tables of traffic.
    pub(crate) fn report(&self, usage: &mut pb::UsageResponse) {
        let (state, now) = (&mut *lock(&self.state), self.clock.monotonic());
        state.advance_to(now);
        let uptime = now.saturating_sub(self.started).max(SECOND).as_secs_f64();
        let seconds = DECAY_SECONDS * (1.0 - (-uptime / DECAY_SECONDS).exp());
        let row = |name: pb::Traffic, amounts: Amounts| pb::Traffic {
            requests_per_second: amounts.requests / seconds,
            received_bytes_per_second: amounts.received_bytes / seconds,
            sent_bytes_per_second: amounts.sent_bytes / seconds,
            ..name
        };
        let rows = |sketch: &Sketch<pb::Traffic>| {
            Vec::from_iter(
                sketch
                    .heaviest(|_| true)
                    .iter()
                    .map(|it| row(it.name.clone(), it.amounts)),
            )
        };
        (usage.clients, usage.users) = (rows(&state.clients), rows(&state.users));
        let stands_out = |it: &Entry<(Bytes, u32)>| {
            it.samples >= KEY_SAMPLES_MIN
                || it.amounts.bytes() > f64::from(KEY_SAMPLES_MIN * it.name.1)
        };
        usage.busiest_keys = Vec::from_iter(state.keys.heaviest(stands_out).iter().map(|it| {
            let (database, name) = Database::of_stored(&it.name.0);
            let name = pb::Traffic {
                database: database.number().into(),
                key: Bytes::copy_from_slice(name),
                ..pb::Traffic::default()
            };
            row(name, it.amounts)
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::LeapClock;

    /// In each round, a client reads 100 distinct small values, and another one a large value.
    #[test]
    fn few_samples_find_the_key_and_the_client_with_the_most_bytes() {
        let (traffic, samplers) = (
            Traffic::new(Arc::new(LeapClock::default())),
            [Sampler::default(), Sampler::default()],
        );
        let mut samples = 0;
        for number in 0..1_010_000 {
            let (key, name, sent) = match number % 101 {
                0 => ("large".to_owned(), "search", 30_000),
                _ => (number.to_string(), "shop", 100),
            };
            let sampler = &samplers[usize::from(name == "shop")];
            if let Some(weight) = sampler
                .is_due(sent)
                .then(|| sampler.take_sample(&traffic))
                .flatten()
            {
                let client = ClientName {
                    api: Api::Resp,
                    address: None,
                    name,
                    user: None,
                };
                traffic.add(
                    Some(key.as_bytes()),
                    client,
                    Amounts::of_sample(weight, 0, sent),
                );
                samples += 1;
            }
        }
        let mut usage = pb::UsageResponse::default();
        traffic.report(&mut usage);
        assert!(samples < 1000, "{samples}");
        assert_eq!(
            Vec::from_iter(usage.busiest_keys.iter().map(|it| &it.key)),
            ["large"]
        );
        assert_eq!(
            Vec::from_iter(usage.clients.iter().map(|it| &it.name)),
            ["search", "shop"]
        );
        let all = usage.users[0].sent_bytes_per_second;
        assert!((all / 400e6 - 1.0).abs() < 0.2, "{all}");
        assert!(
            (usage.clients[0].sent_bytes_per_second / all - 0.75).abs() < 0.1,
            "{usage:?}"
        );
    }
}
