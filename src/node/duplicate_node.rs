//! Detects other processes with this node's name or address. Two processes differ in their boot id or in their
//! address.
//!
//! Before a node joins, it asks its seeds for members that have its name, and then contacts those members. If one of
//! them answers, the new node does not start, so that the running node is not affected. A node with a data directory may
//! run on a copy, so it repeats this until such a member answers or the seeds have marked it as down.
//!
//! This check misses a duplicate that no seed knows yet, or that does not answer in time. The two processes then detect
//! each other while they run. The process that started later keeps the name, and the older process exits. If two nodes
//! advertise the same address, the node that answers at this address keeps it.
//!
//! The answers of the seeds also contain the time of the cluster, which this node needs before it announces its start
//! time in gossip. If its own clock is more than a day off, it corrects that start time, because other nodes ignore a
//! node whose start time is far in the future.
//!
//! A process counts as a duplicate only if it answers itself. Reports of other members are not enough, because after a
//! restart they may still list this node's previous process.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use shard_cache_membership::{
    identity::{BootId, NodeId, NodeIdentity},
    inquiry::{self, InquiryResponse},
    resolver::Resolver,
};
use thiserror::Error;
use tokio::sync::watch;

use super::{
    inquiry::{inquire, with_timeout},
    ring_gate::{RingAt, affiliation_of},
};
use crate::{
    clock::Clock,
    clock_skew::{self, Sample},
    ring::Bootstrap,
    transport::{
        PeerTransport,
        dial::Dialer,
        inquiry::{ClusterIdentity, push_pull},
    },
};

/// Maximum number of seeds that the node asks before it starts. Also limits the number of addresses per seed.
const SEEDS_MAX: usize = 8;
/// Maximum number of suspected duplicates that the node contacts before it starts.
const SUSPECTS_MAX: usize = 8;
/// How long a node with a data directory waits for a silent member with its name. It exceeds the time in which gossip
/// with the profile `wan` marks a member as down.
const SILENT_MEMBER_WAIT: Duration = Duration::from_secs(20);
/// A running node queries a suspected duplicate twice, with this pause in between. The other process counts as a
/// duplicate only if it answers both queries.
const CONFIRM_PAUSE: Duration = Duration::from_millis(500);

/// Another running process has this node's name or address.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum DuplicateNode {
    #[error(
        "the node name {name:?} is in use by the node at {address} (boot id {boot_id}): set another node.name, or stop the \
         other node"
    )]
    Name {
        name: String,
        address: SocketAddr,
        boot_id: BootId,
    },
    #[error(
        "another node answers at {address}, which the node {name:?} advertises (node id {node_id}, boot id {boot_id}): set \
         server.advertise to an address of this node"
    )]
    Address {
        name: String,
        address: SocketAddr,
        node_id: NodeId,
        boot_id: BootId,
    },
}

/// Name and address of this node, which must be unique.
#[derive(Clone, Debug)]
pub(super) struct OwnIdentity {
    pub(super) name: String,
    /// Advertised address for peer links.
    pub(super) address: SocketAddr,
    pub(super) cluster_id: String,
}

impl OwnIdentity {
    /// Returns the conflict if the node `by`, which answered at the address `queried`, has this node's name or address.
    /// `own` is the boot id of this node, so that its own answer does not count as a duplicate. `own` is `None` before
    /// the start, when this node cannot answer yet.
    fn find_duplicate(
        &self,
        queried: SocketAddr,
        by: &NodeIdentity,
        own: Option<BootId>,
    ) -> Option<DuplicateNode> {
        // A process that runs on a copy of this node's data directory has the same boot id, but another address.
        if own == Some(by.boot_id) && by.peer_addr() == self.address {
            return None;
        }
        if queried == self.address {
            return Some(DuplicateNode::Address {
                name: self.name.clone(),
                address: queried,
                node_id: by.node_id,
                boot_id: by.boot_id,
            });
        }
        let has_our_name = by.node_id == NodeId::of_name(&self.name);
        has_our_name.then(|| DuplicateNode::Name {
            name: self.name.clone(),
            address: queried,
            boot_id: by.boot_id,
        })
    }
}

