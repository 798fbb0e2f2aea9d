//! Replies of the Sentinel port that describe the master: SENTINEL, INFO and ROLE.

use crate::resp::{
    commands::table::REDIS_VERSION,
    discovery::nodes::{ListedNode, Listing},
    wire::{
        fault::Fault,
        parser::Arguments,
        reply::Reply,
        subcommand::{Subcommand, lower},
    },
};

const HELP: [&str; 17] = [
    "SENTINEL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CKQUORUM <master-name>",
    "    Checks that a node is usable.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Returns the host and the port of the node to use.",
    "MASTER <master-name>",
    "    Describes the node to use.",
    "MASTERS",
    "    Lists the only master.",
    "MYID",
    "    Returns the id of this node.",
    "REPLICAS <master-name>",
    "    Returns an empty list, because every node accepts writes.",
    "SENTINELS <master-name>",
    "    Lists the Sentinel ports of the other nodes.",
    "HELP",
    "    Returns this text.",
];
const NO_SUCH_MASTER: Fault = Fault::Other("ERR No such master with that name");
/// The reply to MASTERS and MASTER while no node is usable. redis-py treats this error code as a connection error, and
/// asks its next Sentinel.
const NO_MASTER: Fault = Fault::Other("LOADING This node knows no node that can serve requests");
const NO_QUORUM: Fault = Fault::Other("NOQUORUM This node knows no node that can serve requests");

/// The master as one client gets it.
pub(super) struct Master<'a> {
    pub(super) name: &'a str,
    pub(super) listing: Listing,
    /// The Sentinel ports of the usable peers.
    pub(super) others: Vec<ListedNode>,
}

impl Master<'_> {
    /// The reply to SENTINEL.
    pub(super) fn sentinel(&self, command: &Arguments) -> Result<Reply, Fault> {
        let part = Subcommand::of("sentinel", command);
        let check_name = || {
            part.check(3)?;
            let is_known = command.get(2) == self.name.as_bytes();
            is_known.then_some(()).ok_or(NO_SUCH_MASTER)
        };
        let master = self.listing.master();
        let description = || master.map(|it| self.describe(it)).ok_or(NO_MASTER);
        match part.name.as_str() {
            "get-master-addr-by-name" => {
                part.check(3)?;
                // After a null reply, clients ask their next Sentinel.
                let master = master.filter(|_| check_name().is_ok());
                Ok(
                    master.map_or(Reply::NullArray, |ListedNode { address, .. }| {
                        let port = address.port.to_string();
                        Reply::Array(vec![Reply::text(&address.host), Reply::text(port)])
                    }),
                )
            }
            "masters" => {
                part.check(2)?;
                Ok(Reply::Array(vec![description()?]))
            }
            "master" => check_name().and_then(|()| description()),
            // Every node has the role `master`, so clients would reject it as a replica.
            "replicas" | "slaves" => check_name().map(|()| Reply::Array(Vec::new())),
            "sentinels" => check_name()
                .map(|()| Reply::Array(self.others.iter().map(describe_sentinel).collect())),
            "ckquorum" => {
                check_name()?;
                master.ok_or(NO_QUORUM)?;
                let count = self.others.len() + 1;
                Ok(Reply::Encoded(format!("+OK {count} usable Sentinels. Quorum and failover authorization can be reached\r\n").into()))
            }
            "myid" => {
                part.check(2)?;
                Ok(Reply::text(self.listing.own.redis_id()))
            }
            "help" => part
                .check(2)
                .map(|()| Reply::Array(HELP.map(Reply::Status).into())),
            _ => Err(part.unknown()),
        }
    }

    /// The state of the master, with the fields of Redis that clients read. All values are strings.
    fn describe(&self, master: &ListedNode) -> Reply {
        let (port, id) = (master.address.port.to_string(), master.redis_id());
        let fields = [
            ("name", self.name),
            ("ip", &master.address.host),
            ("port", &port),
            ("runid", &id),
            ("flags", "master"),
            ("role-reported", "master"),
            ("config-epoch", "0"),
            ("num-slaves", "0"),
            ("num-other-sentinels", &self.others.len().to_string()),
            ("quorum", "1"),
        ];
        Reply::fields(fields.map(|(name, value)| (name, Reply::text(value))))
    }

    /// The reply to ROLE.
    pub(super) fn role(&self) -> Reply {
        let masters = Reply::Array(vec![Reply::text(self.name)]);
        Reply::Array(vec![Reply::text("sentinel"), masters])
    }

    /// The reply to INFO. `port` is the number of the Sentinel port.
    pub(super) fn info(&self, command: &Arguments, port: u16) -> Reply {
        let requested: Vec<_> = command.from(1).map(lower).collect();
        let is_requested = |section| {
            let names = [section, "all", "default", "everything"];
            requested.is_empty() || requested.iter().any(|it| names.contains(&it.as_str()))
        };
        let mut sections = Vec::new();
        if is_requested("server") {
            sections.push(format!(
                "# Server\r\nredis_version:{REDIS_VERSION}\r\nserver_name:shard-cache\r\nredis_mode:sentinel\r\n\
                 run_id:{}\r\ntcp_port:{port}\r\n",
                self.listing.own.redis_id()
            ));
        }
        if is_requested("sentinel") {
            let (status, ListedNode { address, .. }) = match self.listing.master() {
                Some(master) => ("ok", master),
                None => ("odown", &self.listing.own),
            };
            sections.push(format!(
                "# Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\n\
                 master0:name={},status={status},address={}:{},slaves=0,sentinels={}\r\n",
                self.name,
                address.host,
                address.port,
                self.others.len() + 1
            ));
        }
        Reply::Text(sections.join("\r\n").into())
    }
}

fn describe_sentinel(node: &ListedNode) -> Reply {
    let (port, id) = (node.address.port.to_string(), node.redis_id());
    let fields = [
        ("name", id.as_str()),
        ("ip", &node.address.host),
        ("port", &port),
        ("runid", &id),
        ("flags", "sentinel"),
    ];
    Reply::fields(fields.map(|(name, value)| (name, Reply::text(value))))
}
