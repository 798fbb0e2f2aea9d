//! Reads single fields of an invalid configuration, for `shard-cache healthcheck`. If the file becomes invalid, a
//! running node keeps its previous configuration, and the health check still has to find the node.

use std::path::Path;

use serde_json::Value;

use super::{
    bind, characters, environment,
    error::Origin,
    fields::Config,
    file::text_of,
    load::Sources,
    overrides::{self, Override, with_override},
};

/// If a section does not parse, lines are removed from its end until it does. This is the maximum number of removed
/// lines.
const LINES_SKIPPED_MAX: usize = 200;

/// Returns the default configuration, in which the fields at `paths` have their values from the file and the
/// environment. Invalid values are skipped. All these fields must be in `section`.
pub fn salvage(section: &str, paths: &[&str]) -> Config {
    let sources = Sources {
        environment: environment::variables(),
        ..Sources::default()
    };
    let mut values = match sources.file() {
        Some(file) => file_values(&file, section, paths),
        None => Vec::new(),
    };
    values.extend(overrides::of_environment(&sources.environment).overrides);
    let mut config = Config::default();
    for value in values {
        if paths.contains(&value.path.as_str())
            && let Ok(updated) = with_override(&config, &value)
        {
            config = updated;
        }
    }
    config
}

fn file_values(file: &Path, section: &str, paths: &[&str]) -> Vec<Override> {
    let text = text_of(file).unwrap_or_default();
    let tree = tree(&text, section);
    let value = |path: &&str| {
        let value = tree.pointer(&format!("/{}", path.replace('.', "/")))?;
        Some(Override {
            // The origin is not used.
            origin: Origin::Default,
            path: (*path).to_owned(),
            text: as_text(value)?,
        })
    };
    paths.iter().filter_map(value).collect()
}

/// Parses the whole document. If the document is invalid, parses only `section`, up to its first error.
fn tree(text: &str, section: &str) -> Value {
    // A non-breaking space at the start of a line may replace a space of the indentation, or be an additional
    // character. This function tries both.
    let replaced = characters::with_ascii(text);
    let trimmed = text.lines().map(|line| line.trim_start_matches('\u{a0}'));
    let removed = characters::with_ascii(&trimmed.collect::<Vec<_>>().join("\n"));
    if let Some(whole) = parsed(&replaced).or_else(|| parsed(&removed)) {
        return whole;
    }
    let readings = [removed, replaced];
    let readings = readings
        .iter()
        .filter_map(|text| section_start(text, section));
    let longest = readings.max_by_key(|(lines, _)| *lines);
    longest.map(|(_, tree)| tree).unwrap_or_default()
}

/// Parses YAML. Like a node, accepts wildcard addresses such as `::` without quotes.
fn parsed(text: &str) -> Option<Value> {
    let quoted = bind::quoted(text).and_then(|quoted| serde_saphyr::from_str(&quoted).ok());
    quoted.or_else(|| serde_saphyr::from_str(text).ok())
}

/// Parses a section up to its first error, and returns the number of parsed lines and their content. `None` if the
/// document does not have the section.
fn section_start(text: &str, section: &str) -> Option<(usize, Value)> {
    let is_below = |line: &&str| line.is_empty() || line.starts_with([' ', '\t', '#']);
    let mut lines = text.lines();
    let first = lines.find(|line| line.split(':').next() == Some(section))?;
    let lines: Vec<&str> = std::iter::once(first)
        .chain(lines.take_while(is_below))
        .collect();
    (0..=lines.len().min(LINES_SKIPPED_MAX)).find_map(|skipped| {
        let kept = lines.len() - skipped;
        Some((kept, parsed(&lines[..kept].join("\n"))?))
    })
}

/// Converts a YAML value to the text that an environment variable would have for it. Lists become comma-separated.
fn as_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Array(list) => {
            let texts: Vec<_> = list.iter().filter_map(as_text).collect();
            Some(texts.join(","))
        }
        Value::Null | Value::Bool(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_is_parsed_up_to_its_first_error() {
        let port = |text: &str| tree(text, "server")["server"]["http"]["port"].clone();
        let valid = "server:\n  http:\n    port: 9000\n";
        for around in [
            format!("{valid}  cache:\n    capacty: 5\n"),
            format!("{valid}client: [\n"),
            format!("cluster: {{\n{valid}"),
            format!("{valid}  cache:\n    capacity: \"5\n"),
            format!("{valid}  # more\n\n  cache: {{\n"),
        ] {
            assert_eq!(port(&around), 9000, "{around}");
        }
        assert_eq!(port("no: {"), Value::Null);
    }

    #[test]
    fn a_section_is_read_with_the_corrections_that_a_node_makes() {
        for valid in [
            "server:\n  bind: ::\n  http:\n    port: 9000\n",
            "server:\n  bind: [::]\n  http:\n    port: 9000\n",
            "server:\n  bind: 0.0.0.0,::\n  http:\n    port: 9000\n",
            "server:\n  bind: '::'\n\u{a0}\u{a0}http:\n    port: 9000\n",
            "server:\n  bind: '::'\n\u{a0}  http:\n    port: 9000\n",
            "\u{a0}server:\n  bind: '::'\n  http:\n    port:\u{a0}9000\n",
        ] {
            for invalid in ["", "node:\n  nmae: a\n", "client: [\n"] {
                let text = format!("{valid}{invalid}");
                let server = &tree(&text, "server")["server"];
                assert_eq!(server["http"]["port"], 9000, "{text:?}");
                let bind = as_text(&server["bind"]).unwrap_or_default();
                assert!(bind.ends_with("::"), "{text:?}: {bind}");
            }
        }
    }
}
