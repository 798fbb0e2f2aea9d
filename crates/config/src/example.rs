//! Renders the commented example file and the effective configuration as YAML.

use std::{collections::BTreeMap, fmt::Write as _};

use serde_json::Value;

use super::{
    error::Origin,
    fields::Config,
    reference::{ENTRIES, Entry},
};

/// Width of the example file, in characters.
const WIDTH: usize = 80;

/// A field without effect. Nodes accept it, because the example file of 1.0.0 contains it.
const OBSOLETE: &str = "server.peer.link";

const HEADER: &str = "\
# Configuration of a shard-cache node: every field with its default. Fields that
# are commented out have no fixed default, and show an example value.
#
# `shard-cache config example` prints this file, and `shard-cache config check
# FILE` checks your own.
#
# Precedence: defaults < file < environment variables < flags. The variable for
# server.grpc.port is SHARD_CACHE__SERVER__GRPC__PORT. Durations have the form
# 100ms, 3600s or 24h, and sizes the form 64KiB or 512MiB.
---
";

/// Every field with its documentation and default. This is the content of `deploy/example.config.yaml`.
pub fn example() -> String {
    let tree = Config::default().to_value();
    let mut out = HEADER.to_owned();
    let entries = ENTRIES.iter().filter(|entry| entry.path != OBSOLETE);
    for (index, entry) in entries.enumerate() {
        if depth(entry) == 0 && index > 0 {
            out.push('\n');
        }
        comment(&mut out, entry);
        match (value(&tree, entry), entry.setting.sample) {
            (Value::Null, Some(sample)) => line(&mut out, entry, "# ", sample),
            (value, _) => line(&mut out, entry, "", &scalar(value)),
        }
    }
    out
}

/// Formats a configuration as YAML that parses back to the same values, apart from credentials.
pub fn print(config: &Config) -> String {
    render(config, |_| None)
}

/// As [`print()`], with the origin of each value in a comment.
pub fn print_with_origins(config: &Config, origins: &BTreeMap<String, Origin>) -> String {
    render(config, |path| {
        Some(origins.get(path).unwrap_or(&Origin::Default).to_string())
    })
}

fn render(config: &Config, origin: impl Fn(&str) -> Option<String>) -> String {
    let tree = config.redacted().to_value();
    let mut out = String::new();
    for entry in ENTRIES.iter() {
        let value = value(&tree, entry);
        let mut text = scalar(value);
        if let (true, Some(origin)) = (entry.is_field(), origin(&entry.path)) {
            // Writing to a string cannot fail.
            let _ = write!(text, "  # {origin}");
        }
        line(&mut out, entry, "", &text);
    }
    out
}

fn value<'a>(tree: &'a Value, entry: &Entry) -> &'a Value {
    tree.pointer(&entry.pointer()).unwrap_or(&Value::Null)
}

fn depth(entry: &Entry) -> usize {
    entry.path.matches('.').count()
}

fn line(out: &mut String, entry: &Entry, prefix: &str, text: &str) {
    let indent = 2 * depth(entry);
    let blank = if text.is_empty() { "" } else { " " };
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "{:indent$}{prefix}{}:{blank}{text}",
        "", entry.setting.name
    );
}

/// Appends the documentation of an entry, wrapped to [`WIDTH`].
fn comment(out: &mut String, entry: &Entry) {
    let start = format!("{:indent$}#", "", indent = 2 * depth(entry));
    let mut current = start.clone();
    for word in entry.setting.doc.split_whitespace() {
        if current.len() + 1 + word.len() > WIDTH && current.len() > start.len() {
            out.push_str(&current);
            out.push('\n');
            current.clone_from(&start);
        }
        current.push(' ');
        current.push_str(word);
    }
    out.push_str(&current);
    out.push('\n');
}

/// Formats a value on one line. Empty for a section.
fn scalar(value: &Value) -> String {
    match value {
        Value::Object(_) => String::new(),
        Value::Array(list) => {
            let elements: Vec<_> = list.iter().map(scalar).collect();
            format!("[{}]", elements.join(", "))
        }
        Value::String(text) if is_plain(text) => text.clone(),
        // A JSON string is a valid double-quoted YAML string.
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// Whether YAML reads the string unchanged if it is written without quotes.
fn is_plain(text: &str) -> bool {
    const WORDS: [&str; 8] = ["true", "false", "null", "yes", "no", "on", "y", "n"];
    let plain_start = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    let plain = text
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"._-/".contains(&b));
    let reserved = WORDS.contains(&text.to_ascii_lowercase().as_str());
    plain_start && plain && !reserved && text.parse::<f64>().is_err() && !text.starts_with("0x")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::file::ConfigFile;

    fn parse(text: String) -> Config {
        ConfigFile::parse(Path::new("test.yaml"), text)
            .unwrap_or_else(|e| panic!("{e}"))
            .config
    }

    #[test]
    fn the_example_file_is_up_to_date() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/example.config.yaml");
        let written = std::fs::read_to_string(&file).unwrap_or_default();
        assert!(
            written == example(),
            "{} is out of date: regenerate it with `shard-cache config example`",
            file.display()
        );
    }

    #[test]
    fn the_example_parses_to_the_defaults() {
        assert_eq!(parse(example()), Config::default());
    }

    #[test]
    fn the_samples_of_absent_fields_are_valid() {
        let uncommented: String = example()
            .lines()
            .map(|line| {
                let sample = line.trim_start().strip_prefix("# ").filter(|rest| {
                    rest.split_once(": ").is_some_and(|(key, _)| {
                        let mut settings = ENTRIES.iter().map(|entry| entry.setting);
                        settings.any(|setting| setting.sample.is_some() && setting.name == key)
                    })
                });
                let indent = line.len() - line.trim_start().len();
                sample.map_or_else(
                    || format!("{line}\n"),
                    |rest| format!("{:indent$}{rest}\n", ""),
                )
            })
            .collect();
        let config = parse(uncommented);
        assert_eq!(config.server.cache.max_memory, Some(512 << 20));
        assert_eq!(config.cluster.min_members, Some(2));
        assert_eq!(config.node.name.as_deref(), Some("node1"));
        assert!(config.server.advertise.is_some());
    }

    #[test]
    fn no_line_of_the_example_is_too_wide() {
        for line in example().lines() {
            assert!(line.chars().count() <= WIDTH, "{line}");
        }
    }

    #[test]
    fn a_printed_configuration_parses_back() {
        let mut config = Config::default();
        config.server.bind = vec!["::1".parse().unwrap(), "10.0.0.1".parse().unwrap()];
        config.server.advertise = Some("[::1]:7946".parse().unwrap());
        config.cluster.seeds = vec!["node1:7946".to_owned()];
        config.cluster.id = "no".to_owned();
        config.node.name = Some("12".to_owned());
        config.node.zone = "a\"b#c".to_owned();
        config.server.cache.max_memory = Some(3 << 30);
        config.server.limits.cpu_threshold = 1.0;
        assert_eq!(parse(print(&config)), config);
        assert_eq!(parse(print_with_origins(&config, &BTreeMap::new())), config);
    }
}
