//! Turnover runs, in which keys are updated while their owners change. An atomic update takes two rounds: the owners
//! first promise to reject older versions, and then store the result. These runs test one critical situation: owner A
//! has stored the result of an unfinished second round, owner B has an older write, and a new node replaces A.
//!
//! Random faults rarely cause this situation. Therefore this module arranges it for one key at a time, by pausing nodes
//! and by cutting or delaying network paths. One arrangement for one key is a *turn*. The steps of a turn are fixed,
//! and their exact times are random.

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use rand::{RngExt as _, rngs::SmallRng, seq::SliceRandom as _};
use shard_cache_membership::identity::NodeId;
use shard_cache_node::{
    config::GossipProfile,
    key::{Key, Slot},
};

use crate::{
    client_request::{ClientRequest, Content, key_name},
    cluster::Cluster,
    fault::FaultKind,
    history::{Change, Consistency, Event, Request, TimeToLive, ValueId},
    node,
    options::{Load, Network, Options, Topology, option_rng},
    span::Span,
    workload::Client,
    world::{HostId, Nanos, nanos, network::Path},
};

/// One random seed in this many produces a turnover run.
const SEEDS: u64 = 6;
/// Id of the client that sends the requests of the turns. Higher than the ids of the clients in the module `workload`.
const CLIENT: u32 = 1 << 17;
/// Number of keys with atomic updates. The number is high, so that a key gets only a few other operations between two
/// turns.
const KEYS: u32 = 120;
/// Client timeout. Longer than a complete turn.
const PATIENCE: Duration = Duration::from_secs(12);
/// How long the coordinators of the older write and of the update are paused, so that they cannot complete these
/// requests.
const STILL: Duration = Duration::from_secs(10);
/// Maximum pause of the owner that is replaced. The other nodes need about two seconds to notice the pause. The owner
/// resumes soon after they have noticed it, and before they complete unfinished updates.
const AWAY_MAX: Duration = Duration::from_secs(4);
/// Extra delay between a coordinator and an owner in the first round. It leaves time to cut the path
/// between them before the second round.
const LATE: Duration = Duration::from_millis(100);
/// Delay of replies to reads while the new owner still copies its slots, in milliseconds.
const LATER_MILLIS: RangeInclusive<u64> = 1..=200;
/// How long clients read the key after its owners have changed, in milliseconds.
const READ_MILLIS: RangeInclusive<u64> = 1..=300;
/// Time limit for the cluster to settle after a turn.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const fn is_drawn_by(seed: u64) -> bool {
    seed % SEEDS == SEEDS - 1
}

/// The options of a turnover run.
pub(crate) fn options(seed: u64, duration: Duration) -> Options {
    let mut rng = option_rng(seed, *b"turnover");
    Options {
        seed,
        duration,
        topology: Topology {
            nodes: rng.random_range(7..=9),
            slots: 16,
            ring_down_grace: Span(Duration::ZERO),
            profile: GossipProfile::Local,
            // Longer than the delays that a turn adds to replies. Otherwise coordinators would consider the link to the
            // delayed owner stalled, and would prefer other owners.
            stall_timeout: Span(Duration::from_secs(10)),
            ..Topology::default()
        },
        network: Network::default(),
        load: Load {
            rate: 20,
            clients: 4,
            keys: 20,
            updates: 4,
            updated_keys: KEYS,
            ..Load::default()
        },
        losses: 0,
        succession: None,
        has_turnover: true,
        has_one_fault: false,
        incident: None,
        // This module pauses the nodes itself. `plan::of` plans no random faults for a turnover run.
        faults: BTreeSet::from([FaultKind::Pause]),
        calm: Duration::ZERO,
        plant: None,
        given: None,
    }
}

/// Repeats turns until `until`.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let mut client = TurnoverClient {
        client: Client::new(cluster.clone(), CLIENT),
        rng: option_rng(cluster.options().seed, *b"turning!"),
        cluster,
    };
    let mut number = 0;
    while client.cluster.world().now() < until {
        client.take(number).await;
        number += 1;
    }
}

