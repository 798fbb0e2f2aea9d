//! `shard-cache cluster`.

use clap::Subcommand;
use serde_json::{Value, json};
use shard_cache_client::cluster::Member;

use super::{
    cluster_status,
    connection::{QueryArguments, WaitArguments},
    exit::{Exit, Failure},
    output::{self, Format, dash},
};
use crate::documents::member_document;

/// Show the state of the cluster, and run operator commands.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the state of all nodes, and whether they agree on the members and the ring.
    Status {
        /// Exit with 6 if a node is not healthy or nodes disagree.
        #[arg(long)]
        exit_code: bool,
        #[command(flatten)]
        query: QueryArguments,
    },
    /// Check whether all nodes are healthy, and agree on the members and the ring.
    ///
    /// Exits with 0 if so. Otherwise it prints the problems and exits with 6.
    Health {
        #[command(flatten)]
        wait: WaitArguments,
        #[command(flatten)]
        query: QueryArguments,
    },
    /// Show the members as one node sees them.
    Members(QueryArguments),
    /// Permanently remove offline members from the ring.
    ///
    /// Slots no longer wait for their data, and they can rejoin only as empty nodes. The command refuses if slots would
    /// lose their keys. If no users are configured, it works only on the machine of the node that it connects to.
    Forget {
        /// Names or ids of the members, as in `cluster members`.
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<String>,
        /// Remove the members even if slots lose their keys.
        #[arg(long)]
        accept_losses: bool,
        #[command(flatten)]
        query: QueryArguments,
    },
    /// Let slots (parts of the key space) that lost their data serve requests again, if `cluster.on_loss` is manual.
    ///
    /// This applies to slots that have lost their data, and to those that lose it within a minute after the command. If
    /// no users are configured, the command works only on the machine of the node that it connects to.
    AcceptLosses(QueryArguments),
    /// Delete all keys of a ring, so that its nodes join another ring that they are in contact with.
    ///
    /// Use it if `cluster health` reports another ring, and both belong to one cluster. Connect to a node that reports it, in
    /// the ring that gives up its keys. If no users are configured, the command works only on that node's machine.
    DiscardRing {
        /// Id of the ring that gives up its keys, as in `cluster health`.
        #[arg(value_name = "RING")]
        ring: String,
        #[command(flatten)]
        query: QueryArguments,
    },
}

pub fn run(command: &ClusterCommand) -> Result<Exit, Failure> {
    match command {
        ClusterCommand::Status { exit_code, query } => cluster_status::run(*exit_code, query),
        ClusterCommand::Health { wait, query } => cluster_status::health(*wait, query),
        ClusterCommand::Members(query) => members(query),
        ClusterCommand::Forget {
            nodes,
            accept_losses,
            query,
        } => {
            let response =
                query.call(async |client| client.forget_all(nodes, *accept_losses).await)?;
            let done = match response.members.as_slice() {
                [] | [_] => format!(
                    "{} was removed from the cluster",
                    response.member.unwrap_or_default().name
                ),
                members => {
                    let names = Vec::from_iter(members.iter().map(|it| it.name.as_str()));
                    format!("{} were removed from the cluster", names.join(", "))
                }
            };
            let done = match response.slots_lost {
                0 => done,
                slots => format!("{done}, and {slots} slots lose their keys"),
            };
            print_confirmations(query, &done, &response.told, &response.untold)
        }
        ClusterCommand::DiscardRing { ring, query } => {
            let joined = query
                .call(async |client| client.discard_ring(ring).await)?
                .joined_ring;
            let done = format!(
                "the nodes of the ring {ring} delete their keys, and join the ring {joined}"
            );
            query
                .output
                .print(&done, &json!({ "joined_ring": joined }))?;
            Ok(Exit::Ok)
        }
        ClusterCommand::AcceptLosses(query) => {
            let response = query.call(async |client| client.accept_losses().await)?;
            print_confirmations(
                query,
                "losses were accepted",
                &response.told,
                &response.untold,
            )
        }
    }
}

fn members(query: &QueryArguments) -> Result<Exit, Failure> {
    let mut response = query.call(async |client| client.cluster_members().await)?;
    response
        .members
        .sort_by(|a, b| (&a.zone, &a.name).cmp(&(&b.zone, &b.name)));
    let table = render_members(&response.members);
    let documents: Value = response.members.iter().map(member_document).collect();
    query.output.print(
        &format!("{table}\nview {}", response.view_version),
        &documents,
    )?;
    Ok(Exit::Ok)
}

fn render_members(members: &[Member]) -> String {
    let columns = [
        "NODE", "LIVENESS", "PHASE", "RING", "PEER", "GRPC", "HTTP", "ZONE", "BOOT",
    ];
    let rows = members.iter().map(|member| {
        vec![
            dash(&member.name),
            dash(&member.liveness),
            dash(&member.phase),
            if member.in_ring { "yes" } else { "no" }.to_owned(),
            dash(&member.peer_address),
            dash(&member.grpc_address),
            dash(&member.http_address),
            dash(&member.zone),
            format!("{:016x}", member.boot_id),
        ]
    });
    output::table(&columns, rows)
}

/// Prints the result of a command that all members must confirm.
fn print_confirmations(
    query: &QueryArguments,
    done: &str,
    told: &[String],
    untold: &[String],
) -> Result<Exit, Failure> {
    query.output.print(
        &format!("{done}; confirmed by {}", told.join(", ")),
        &json!({ "told": told, "untold": untold }),
    )?;
    if query.output.format == Format::Table && !untold.is_empty() {
        output::note(&output::printable(&format!(
            "not confirmed yet by {}, which will receive the command with the next state exchange",
            untold.join(", ")
        )));
    }
    Ok(Exit::Ok)
}
