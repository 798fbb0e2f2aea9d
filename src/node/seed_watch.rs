//! Checks whether a node of the cluster answers at each configured seed.
//!
//! Gossip does not show this, because lost datagrams cause no error. A seed needs no check if it has the address of a
//! member that is alive or suspect. Any other seed may still lead to a member through NAT, so this node queries it on
//! the peer port.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream};
use shard_cache_membership::{
    identity::{BUMP_AHEAD_MILLIS_MAX, NodeIdentity},
    seed_lookups::SeedLookup,
    view::View,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    inquiry::inquire,
    seed_failures::{SeedEvent, SeedFailure, SeedFailures, SeedHistory, is_at_member},
};
use crate::{context::NodeContext, transport::CallError};

/// Delay of the first check after the start. Most names are resolved by then.
const FIRST_ROUND: Duration = Duration::from_secs(1);
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest number of seeds that are asked concurrently.
const CONCURRENT_MAX: usize = 8;
/// Largest number of addresses to ask for each seed.
const ADDRESSES_MAX: usize = 8;

/// Reason of a failure if a node does not answer in time. The transport uses the same text.
const NO_ANSWER: &str = "no answer";
/// Kinds of errors that mean that no TCP connection was established.
const NOT_CONNECTED: [ErrorKind; 6] = [
    ErrorKind::ConnectionRefused,
    ErrorKind::HostUnreachable,
    ErrorKind::NetworkUnreachable,
    ErrorKind::NetworkDown,
    ErrorKind::AddrNotAvailable,
    ErrorKind::PermissionDenied,
];

/// Task that checks the seeds as long as the node runs.
pub(super) struct SeedWatch {
    /// The resolved addresses of the seeds.
    pub(super) lookups: watch::Receiver<Vec<SeedLookup>>,
    pub(super) context: NodeContext,
    pub(super) cluster_id: String,
    pub(super) failures: SeedFailures,
    /// The bound address of gossip.
    pub(super) bound: IpAddr,
    /// Cancelled when this node shuts down.
    pub(super) leaving: CancellationToken,
}

impl SeedWatch {
    /// Runs until the node shuts down.
    pub(super) async fn run(self) {
        let mut histories = BTreeMap::new();
        let mut pause = FIRST_ROUND;
        loop {
            tokio::select! {
                biased;
                () = self.leaving.cancelled() => return,
                () = self.context.clock.sleep(pause) => {}
            }
            self.check_seeds(&mut histories).await;
            pause = ROUND_INTERVAL;
        }
    }

    async fn check_seeds(&self, histories: &mut BTreeMap<Arc<str>, SeedHistory>) {
        let lookups = self.lookups.borrow().clone();
        let view = self.context.view.borrow().clone();
        let now = self.context.clock.monotonic();
        let mut questions = Vec::new();
        for lookup in &lookups {
            let history = histories.entry(Arc::clone(&lookup.seed)).or_default();
            if is_at_member(lookup, &view) {
                log(&lookup.seed, history.record_success(None), "");
            } else if history.is_due(now) {
                questions.push(self.ask(lookup));
            }
        }
        let responses = stream::iter(questions).buffer_unordered(CONCURRENT_MAX);
        let responses: Vec<(&SeedLookup, Result<(), String>)> = responses.collect().await;
        let now = self.context.clock.monotonic();
        let mut failures = Vec::new();
        for (lookup, response) in responses {
            let history = histories.entry(Arc::clone(&lookup.seed)).or_default();
            match response {
                Ok(()) => log(&lookup.seed, history.record_success(Some(now)), ""),
                Err(reason) => {
                    log(&lookup.seed, history.record_failure(&reason, now), &reason);
                    let lookup = lookup.clone();
                    failures.push(SeedFailure { lookup, reason });
                }
            }
        }
        let is_alone = view.present().count() == 1;
        if failures.is_empty() && is_alone && self.context.map.ring.load().is_none() {
            failures.extend(lookups.iter().map(SeedFailure::of_own_address));
        }
        failures.sort_by(|a, b| a.lookup.seed.cmp(&b.lookup.seed));
        self.failures.publish(failures);
    }

