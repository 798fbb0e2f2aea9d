//! Clients that send random requests to random nodes and record the outcomes.

use std::{ops::Range, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    client_bugs,
    client_request::{ClientRequest, EMPTY_ID, VALUE_BYTES_MIN, key_name},
    cluster::Cluster,
    history::{Consistency, Degrade, Event, Operation, Outcome, Request, TimeToLive, ValueId},
    masking,
    options::{Load, Options},
    port,
    world::{Nanos, nanos},
};

/// Ranges of times to live, in milliseconds: usual, very short, and very long ones of up to ten years.
const TTL_MILLIS: Range<u64> = 1_000..20_000;
const TTL_MILLIS_SHORT: Range<u64> = 1..1_000;
const TTL_MILLIS_LONG: std::ops::RangeInclusive<u64> = 3_600_000..=10 * 365 * 86_400_000;
/// A time to live is very short with a probability of one in this many, and very long with the same probability.
const TTL_ODD: u32 = 6;
/// One in this many set requests uses the nodes' default time to live.
const TTL_DEFAULT: u32 = 10;
/// One in `EMPTY` set requests has an empty value. Of the remaining ones, one in `HUGE` has a value of the size
/// `Load::huge_value_bytes`.
const EMPTY: u32 = 40;
const HUGE: u32 = 400;
/// How much longer than its deadline a client waits for the response.
const PATIENCE_NANOS: Nanos = 100_000_000;
/// Latency between a client and a node, in one direction.
const CLIENT_DELAY_NANOS: Range<Nanos> = 30_000..400_000;
/// One in this many requests has a very short deadline, below 20 ms.
const HASTY: u32 = 12;
/// One in this many requests is abandoned by its client within 20 ms, before its deadline.
const FICKLE: u32 = 30;

pub struct Client {
    cluster: Cluster,
    id: u32,
    rng: SmallRng,
    asked: u32,
}

impl Client {
    pub fn new(cluster: Cluster, id: u32) -> Self {
        let seed = cluster.options().seed ^ (u64::from(id) + 1) << 32;
        Self {
            cluster,
            id,
            rng: SmallRng::seed_from_u64(seed),
            asked: 0,
        }
    }

    /// Sends requests until `until`. A client with an even `id` waits for each response before it sends the next
    /// request. A client with an odd `id` does not wait.
    pub async fn run(mut self, until: Nanos) {
        let load = &self.cluster.options().load;
        let mean = 2_000_000_000 * u64::from(load.clients) / u64::from(load.rate.max(1));
        let world = self.cluster.world().clone();
        loop {
            let pause = self.rng.random_range(0..mean);
            world.sleep(Duration::from_nanos(pause)).await;
            if world.now() >= until {
                return;
            }
            let ask = self.choose();
            let asked = self.ask(ask);
            if self.id.is_multiple_of(2) {
                asked.await;
            } else {
                world.spawn(self.cluster.outside(), async move {
                    asked.await;
                });
            }
        }
    }

    fn choose(&mut self) -> ClientRequest {
        let (load, rng) = (&self.cluster.options().load, &mut self.rng);
        let kind = rng.random_range(0..100);
        let by_default = rng.random_ratio(1, TTL_DEFAULT);
        let mut value_bytes = rng.random_range(VALUE_BYTES_MIN..=load.value_bytes);
        let request = if kind < load.set {
            let life = life(rng, load, by_default);
            let mut value = ValueId(u64::from(self.id) << 32 | u64::from(self.asked));
            if rng.random_ratio(1, EMPTY) {
                (value, value_bytes) = (EMPTY_ID, 0);
            } else if rng.random_ratio(1, HUGE) {
                value_bytes = load.huge_value_bytes();
            }
            Request::Set { value, life }
        } else if kind < load.set + load.delete {
            Request::Delete
        } else {
            Request::Get
        };
        let level = rng.random_range(0..100);
        // A quarter of the keys gets three quarters of the requests.
        let keys = if percent(rng, 75) {
            load.keys.div_ceil(4)
        } else {
            load.keys
        };
        let (budget, patience) = times(rng, self.cluster.options());
        ClientRequest {
            node: rng.random_range(0..self.cluster.options().topology.nodes),
            key: rng.random_range(0..keys),
            request,
            consistency: if level < load.one {
                Consistency::One
            } else if level < load.one + load.all {
                Consistency::All
            } else {
                Consistency::Quorum
            },
            degrade: if percent(rng, load.degrade) {
                Degrade::Accept
            } else {
                Degrade::Refuse
            },
            budget,
            patience,
            value_bytes,
            by_default,
            there: Duration::from_nanos(rng.random_range(CLIENT_DELAY_NANOS)),
            back: Duration::from_nanos(rng.random_range(CLIENT_DELAY_NANOS)),
        }
    }

