//! Tests the production driver over loopback, with real sockets, threads and clocks. Every wait has a condition and a
//! deadline.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]
#![allow(
    clippy::disallowed_methods,
    reason = "deadlines of tests against real time"
)]

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, UdpSocket},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use shard_cache_membership::{
    agent::LeaveOutcome,
    config::{AgentConfig, Profile},
    counters::CountersSnapshot,
    driver::{self, DriverError, Setup},
    handle::{CommandError, Handle},
    identity::{BUMP_AHEAD_MILLIS_MAX, BootId, NodeId, NodeIdentity},
    protection::{Introducer, Introducing, Protection, Sealing},
    record::{ATTACHMENT_BYTES_MAX, NodeRecord, Phase},
    replay::Introduction,
    resolver::{Resolution, Resolver, SystemResolver},
    seal::SealKey,
    view::{Liveness, View},
};
use tokio::sync::{mpsc, watch};

const DEADLINE: Duration = Duration::from_secs(60);
const LOOPBACK: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

struct Node {
    address: SocketAddr,
    handle: Handle,
    push_pulls: mpsc::Receiver<SocketAddr>,
}

/// The setup of a node that is bound to `address`.
fn setup(address: SocketAddr, name: &str, boot: u64, seeds: Vec<String>) -> Setup {
    let record = NodeRecord::of_name(name);
    Setup {
        process_id: boot,
        config: AgentConfig::of_profile(Profile::Local, "driver-test"),
        identity: NodeIdentity::new(address, record.node_id, BootId(boot), wall_millis()),
        record,
        seeds,
        is_newcomer: true,
        rng_seed: boot,
        leave_linger: Duration::from_millis(300),
    }
}

fn wall_millis() -> u64 {
    let wall = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    u64::try_from(wall.as_millis()).unwrap()
}

fn start(name: &str, boot: u64, seeds: Vec<String>, resolver: Arc<dyn Resolver>) -> Node {
    start_protected(name, boot, seeds, resolver, Protection::none())
}

fn start_protected(
    name: &str,
    boot: u64,
    seeds: Vec<String>,
    resolver: Arc<dyn Resolver>,
    protection: Protection,
) -> Node {
    let socket = UdpSocket::bind(LOOPBACK).unwrap();
    let address = socket.local_addr().unwrap();
    let setup = setup(address, name, boot, seeds);
    let (handle, push_pulls) = driver::start(socket, setup, resolver, protection).unwrap();
    Node {
        address,
        handle,
        push_pulls,
    }
}

async fn until(handle: &Handle, condition: impl Fn(&View) -> bool) {
    let mut views = handle.view();
    let wait = views.wait_for(|view| condition(view));
    tokio::time::timeout(DEADLINE, wait)
        .await
        .expect("in time")
        .expect("still running");
}

fn sees(count: usize) -> impl Fn(&View) -> bool {
    move |view| {
        view.present()
            .filter(|member| member.record.is_some())
            .count()
            == count
    }
}

/// The bumps (start times) in the identities are ahead of the system clock by more than `BUMP_AHEAD_MILLIS_MAX`, as if
/// the clock had been set back.
///
/// Nodes reject identities that far in the future. These are accepted, because the driver's time never falls below its
/// node's start time.
#[tokio::test]
async fn nodes_find_each_other_while_the_system_clock_is_far_behind() {
    let start = |name, boot, seeds| {
        let socket = UdpSocket::bind(LOOPBACK).unwrap();
        let address = socket.local_addr().unwrap();
        let mut setup = setup(address, name, boot, seeds);
        setup.identity.bump += 2 * BUMP_AHEAD_MILLIS_MAX;
        let resolver = Arc::new(SystemResolver);
        let started = driver::start(socket, setup, resolver, Protection::none());
        (address, started.unwrap())
    };
    let (address, (a, _a_targets)) = start("a", 1, Vec::new());
    let (_, (b, _b_targets)) = start("b", 2, vec![address.to_string()]);
    for handle in [&a, &b] {
        until(handle, sees(2)).await;
    }
}

