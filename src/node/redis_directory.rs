//! Determines the nodes that Sentinel and cluster clients may use, and their addresses.
//!
//! The state of a peer's link decides, because a link breaks seconds before gossip declares the peer down. Gossip does
//! not contain the addresses for Redis clients, so a node asks each peer for them once per boot id.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use shard_cache_membership::{
    identity::NodeId,
    record::Phase,
    view::{Member, View},
};
use shard_cache_proto::{cluster::NodeReport, peer::ReportRequest};

use super::{Addresses, Advertised, redis_addresses::reported_node, status::NodeStatus};
use crate::{
    clock::Monotonic,
    config::Advertise,
    key::KeyHash,
    protocol::Feature,
    resp::discovery::{Directory, Nodes, RedisNode, RingView},
    ring::{RingMember, attachment::Attachment},
    sync::{Mutex, lock},
    transport::LinkState,
};

/// Shortest and longest pause before the node asks again for addresses that it lacks.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Maximum number of peers that the node asks at the same time.
const REQUESTS_MAX: usize = 8;
/// How long the result of a quorum check is reused while the same members are linked. A check visits all slots.
const QUORUM_CHECK_LIFE: Duration = Duration::from_millis(250);
/// How long the address of an absent peer is kept if the peer is not in the ring. A restart usually takes less time.
const ABSENT_PEER_LIFE: Duration = Duration::from_mins(5);

pub(super) struct RedisDirectory {
    status: Arc<NodeStatus>,
    /// See [`Nodes::uses_local_address`].
    uses_local_address: bool,
    /// The addresses of peers that are alive or suspect. `None` for a peer of a release that reports none.
    peers: Mutex<BTreeMap<RingMember, Option<RedisNode>>>,
    /// The last addresses of the processes that are no longer present, and since when they are absent.
    absent_peers: Mutex<BTreeMap<NodeId, (RedisNode, Monotonic)>>,
    /// See [`RingView::first_epoch`]. The start time in milliseconds since the Unix epoch.
    first_epoch: u64,
    quorum_check: Mutex<Option<QuorumCheck>>,
}

/// Whether a set of members had a quorum for any slot.
struct QuorumCheck {
    linked: BTreeSet<RingMember>,
    time: Monotonic,
    has_quorum: bool,
}

impl RedisDirectory {
    pub(super) fn new(
        status: Arc<NodeStatus>,
        addresses: Addresses,
        advertised: &Advertised,
    ) -> Arc<Self> {
        let server = &status.config.server;
        // A configured name may be the one in the certificate, and a foreign IP address belongs to a NAT device.
        let is_local = |advertise: &Advertise| {
            advertise.host.parse::<IpAddr>().is_ok() && advertised.is_bound(addresses)
        };
        Arc::new(Self {
            uses_local_address: server.resp.announce.is_none()
                && server.advertise.as_ref().is_none_or(is_local),
            first_epoch: status.context.clock.wall_millis(),
            status,
            peers: Mutex::new(BTreeMap::new()),
            absent_peers: Mutex::new(BTreeMap::new()),
            quorum_check: Mutex::new(None),
        })
    }

