//! The components of the node that all kinds of request use, and the steps that they have in common.
//!
//! - `availability`: whether this node accepts requests, and can reach enough owners. `failed_logs`: whether their logs work.
//! - `versions`: the hybrid clock. `pauses`: the waits before a retry. `outcomes`: those of a write for links and replies.
//! - `preference`: the order in which a request contacts owners. `executors`: which node executes a contended key's requests.
//! - `write_attempts`: sends a record to the owners. `dispatch`: sends the operations of a batch. `messages`: forwarded requests.
//! - `chain`: batches of proposals that become visible in their order.
//! - `large_values`: patches, references and fetches instead of whole values.
//! - `fences`: the keys that have a write with an unknown outcome. `readers`: tells readers of stable records.
//! - `recorder`: traces and explanations. `counters`: metrics.

mod availability;
pub(super) mod chain;
mod counters;
pub(super) mod dispatch;
pub(super) mod executors;
mod failed_logs;
pub(super) mod fences;
mod large_values;
pub(super) mod messages;
mod outcomes;
mod pauses;
pub(super) mod preference;
pub(super) mod readers;
pub(super) mod recorder;
mod versions;
pub(super) mod write_attempts;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64},
    },
    time::Duration,
};

use shard_cache_membership::{identity::NodeId, view::View};
use tokio::sync::watch;

use crate::{
    clock::{Clock, Monotonic},
    clock_skew::PeerClocks,
    cluster_map::ClusterMap,
    context::{NodeContext, Rewrites},
    coordinator::{
        Consistency, Degrade, RequestOptions, SEQUENCED_FOR, Ttl, Unavailable,
        contention::RecentKeys,
        context::{fences::Fences, recorder::Recorder},
        exchange::in_flight::InFlightRequests,
        hot_keys::HotKeys,
        placement::{Placement, count_owners},
        quorum::{OwnerSet, QuorumRequirement, QuorumRule},
        request::Hit,
        settings::{OptionalDuration, Policy, Tuning},
    },
    key::{Database, Key, Slot},
    local_reads::{Grantor, Reader},
    operation::{Lease, Substitute},
    receipts::ReceiptList,
    replica::chains::Chains,
    ring::slot_snapshot::SlotSnapshot,
    staging::Staging,
    store::{Base, Body, Prefetch, Record, Store},
    telemetry::{Metrics, PeerRequests, traces::Tracer},
    transport::{PeerTransport, flow::FlowControl},
    update::{Function, ValueLimits},
    version::{HybridClock, Version},
    wal::Wal,
    workers::Workers,
};

/// Timeout of settling a key in the background.
pub(super) const SETTLE_TIMEOUT: Monotonic = Monotonic::from_millis(500);

/// One attempt of a request.
#[derive(Clone, Copy)]
pub(super) struct RequestAttempt<'a> {
    pub(super) placement: &'a Placement,
    pub(super) key: &'a Key,
    pub(super) options: RequestOptions,
    pub(super) recorder: &'a Recorder<'a>,
    /// Set in the first (prepare) round of an atomic update: owners promise to store nothing below this version for the
    /// key.
    pub(super) ballot: Option<&'a Version>,
    /// A read-only function of the value, such as a Redis command. If the value is large, an owner may execute the
    /// function and return its reply instead of the value.
    pub(super) function: Option<&'a Arc<dyn Function>>,
    /// What the other owners are sent instead of the value of a write.
    pub(super) substitute: Option<&'a Arc<Substitute>>,
    /// Set if the attempt belongs to a transaction with leases.
    pub(super) lease: Option<&'a Lease>,
    /// Whether owners refuse a read if a transaction has recently changed the slot.
    pub(super) avoids_transactions: bool,
    /// Whether a read only chooses the version of a write.
    pub(super) precedes_write: bool,
    /// The receipt list that an accept round stores.
    pub(super) receipts: Option<&'a Arc<ReceiptList>>,
    /// Set if the accept round is a proposal.
    pub(super) base: Option<&'a Base>,
    /// For a write-back, the full owners that have returned its version to the read.
    pub(super) holders: OwnerSet,
    /// For a write-back, the readers that the answers to the read have named.
    pub(super) readers: OwnerSet,
    /// Whether the read first asks only this node, whose answer is probably local.
    pub(super) asks_own_alone: bool,
    /// Whether the owner reports that it could answer the read locally.
    pub(super) accepts_local: bool,
    /// The owners that a read does not ask.
    pub(super) excluded: OwnerSet,
}