/// Answer of a node.
struct NodeResponse {
    queried: SocketAddr,
    response: InquiryResponse,
    /// `None` if the node does not report its time.
    clock: Option<Sample>,
    ring: Option<Bootstrap>,
}

/// What the seeds have answered.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Seeds {
    /// The median difference between this node's clock and those of the seeds. `None` if no seed has answered.
    pub(super) clock: Option<Sample>,
    /// The ring to join.
    pub(super) ring: Option<RingAt>,
}

/// Search for duplicates before the node starts.
pub(super) struct Search<'a> {
    pub(super) claim: &'a OwnIdentity,
    pub(super) cluster: ClusterIdentity,
    pub(super) seeds: &'a [String],
    /// Whether the advertised address certainly leads to this process.
    pub(super) address_is_ours: bool,
    pub(super) has_data_directory: bool,
    pub(super) clock: &'a dyn Clock,
    pub(super) dialer: &'a dyn Dialer,
    pub(super) resolver: &'a dyn Resolver,
}

impl Search<'_> {
    /// Asks all nodes that may have this node's name or address. This takes up to three times
    /// [`RESPONSE_TIMEOUT`](super::inquiry::RESPONSE_TIMEOUT), and with a data directory up to [`SILENT_MEMBER_WAIT`]
    /// more. Cancel-safe.
    ///
    /// # Errors
    /// The duplicate that answered.
    pub(super) async fn run(&self) -> Result<Seeds, DuplicateNode> {
        let give_up = self.clock.monotonic() + SILENT_MEMBER_WAIT;
        let mut awaited = None;
        loop {
            let (seeds, silent) = self.ask_all().await?;
            let Some(address) = silent.filter(|_| self.has_data_directory) else {
                return Ok(seeds);
            };
            if self.clock.monotonic() >= give_up {
                return Ok(seeds);
            }
            if awaited.replace(address).is_none() {
                tracing::info!(%address, "waiting until the member with this node's name answers or is marked as down");
            }
            self.clock.sleep(CONFIRM_PAUSE).await;
        }
    }

    /// Returns the answers of the seeds, and the address of a member with this node's name that has not answered
    /// although no seed has marked it as down.
    async fn ask_all(&self) -> Result<(Seeds, Option<SocketAddr>), DuplicateNode> {
        let mut suspects: BTreeSet<SocketAddr> = BTreeSet::new();
        let node_id = NodeId::of_name(&self.claim.name);
        let seeds = self.seed_addresses().await;
        let mut responses = join_all(seeds.into_iter().map(|seed| self.ask(seed))).await;
        let ring = self.choose_ring(&responses);
        let is_foreign = |it: &NodeResponse| {
            it.queried != self.claim.address
                && it
                    .ring
                    .zip(ring)
                    .is_some_and(|(theirs, ours)| theirs != ours.ring)
        };
        responses.retain(|it| !it.as_ref().is_some_and(is_foreign));
        for NodeResponse { response, .. } in responses.iter().flatten() {
            suspects.extend(response.named(node_id).map(NodeIdentity::peer_addr));
        }
        let clock = clock_skew::median(responses.iter().flatten().filter_map(|it| it.clock));
        let present = responses.iter().flatten().map(|it| {
            let mut members = it.response.present.iter();
            let member = members.find(|member| member.node_id == node_id);
            member.map(NodeIdentity::peer_addr)
        });
        let present = present.min().flatten();
        if self.address_is_ours {
            suspects.remove(&self.claim.address);
        } else {
            suspects.insert(self.claim.address);
        }
        let suspects = suspects.into_iter().take(SUSPECTS_MAX);
        let responses = join_all(suspects.map(|suspect| self.ask(suspect))).await;
        let duplicate = responses
            .iter()
            .flatten()
            .filter(|it| !is_foreign(it))
            .find_map(|it| self.claim.find_duplicate(it.queried, &it.response.by, None));
        let silent = present.filter(|address| {
            let mut answered = responses.iter().flatten().map(|it| it.queried);
            *address != self.claim.address && !answered.any(|it| it == *address)
        });
        duplicate.map_or(Ok((Seeds { clock, ring }, silent)), Err)
    }

    /// If the seeds are in several rings, another cluster has got an address of this one. Prefers a ring that knows this
    /// node by name and address, then that of most seeds, then one that knows the name.
    fn choose_ring(&self, responses: &[Option<NodeResponse>]) -> Option<RingAt> {
        let (node_id, responses) = (
            NodeId::of_name(&self.claim.name),
            responses.iter().flatten(),
        );
        let rank = |seed: &&NodeResponse| {
            let namesakes =
                Vec::from_iter(seed.response.named(node_id).map(NodeIdentity::peer_addr));
            let seeds = responses.clone().filter(|it| it.ring == seed.ring).count();
            (
                namesakes.contains(&self.claim.address),
                seeds,
                !namesakes.is_empty(),
            )
        };
        let seed = responses
            .clone()
            .filter(|it| it.ring.is_some())
            .max_by_key(rank)?;
        Some(RingAt {
            ring: seed.ring?,
            address: seed.queried,
        })
    }

    async fn seed_addresses(&self) -> BTreeSet<SocketAddr> {
        let seeds = self.seeds.iter().take(SEEDS_MAX);
        let found = join_all(seeds.map(|seed| self.resolve(seed))).await;
        let mut addresses: BTreeSet<_> = found.into_iter().flatten().collect();
        addresses.remove(&self.claim.address);
        addresses
    }

    async fn resolve(&self, seed: &str) -> Vec<SocketAddr> {
        if let Ok(address) = seed.parse() {
            return vec![address];
        }
        let resolving = async { self.resolver.resolve(seed).await.ok() };
        let mut found = with_timeout(self.clock, resolving)
            .await
            .unwrap_or_default();
        found.truncate(SEEDS_MAX);
        found
    }

    async fn ask(&self, address: SocketAddr) -> Option<NodeResponse> {
        let cluster_id = &self.claim.cluster_id;
        let begun = self.clock.monotonic();
        let asking = async {
            let question = Bytes::from(inquiry::encode_request(cluster_id));
            push_pull(self.dialer, &self.cluster, address, question)
                .await
                .ok()
        };
        let (state, time) = with_timeout(self.clock, asking).await?;
        let now = self.clock.now();
        let round_trip = now.monotonic.saturating_sub(begun);
        Some(NodeResponse {
            queried: address,
            ring: affiliation_of(&state, cluster_id).and_then(|it| it.ring),
            response: inquiry::decode_response(cluster_id, &state.members).ok()?,
            clock: (time.millis() > 0).then(|| Sample::of_reply(time.millis(), now, round_trip)),
        })
    }
}