    /// Keeps the addresses of the peers up to date as long as the node runs.
    pub(super) async fn follow_peers(self: Arc<Self>) {
        let mut views = self.status.context.view.clone();
        let mut pause = RETRY_MIN;
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            let is_complete = self.fetch_missing(&view).await;
            tokio::select! {
                biased;
                changed = views.changed() => match changed {
                    Ok(()) => pause = RETRY_MIN,
                    Err(_stopped) => return,
                },
                () = self.status.context.clock.sleep(pause), if !is_complete => {
                    pause = RETRY_MAX.min(2 * pause);
                }
            }
        }
    }

    /// Notes the peers that are no longer present, and asks new peers for their addresses. Returns whether all of them have
    /// answered.
    async fn fetch_missing(&self, view: &View) -> bool {
        let peers = view.present().filter(|member| member.node_id != view.own);
        let mut missing: BTreeSet<_> = peers.map(RingMember::of).collect();
        {
            let (mut peers, mut absent) = (lock(&self.peers), lock(&self.absent_peers));
            let now = self.status.context.clock.monotonic();
            let ended = peers.extract_if(.., |peer, _| !missing.remove(peer));
            absent.extend(ended.filter_map(|(peer, node)| Some((peer.node_id, (node?, now)))));
            absent.retain(|id, (_, since)| self.may_return(*id, *since));
        }
        let fetched = stream::iter(missing).map(|peer| self.fetch(peer));
        let fetched: Vec<bool> = fetched.buffer_unordered(REQUESTS_MAX).collect().await;
        !fetched.contains(&false)
    }

    /// Asks a peer for its addresses. Returns whether it has answered.
    async fn fetch(&self, peer: RingMember) -> bool {
        if !self.is_linked(peer.node_id) {
            return false;
        }
        let report = self
            .status
            .context
            .transport
            .report(peer.node_id, ReportRequest::default())
            .await;
        let report = report.inspect_err(|error| {
            tracing::debug!(peer = %peer.node_id, %error, "cannot get the Redis address of a peer");
        });
        let Ok(report) = report else {
            return false;
        };
        let report = NodeReport::decode(report.report).ok();
        let node = report.and_then(|report| reported_node(peer.node_id, &report));
        lock(&self.peers).insert(peer, node);
        true
    }

    /// Whether a peer that has been absent since this time is still in the ring, or may be restarting.
    fn may_return(&self, id: NodeId, since: Monotonic) -> bool {
        let context = &self.status.context;
        let ring = context.map.ring.load_full();
        context.clock.monotonic() < since + ABSENT_PEER_LIFE
            || ring.is_some_and(|ring| ring.members().iter().any(|it| it.node_id == id))
    }

    fn is_linked(&self, node: NodeId) -> bool {
        self.status.context.transport.reach(node) == LinkState::Up
    }

    /// Whether this node reaches a quorum for at least one slot, or needs none because of `quorum.degrade`.
    fn has_quorum(&self, view: &View) -> bool {
        let status = &self.status;
        let linked = view.present().filter(|it| self.is_linked(it.node_id));
        let linked: BTreeSet<_> = linked.map(RingMember::of).collect();
        let ring = status.context.map.ring.load_full();
        let is_whole = ring.is_some_and(|ring| ring.members().iter().all(|it| linked.contains(it)));
        if is_whole || status.config.quorum.degrade {
            return true;
        }
        let time = status.context.clock.monotonic();
        if let Some(check) = &*lock(&self.quorum_check)
            && check.linked == linked
            && time.saturating_sub(check.time) < QUORUM_CHECK_LIFE
        {
            return check.has_quorum;
        }
        let slots = status.slots.availability(&linked);
        let has_quorum = slots.unavailable() < slots.known;
        *lock(&self.quorum_check) = Some(QuorumCheck {
            linked,
            time,
            has_quorum,
        });
        has_quorum
    }

    fn usable_peers(&self, view: &View) -> Vec<RedisNode> {
        let known = lock(&self.peers);
        let usable = view
            .present()
            .filter(|member| is_active(member) && self.is_linked(member.node_id));
        usable
            .filter_map(|member| known.get(&RingMember::of(member))?.clone())
            .collect()
    }
}

impl Directory for RedisDirectory {
    fn known_peers(&self) -> Vec<RedisNode> {
        let (present, absent) = (lock(&self.peers), lock(&self.absent_peers));
        let absent = absent
            .iter()
            .filter(|(id, (_, since))| self.may_return(**id, *since))
            .map(|(_, (node, _))| node);
        present.values().flatten().chain(absent).cloned().collect()
    }

    fn is_stopping(&self) -> bool {
        self.status.departure.stopping.is_cancelled()
    }

    fn ring_view(&self) -> Option<(RingView, Monotonic)> {
        let (status, map) = (&self.status, &self.status.context.map);
        let has_routes = map.partitioner.key_hash == KeyHash::Redis
            && status.redis_node.cluster_address.is_some();
        let ring_view = has_routes.then(|| RingView {
            partitioner: map.partitioner,
            ring: map.ring.load_full(),
            is_admitting: status.coordinator.check_admitting().is_ok(),
            allows_contiguous_ranges: Feature::Safeguards.is_supported_by_all(&status.view()),
            first_epoch: self.first_epoch,
        });
        Some((ring_view?, status.context.clock.monotonic()))
    }

    fn nodes(&self) -> Nodes {
        let (status, view) = (&self.status, self.status.view());
        let is_serving = !self.is_stopping() && status.coordinator.check_serving().is_ok();
        // A node without a quorum names no node, so that clients ask a node on the other side of the partition.
        let is_cut_off = is_serving && !self.has_quorum(&view);
        let peers = if is_cut_off {
            Vec::new()
        } else {
            self.usable_peers(&view)
        };
        // Peers do not list a node that still copies its slots. It lists itself only if it knows no other node.
        let is_listed = peers.is_empty() || view.member(view.own).is_some_and(is_active);
        Nodes {
            own: status.redis_node.clone(),
            is_own_usable: is_serving && !is_cut_off && is_listed,
            uses_local_address: self.uses_local_address,
            peers,
        }
    }
}

/// Whether the current process of a member is not joining, leaving or stopping.
fn is_active(member: &Member) -> bool {
    let record = member.record.as_deref();
    record.is_some_and(|record| {
        record.phase == Phase::Active
            && record.boot_id == member.boot_id
            && !Attachment::decode(&record.attachment).is_stopping
    })
}