impl<'a> RequestAttempt<'a> {
    pub(super) const fn new(
        placement: &'a Placement,
        key: &'a Key,
        options: RequestOptions,
        recorder: &'a Recorder<'a>,
    ) -> Self {
        Self {
            placement,
            key,
            options,
            recorder,
            ballot: None,
            function: None,
            substitute: None,
            lease: None,
            avoids_transactions: false,
            precedes_write: false,
            receipts: None,
            base: None,
            holders: OwnerSet::NONE,
            readers: OwnerSet::NONE,
            asks_own_alone: false,
            accepts_local: false,
            excluded: OwnerSet::NONE,
        }
    }
}

/// What all parts of the coordinator share. It has no reference to any of them. The fields of [`NodeContext`] are copied
/// here, which saves each request an indirection.
pub(super) struct CoordinatorContext {
    pub(super) own: NodeId,
    pub(super) process: Arc<AtomicU64>,
    pub(super) policy: Policy,
    pub(super) value_limits: ValueLimits,
    pub(super) map: ClusterMap,
    pub(super) store: Arc<Store>,
    pub(super) rewrites: Arc<Rewrites>,
    pub(super) staging: Arc<Staging>,
    pub(super) chains: Arc<Chains>,
    pub(super) grantor: Arc<Grantor>,
    pub(super) reader: Arc<Reader>,
    pub(super) wal: Wal,
    pub(super) transport: Arc<dyn PeerTransport>,
    pub(super) flow: Arc<FlowControl>,
    pub(super) in_flight: Arc<InFlightRequests>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) hybrid: Arc<HybridClock>,
    pub(super) view: watch::Receiver<Arc<View>>,
    pub(super) workers: Arc<dyn Workers>,
    pub(super) metrics: Arc<Metrics>,
    /// The metrics of this node as an owner.
    pub(super) own_requests: Arc<PeerRequests>,
    pub(super) tracer: Tracer,
    pub(super) hot_keys: HotKeys,
    pub(super) fences: Fences,
    default_ttl: OptionalDuration,
    clocks: Arc<PeerClocks>,
    draining: AtomicBool,
    /// The latest result of [`Self::system_offset`].
    system_offset: AtomicI64,
    /// The sequencer of keys without a common hash tag is the executor of this key.
    sequencer_key: Key,
    sequenced: RecentKeys,
}

impl CoordinatorContext {
    pub(super) fn new(
        node: NodeContext,
        in_flight: Arc<InFlightRequests>,
        policy: Policy,
        tuning: Tuning,
        value_limits: ValueLimits,
    ) -> Self {
        Self {
            own: node.own,
            process: node.process,
            policy,
            value_limits,
            map: node.map,
            store: node.store,
            rewrites: node.rewrites,
            staging: Arc::clone(node.replica.staging()),
            chains: Arc::clone(node.replica.chains()),
            grantor: Arc::clone(node.replica.grantor()),
            reader: Arc::clone(node.replica.reader()),
            wal: node.wal,
            flow: node.transport.flow_control(),
            transport: node.transport,
            in_flight,
            clock: node.clock,
            hybrid: node.hybrid,
            view: node.view,
            workers: node.workers,
            own_requests: node.metrics.peers.of(node.own),
            metrics: node.metrics,
            tracer: node.tracer,
            hot_keys: HotKeys::default(),
            fences: Fences::default(),
            default_ttl: OptionalDuration::new(tuning.default_ttl),
            clocks: node.clocks,
            draining: AtomicBool::new(false),
            system_offset: AtomicI64::new(0),
            sequencer_key: Key::new(Database::internal(b"sequencer")),
            sequenced: RecentKeys::new(SEQUENCED_FOR),
        }
    }

    pub(super) fn tune(&self, tuning: Tuning) {
        self.default_ttl.set(tuning.default_ttl);
    }

    /// Whether only this node owns a key.
    pub(super) fn is_single_owner(&self, key: &Key) -> bool {
        self.map.snapshot.of_single_owner(key, self.own).is_some()
    }