    /// Checks whether a node of the cluster answers at any address of the seed. The error describes the reason for
    /// users.
    async fn ask<'a>(&self, lookup: &'a SeedLookup) -> (&'a SeedLookup, Result<(), String>) {
        let addresses = || lookup.addresses.iter().copied().take(ADDRESSES_MAX);
        let responses = join_all(addresses().map(|address| self.query_node(address))).await;
        let view = self.context.view.borrow().clone();
        let own_port = view.member(view.own).map(|own| own.gossip_addr.port());
        let is_name = lookup.seed.parse::<SocketAddr>().is_err();
        let mut reason = lookup.error.clone();
        for (address, response) in addresses().zip(responses) {
            match response {
                Ok(by) if view.present().any(|member| member.node_id == by.node_id) => {
                    return (lookup, Ok(()));
                }
                Ok(by) => {
                    reason = Some(gossip_failure(
                        self.bound,
                        address,
                        &self.starts(&view, &by),
                    ))
                }
                Err(CallError::Overloaded { .. }) => return (lookup, Ok(())),
                // The seed is a host name with this node's port, and no process listens at its address. The node
                // assumes that the name is that of its own machine, and that it listens at another of the machine's
                // addresses. It therefore reports no failure.
                Err(CallError::Ended) if is_name && own_port == Some(address.port()) => {
                    return (lookup, Ok(()));
                }
                // A node has answered, and rejects this node. This replaces the reason found at another address of the
                // seed, because it tells the user more than a timeout.
                Err(CallError::Refused { reason: refusal }) => {
                    reason = Some(format!("it refuses this node: {refusal}"));
                }
                Err(CallError::Unreachable { reason: error }) => {
                    reason = reason.or_else(|| Some(unreachable(&error)));
                }
                Err(CallError::Ended) => {
                    reason = reason.or_else(|| Some("connection refused".to_owned()));
                }
                Err(error @ (CallError::NoAddress | CallError::Malformed { .. })) => {
                    reason = reason.or_else(|| Some(error.to_string()));
                }
            }
        }
        let reason = reason.unwrap_or_else(|| "its name is still being resolved".to_owned());
        (lookup, Err(reason))
    }

    /// Returns the identity of the node that answers at an address.
    async fn query_node(&self, address: SocketAddr) -> Result<NodeIdentity, CallError> {
        tokio::select! {
            biased;
            response = inquire(address, &self.cluster_id, &*self.context.transport) => Ok(response?.by),
            () = self.context.clock.sleep(RESPONSE_TIMEOUT) => {
                Err(CallError::Unreachable { reason: NO_ANSWER.to_owned() })
            }
        }
    }

    /// Start times and clocks of this node and of the peer that answered.
    fn starts(&self, view: &View, by: &NodeIdentity) -> Starts {
        let NodeContext { clock, clocks, .. } = &self.context;
        let own = view.member(view.own).and_then(|own| own.record.as_deref());
        let off_millis = clocks.off_cluster(clock.monotonic()).unwrap_or(0);
        Starts {
            own_millis: own.map_or(0, |record| record.bump),
            peer_millis: by.bump,
            system_millis: clock.system_millis(),
            cluster_millis: clock.wall_millis().saturating_add_signed(off_millis),
        }
    }
}

/// Explains why gossip does not work between this node and a node that answers over TCP.
fn gossip_failure(bound: IpAddr, seed: SocketAddr, starts: &Starts) -> String {
    if bound.is_loopback() && !seed.ip().is_loopback() {
        return format!("server.bind is {bound}, from where gossip does not leave this machine");
    }
    let refusal = starts.refusal();
    refusal
        .unwrap_or("it answers over TCP, but not over UDP")
        .to_owned()
}

