//! Tests that no datagram causes a panic, and that every rejected one is counted by reason.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::{net::SocketAddr, time::Duration};

use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};
use shard_cache_membership::{
    agent::{Agent, Input, Now},
    config::{AgentConfig, Profile},
    counters::CountersSnapshot,
    envelope::{DATAGRAM_BYTES_MAX, ENVELOPE_BYTES},
    identity::{BootId, NodeId, NodeIdentity},
    record::{NodeRecord, Phase},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const WALL: u64 = 1_800_000_000_000;
/// Length of the checksum at the end of the envelope.
const CHECKSUM_BYTES: usize = 4;
const WEEK_MILLIS: u64 = 7 * 24 * 3600 * 1000;

fn at(millis: u64) -> Now {
    Now {
        monotonic: Duration::from_millis(millis),
        wall_millis: WALL + millis,
    }
}

fn addr(last: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], 7946))
}

fn config() -> AgentConfig {
    AgentConfig::of_profile(Profile::Lan, "test")
}

fn identity(addr: SocketAddr, name: &str, boot: u64) -> NodeIdentity {
    NodeIdentity::new(addr, NodeId::of_name(name), BootId(boot), WALL)
}

fn agent_of(config: AgentConfig, identity: NodeIdentity, name: &str) -> Agent {
    let rng = SmallRng::seed_from_u64(u64::from(identity.addr.port()));
    Agent::new(config, identity, NodeRecord::of_name(name), rng, at(0)).unwrap()
}

fn agent(last: u8) -> Agent {
    let name = format!("node-{last}");
    agent_of(
        config(),
        identity(addr(last), &name, u64::from(last)),
        &name,
    )
}

/// Datagrams that three agents exchange while they join, gossip, probe and leave, as input for mutations.
fn valid_datagrams() -> Vec<Vec<u8>> {
    let mut agents = [agent(1), agent(2), agent(3)];
    let mut seen = Vec::new();
    for millis in (0..6_000).step_by(10) {
        for index in 0..agents.len() {
            let input = match (millis, index) {
                (0, _) => Input::Seeds(vec![addr(1)]),
                (2_000, 1) => Input::UpdateRecord {
                    phase: Phase::Joining,
                    attachment: vec![7; 64],
                },
                (3_000, 2) => Input::Leave {
                    within: Duration::ZERO,
                },
                _ => Input::Time,
            };
            agents[index].handle(at(millis), input).unwrap();
            while let Some(datagram) = agents[index].next_datagram() {
                let to = usize::from(datagram.to.port() == 7946) * (last_octet(datagram.to) - 1);
                agents[to]
                    .handle(at(millis), Input::Datagram(&datagram.bytes))
                    .unwrap();
                seen.push(datagram.bytes);
            }
        }
    }
    assert!(seen.len() > 100);
    seen
}

fn last_octet(addr: SocketAddr) -> usize {
    match addr.ip() {
        std::net::IpAddr::V4(ip) => usize::from(ip.octets()[3]),
        std::net::IpAddr::V6(_) => unreachable!("all test addresses are IPv4"),
    }
}

fn mutate(rng: &mut SmallRng, datagram: &mut Vec<u8>) {
    for _ in 0..rng.random_range(1..6) {
        let length = datagram.len().max(1);
        let position = rng
            .random_range(0..length)
            .min(datagram.len().saturating_sub(1));
        match rng.random_range(0..5) {
            0 => datagram.truncate(position),
            1 => datagram.insert(position, rng.random()),
            2 => datagram.extend((0..rng.random_range(1..40)).map(|_| rng.random::<u8>())),
            3 if !datagram.is_empty() => datagram[position] = rng.random(),
            _ if !datagram.is_empty() => datagram[position] ^= 1 << rng.random_range(0..8),
            _ => {}
        }
    }
}

/// Computes the checksum that the envelope (the header of a datagram) needs for `payload`. Without it, the agent would
/// reject a mutated payload before decoding it.
fn checksum(payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let cluster = xxh3_64(config().cluster_id.as_bytes());
    let [.., a, b, c, d] = xxh3_64_with_seed(payload, cluster).to_be_bytes();
    [a, b, c, d]
}

fn refused(counters: &CountersSnapshot) -> u64 {
    counters.rejected_junk
        + counters.rejected_foreign_cluster
        + counters.rejected_protocol
        + counters.rejected_oversize
        + counters.rejected_bump
}

#[test]
fn random_datagrams_are_counted_and_change_nothing() {
    let mut agent = agent(1);
    let mut rng = SmallRng::seed_from_u64(1);
    let version = agent.current_view().version;
    for index in 0..10_000_u64 {
        let mut junk = vec![0; rng.random_range(0..1300)];
        rng.fill_bytes(&mut junk);
        agent.handle(at(index), Input::Datagram(&junk)).unwrap();
    }
    let counters = agent.counters().snapshot();
    assert_eq!(refused(&counters), 10_000);
    assert!(counters.rejected_oversize > 0 && counters.rejected_junk > 0);
    assert_eq!(agent.current_view().version, version);
}

