//! Commands for atomic updates, and their options. The exit code is 3 if the update was not applied.

use std::time::Duration;

use clap::Args;
use serde_json::{Value as Json, json};
use shard_cache_client::{Explain, Ttl, Update, Updated, Value, Version};

use super::{
    exit::{Exit, Failure},
    output::{self, Format},
    request::RequestArguments,
    values,
};
use crate::config::parse_duration;

/// `--ttl`.
#[derive(Clone, Copy, Debug, Args)]
pub struct TtlArguments {
    /// Time until the key expires, such as 60s. 0 means no expiry. Default: server.cache.default_ttl of the node.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, env = "SHARD_CACHE_TTL")]
    ttl: Option<Duration>,
}

/// Conditions on the current value.
#[derive(Debug, Args)]
#[group(id = "condition", multiple = false)]
pub struct ConditionArguments {
    /// Apply the change only if the value has this version, as printed by `get -o json` or in an ETag.
    #[arg(long, value_name = "VERSION", value_parser = values::parse_version)]
    if_version: Option<Version>,
    /// Apply the change only if this is the current value.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    if_value: Option<String>,
}

impl TtlArguments {
    pub(super) const fn value(self) -> Ttl {
        match self.ttl {
            None => Ttl::Default,
            Some(Duration::ZERO) => Ttl::Never,
            Some(ttl) => Ttl::After(ttl),
        }
    }
}

impl ConditionArguments {
    pub(super) const fn is_set(&self) -> bool {
        self.if_version.is_some() || self.if_value.is_some()
    }

    /// Adds the condition to an update, if there is one.
    pub(super) fn apply_to(&self, update: Update) -> Update {
        match (self.if_version, &self.if_value) {
            (Some(version), _) => update.if_version(version),
            (None, Some(value)) => update.if_value(Value::from(value.as_str())),
            (None, None) => update,
        }
    }
}

/// Sends the update and prints its result. `line` formats the text for an applied update.
pub(super) fn execute(
    request: &RequestArguments,
    key: &str,
    update: &Update,
    line: impl FnOnce(&Updated) -> String,
) -> Result<Exit, Failure> {
    let (updated, explain): (Updated, Option<Explain>) = request.execute(
        key,
        async |client, options| client.update(key, update.clone(), options).await,
        async |client, options| client.update_explained(key, update.clone(), options).await,
    )?;
    let line = updated.applied.then(|| line(&updated));
    request.show(key, line, || document(key, &updated), explain.as_ref())?;
    if updated.applied {
        return Ok(Exit::Ok);
    }
    if request.query.output.format == Format::Table {
        output::note(&format!("not applied: {}", reason(&updated)));
    }
    Ok(Exit::Absent)
}

/// Describes why an update was not applied. A node of a newer release may send a reason that this program does not
/// know. That reason is returned as it is, except that control characters are escaped.
fn reason(updated: &Updated) -> String {
    let reason = match updated.reason.as_str() {
        "condition" if !updated.found => "the key has no value",
        "condition" => "the current value is different",
        "not_a_number" => "the value is not a 64-bit integer",
        "overflow" => "the sum does not fit into a 64-bit integer",
        "too_large" => "the value would be too large",
        other => return output::printable(other),
    };
    reason.to_owned()
}

fn document(key: &str, updated: &Updated) -> Json {
    let mut document = json!({
        "key": key,
        "applied": updated.applied,
        "found": updated.found,
        "stored": updated.stored,
        "version": updated.version.as_ref().map(values::version_document),
        "ttl_seconds": updated.ttl.map(|ttl| ttl.as_secs_f64()),
        // A string, because many JSON parsers lose the precision of 64-bit numbers.
        "token": updated.token.to_string(),
    });
    if let Some(value) = &updated.value {
        values::describe(value, &mut document);
    }
    if let Some(number) = updated.number {
        document["number"] = number.into();
    }
    if !updated.applied {
        document["reason"] = updated.reason.as_str().into();
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_every_field_of_the_result() {
        let rejected = Updated {
            applied: false,
            found: true,
            value: Some(Value::from("one")),
            reason: "not_a_number".to_owned(),
            number: None,
            version: Some(Version::default()),
            ttl: Some(Duration::from_millis(1500)),
            token: u64::MAX,
            stored: 0,
        };
        let expected = json!({
            "key": "k",
            "applied": false,
            "found": true,
            "value": "one",
            "reason": "not_a_number",
            "version": { "millis": 0, "counter": 0, "writer": "0000000000000000" },
            "ttl_seconds": 1.5,
            "token": "18446744073709551615",
            "stored": 0,
        });
        assert_eq!(document("k", &rejected), expected);
        assert!(reason(&rejected).contains("64-bit integer"));
        let applied = Updated {
            applied: true,
            found: false,
            value: None,
            number: Some(-5),
            ttl: None,
            ..rejected
        };
        let document = document("k", &applied);
        assert_eq!(
            (&document["number"], &document["reason"]),
            (&json!(-5), &Json::Null)
        );
    }
}
