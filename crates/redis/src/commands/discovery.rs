//! Parses the commands by which clients find the nodes: CLUSTER, ROLE and their relatives.

use super::{
    command::{About, DiscoveryCommand, ParsedCommand, SessionCommand},
    row::{Group, ParseResult, other},
};
use crate::wire::{
    parser::Arguments,
    reply::{OK, Reply},
    subcommand::Subcommand,
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        other("cluster", -2, cluster).options("INFO KEYSLOT MYID NODES SHARDS SLOTS"),
        other("readonly", 1, |_| {
            Ok(ParsedCommand::Session(SessionCommand::SetReadOnly(true)))
        }),
        other("readwrite", 1, |_| {
            Ok(ParsedCommand::Session(SessionCommand::SetReadOnly(false)))
        }),
        other("asking", 1, accept),
        other("role", 1, |_| {
            Ok(ParsedCommand::Discovery(DiscoveryCommand::Role))
        }),
    ],
    differences: "`CLUSTER` names one node as the primary of all slots, or each node for its own ranges. See [cluster mode](redis-failover.md#cluster-mode). On `server.resp.port`, only `CLUSTER KEYSLOT` works. `CLUSTER NODES` works only on `server.resp.cluster_port`. Except on that port, `ROLE` returns `master` on every node. `READONLY` and `READWRITE` affect only `PUBSUB`, and `ASKING` has no effect.",
}];

fn accept(_: &Arguments) -> ParseResult {
    Ok(ParsedCommand::Node(About::Fixed(OK)))
}

fn cluster(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("cluster", command);
    let parsed = match part.name.as_str() {
        "keyslot" => {
            part.check(3)?;
            let slot = Reply::Integer(shard_cache_core::key::hash_slot(command.get(2)).into());
            return Ok(ParsedCommand::Node(About::Fixed(slot)));
        }
        "info" => DiscoveryCommand::Info,
        "myid" => DiscoveryCommand::MyId,
        "nodes" => DiscoveryCommand::Nodes,
        "shards" => DiscoveryCommand::Shards,
        "slots" => DiscoveryCommand::Slots,
        _ => return Err(part.unknown()),
    };
    part.check(2)?;
    Ok(ParsedCommand::Discovery(parsed))
}