#[test]
fn mutated_datagrams_never_panic() {
    let material = valid_datagrams();
    let mut rng = SmallRng::seed_from_u64(2);
    let mut target = agent(1);
    target.handle(at(0), Input::Seeds(vec![addr(2)])).unwrap();
    for index in 0..20_000_u64 {
        let mut datagram = material[rng.random_range(0..material.len())].clone();
        // Half of the datagrams keep a valid envelope, so that the payload is decoded.
        if rng.random() {
            let mut payload = datagram.split_off(ENVELOPE_BYTES);
            mutate(&mut rng, &mut payload);
            datagram.truncate(ENVELOPE_BYTES - CHECKSUM_BYTES);
            datagram.extend(checksum(&payload));
            datagram.extend(payload);
        } else {
            mutate(&mut rng, &mut datagram);
        }
        target
            .handle(at(index), Input::Datagram(&datagram))
            .unwrap();
        while let Some(reply) = target.next_datagram() {
            assert!(reply.bytes.len() <= DATAGRAM_BYTES_MAX);
        }
        let view = target.current_view();
        assert!(view.members.is_sorted_by(|a, b| a.node_id < b.node_id));
        assert!(view.member(view.own).is_some());
    }
    let counters = target.counters().snapshot();
    assert!(refused(&counters) > 1_000, "{counters:?}");
    assert_eq!(counters.internal_errors, 0);
}

#[test]
fn mutated_states_never_panic() {
    let mut exporter = agent(2);
    exporter.handle(at(0), Input::Seeds(vec![addr(1)])).unwrap();
    let mut rng = SmallRng::seed_from_u64(3);
    let mut target = agent(1);
    for index in 0..2_000_u64 {
        let mut state = exporter.export_state();
        mutate(&mut rng, &mut state);
        // The mutated state may still be valid.
        let refused = target.handle(at(index), Input::MergeState(&state)).is_err();
        let counters = target.counters().snapshot();
        assert_eq!(
            counters.states_merged + counters.states_rejected,
            index + 1,
            "{refused}"
        );
    }
}

/// The first datagram of an agent that announces itself to node 1.
fn announcement(config: AgentConfig, identity: NodeIdentity) -> Vec<u8> {
    let mut sender = agent_of(config, identity, "node-2");
    sender.handle(at(0), Input::Seeds(vec![addr(1)])).unwrap();
    sender.next_datagram().expect("an announcement").bytes
}

#[test]
fn each_reason_for_rejection_has_a_counter() {
    let stranger = identity(addr(2), "node-2", 2);
    // Returns the counters after a datagram, and whether the sender became a member.
    let receive = |payload: &[u8]| {
        let mut agent = agent_of(config(), identity(addr(1), "node-1", 1), "node-1");
        agent.handle(at(100), Input::Datagram(payload)).unwrap();
        let members = agent.current_view().members.len();
        (agent.counters().snapshot(), members == 2)
    };
    let good = announcement(config(), stranger);
    assert!(receive(&good).1);

    let foreign = AgentConfig::of_profile(Profile::Lan, "other");
    let (counters, is_taken) = receive(&announcement(foreign, stranger));
    assert_eq!((counters.rejected_foreign_cluster, is_taken), (1, false));

    let newer = NodeIdentity {
        protocol_min: 2,
        protocol_max: 3,
        ..stranger
    };
    let (counters, is_taken) = receive(&announcement(config(), newer));
    assert_eq!((counters.rejected_protocol, is_taken), (1, false));

    let bump = WALL + WEEK_MILLIS + 1000;
    let future = NodeIdentity { bump, ..stranger };
    let (counters, is_taken) = receive(&announcement(config(), future));
    assert_eq!((counters.rejected_bump, is_taken), (1, false));

    let oversize = [good.as_slice(), &[0; DATAGRAM_BYTES_MAX]].concat();
    let (counters, is_taken) = receive(&oversize);
    assert_eq!((counters.rejected_oversize, is_taken), (1, false));

    let twin = identity(addr(1), "node-2", 9);
    let mut sender = agent_of(config(), twin, "node-2");
    sender.handle(at(0), Input::Seeds(vec![addr(3)])).unwrap();
    let echo = sender.next_datagram().unwrap().bytes;
    let (counters, is_taken) = receive(&echo);
    let echoes = (counters.data_from_ourselves, counters.address_conflicts);
    assert_eq!((echoes, is_taken), ((1, 1), false));
}
