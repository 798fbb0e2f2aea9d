//! The explanation of a request as JSON.

use serde_json::{Value as Json, json};
use shard_cache_proto::cache::{Explain, OwnerAnswer, ReplicaRequest, Version};

/// The explanation as JSON. Ids and hashes are strings, because many JSON parsers lose the precision of 64-bit numbers.
pub fn explanation_document(explain: &Explain) -> Json {
    let stages = explain.stages.iter();
    let stages = stages.map(|stage| json!({ "name": stage.name, "micros": stage.micros }));
    json!({
        "coordinator": explain.coordinator,
        "slot": explain.slot,
        "configuration": {
            "root": format!("{:016x}", explain.root),
            "number": explain.number,
            "owners": format!("{:016x}", explain.configuration),
        },
        "ring_hash": explain.ring_hash,
        "needed": explain.needed,
        "read_path": explain.read_path,
        "attempts": explain.attempts,
        "restamps": explain.restamps,
        "owners": explain.owners.iter().map(owner_json).collect::<Vec<_>>(),
        "requests": explain.requests.iter().map(request_json).collect::<Vec<_>>(),
        "stages": stages.collect::<Vec<_>>(),
        "total_micros": explain.total_micros,
    })
}

fn owner_json(owner: &OwnerAnswer) -> Json {
    json!({
        "node": owner.node,
        "answer": owner.answer,
        "score": format!("{:016x}", owner.score),
        "zone": owner.zone,
        "liveness": owner.liveness,
        "link": owner.link,
        "full": owner.full,
    })
}

fn request_json(request: &ReplicaRequest) -> Json {
    let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    json!({
        "node": request.node,
        "local": request.local,
        "purpose": request.purpose,
        "attempt": request.attempt,
        "choice": request.choice,
        "sent_micros": request.sent_micros,
        "answered_micros": request.answered_micros,
        "answer": request.answer,
        "version": request.version.as_ref().map(version_document),
        "miss": non_empty(&request.miss),
        "hint": non_empty(&request.hint),
        "full": request.full,
    })
}

/// A version as JSON. `writer`, the process id of the coordinator that issued the version, is a string, because many JSON
/// parsers lose the precision of 64-bit numbers.
pub fn version_document(version: &Version) -> Json {
    json!({
        "millis": version.millis,
        "counter": version.counter,
        "writer": format!("{:016x}", version.writer),
    })
}
