//! The commands for logs that a node has set aside.

use std::path::Path;

use serde_json::{Value, json};

use super::{failure, open, unusable};
use crate::{
    cli::{
        exit::Failure,
        output::{self, Format, OutputArguments},
    },
    wal::{self, AsideLog},
};

pub(super) fn logs(path: &Path) -> Result<Vec<AsideLog>, Failure> {
    let logs = AsideLog::list(&open(path)?);
    logs.map_err(|error| unusable(path, error))
}

/// The log with this number, or the newest one.
fn find(path: &Path, number: Option<u32>) -> Result<AsideLog, Failure> {
    let mut newest_first = logs(path)?.into_iter().rev();
    let found = newest_first.find(|it| number.is_none_or(|number| it.number == number));
    found.ok_or_else(|| {
        let which = number
            .map(|it| format!(" under the number {it}"))
            .unwrap_or_default();
        Failure::failed(format!(
            "{} has no log that was set aside{which}",
            path.display()
        ))
        .with_hint("`shard-cache data list DIR` shows the logs")
    })
}

pub(super) fn list(path: &Path, output: OutputArguments) -> Result<(), Failure> {
    let directory = open(path)?;
    let (mut rows, mut documents) = (Vec::new(), Vec::new());
    for log in logs(path)? {
        let identity = log.last_header(&directory).map(|it| it.identity);
        let (cluster, node) = identity.map(|it| (it.cluster_id, it.node_name)).unzip();
        let cell = |text: &Option<String>| output::dash(text.as_deref().unwrap_or_default());
        let (number, bytes) = (log.number.to_string(), log.bytes.to_string());
        rows.push(vec![
            number,
            log.reason.clone(),
            bytes,
            cell(&cluster),
            cell(&node),
        ]);
        documents.push(json!({
            "number": log.number,
            "reason": log.reason,
            "bytes": log.bytes,
            "cluster": cluster,
            "node": node,
        }));
    }
    match output.format {
        Format::Table if rows.is_empty() => {
            output::write_line(&format!("{} has no log that was set aside", path.display()))
        }
        Format::Table => output::write_line(&output::table(
            &["NUMBER", "REASON", "BYTES", "CLUSTER", "NODE"],
            rows,
        )),
        format => output::write_json(format, &Value::Array(documents)),
    }
}

pub(super) fn restore(path: &Path, number: Option<u32>) -> Result<(), Failure> {
    let directory = open(path)?.locked().map_err(failure)?;
    let unusable = |error| unusable(path, error);
    wal::finish_moves(&directory).map_err(unusable)?;
    let log = find(path, number)?;
    let replaced = log.restore(&directory).map_err(unusable)?;
    let replaced = replaced.map(|it| format!(", and set the previous log aside as number {it}"));
    let (number, replaced) = (log.number, replaced.unwrap_or_default());
    output::write_line(&format!(
        "restored log {number} in {}{replaced}",
        path.display()
    ))
}

pub(super) fn discard(path: &Path, number: u32) -> Result<(), Failure> {
    let (log, directory) = (find(path, Some(number))?, open(path)?);
    let deleted = super::remove_log(|| log.delete(&directory));
    deleted.map_err(|error| unusable(path, error))?;
    output::write_line(&format!("deleted log {number} in {}", path.display()))
}
