//! `shard-cache metrics`.

use serde_json::{Map, Value, json};

use super::{
    exit::{Exit, Failure},
    output::{self, Format},
};
use crate::telemetry::reference::{self, Family};

pub(super) fn run(format: Format) -> Result<Exit, Failure> {
    let metrics = || -> Value { reference::families().iter().map(document).collect() };
    match format {
        Format::Table => output::write(reference::document().as_bytes())?,
        Format::Json => output::write_json(format, &json!({ "metrics": metrics() }))?,
        Format::Jsonl => output::write_json(format, &metrics())?,
    }
    Ok(Exit::Ok)
}

fn document(family: &Family) -> Value {
    let labels = family.labels.iter();
    let labels: Map<_, _> = labels
        .map(|(label, values)| (label.clone(), json!(values)))
        .collect();
    json!({
        "name": family.name,
        "type": family.kind,
        "labels": labels,
        "unit": family.unit,
        "meaning": family.meaning,
    })
}
