//! The methods of [`Coordinator`] that show its shared context to other modules.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{
        Coordinator, HotKey, RequestOptions, Unavailable, request::RequestError, settings::Policy,
    },
    key::{Key, Slot},
    protocol::Feature,
    ring::RingMember,
    store::Prefetch,
    survey::{Survey, SurveyResult},
    telemetry::Op,
    transport::{LinkState, flow::LinkPermit},
    update::{NotUpdated, ValueLimits},
    version::{Stamp, Version},
    workers::Workers,
};

impl Coordinator {
    /// The lower median of this node's round-trip times to its peers, which it publishes. `None` until it is measured.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.context.round_trip()
    }

    /// Whether this node's round-trip time is far above that of the best member.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.context.is_slow()
    }

    /// Whether the write-ahead log of this node or of a reachable peer fails or lacks room.
    #[inline]
    #[must_use]
    pub fn has_failed_logs(&self) -> bool {
        self.context.has_failed_logs()
    }

    /// Rejects a flush unless the logs of a write quorum and of a cover of each slot work.
    pub(crate) fn check_logs_of_all_slots(&self) -> Result<(), Unavailable> {
        self.context.check_logs_of_all_slots()
    }

    /// Lengthens a pause by up to its own length. The share differs by process and by `draw`.
    pub fn with_jitter(&self, pause: Monotonic, draw: u32) -> Monotonic {
        self.context.with_jitter(pause, draw)
    }

    /// Whether a pause of this node or congestion of its links may have delayed a request that began at this time.
    #[must_use]
    pub fn has_delayed(&self, began: Monotonic) -> bool {
        (self.context.flow.delays).has_delayed(began, self.context.clock.monotonic())
    }

    /// Whether peers answer, and at most one does not.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.context.flow.delays.is_connected()
    }

    /// Records that a peer has no open write below this version.
    pub fn note_confirmed(&self, up_to: Version) {
        let retention = &self.context.flow.confirmations.retention;
        retention.confirm(up_to, self.context.now_millis());
    }

    /// Waits until the links can carry a transaction with arguments of this size.
    ///
    /// # Errors
    /// They had no room for `server.limits.max_request_timeout`.
    pub async fn admit_transaction(
        &self,
        bytes: usize,
    ) -> Result<Option<LinkPermit<'_>>, Unavailable> {
        if let Ok(permit) = self.context.try_admit_bytes(bytes) {
            return Ok(permit);
        }
        let now = self.context.clock.monotonic();
        let mut options = RequestOptions::quorum(now, now + self.context.outcome_timeout());
        Box::pin(self.context.await_links_for(bytes, &mut options)).await
    }

    /// Whether only this node owns a key.
    #[must_use]
    pub fn is_single_owner(&self, key: &Key) -> bool {
        self.context.is_single_owner(key)
    }

    /// The sequencer of a transaction on these keys, unless that is this node. It is none of `failed`. With `KeyHash::Redis`,
    /// keys that have one hash tag have their executor as their sequencer.
    #[must_use]
    pub fn sequencer<'a>(
        &self,
        keys: impl Iterator<Item = &'a Key>,
        failed: &[NodeId],
    ) -> Option<NodeId> {
        self.context.sequencer(keys, failed)
    }

    /// Marks the key with this hash as one for which the transactions of several nodes compete.
    pub fn note_sequenced(&self, hash: u64, now: Monotonic) {
        self.context.note_sequenced(hash, now);
    }

    /// Whether the requests of the key with this hash go to the sequencer.
    #[must_use]
    #[inline]
    pub fn is_sequenced(&self, hash: u64, now: Monotonic) -> bool {
        self.context.is_sequenced(hash, now)
    }

    /// Prefetches the slots and entries of these keys into the CPU cache before a batch of requests.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key> + Clone) {
        self.context.prefetch(keys);
    }

    /// Like [`Self::prefetch`], before local reads, which need no slots.
    pub fn prefetch_for_local_reads<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        self.context.store.prefetch(keys, Prefetch::Read);
    }

    /// Like [`Self::prefetch`], before atomic updates.
    pub fn prefetch_for_updates<'a>(&self, keys: impl Iterator<Item = &'a Key> + Clone) {
        self.context.prefetch_for_updates(keys);
    }

    /// Rejects new requests. Requests in progress continue.
    pub fn stop_admitting(&self) {
        self.context.stop_admitting();
        self.context.reader.has_news.notify_one();
    }

    /// Checks whether the node accepts requests. Called once for each request, before any other work. A request that
    /// has passed this check is completed, with retries, even if the node starts to leave.
    ///
    /// # Errors
    /// [`Unavailable::Draining`] when the node is leaving, [`Unavailable::Clock`] when its clock disagrees with most of
    /// its peers.
    pub fn check_admitting(&self) -> Result<(), Unavailable> {
        self.context.check_admitting()
    }

    /// Checks whether the node can serve requests for keys.
    ///
    /// # Errors
    /// [`Unavailable::Joining`] before it has a ring, or as [`Self::check_admitting`].
    pub fn check_serving(&self) -> Result<(), Unavailable> {
        self.context.check_serving()
    }

    /// Checks whether all members know envelopes. An older one would return them to its clients.
    ///
    /// # Errors
    /// [`NotUpdated::OldMember`]
    pub fn check_fills(&self) -> Result<(), Unavailable> {
        let view = self.context.view.borrow();
        match Feature::Safeguards.is_supported_by_offline_members_too(&view) {
            true => Ok(()),
            false => Err(NotUpdated::OldMember.into()),
        }
    }

    /// The present hybrid time in milliseconds.
    #[must_use]
    pub fn now_millis(&self) -> u64 {
        self.context.now_millis()
    }

    /// Time of the system clock minus hybrid time, in milliseconds. The result ignores the jitter of reading two clocks, so
    /// that an expiry converts to the same system time in each command.
    #[must_use]
    pub fn system_offset(&self) -> i64 {
        self.context.system_offset()
    }

    /// This node's place among the owners of a key, from 0. `None` if it is no owner.
    #[must_use]
    pub fn owner_rank(&self, key: &Key) -> Option<usize> {
        self.context.owner_rank(key)
    }

    /// How many owners have stored a write at `QUORUM` when it is acknowledged.
    #[must_use]
    pub fn acknowledging_owners(&self) -> u8 {
        self.context.acknowledging_owners()
    }

    /// The owners that may lack a write that this node has coordinated up to `until`.
    pub fn lagging_owners(&self, until: Stamp) -> BTreeSet<NodeId> {
        self.context.in_flight.lagging_owners(until)
    }

    /// The error for a slot whose owners wait for failed members.
    pub(crate) fn stall_error(&self, slot: Slot) -> Option<Unavailable> {
        self.context.stall_error(slot)
    }

    /// Records the metrics of an operation that arrived at `arrived` and has ended. `Ok(true)` means that it succeeded
    /// with fewer owners than its consistency level requires.
    pub(crate) fn count_ended(
        &self,
        op: Op,
        result: Result<bool, &RequestError>,
        arrived: Monotonic,
    ) {
        self.context.count_ended(op, result, arrived);
    }

    /// Number of updates and transactions that are queued at this node.
    #[must_use]
    pub fn updates_waiting(&self) -> usize {
        self.updates.queued_updates() + self.transactions.waiting_transactions()
    }

    /// Whether this node is executing updates or resolving intents, also for other nodes.
    #[must_use]
    pub fn has_updates(&self) -> bool {
        self.updates.has_queues() || self.transactions.is_resolving()
    }

    /// Orders this node's later requests on a key after a forward with an unknown outcome.
    pub fn fence_key(&self, key: &Key) {
        self.context.fences.add(key);
    }

    #[must_use]
    pub fn value_limits(&self) -> ValueLimits {
        self.context.value_limits
    }

    /// Number of keys whose fences are not complete.
    #[must_use]
    pub fn fences(&self) -> usize {
        self.context.fences.len()
    }

    /// The most frequently requested keys at this node, in descending order. Omits keys with too few sampled requests,
    /// so the result can be empty.
    #[must_use]
    pub fn hot_keys(&self, count: usize) -> Vec<HotKey> {
        self.context
            .hot_keys
            .top(count, self.context.clock.monotonic())
    }

    #[must_use]
    pub fn workers(&self) -> &dyn Workers {
        &*self.context.workers
    }

    /// The quorum settings.
    #[must_use]
    pub fn policy(&self) -> Policy {
        self.context.policy
    }

    /// Sends a survey for a node that cannot reach `owner`. Returns `None` if this node cannot reach it either.
    pub async fn relay_survey(&self, owner: RingMember, survey: Survey) -> Option<SurveyResult> {
        let transport = &self.context.transport;
        (transport.reach(owner.node_id) == LinkState::Up).then_some(())?;
        transport.survey(owner, survey).await.ok()
    }
}
