//! Planted (deliberately added) bugs that change the requests and replies between a node and its clients.

use bytes::Bytes;
use shard_cache_node::{
    grpc::cache::CacheApi,
    key::Key,
    store::{Body, Lookup},
};

use crate::{
    client_request::{self, ClientRequest},
    cluster::Cluster,
    history::{
        Consistency, Degrade, NoResponse, Outcome, RecordedResponse, Request, Response, ValueId,
        Version,
    },
    plant::PlantedBug,
    port,
    redis_client::RedisClient,
    world::clock::EPOCH_MILLIS,
};

/// Sends a request to a node with the planted bug.
pub(crate) async fn execute(cluster: &Cluster, api: &CacheApi, mut ask: ClientRequest) -> Outcome {
    let plant = cluster.options().plant;
    if plant == Some(PlantedBug::SilentDegrade) {
        ask.degrade = Degrade::Accept;
    }
    let outcome = port::execute(api, ask).await;
    match (plant, outcome) {
        (Some(PlantedBug::SilentDegrade), Outcome::Ok(answered)) => Outcome::Ok(RecordedResponse {
            degraded: false,
            ..answered
        }),
        (Some(PlantedBug::HintCounted), Outcome::Unknown(reason)) => counted(cluster, ask, reason),
        (Some(PlantedBug::FailedWriteSent), Outcome::Failed(reason)) if ask.request.is_write() => {
            ask.degrade = Degrade::Accept;
            ask.consistency = Consistency::One;
            // The client does not see the real outcome.
            drop(port::execute(api, ask).await);
            Outcome::Failed(reason)
        }
        (Some(PlantedBug::UpdateRepeated), Outcome::Unknown(_))
            if matches!(ask.request, Request::Update { .. }) =>
        {
            port::execute(api, ask).await
        }
        (_, outcome) => outcome,
    }
}

/// Sends commands as a Redis transaction to a node with the planted bug. Returns the reply to EXEC.
pub(crate) async fn transact(
    plant: Option<PlantedBug>,
    client: &mut RedisClient,
    commands: &[Vec<Bytes>],
) -> Bytes {
    const NULL: &[u8] = b"*-1\r\n";
    if plant == Some(PlantedBug::WatchForgotten) {
        client.execute(&["UNWATCH".into()]).await;
    }
    client.execute(&["MULTI".into()]).await;
    for command in commands {
        client.execute(command).await;
    }
    let reply = client.execute(&["EXEC".into()]).await;
    if plant == Some(PlantedBug::AbortedExecApplied) && reply == NULL {
        for command in commands {
            client.execute(command).await;
        }
    }
    reply
}

/// Implements the bug `HintCounted`. For a set with an unknown outcome, reports success if any node has stored the
/// value, although the other owners have yet to receive the value as a hint.
fn counted(cluster: &Cluster, ask: ClientRequest, reason: NoResponse) -> Outcome {
    let stored = match ask.request {
        Request::Set { value, .. } => version_of(cluster, ask.key, value),
        Request::Get | Request::Delete | Request::Update { .. } => None,
    };
    let Some(version) = stored else {
        return Outcome::Unknown(reason);
    };
    let topology = &cluster.options().topology;
    Outcome::Ok(RecordedResponse {
        answer: Response::Written {
            version,
            replaced: None,
        },
        ids: Vec::new(),
        degraded: false,
        took_part: Some(match ask.consistency {
            Consistency::One => 1,
            Consistency::Quorum => topology.write_quorum(),
            Consistency::All => topology.replication_factor,
        }),
        owners: None,
    })
}

/// The version of a value on any node that holds it.
fn version_of(cluster: &Cluster, key: u32, wanted: ValueId) -> Option<Version> {
    let key = Key::new(client_request::key_name(key).into());
    let now_millis = EPOCH_MILLIS + cluster.world().now() / 1_000_000;
    let running = cluster.running().into_iter();
    let mut nodes = running.filter_map(|index| cluster.node(index));
    nodes.find_map(|node| match node.store().peek(&key, now_millis) {
        Lookup::Hit(record) => match &record.body {
            Body::Value(value) if client_request::id_of(&value.slice(0..usize::MAX)) == wanted => {
                Some(client_request::version_of(record.version))
            }
            Body::Value(_) | Body::Tombstone => None,
        },
        Lookup::Miss(_) | Lookup::Intent(_) | Lookup::InDoubt => None,
    })
}