#[tokio::test]
async fn three_nodes_find_each_other_and_see_one_leave() {
    let a = start("a", 1, Vec::new(), Arc::new(SystemResolver));
    let seed = a.address.to_string();
    let b = start("b", 2, vec![seed.clone()], Arc::new(SystemResolver));
    let c = start("c", 3, vec![seed], Arc::new(SystemResolver));
    for node in [&a, &b, &c] {
        until(&node.handle, sees(3)).await;
    }
    let Node {
        handle,
        push_pulls: mut targets,
        ..
    } = c;
    let exchanges = async {
        while targets.recv().await.is_some() {
            for peer in [&a.handle, &b.handle] {
                let ours = handle.export_state().await.unwrap();
                peer.merge_state(ours).await.unwrap();
                let theirs = peer.export_state().await.unwrap();
                handle.merge_state(theirs).await.unwrap();
            }
        }
    };
    let outcome = tokio::select! {
        outcome = handle.leave(DEADLINE) => outcome,
        () = exchanges => unreachable!("the thread still runs"),
    };
    assert_eq!(outcome, Ok(LeaveOutcome::Confirmed));
    let gone = NodeId::of_name("c");
    for node in [&a, &b] {
        until(&node.handle, |view| {
            view.member(gone).is_some_and(|member| {
                let phase = member.record.as_ref().map(|record| record.phase);
                member.liveness == Liveness::Down && phase == Some(Phase::Leaving)
            })
        })
        .await;
    }
    let counters = a.handle.counters();
    assert!(counters.datagrams_received > 0 && counters.datagrams_sent > 0);
    assert_eq!((counters.send_errors, counters.internal_errors), (0, 0));
    for handle in [a.handle, b.handle, handle] {
        handle.shutdown().await;
    }
}

/// The handles of all nodes by address. Nodes exchange the datagram numbers of the replay protection by direct calls,
/// not over TCP.
#[derive(Clone, Default)]
struct AddressBook(Arc<Mutex<BTreeMap<SocketAddr, Handle>>>);

impl Introducer for AddressBook {
    fn introduce(&self, peer: SocketAddr, ours: Introduction) -> Introducing {
        let peer = self.0.lock().unwrap().get(&peer).cloned();
        Box::pin(async move { peer?.introduce(ours).await.ok() })
    }
}

