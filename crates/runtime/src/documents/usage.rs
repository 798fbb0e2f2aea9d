//! The usage of a cluster as JSON. Each key and prefix appears as text, and in base64 because it can have any bytes.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use shard_cache_proto::cluster::{KeyGroup, Traffic, UsageResponse};

fn with_name(mut row: Value, field: &str, name: &[u8]) -> Value {
    row[field] = String::from_utf8_lossy(name).into();
    row[format!("{field}_base64")] = BASE64_URL_SAFE_NO_PAD.encode(name).into();
    row
}

fn with_rates(mut row: Value, traffic: &Traffic) -> Value {
    row["requests_per_second"] = traffic.requests_per_second.into();
    row["received_bytes_per_second"] = traffic.received_bytes_per_second.into();
    row["sent_bytes_per_second"] = traffic.sent_bytes_per_second.into();
    row
}

pub fn usage_document(usage: &UsageResponse) -> Value {
    let group = |it: &KeyGroup| json!({ "database": it.database, "keys": it.keys, "memory_bytes": it.memory_bytes });
    let largest = |it: &KeyGroup| {
        with_name(
            json!({ "database": it.database, "memory_bytes": it.memory_bytes }),
            "key",
            &it.name,
        )
    };
    let busiest = |it: &Traffic| {
        with_rates(
            with_name(json!({ "database": it.database }), "key", &it.key),
            it,
        )
    };
    let client = |it: &Traffic| {
        with_rates(
            json!({ "api": it.api, "address": it.address, "name": it.name, "user": it.user }),
            it,
        )
    };
    let sampled = ["prefixes", "largest_keys"]
        .into_iter()
        .filter(|_| usage.is_sampled);
    json!({
        "nodes": usage.nodes,
        "errors": usage.errors,
        "copies": usage.copies,
        "estimates": Vec::from_iter(sampled.chain(["busiest_keys", "clients", "users"])),
        "databases": Vec::from_iter(usage.databases.iter().map(group)),
        "prefixes": Vec::from_iter(usage.prefixes.iter().map(|it| with_name(group(it), "prefix", &it.name))),
        "largest_keys": Vec::from_iter(usage.largest_keys.iter().map(largest)),
        "busiest_keys": Vec::from_iter(usage.busiest_keys.iter().map(busiest)),
        "clients": Vec::from_iter(usage.clients.iter().map(client)),
        "users": Vec::from_iter(usage.users.iter().map(|it| with_rates(json!({ "user": it.user }), it))),
    })
}