struct TurnoverClient {
    cluster: Cluster,
    client: Client,
    rng: SmallRng,
}

/// The role of each node in a turn.
struct Roles {
    key: u32,
    slot: Slot,
    /// Receives the second round of the update, and is then replaced.
    first: u16,
    /// Replies to the first round of the update, but misses the second round.
    second: u16,
    /// Receives the older write, but nothing of the update.
    third: u16,
    /// Coordinates the older write.
    writer: u16,
    /// Coordinates the update.
    updater: u16,
}

impl TurnoverClient {
    async fn take(&mut self, number: u64) {
        let Some(roles) = self.roles() else {
            self.cluster.world().sleep(Duration::from_secs(1)).await;
            return;
        };
        let fault = format!("turn-{number}");
        let paused = [roles.first, roles.writer, roles.updater];
        self.cluster.recorder().mark(Event::FaultBegin {
            fault: fault.clone(),
            nodes: paused.map(u32::from).to_vec(),
        });
        self.cluster.disturbance().begin_fault();
        self.play(&roles).await;
        let usual = self.cluster.options().network.path();
        let world = self.cluster.world().clone();
        world.network(|network| network.set_all(usual));
        world.sleep(STILL).await;
        let now = world.now();
        self.cluster.disturbance().end_fault(now, FaultKind::Pause);
        self.cluster.recorder().mark(Event::FaultEnd { fault });
        let settled = self
            .cluster
            .await_none(SETTLE_TIMEOUT, || self.cluster.unsettled());
        if let Err(reason) = settled.await {
            self.cluster.fail(format!(
                "not settled {SETTLE_TIMEOUT:?} after an owner was replaced: {reason}"
            ));
        }
    }

    fn roles(&mut self) -> Option<Roles> {
        let (cluster, rng) = (&self.cluster, &mut self.rng);
        let keys = cluster.options().load.updated_keys();
        // Use a key whose value is a list of operation ids, because the list shows which earlier operations an update
        // has seen.
        let key = rng.random_range(keys);
        let key = if Content::of(key) == Content::Ids {
            key
        } else {
            key - 1
        };
        let running = cluster.running();
        let snapshot = cluster.node(*running.first()?)?.snapshot();
        let slot = snapshot.slot(&Key::new(key_name(key).into()));
        let owners = snapshot.configuration(slot)?.owners().iter();
        let owners: Vec<NodeId> = owners.map(|owner| owner.node_id).collect();
        let is_owner = |index: &u16| owners.contains(&NodeId::of_name(&node::name(*index)));
        let (mut owning, mut others): (Vec<u16>, Vec<u16>) =
            running.into_iter().partition(is_owner);
        owning.shuffle(rng);
        others.shuffle(rng);
        let ([first, second, third], [writer, updater, ..]) = (&*owning, &*others) else {
            return None;
        };
        Some(Roles {
            key,
            slot,
            first: *first,
            second: *second,
            third: *third,
            writer: *writer,
            updater: *updater,
        })
    }

