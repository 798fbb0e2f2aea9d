//! `shard-cache node hints`: hints that a node keeps for other members.

use clap::Subcommand;
use serde_json::{Value, json};
use shard_cache_client::{HintTarget, cluster::TargetHints};

use super::{
    cluster_status::{bytes, uptime},
    connection::QueryArguments,
    exit::{Exit, Failure},
    output,
};

/// List or drop the hints of a node: writes that it keeps for members that missed them.
#[derive(Debug, Subcommand)]
pub enum HintsCommand {
    /// Show the hints of the node for each member. REFUSED counts the pending hints that the member has rejected.
    List(QueryArguments),
    /// Drop the hints for a member, or for all members.
    ///
    /// The members then lack these writes until anti-entropy repairs them. If no users are configured, the command
    /// works only on the machine of the node that it connects to.
    Drop {
        /// Name or id of the member, as in `node hints list`.
        #[arg(value_name = "NODE", required_unless_present = "all")]
        node: Option<String>,
        /// Drop the hints for all members.
        #[arg(long, conflicts_with = "node")]
        all: bool,
        #[command(flatten)]
        query: QueryArguments,
    },
}

pub(super) fn run(command: &HintsCommand) -> Result<Exit, Failure> {
    let (query, targets, if_empty) = match command {
        HintsCommand::List(query) => {
            let response = query.call(async |client| client.list_hints().await)?;
            let if_empty = format!("{} has no hints", response.node);
            (query, response.targets, if_empty)
        }
        HintsCommand::Drop { node, query, .. } => {
            let target = node.as_deref().map_or(HintTarget::All, HintTarget::Node);
            let response = query.call(async |client| client.drop_hints(target).await)?;
            let if_empty = "there were no hints to drop".to_owned();
            (query, response.dropped, if_empty)
        }
    };
    let text = if targets.is_empty() {
        if_empty
    } else {
        render(&targets)
    };
    let documents: Value = targets.iter().map(document).collect();
    query.output.print(&text, &documents)?;
    Ok(Exit::Ok)
}

fn render(targets: &[TargetHints]) -> String {
    let columns = ["TARGET", ">PENDING", ">REFUSED", ">BYTES", ">OLDEST"];
    let rows = targets.iter().map(|target| {
        vec![
            target.node.clone(),
            target.pending.to_string(),
            target.refused.to_string(),
            bytes(target.bytes),
            uptime(target.oldest_age_millis / 1000),
        ]
    });
    output::table(&columns, rows)
}

fn document(target: &TargetHints) -> Value {
    json!({
        "node": target.node,
        "node_id": format!("{:016x}", target.node_id),
        "pending": target.pending,
        "refused": target.refused,
        "bytes": target.bytes,
        "oldest_age_seconds": target.oldest_age_millis as f64 / 1000.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_shown_by_target() {
        let target = TargetHints {
            node: "n3\x1b[2J".to_owned(),
            node_id: 0xab,
            pending: 12,
            refused: 2,
            bytes: 4096,
            oldest_age_millis: 61_500,
        };
        assert_eq!(
            render(std::slice::from_ref(&target)),
            "TARGET     PENDING  REFUSED    BYTES  OLDEST\nn3\\x1b[2J       12        2  4.0 KiB    1m1s"
        );
        let document = document(&target);
        assert_eq!(document["node_id"], "00000000000000ab");
        assert_eq!(document["oldest_age_seconds"], 61.5);
    }
}
