//! `shard-cache ring owners`.

use clap::Subcommand;
use serde_json::{Value, json};
use shard_cache_client::cluster::{Member, OwnersResponse, SlotConfiguration};

use super::{
    cluster_status::state,
    connection::{QueryArguments, block_on},
    exit::{Exit, Failure},
    output::{self, dash},
};
use crate::documents::member_document;

/// Query the placement of keys.
#[derive(Debug, Subcommand)]
pub enum RingCommand {
    /// Show the nodes that own each key. The owner with the highest score comes first.
    Owners {
        /// The keys.
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        #[command(flatten)]
        query: QueryArguments,
    },
}

pub fn run(command: &RingCommand) -> Result<Exit, Failure> {
    let RingCommand::Owners { keys, query } = command;
    let (texts, documents): (Vec<_>, Vec<_>) = block_on(async {
        let client = query.connect().await?;
        let mut responses = Vec::with_capacity(keys.len());
        for key in keys {
            let response = client.owners(key).await?;
            responses.push((render(key, &response), document(key, &response)));
        }
        Ok(responses)
    })?
    .into_iter()
    .unzip();
    query.output.print(&texts.join("\n"), &documents.into())?;
    Ok(Exit::Ok)
}

fn render(key: &str, response: &OwnersResponse) -> String {
    let rows = response.owners.iter().zip(1..).map(|(owner, position)| {
        let position: u32 = position;
        let member = owner.member.as_ref();
        let text = |of: fn(&Member) -> String| member.map_or_else(|| "-".to_owned(), of);
        vec![
            position.to_string(),
            text(state),
            text(|member| member.name.clone()),
            text(|member| member.grpc_address.clone()),
            text(|member| dash(&member.zone)),
            format!("{:016x}", owner.score),
        ]
    });
    let columns = [">#", "--", "OWNER", "ADDRESS", "ZONE", "SCORE"];
    let (slot, ring) = (response.slot, &response.ring_hash);
    let configuration = response.configuration.as_ref().map(configuration_text);
    format!(
        "{key}: slot {slot}, ring {ring}{}\n{}",
        configuration.unwrap_or_default(),
        output::table(&columns, rows)
    )
}

/// The configuration of the slot (its numbered list of owners) at the contacted node, and whether the slot is changing
/// to other owners.
fn configuration_text(configuration: &SlotConfiguration) -> String {
    let SlotConfiguration {
        root,
        number,
        owners,
        current,
        owner_names,
        ..
    } = configuration;
    let names = owner_names.join(", ");
    let moving = if *current {
        String::new()
    } else {
        format!("; the slot is changing its owners, and requests still use {names}")
    };
    format!(", configuration {number} (root {root:016x}, owners {owners:016x}){moving}")
}

fn document(key: &str, response: &OwnersResponse) -> Value {
    let owners: Vec<_> = response
        .owners
        .iter()
        .map(|owner| {
            let member = owner.member.as_ref().map(member_document);
            // A string, because many JSON parsers lose the precision of 64-bit numbers.
            json!({
                "member": member,
                "score": format!("{:016x}", owner.score),
                "set_score": format!("{:016x}", owner.set_score),
            })
        })
        .collect();
    let configuration = response.configuration.as_ref().map(|configuration| {
        json!({
            "root": format!("{:016x}", configuration.root),
            "number": configuration.number,
            "owners": format!("{:016x}", configuration.owners),
            "current": configuration.current,
            "owner_names": configuration.owner_names,
            "full": configuration.full,
        })
    });
    json!({
        "key": key,
        "slot": response.slot,
        "ring_hash": response.ring_hash,
        "owners": owners,
        "configuration": configuration,
    })
}

#[cfg(test)]
mod tests {
    use shard_cache_client::cluster::Owner;

    use super::*;

    #[test]
    fn owners_are_shown_in_their_order_with_their_scores() {
        let owner = |name: &str, zone: &str, score| Owner {
            member: Some(Member {
                name: name.to_owned(),
                liveness: "alive".to_owned(),
                phase: "active".to_owned(),
                grpc_address: "127.0.0.1:8080".to_owned(),
                zone: zone.to_owned(),
                ..Member::default()
            }),
            score,
            set_score: score,
        };
        let response = OwnersResponse {
            slot: 7,
            owners: vec![owner("b", "east", u64::MAX), owner("a", "", 1)],
            ring_hash: "cafe".to_owned(),
            configuration: Some(SlotConfiguration {
                root: 8,
                number: 3,
                owners: 9,
                current: false,
                owner_names: vec!["b".to_owned(), "c".to_owned()],
                full: false,
            }),
        };
        let expected = "\
key: slot 7, ring cafe, configuration 3 (root 0000000000000008, owners 0000000000000009); the slot is changing its owners, and requests still use b, c
#  --  OWNER  ADDRESS         ZONE  SCORE
1  UN  b      127.0.0.1:8080  east  ffffffffffffffff
2  UN  a      127.0.0.1:8080  -     0000000000000001";
        assert_eq!(render("key", &response), expected);
        assert_eq!(
            document("key", &response)["owners"][1]["score"],
            "0000000000000001"
        );
    }
}