    /// The id that the next request will get. Does not consume the id.
    pub(crate) fn next_id(&self) -> u64 {
        u64::from(self.id) << 32 | u64::from(self.asked + 1)
    }

    /// Consumes and returns the id for the next request.
    pub(crate) fn take_id(&mut self) -> u64 {
        let id = self.next_id();
        self.asked += 1;
        id
    }

    /// Sends one request and waits for its outcome. Returns whether it succeeded.
    pub fn ask(&mut self, ask: ClientRequest) -> impl Future<Output = bool> + Send + use<> {
        self.ask_with(ask, |outcome| matches!(outcome, Outcome::Ok(_)))
    }

    /// Like [`ask`](Self::ask), but returns what `judge` makes of the outcome.
    pub(crate) fn ask_with<T>(
        &mut self,
        ask: ClientRequest,
        judge: fn(&Outcome) -> T,
    ) -> impl Future<Output = T> + Send + use<T> {
        let id = self.take_id();
        let (client, cluster) = (self.id, self.cluster.clone());
        async move {
            let world = cluster.world();
            let invoked_ns = world.now();
            world.sleep(ask.there).await;
            let outcome = execute(&cluster, id, ask).await;
            world.sleep(ask.back).await;
            let judged = judge(&outcome);
            cluster.recorder().operation(Operation {
                id,
                client,
                node: u32::from(ask.node),
                key: key_name(ask.key),
                request: ask.request,
                consistency: ask.consistency,
                degrade: ask.degrade,
                invoked_ns,
                completed_ns: world.now(),
                outcome,
                purpose: None,
                attempt: None,
            });
            judged
        }
    }
}

fn percent(rng: &mut SmallRng, share: u32) -> bool {
    rng.random_range(0..100) < share
}

fn life(rng: &mut SmallRng, load: &Load, by_default: bool) -> TimeToLive {
    if by_default && load.default_ttl.0.is_zero() {
        TimeToLive::Never
    } else if by_default {
        TimeToLive::AfterNs(nanos(load.default_ttl.0))
    } else if percent(rng, load.ttl) {
        let millis = match rng.random_range(0..TTL_ODD) {
            0 => rng.random_range(TTL_MILLIS_SHORT),
            1 => rng.random_range(TTL_MILLIS_LONG),
            _ => rng.random_range(TTL_MILLIS),
        };
        TimeToLive::AfterNs(millis * 1_000_000)
    } else {
        TimeToLive::Never
    }
}

/// Draws the deadline of a request, and how long the client waits for the response.
pub(crate) fn times(rng: &mut SmallRng, options: &Options) -> (Option<Duration>, Duration) {
    let deadline_max = nanos(options.load.deadline.0);
    let budget = if rng.random_ratio(1, HASTY) {
        rng.random_range(100_000..20_000_000)
    } else {
        rng.random_range(deadline_max / 10..=deadline_max)
    };
    if options.has_one_fault {
        let has_deadline = !options.has_only_default_requests() && rng.random_ratio(1, 4);
        return (
            has_deadline.then_some(Duration::from_nanos(budget)),
            masking::PATIENCE,
        );
    }
    let patience = if rng.random_ratio(1, FICKLE) {
        rng.random_range(0..budget.min(20_000_000))
    } else {
        budget + PATIENCE_NANOS
    };
    (
        Some(Duration::from_nanos(budget)),
        Duration::from_nanos(patience),
    )
}

/// Sends a request to its node, and waits for the response until the client's timeout.
async fn execute(cluster: &Cluster, id: u64, ask: ClientRequest) -> Outcome {
    let Some(api) = cluster.api(ask.node) else {
        return Outcome::Failed(port::reason("connection refused"));
    };
    let is_judged = cluster.options().has_one_fault
        && ask.consistency == Consistency::Quorum
        && ask.budget.is_none();
    let command = is_judged.then(|| {
        let text = format!("{:?} of {:.16} (#{id})", ask.request, key_name(ask.key));
        cluster.judge().begin(ask.node, text, Duration::ZERO)
    });
    let client = cluster.clone();
    let request = async move { client_bugs::execute(&client, &api, ask).await };
    let outcome = cluster.request(ask.node, ask.patience, request).await;
    if matches!(outcome, Ok(Outcome::Unknown(_))) {
        cluster
            .recorder()
            .mark(Event::ReportedUnknown { operation: id });
    }
    let outcome = outcome.unwrap_or_else(|why| port::unanswered(&ask, why));
    if let Some(command) = command {
        let error = match &outcome {
            Outcome::Ok(_) => None,
            Outcome::Failed(why) | Outcome::Unknown(why) => Some(&*why.reason),
        };
        cluster.judge().end(command, error);
    }
    outcome
}