/// The start times that two nodes announce in gossip, and their clocks, as Unix time in milliseconds. A node ignores a
/// peer whose start time is more than 7 days ahead of its clock.
struct Starts {
    own_millis: u64,
    peer_millis: u64,
    /// System clock of this machine.
    system_millis: u64,
    /// Clock of the peer.
    cluster_millis: u64,
}

impl Starts {
    /// Explains why one of the nodes ignores the other's gossip. `None` if their clocks are not the reason.
    fn refusal(&self) -> Option<&'static str> {
        let is_future = |start: u64, now: u64| start > now.saturating_add(BUMP_AHEAD_MILLIS_MAX);
        if is_future(self.own_millis, self.cluster_millis) {
            return Some(
                "it ignores this node, because the clock of this machine was more than 7 days ahead when this node \
                 started: correct the clock, and restart this node",
            );
        }
        // Estimates the time with which this node compares the peer's start time. If the system clock was set back
        // after this node started, node time has not followed it, and is still at least this node's start time.
        let now = self.system_millis.max(self.own_millis);
        is_future(self.peer_millis, now).then_some(
            "this node ignores it, because the clock of this machine is more than 7 days behind: correct the clock",
        )
    }
}

/// Describes a failed connection for users. Timeouts and errors in `NOT_CONNECTED` are returned unchanged. For any
/// other error, the text says that the port does not belong to a node with the same secret.
fn unreachable(error: &str) -> String {
    let is_plain = error == NO_ANSWER || NOT_CONNECTED.iter().any(|it| it.to_string() == error);
    if is_plain {
        error.to_owned()
    } else {
        // A node's HTTP port adds the remedy for gRPC clients.
        let error = error.split(": gRPC clients").next().unwrap_or(error);
        format!(
            "it is not the gossip port of a node with the same secret ({error}). A seed needs that node's --gossip-port, by \
             default 7946, and not its client or HTTP port"
        )
    }
}

fn log(seed: &str, event: Option<SeedEvent>, reason: &str) {
    match event {
        None => {}
        Some(SeedEvent::Failing) => {
            tracing::warn!(seed, reason, "no node of this cluster answers at a seed");
        }
        Some(SeedEvent::Recovered) => tracing::info!(seed, "a seed works again"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600 * 1000;

    fn starts([own, peer, system, cluster]: [u64; 4]) -> Starts {
        Starts {
            own_millis: own * DAY,
            peer_millis: peer * DAY,
            system_millis: system * DAY,
            cluster_millis: cluster * DAY,
        }
    }

    #[test]
    fn a_loopback_address_explains_why_a_remote_seed_fails() {
        let why = |bound: &str, seed: &str| {
            let starts = starts([100; 4]);
            gossip_failure(bound.parse().unwrap(), seed.parse().unwrap(), &starts)
        };
        let bind = "server.bind is 127.0.0.1";
        assert!(why("127.0.0.1", "10.0.0.2:7946").contains(bind));
        assert!(why("127.0.0.1", "127.0.0.1:7946").contains("UDP"));
        assert!(why("0.0.0.0", "10.0.0.2:7946").contains("UDP"));
    }

    #[test]
    fn wrong_clocks_explain_why_gossip_is_ignored() {
        let refusal = |days| starts(days).refusal().unwrap_or_default();
        assert_eq!(refusal([100, 50, 100, 100]), "", "the peer is old");
        assert_eq!(refusal([107, 100, 107, 100]), "", "within the limit");
        assert!(refusal([108, 100, 108, 100]).contains("restart this node"));
        assert!(refusal([90, 98, 90, 100]).contains("clock of this machine"));
        assert_eq!(refusal([90, 98, 100, 100]), "", "it was corrected");
        assert_eq!(refusal([100, 100, 80, 100]), "", "it was set back later");
    }
}
