//! Fuzz targets: a node must accept or reject any received bytes without a panic.
//!
//! `make fuzz` runs them with a fuzzer. The test below only mutates the *seeds*, the sample inputs in
//! `tests/fuzz/seeds`. This is fast and, unlike the fuzzer, needs no C++ compiler.

use std::{
    io::Cursor,
    net::SocketAddr,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use prost::Message;
use rand::{SeedableRng as _, rngs::SmallRng};
use shard_cache_membership::{
    agent::{Agent, Input, Now},
    config::{AgentConfig, Profile},
    envelope::DATAGRAM_BYTES_MAX,
    identity::{BootId, NodeId, NodeIdentity},
    record::NodeRecord,
};
use shard_cache_proto::{cache as pb, peer};

use crate::{
    config,
    coordinator::Degrade,
    frontend::{Limits, convert::Window},
    grpc::cache::KeyMessage,
    transport::{Frames, records, slots, surveys, wire},
};
pub use crate::{
    rdb::payloads,
    resp::{lua_arguments, redis_commands},
    wal::fuzzing::log,
};

/// A fuzz target. Panics if the bytes reveal a bug.
pub type Check = fn(&[u8]);

/// All fuzz targets with their names. The seeds of each are in the folder `tests/fuzz/seeds/NAME`.
pub const CHECKS: [(&str, Check); 11] = [
    ("gossip", gossip),
    ("frames", frames),
    ("calls", calls),
    ("records", hint_records),
    ("requests", requests),
    ("resp", redis_commands),
    ("config", config_file),
    ("units", units),
    ("log", log),
    ("lua", lua_arguments),
    ("rdb", payloads),
];

const NOW: Now = Now {
    monotonic: Duration::from_secs(1),
    wall_millis: 1_800_000_000_000,
};

fn agent(index: u8) -> Agent {
    let name = format!("node{index}");
    let identity = NodeIdentity {
        addr: address(index),
        node_id: NodeId::of_name(&name),
        bump: NOW.wall_millis,
        renews: 0,
        boot_id: BootId(u64::from(index)),
        peer_port: 7946,
        protocol_min: 1,
        protocol_max: 1,
    };
    let config = AgentConfig::of_profile(Profile::Lan, "fuzzed");
    let rng = SmallRng::seed_from_u64(u64::from(index));
    Agent::new(config, identity, NodeRecord::of_name(&name), rng, NOW).expect("the node is valid")
}

fn address(index: u8) -> SocketAddr {
    ([10, 0, 0, index], 7946).into()
}

/// Passes the bytes to a gossip agent, first as a datagram and then as the membership state of a peer. A second agent
/// must still accept the state that the first agent exports afterwards.
pub fn gossip(bytes: &[u8]) {
    let mut agent = agent(1);
    agent
        .handle(NOW, Input::Datagram(bytes))
        .expect("malformed datagrams are only counted");
    let _is_state = agent.handle(NOW, Input::MergeState(bytes));
    while let Some(datagram) = agent.next_datagram() {
        assert!(datagram.bytes.len() <= DATAGRAM_BYTES_MAX);
    }
    let told = agent.export_state();
    let taken = self::agent(3).handle(NOW, Input::MergeState(&told));
    assert_eq!(taken, Ok(()));
}

/// Decodes the bytes as frames of a peer link: operations and replies. It must be possible to encode the decoded
/// messages and to decode them again.
pub fn frames(bytes: &[u8]) {
    let now = NOW.monotonic;
    let mut frames = Frames::new(Cursor::new(bytes.to_vec()));
    let context = &mut Context::from_waker(Waker::noop());
    while let Poll::Ready(Some(Ok(frame))) = frames.poll_read(context) {
        let batch = wire::read_batch(&frame, now).map(|batch| batch.operations);
        let mut again = BytesMut::new();
        for (_, operation) in batch.into_iter().flatten() {
            if let Ok(operation) = operation {
                wire::put_operation(operation, now, &mut again);
            }
        }
        let again = wire::read_batch(&again.freeze(), now).map(|batch| batch.operations);
        assert!(again.is_ok_and(|again| again.iter().all(|(_, operation)| operation.is_ok())));
        let replies = peer::ReplyBatch::decode(frame).unwrap_or_default();
        for reply in replies.replies {
            if let Ok((token, answer)) = wire::decode_reply(reply) {
                let again = wire::encode_reply(token, answer);
                wire::decode_reply(again)
                    .expect("decoded messages can be encoded and decoded again");
            }
        }
    }
}

/// Decodes the gRPC messages between nodes.
pub fn calls(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok(request) = peer::ExchangeSlotsRequest::decode(bytes.clone()) {
        let _questions = slots::decode_questions(request);
    }
    if let Ok(request) = peer::SurveyRequest::decode(bytes.clone())
        && let Ok(survey) = surveys::decode(request)
    {
        surveys::decode(surveys::encode(&survey))
            .expect("decoded messages can be encoded and decoded again");
    }
    if let Ok(response) = peer::SurveyResponse::decode(bytes.clone()) {
        let slots = response.places.len();
        let _result = surveys::decode_result(response, slots);
    }
    if let Ok(response) = peer::PullSlotsResponse::decode(bytes) {
        wire::decode_remnants(&response);
    }
}

/// Decodes the records of hints. They must stay the same when they are encoded and decoded again.
pub fn hint_records(bytes: &[u8]) {
    if let Ok(records) = records::decode(bytes) {
        let again = records::encode(&records);
        assert_eq!(records::decode(&again).expect("they are records"), records);
    }
}

/// Decodes gRPC requests of clients.
pub fn requests(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    request::<pb::SetRequest>(&bytes);
    request::<pb::GetRequest>(&bytes);
    request::<pb::DeleteRequest>(&bytes);
    request::<pb::UpdateRequest>(&bytes);
}

fn request<M: KeyMessage + Message + Default>(bytes: &Bytes) {
    let limits = Limits {
        max_key_size: 16,
        max_value_size: 64,
        max_resp_value_size: None,
        request_timeout: Duration::from_secs(1),
        max_request_timeout: Duration::from_secs(1),
        degrade: Degrade::Refuse,
        max_batch_items: 4,
        max_batch_bytes: 256,
        script_timeout: Duration::from_secs(1),
        slowlog_threshold: Duration::from_millis(10),
        isolation: crate::config::Isolation::Atomic,
        reads: crate::config::Reads::Quorum,
        resp_reads: crate::config::Reads::Quorum,
    };
    let window = Window {
        arrived: NOW.monotonic,
        deadline: NOW.monotonic + limits.request_timeout,
        update_grace_millis: 0,
        awaits_outcome: false,
    };
    if let Ok(message) = M::decode(bytes.clone())
        && let Ok(request) = message.request(window, &limits)
    {
        let length = request.key.bytes().len();
        assert!((1..=limits.max_key_size).contains(&length));
    }
}

/// Parses a configuration file. An accepted one must stay the same when it is printed and parsed again.
pub fn config_file(bytes: &[u8]) {
    if let Ok(text) = str::from_utf8(bytes)
        && let Ok(config) = config::of_text(text)
    {
        let printed = config::print(&config);
        assert_eq!(config::of_text(&printed).expect(&printed), config);
    }
}

/// Parses durations and sizes. Accepted ones must stay the same when they are printed and parsed again.
pub fn units(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else {
        return;
    };
    if let Ok(duration) = config::parse_duration(text) {
        let printed = config::format_duration(duration);
        assert_eq!(config::parse_duration(&printed), Ok(duration));
    }
    if let Ok(size) = config::parse_size(text) {
        assert_eq!(config::parse_size(&config::format_size(size)), Ok(size));
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use rand::RngExt as _;

    use super::*;

    /// Number of mutations of each seed.
    const MUTATIONS: u32 = 2000;

    fn mutate(bytes: &mut Vec<u8>, rng: &mut SmallRng) {
        for _ in 0..rng.random_range(1..4) {
            let at = rng.random_range(0..=bytes.len());
            match rng.random_range(0..4) {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, rng.random()),
                2 => {
                    let copied = bytes[at..].to_vec();
                    bytes.extend(copied);
                }
                _ => {
                    if let Some(byte) = bytes.get_mut(at) {
                        *byte ^= 1 << rng.random_range(0..8);
                    }
                }
            }
        }
    }

    #[test]
    fn mutated_seeds_cause_no_panic() {
        let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz/seeds");
        for (name, check) in CHECKS {
            let files: Vec<_> = fs::read_dir(seeds.join(name)).unwrap().collect();
            assert!(!files.is_empty(), "{name}");
            for file in files {
                let seed = fs::read(file.unwrap().path()).unwrap();
                check(&seed);
                let mut rng = SmallRng::seed_from_u64(seed.len() as u64);
                for _ in 0..MUTATIONS {
                    let mut bytes = seed.clone();
                    mutate(&mut bytes, &mut rng);
                    check(&bytes);
                }
            }
        }
    }
}
