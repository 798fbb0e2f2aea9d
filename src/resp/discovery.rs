//! Tells Sentinel and cluster clients which node to use.

use super::{
    Port,
    clients::Client,
    command::ParsedCommand,
    fault::Fault,
    reply::Reply,
    row::{Group, other},
};

pub(super) const GROUPS: &[Group] = &[Group {
    commands: &[
        other("cluster", -2, |_| {
            Ok(ParsedCommand::Discovery(DiscoveryCommand::Slots))
        }),
        other("readonly", 1, |_| Err(Fault::NoCluster)),
        other("readwrite", 1, |_| Err(Fault::NoCluster)),
    ],
    differences: "These commands return the same error as a Redis server without cluster mode.",
}];

/// The nodes that Sentinel and cluster clients may use.
#[derive(Default)]
pub(crate) struct Discovery {}

/// A command by which a client finds the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DiscoveryCommand {
    Slots,
}

impl DiscoveryCommand {
    pub(super) fn answer(self, _port: &Port, _client: &Client) -> Reply {
        Fault::NoCluster.into()
    }
}