#[tokio::test]
async fn only_nodes_with_the_secret_exchange_encrypted_datagrams() {
    let known = AddressBook::default();
    let resolver = || Arc::new(SystemResolver);
    let sealing = |keys: &[u8]| Sealing {
        keys: keys
            .iter()
            .map(|key| SealKey::new([*key; 4], [*key; 32]))
            .collect(),
        seals: true,
        is_required: true,
    };
    let start = |name, boot, seeds, keys: &[u8]| {
        let (sealing_now, sealing) = watch::channel(sealing(keys));
        let protection = Protection {
            sealing,
            introducer: Arc::new(known.clone()),
        };
        let node = start_protected(name, boot, seeds, resolver(), protection);
        let (address, handle) = (node.address, node.handle.clone());
        known.0.lock().unwrap().insert(address, handle);
        (node, sealing_now)
    };
    let (a, _) = start("a", 1, Vec::new(), &[1]);
    let seeds = || vec![a.address.to_string()];
    let (b, _) = start("b", 2, seeds(), &[1, 2]);
    until(&a.handle, sees(2)).await;
    let (stranger, secret) = start("stranger", 3, seeds(), &[2]);
    let plain = crate::start("plain", 4, seeds(), resolver());
    let counted = async |count: fn(&CountersSnapshot) -> u64| {
        while count(&a.handle.counters()) == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    counted(|it| it.rejected_seal).await;
    counted(|it| it.rejected_plain).await;
    assert_eq!(a.handle.view().borrow().members.len(), 2);
    // A node that receives the secret is accepted without a restart.
    secret.send_replace(sealing(&[1]));
    for node in [&a, &b, &stranger] {
        until(&node.handle, sees(3)).await;
    }
    for node in [a, b, stranger, plain] {
        node.handle.shutdown().await;
    }
}

#[tokio::test]
async fn records_and_boot_ids_change_while_running() {
    let a = start("a", 1, Vec::new(), Arc::new(SystemResolver));
    let b = start(
        "b",
        2,
        vec![a.address.to_string()],
        Arc::new(SystemResolver),
    );
    until(&a.handle, sees(2)).await;
    b.handle
        .update_record(Phase::Joining, vec![9])
        .await
        .unwrap();
    let node_id = NodeId::of_name("b");
    until(&a.handle, |view| {
        let record = view
            .member(node_id)
            .and_then(|member| member.record.as_ref());
        record.is_some_and(|record| record.phase == Phase::Joining && record.attachment == [9])
    })
    .await;
    b.handle.change_boot(BootId(77)).await.unwrap();
    until(&a.handle, |view| {
        view.member(node_id)
            .is_some_and(|it| it.boot_id == BootId(77) && it.record.is_some())
    })
    .await;
    let too_large = vec![0; ATTACHMENT_BYTES_MAX + 1];
    let refused = b.handle.update_record(Phase::Active, too_large).await;
    assert!(matches!(refused, Err(CommandError::Refused(_))));
    a.handle.shutdown().await;
    b.handle.shutdown().await;
}

#[tokio::test]
async fn a_push_pull_alone_introduces_nodes() {
    let mut a = start(
        "a",
        1,
        vec!["127.0.0.1:9".to_owned()],
        Arc::new(SystemResolver),
    );
    let b = start("b", 2, Vec::new(), Arc::new(SystemResolver));
    let target = tokio::time::timeout(DEADLINE, a.push_pulls.recv())
        .await
        .unwrap();
    assert_eq!(
        target,
        Some("127.0.0.1:9".parse().unwrap()),
        "a push-pull with every seed is requested at join"
    );
    let state = b.handle.export_state().await.unwrap();
    a.handle.merge_state(state).await.unwrap();
    until(&a.handle, sees(2)).await;
    until(&b.handle, sees(2)).await;
    let refused = a.handle.merge_state(vec![1, 2, 3]).await;
    assert!(matches!(refused, Err(CommandError::Refused(_))));
    a.handle.shutdown().await;
    b.handle.shutdown().await;
}

/// Fails at first, like the name of a container that has not started.
struct LateName {
    asked: AtomicUsize,
    addr: SocketAddr,
}

impl Resolver for LateName {
    fn resolve<'a>(&'a self, _name: &'a str) -> Resolution<'a> {
        let asked = self.asked.fetch_add(1, Relaxed);
        Box::pin(async move {
            if asked < 3 {
                Err(io::ErrorKind::NotFound.into())
            } else {
                Ok(vec![self.addr])
            }
        })
    }
}

#[tokio::test]
async fn a_seed_whose_name_resolves_later_is_found() {
    let a = start("a", 1, Vec::new(), Arc::new(SystemResolver));
    let late = Arc::new(LateName {
        asked: AtomicUsize::new(0),
        addr: a.address,
    });
    let b = start("b", 2, vec!["seed.example:7946".to_owned()], late);
    until(&b.handle, sees(2)).await;
    assert_eq!(b.handle.counters().resolve_errors, 3);
    a.handle.shutdown().await;
    b.handle.shutdown().await;
}

#[tokio::test]
async fn commands_fail_after_a_shutdown() {
    let a = start("a", 1, Vec::new(), Arc::new(SystemResolver));
    let clone = a.handle.clone();
    a.handle.shutdown().await;
    clone.shutdown().await;
    assert_eq!(clone.export_state().await, Err(CommandError::Stopped));
}

#[test]
fn invalid_setups_are_rejected_before_a_thread_starts() {
    let mut setup = setup(LOOPBACK, "a", 1, Vec::new());
    setup.config.down_memory = Duration::ZERO;
    let socket = UdpSocket::bind(LOOPBACK).unwrap();
    let resolver = Arc::new(SystemResolver);
    let refused = driver::start(socket, setup, resolver, Protection::none());
    assert!(matches!(refused, Err(DriverError::Agent(_))));
}
