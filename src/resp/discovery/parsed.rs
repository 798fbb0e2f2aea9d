//! The parsed form of the commands that find nodes.

/// A command by which a client finds the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::resp) enum DiscoveryCommand {
    Role,
    Info,
    MyId,
    Nodes,
    Shards,
    Slots,
}
