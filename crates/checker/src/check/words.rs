//! Formats times, nodes and operations for the explanations of violations.

use super::Case;
use crate::history::{Operation, Outcome, Request, Response};

/// A time since the history began.
pub(super) fn time(ns: u64) -> String {
    let micros = ns / 1_000;
    match micros {
        0..1_000 => format!("{micros} us"),
        1_000..10_000_000 => format!("{}.{:03} ms", micros / 1_000, micros % 1_000),
        _ => format!("{}.{:03} s", micros / 1_000_000, micros / 1_000 % 1_000),
    }
}

impl Case<'_> {
    pub(super) fn node(&self, position: u32) -> &str {
        let nodes = &self.history.header.cluster.nodes;
        let known = usize::try_from(position).ok().and_then(|at| nodes.get(at));
        known.map_or("an unknown node", String::as_str)
    }

    /// Describes an operation: kind, node and time.
    pub(super) fn words(&self, operation: &Operation) -> String {
        let what = match operation.request {
            Request::Set { .. } => "set",
            Request::Get => "get",
            Request::Delete => "delete",
            Request::Update { .. } => "update",
        };
        let (id, node) = (operation.id, self.node(operation.node));
        let times = format!(
            "{} to {}",
            time(operation.invoked_ns),
            time(operation.completed_ns)
        );
        let result = match &operation.outcome {
            Outcome::Ok(answered) => match answered.answer {
                Response::Written { version, .. } => format!("version {version}"),
                Response::Hit { value, version, .. } => format!("found {value}, version {version}"),
                Response::Miss {
                    version: Some(version),
                } => format!("found nothing, version {version}"),
                Response::Miss { version: None } => "found nothing".to_owned(),
                Response::Updated {
                    is_applied: true, ..
                } => "applied".to_owned(),
                Response::Updated { .. } => "not applied".to_owned(),
            },
            Outcome::Failed(_) => "failed".to_owned(),
            Outcome::Unknown(_) => "outcome unknown".to_owned(),
        };
        format!("{what} {id} at {node} ({times}; {result})")
    }
}