/// Detects duplicates while the node runs.
pub(super) struct DuplicateWatch {
    pub(super) claim: OwnIdentity,
    pub(super) suspicions: watch::Receiver<Option<SocketAddr>>,
    pub(super) transport: Arc<dyn PeerTransport>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) boot: Arc<AtomicU64>,
    pub(super) found: watch::Sender<Option<DuplicateNode>>,
}

impl DuplicateWatch {
    /// Ends when it has found a duplicate because of which this process must exit, or when the membership protocol has
    /// stopped.
    pub(super) async fn run(mut self) {
        while self.suspicions.changed().await.is_ok() {
            let suspicion = *self.suspicions.borrow_and_update();
            let Some(address) = suspicion else { continue };
            let Some(duplicate) = self.duplicate_at(address).await else {
                continue;
            };
            self.clock.sleep(CONFIRM_PAUSE).await;
            if self.duplicate_at(address).await.as_ref() == Some(&duplicate) {
                tracing::error!(%duplicate, "this node must end");
                self.found.send_replace(Some(duplicate));
                return;
            }
        }
    }

    async fn duplicate_at(&self, address: SocketAddr) -> Option<DuplicateNode> {
        let cluster_id = &self.claim.cluster_id;
        let asking = async { inquire(address, cluster_id, &*self.transport).await.ok() };
        let response = with_timeout(&*self.clock, asking).await?;
        let own = BootId(self.boot.load(Ordering::Acquire));
        self.claim.find_duplicate(address, &response.by, Some(own))
    }
}

#[cfg(test)]
mod tests;
