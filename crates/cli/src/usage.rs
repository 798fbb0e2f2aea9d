//! `shard-cache usage`.

use bytesize::ByteSize;
use clap::Args;
use shard_cache_client::cluster::{KeyGroup, Traffic, UsageResponse};

use crate::{
    connection::QueryArguments,
    documents::usage::usage_document,
    exit::{Exit, Failure},
    output::{self, dash},
};

/// Show which keys and clients use the memory and the network of the cluster.
///
/// Lists the memory by database and by prefix, the largest keys, and the keys, clients and users with the most traffic. Needs
/// the `admin` permission if users are configured.
#[derive(Debug, Args)]
pub struct UsageArguments {
    #[command(flatten)]
    query: QueryArguments,
}

pub fn run(UsageArguments { query }: &UsageArguments) -> Result<Exit, Failure> {
    let usage = query.call(async |client| client.cluster_usage().await)?;
    output::warn(usage.errors.iter().map(|it| format!("no report from {it}")));
    query
        .output
        .print(&render(&usage), &usage_document(&usage))?;
    Ok(Exit::Ok)
}

/// A name on one line.
fn text(name: &[u8]) -> String {
    output::printable_bytes(name)
        .replace('\n', "\\x0a")
        .replace('\t', "\\x09")
}

fn section(
    title: &str,
    columns: &[&str],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) -> String {
    match rows.len() {
        0 => format!("{title}\nnone"),
        _ => format!("{title}\n{}", output::table(columns, rows)),
    }
}

fn memory_section(
    title: &str,
    columns: &[&str],
    rows: &[KeyGroup],
    total_bytes: u64,
    names: impl Fn(&KeyGroup) -> Vec<String>,
) -> String {
    let row = |it: &KeyGroup| {
        let share = format!(
            "{:.1} %",
            100.0 * it.memory_bytes as f64 / total_bytes.max(1) as f64
        );
        [
            vec![it.database.to_string()],
            names(it),
            vec![ByteSize(it.memory_bytes).to_string(), share],
        ]
        .concat()
    };
    section(
        title,
        &[&["DB"], columns, &[">MEMORY", ">SHARE"]].concat(),
        rows.iter().map(row),
    )
}

fn traffic_section(
    subject: &str,
    columns: &[&str],
    rows: &[Traffic],
    names: impl Fn(&Traffic) -> Vec<String>,
) -> String {
    let row = |it: &Traffic| {
        let bytes = [it.received_bytes_per_second, it.sent_bytes_per_second]
            .map(|it| ByteSize(it.round() as u64).to_string());
        [
            names(it),
            vec![format!("{:.0}", it.requests_per_second)],
            bytes.into(),
        ]
        .concat()
    };
    let title = format!("{subject} with the most traffic in about the last minute (estimate)");
    section(
        &title,
        &[columns, &[">REQUESTS/S", ">IN/S", ">OUT/S"]].concat(),
        rows.iter().map(row),
    )
}

fn render(usage: &UsageResponse) -> String {
    let total = usage.databases.iter().map(|it| it.memory_bytes).sum();
    let (prefixes, largest) = match usage.is_sampled {
        true => (
            "Memory by prefix (estimate)",
            "Largest keys (a sample below 4 KiB)",
        ),
        false => ("Memory by prefix", "Largest keys"),
    };
    let prefix = |it: &KeyGroup| {
        if it.name.is_empty() {
            "(other keys)".to_owned()
        } else {
            text(&it.name)
        }
    };
    let (nodes, copies) = (usage.nodes.join(", "), (usage.copies * 10.0).round() / 10.0);
    [
        format!("Reports of {nodes}. Memory is that of one copy, and these nodes have {copies} of each key."),
        memory_section("Memory by database", &[">KEYS"], &usage.databases, total, |it| vec![it.keys.to_string()]),
        memory_section(prefixes, &["PREFIX", ">KEYS"], &usage.prefixes, total, |it| vec![prefix(it), it.keys.to_string()]),
        memory_section(largest, &["KEY"], &usage.largest_keys, total, |it| vec![text(&it.name)]),
        traffic_section("Keys", &["DB", "KEY"], &usage.busiest_keys, |it| vec![it.database.to_string(), text(&it.key)]),
        traffic_section("Clients", &["ADDRESS", "API", "NAME", "USER"], &usage.clients, |it| [&it.address, &it.api, &it.name, &it.user].map(|it| dash(it)).into()),
        traffic_section("Users", &["USER"], &usage.users, |it| vec![it.user.clone()]),
    ]
    .join("\n\n")
}