    pub(super) fn hit(&self, record: Record, wall_millis: u64) -> Option<Hit> {
        let now_millis = self.hybrid.now(wall_millis).millis();
        if record.is_expired(now_millis) {
            return None;
        }
        let expires_in = record
            .expires_at
            .map(|at| Duration::from_millis(at.saturating_sub(now_millis)));
        match record.body {
            Body::Value(value) => Some(Hit {
                value,
                expires_in,
                as_of_millis: now_millis,
            }),
            Body::Tombstone => None,
        }
    }

    pub(super) fn is_owner(&self, placement: &Placement) -> bool {
        count_owners(placement, |owner| owner == self.own) > 0
    }

    /// Whether this node and any other owner are a read quorum. Stamp the write after this check, so that its version is above
    /// all records that have made this node full.
    #[inline]
    pub(super) fn may_propose(&self, snapshot: &SlotSnapshot, placement: &Placement) -> bool {
        let vote = snapshot.vote(placement.slot, placement.configuration.id());
        vote.is_some_and(|it| it.is_full)
            && self.policy.cover_of(placement.owner_count()) == 2
            && self.wal.check_writable().is_ok()
    }

    /// Prefetches the slots and entries of these keys into the CPU cache before a batch of requests.
    pub(super) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key> + Clone) {
        let snapshot = self.map.snapshot.load();
        snapshot.prefetch(keys.clone().map(|key| snapshot.slot(key)));
        // Each local read beside a chain checks whether its key is pending.
        if self.reader.is_reading() {
            self.chains.prefetch(keys.clone());
        }
        self.store.prefetch(keys, Prefetch::Write);
    }

    /// Like [`Self::prefetch`], before atomic updates.
    pub(super) fn prefetch_for_updates<'a>(&self, keys: impl Iterator<Item = &'a Key> + Clone) {
        let snapshot = self.map.snapshot.load();
        snapshot.prefetch(keys.clone().map(|key| snapshot.slot(key)));
        self.store.prefetch(keys, Prefetch::Update);
    }

    /// Whether this node's rounds on a key have receipt lists. It needs none if it is the only owner.
    pub(super) fn has_receipts(&self, placement: &Placement) -> bool {
        placement.configuration.single_owner() != Some(self.own)
    }

    /// This node's place among the owners of a key, from 0.
    pub(super) fn owner_rank(&self, key: &Key) -> Option<usize> {
        let placement = self.placement(key).ok()?;
        placement.position_of(self.own).map(usize::from)
    }

    /// How many owners have stored a write at `QUORUM` when it is acknowledged.
    pub(super) fn acknowledging_owners(&self) -> u8 {
        let owners = self
            .map
            .snapshot
            .configuration(Slot(0))
            .map_or(1, |it| it.owners().len());
        self.policy.quorum_of(
            u8::try_from(owners).unwrap_or(u8::MAX),
            self.policy.write_quorum,
        )
    }

    pub(super) fn placement(&self, key: &Key) -> Result<Placement, Unavailable> {
        let placed = self.map.snapshot.with_newcomers(key);
        let (slot, configuration, newcomers) = placed.ok_or(Unavailable::Joining)?;
        Ok(Placement {
            slot,
            configuration,
            newcomers,
        })
    }

    /// The number of owners, and how many of them must take part for the requested consistency.
    pub(super) fn requirement(
        &self,
        placement: &Placement,
        options: RequestOptions,
        quorum: u8,
    ) -> QuorumRequirement {
        let owners = placement.owner_count();
        let (required, rule) = match options.consistency {
            Consistency::One => (1, QuorumRule::AnyOwner),
            Consistency::Quorum => (
                self.policy.quorum_of(owners, quorum),
                self.policy.rule_of(owners),
            ),
            Consistency::All => (owners, self.policy.rule_of(owners)),
        };
        let least = match options.degrade {
            Degrade::Refuse => required,
            Degrade::Accept => 1,
        };
        QuorumRequirement {
            owners,
            required,
            least,
            rule,
        }
    }

    pub(super) fn effective_ttl(&self, requested: Ttl) -> Option<Duration> {
        match requested {
            Ttl::Default => self.default_ttl.get(),
            Ttl::Never => None,
            Ttl::Keep(fresh) => fresh,
            Ttl::After(ttl) => Some(ttl),
        }
    }
}