    async fn play(&mut self, roles: &Roles) {
        let world = self.cluster.world().clone();
        let usual = self.cluster.options().network.path();
        let cut = Path { cut: true, ..usual };
        let late = Path {
            delay: usual.delay + LATE,
            ..usual
        };
        let set = |from: u16, to: u16, path| {
            world.network(|network| network.set(HostId(from), HostId(to), path));
        };
        let pause = |node: u16, time| world.pause(HostId(node), time);
        let value = ValueId(self.client.next_id());
        let change = Change::Append(value);
        let condition = None;
        // Give the key a value on all owners.
        self.ask(roles, roles.second, Request::Update { condition, change })
            .await;
        // The older write reads the versions of a quorum. Its value reaches only one owner, and its coordinator cannot
        // complete it.
        set(roles.writer, roles.first, late);
        set(roles.writer, roles.second, late);
        let value = ValueId(self.client.next_id());
        let life = TimeToLive::Never;
        let written = self.ask(roles, roles.writer, Request::Set { value, life });
        world.spawn(self.cluster.outside(), written);
        world.sleep(LATE / 2).await;
        set(roles.writer, roles.first, cut);
        set(roles.writer, roles.second, cut);
        world.sleep(LATE / 2 + self.drawn(5..=20)).await;
        pause(roles.writer, STILL);
        // The owners `first` and `second` answer the first round of the update, and promise to reject older versions.
        // The second round, with the result, reaches only `first`.
        set(roles.updater, roles.third, cut);
        set(roles.updater, roles.second, late);
        let change = Change::Append(ValueId(self.client.next_id()));
        let updated = self.ask(roles, roles.updater, Request::Update { condition, change });
        world.spawn(self.cluster.outside(), updated);
        world.sleep(LATE / 2).await;
        set(roles.updater, roles.second, cut);
        world.sleep(LATE / 2 + self.drawn(2..=50)).await;
        pause(roles.updater, STILL);
        pause(roles.first, AWAY_MAX);
        let resumes = world.now() + nanos(AWAY_MAX);
        // Wait until the owner `first` is replaced. With `is_early`, clients then read the key without waiting until
        // the remaining owners have copied all data.
        let is_early = self.rng.random_bool(0.5);
        while world.now() < resumes && !self.is_replaced(roles, is_early) {
            world.sleep(Duration::from_millis(1)).await;
        }
        let read_until = resumes.min(world.now() + nanos(self.drawn(READ_MILLIS)));
        // The owner `second` has given a promise to the update. Delay the messages between this owner and the readers.
        // Its reply then either arrives after the read has ended, or is outdated when it arrives.
        let absent = [roles.first, roles.second, roles.writer, roles.updater];
        let readers = self.cluster.running().into_iter();
        let readers: Vec<u16> = readers.filter(|node| !absent.contains(node)).collect();
        for reader in &readers {
            if is_early {
                // While these replies are delayed, other owners learn of the update.
                let delay = usual.delay + self.drawn(LATER_MILLIS);
                set(roles.second, *reader, Path { delay, ..usual });
                let asked = self.ask(roles, *reader, Request::Get);
                world.spawn(self.cluster.outside(), asked);
            } else {
                set(*reader, roles.second, late);
            }
        }
        while world.now() < read_until && !is_early {
            for reader in &readers {
                self.ask(roles, *reader, Request::Get).await;
            }
            world.sleep(self.drawn(1..=100)).await;
        }
        world.sleep_until(read_until).await;
        pause(roles.first, Duration::ZERO);
    }

    /// Whether the owners `second` and `third` are both in a configuration without `first`. Unless `is_early` is set,
    /// both must also be full.
    fn is_replaced(&self, roles: &Roles, is_early: bool) -> bool {
        let gone = NodeId::of_name(&node::name(roles.first));
        let is_full = |index: u16| {
            let snapshot = self.cluster.node(index).map(|node| node.snapshot());
            snapshot.is_some_and(|snapshot| {
                let configuration = snapshot.configuration(roles.slot);
                let mut owners = configuration.iter().flat_map(|it| it.owners());
                (is_early || snapshot.is_full(roles.slot))
                    && owners.all(|owner| owner.node_id != gone)
            })
        };
        is_full(roles.second) && is_full(roles.third)
    }

    fn ask(
        &mut self,
        roles: &Roles,
        node: u16,
        request: Request,
    ) -> impl Future<Output = ()> + Send + use<> {
        let ask = ClientRequest {
            request,
            budget: Some(PATIENCE),
            patience: PATIENCE,
            ..ClientRequest::read(node, roles.key, Consistency::Quorum)
        };
        let asked = self.client.ask(ask);
        async move {
            asked.await;
        }
    }

    fn drawn(&mut self, millis: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.rng.random_range(millis))
    }
}
