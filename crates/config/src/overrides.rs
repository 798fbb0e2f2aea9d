//! Converts environment variables and flags to values for fields.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::Value;

use super::{
    check,
    error::{Origin, Problem},
    fields::Config,
    reference::{self, short_names},
    service_links::is_service_link,
};

/// Prefix of variables that name a field by its path, such as `SHARD_CACHE__SERVER__GRPC__PORT`.
pub(super) const NESTED_PREFIX: &str = "SHARD_CACHE__";

/// A value for a field, from an environment variable or a flag.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Override {
    pub(super) origin: Origin,
    pub(super) path: String,
    /// The value as text. Elements of lists are separated by commas. Empty text stands for the default.
    pub(super) text: String,
}

impl Override {
    /// Creates an override for the flag `name`, which sets the field at `path` to `text`. `name` has no leading dashes.
    pub fn of_flag(name: &str, path: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            origin: Origin::Flag {
                name: name.to_owned(),
            },
            path: path.into(),
            text: text.into(),
        }
    }

    /// Creates an override for the flag `name` of `serve`. `None` if there is no such flag, or it does not set a field.
    pub fn of_short_name(name: &str, text: impl Into<String>) -> Option<Self> {
        let short = short_names().find(|short| short.flag == name)?;
        Some(Self::of_flag(name, short.path, text))
    }
}

/// Values from environment variables, with errors and warnings.
#[derive(Debug, Default)]
pub(super) struct EnvironmentValues {
    /// In rising order of precedence.
    pub(super) overrides: Vec<Override>,
    /// Errors in `SHARD_CACHE_` variables. Any of these errors prevents the node from starting.
    pub(super) problems: Vec<Problem>,
    /// Warnings about variables that are ignored.
    pub(super) ignored: Vec<Problem>,
}

/// Overrides by `SHARD_CACHE_` variables. Short names such as `SHARD_CACHE_GRPC_PORT` have precedence over names with
/// the path of the field.
pub(super) fn of_environment(variables: &BTreeMap<String, String>) -> EnvironmentValues {
    let mut values = EnvironmentValues::default();
    let (for_other_containers, ours): (Vec<_>, Vec<_>) = variables
        .iter()
        .partition(|(name, text)| is_service_link(name, text, variables));
    let ours: BTreeMap<_, _> = ours.into_iter().collect();
    for (name, text) in &ours {
        let Some(path) = nested_path(name) else {
            continue;
        };
        if reference::is_field(&path) {
            values.overrides.push(variable_override(name, path, text));
        } else {
            values.problems.push(unknown_variable(name, &path));
        }
    }
    for short in short_names() {
        if let Some(text) = ours.get(&short.variable) {
            let path = short.path.to_owned();
            values
                .overrides
                .push(variable_override(&short.variable, path, text));
        }
    }
    let sets_field = |name: &str| {
        name.starts_with(NESTED_PREFIX) || short_names().any(|short| short.variable == name)
    };
    for (name, text) in for_other_containers
        .into_iter()
        .filter(|(name, _)| sets_field(name))
    {
        let message = format!(
            "`{text}` is ignored, because Kubernetes or Docker created this variable for another container"
        );
        values.ignored.push(variable_problem(name, message));
    }
    values
}

/// Errors about flags that set unknown fields.
pub(super) fn unknown_fields(flags: &[Override]) -> Vec<Problem> {
    let unknown = flags.iter().filter(|flag| !reference::is_field(&flag.path));
    let problem = |flag: &Override| {
        let message = format!("unknown field `{}`", flag.path);
        let mut problem = Problem::new(flag.origin.clone(), message);
        problem.suggestion = reference::nearest_field(&flag.path).map(str::to_owned);
        problem
    };
    unknown.map(problem).collect()
}

/// Stores the text of an override in its field of `tree`. No conversion is needed, because fields of every type can be
/// parsed from text. Empty text restores the default.
pub(super) fn apply(tree: &mut Value, defaults: &Value, value: &Override) {
    let pointer = format!("/{}", value.path.replace('.', "/"));
    if let (Some(position), Some(default)) =
        (tree.pointer_mut(&pointer), defaults.pointer(&pointer))
    {
        let text = value.text.trim();
        *position = if text.is_empty() {
            default.clone()
        } else {
            Value::from(text)
        };
    }
}

/// Returns the configuration with an override, or the reason why its value is invalid.
pub(super) fn with_override(config: &Config, value: &Override) -> Result<Config, String> {
    let mut tree = config.to_value();
    apply(&mut tree, &Config::default().to_value(), value);
    let updated = Config::deserialize(&tree).map_err(|error| error.to_string())?;
    let mut broken = check::check(&updated).into_iter();
    match broken.find(|rule| rule.path == value.path) {
        Some(rule) => Err(rule.message),
        None => Ok(updated),
    }
}

pub(super) fn variable_override(name: &str, path: String, text: &str) -> Override {
    let name = name.to_owned();
    Override {
        origin: Origin::Environment { name },
        path,
        text: text.to_owned(),
    }
}

pub(super) fn variable_problem(name: &str, message: String) -> Problem {
    let name = name.to_owned();
    Problem::new(Origin::Environment { name }, message)
}

fn unknown_variable(name: &str, path: &str) -> Problem {
    let mut problem = variable_problem(name, format!("unknown field `{path}`"));
    problem.suggestion = reference::nearest_field(path).map(nested_variable);
    problem
}

/// The field path that the name of a variable with [`NESTED_PREFIX`] stands for. Does not check that the field exists.
pub(super) fn nested_path(name: &str) -> Option<String> {
    let nested = name.strip_prefix(NESTED_PREFIX)?;
    Some(nested.replace("__", ".").to_lowercase())
}

/// Name of the variable that sets a field by its path.
pub(super) fn nested_variable(path: &str) -> String {
    format!("{NESTED_PREFIX}{}", path.replace('.', "__").to_uppercase())
}
