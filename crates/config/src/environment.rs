//! The only place that reads environment variables.
//!
//! Whitespace and quotes around a value are removed, because `docker run --env-file` keeps quotes that are meant for a
//! shell. A variable with an empty value counts as absent, because Compose files and scripts often create empty
//! variables with lines such as `TIMEOUT=${TIMEOUT:-}`.
#![allow(
    clippy::disallowed_methods,
    reason = "the only place that reads environment variables"
)]

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    sync::{Mutex, PoisonError},
};

pub(super) const PREFIX: &str = "SHARD_CACHE_";
/// Path of the configuration file, unless a flag sets it.
pub(super) const FILE_VARIABLE: &str = "SHARD_CACHE_CONFIG";
/// A common misspelling of `PREFIX`. Users make it because the names of metrics begin with `shardcache_`.
const JOINED_PREFIX: &str = "SHARDCACHE_";
const OTEL_PREFIX: &str = "OTEL_";

/// If set, [`variables`] returns these variables instead of those of this process.
static REPLACED: Mutex<Option<BTreeMap<String, String>>> = Mutex::new(None);

/// Makes [`variables`] return the given variables instead of those of this process. `None` ends the replacement.
/// Returns the previous replacement, if any.
///
/// `shard-cache reload` uses this to pass the current environment of a systemd service to the running node.
pub fn replace_variables(
    variables: Option<BTreeMap<String, String>>,
) -> Option<BTreeMap<String, String>> {
    let mut replaced = REPLACED.lock().unwrap_or_else(PoisonError::into_inner);
    std::mem::replace(&mut replaced, variables)
}

/// All variables that begin with `SHARD_CACHE_` or `OTEL_` and have a value, by name. Names and values that are not
/// UTF-8 get replacement characters, so that the code that uses them reports the error.
pub fn variables() -> BTreeMap<String, String> {
    let replaced = REPLACED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(replaced) = &*replaced {
        return replaced.clone();
    }
    drop(replaced);
    relevant(std::env::vars_os().map(|(name, value)| {
        (
            name.to_string_lossy().into_owned(),
            value.to_string_lossy().into_owned(),
        )
    }))
}

/// Selects the variables that begin with `SHARD_CACHE_` or `OTEL_` and have a value, and removes quotes from the
/// values.
pub(super) fn relevant(
    variables: impl IntoIterator<Item = (String, String)>,
) -> BTreeMap<String, String> {
    variables
        .into_iter()
        .filter(|(name, _)| name.starts_with(PREFIX) || name.starts_with(OTEL_PREFIX))
        .map(|(name, value)| (name, unquoted(&value).to_owned()))
        .filter(|(_, value)| !value.is_empty())
        .collect()
}

/// Variables of this process that have a value and a misspelt prefix, by name. [`corrected_name`] returns the right
/// name. Empty while [`replace_variables`] is in effect, because the variables that replace those of this process all
/// have the right prefix.
pub(super) fn misspelt() -> BTreeMap<String, String> {
    let replaced = REPLACED.lock().unwrap_or_else(PoisonError::into_inner);
    if replaced.is_some() {
        return BTreeMap::new();
    }
    drop(replaced);
    let misspelt = std::env::vars_os().filter_map(|(name, value)| {
        let (name, value) = (name.into_string().ok()?, value.into_string().ok()?);
        let value = unquoted(&value);
        (corrected_name(&name).is_some() && !value.is_empty()).then(|| (name, value.to_owned()))
    });
    misspelt.collect()
}

/// Corrects a name whose prefix is in the wrong case or lacks the first underscore. For example, `SHARDCACHE_SEED` and
/// `shard_cache_seed` both become `SHARD_CACHE_SEED`. Returns `None` for all other names.
pub(super) fn corrected_name(name: &str) -> Option<String> {
    if name.starts_with(PREFIX) {
        return None;
    }
    let upper = name.to_ascii_uppercase();
    let rest = upper
        .strip_prefix(PREFIX)
        .or_else(|| upper.strip_prefix(JOINED_PREFIX))?;
    Some(format!("{PREFIX}{rest}"))
}

/// Removes whitespace around the value, and then quotes that enclose it as a whole.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let between = |quote: char| {
        let inner = value.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains(quote)).then_some(inner)
    };
    between('"')
        .or_else(|| between('\''))
        .map_or(value, str::trim)
}

/// Value of a variable without enclosing quotes. `None` if it is absent, blank or not UTF-8.
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    let value = unquoted(&value);
    (!value.is_empty()).then(|| value.to_owned())
}

/// Whether a variable exists but has no value. It then counts as absent.
pub fn is_blank(name: &OsStr) -> bool {
    let value = std::env::var_os(name);
    value.is_some_and(|value| value.to_str().is_some_and(|text| unquoted(text).is_empty()))
}

/// Variables that begin with `SHARD_CACHE_` or `OTEL_` and have quotes around their values, with the values unquoted.
pub fn quoted() -> Vec<(String, String)> {
    let is_ours = |name: &str| name.starts_with(PREFIX) || name.starts_with(OTEL_PREFIX);
    let quoted = std::env::vars_os().filter_map(|(name, value)| {
        let (name, value) = (name.into_string().ok()?, value.into_string().ok()?);
        let unquoted = unquoted(&value);
        (is_ours(&name) && unquoted != value.trim()).then(|| (name, unquoted.to_owned()))
    });
    quoted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_around_the_whole_value_are_removed() {
        for (value, expected) in [
            ("\"9081\"", "9081"),
            ("'shop'", "shop"),
            (" \" a:1, b:2 \" ", "a:1, b:2"),
            ("\"it's\"", "it's"),
            ("\"\"", ""),
            ("''", ""),
            ("\"", "\""),
            ("\"a'", "\"a'"),
            ("a\"b\"", "a\"b\""),
            ("\"a\",\"b\"", "\"a\",\"b\""),
        ] {
            assert_eq!(unquoted(value), expected, "{value}");
        }
    }

    #[test]
    fn a_misspelt_prefix_is_corrected() {
        for (name, right) in [
            ("SHARDCACHE_SEED", Some("SHARD_CACHE_SEED")),
            ("shard_cache_seed", Some("SHARD_CACHE_SEED")),
            (
                "ShardCache__server__threads",
                Some("SHARD_CACHE__SERVER__THREADS"),
            ),
            ("SHARD_CACHE_SEED", None),
            ("SHARD_SEED", None),
        ] {
            assert_eq!(corrected_name(name).as_deref(), right, "{name}");
        }
    }
}
