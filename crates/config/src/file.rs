//! Parses the YAML file into a [`Config`], and records the position of each value.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde_saphyr::{DefaultMessageFormatter, Error as YamlError, MessageFormatter as _};

use super::{
    bind,
    characters::{self, Confusable},
    error::{ConfigError, Origin, Problem},
    fields::Config,
    text::{is_blank_document, read_text},
    tree::Tree,
};

/// Largest accepted file, in bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Debug)]
pub(super) struct ConfigFile {
    file: PathBuf,
    text: String,
    /// Values of the file, and defaults for the fields that the file does not set.
    pub(super) config: Config,
    /// Line and column of each value in the file, by path.
    positions: BTreeMap<String, (u64, u64)>,
}

impl ConfigFile {
    pub(super) fn read(file: &Path) -> Result<Self, ConfigError> {
        Self::parse(file, text_of(file)?)
    }

    pub(super) fn parse(file: &Path, text: String) -> Result<Self, ConfigError> {
        let problem = match Self::parse_unchanged(file, text.clone()) {
            Ok(parsed) => return Ok(parsed),
            Err(problem) => problem,
        };
        let quoted = bind::quoted(&text).map(|quoted| Self::parse_unchanged(file, quoted));
        match quoted {
            Some(Ok(parsed)) => Ok(parsed),
            Some(Err(next)) if comes_before(&problem, &next) => Err((*next).into()),
            Some(Err(_)) | None => Err(cause(file, &text, &problem).unwrap_or(*problem).into()),
        }
    }

    fn parse_unchanged(file: &Path, text: String) -> Result<Self, Box<Problem>> {
        let mut parsed = Self {
            file: file.to_owned(),
            text,
            config: Config::default(),
            positions: BTreeMap::new(),
        };
        if is_blank_document(&parsed.text) {
            return Ok(parsed);
        }
        // The positions are determined first, because the parser's errors have only a line and a column. The positions
        // tell which field the error message must name.
        let tree: Tree = serde_saphyr::from_str(&parsed.text)
            .map_err(|error| Box::new(parsed.problem(&error)))?;
        if matches!(tree, Tree::Empty) {
            return Ok(parsed);
        }
        parsed.positions = tree.positions();
        let text = tree.with_defaults(&parsed.text, &parsed.config.to_value());
        parsed.config =
            serde_saphyr::from_str(&text).map_err(|error| Box::new(parsed.problem(&error)))?;
        Ok(parsed)
    }

    /// Position of a field in the file. `None` if the file does not set it.
    pub(super) fn origin(&self, path: &str) -> Option<Origin> {
        let &(line, column) = self.positions.get(path)?;
        Some(Origin::File {
            file: self.file.clone(),
            line,
            column,
        })
    }

    fn problem_at(&self, line: u64, column: u64, message: impl Into<String>) -> Problem {
        let origin = Origin::File {
            file: self.file.clone(),
            line,
            column,
        };
        Problem {
            line_text: self.line(line),
            ..Problem::new(origin, message)
        }
    }

    /// If the value that `problem` is about has an invisible character, or a lookalike of an ASCII character such as a
    /// typographic quote, adds the name and column of this character to the message.
    pub(super) fn explain(&self, problem: &mut Problem) {
        let position = problem.position();
        if let Some(found) = position.and_then(|position| self.confusable_in(position)) {
            let (column, what) = (found.column, found.message());
            problem
                .message
                .push_str(&format!("; at column {column} {what}"));
        }
    }

    /// Warnings about accepted values with invisible or lookalike characters.
    pub(super) fn suspicions(&self) -> Vec<Problem> {
        let suspicion = |(path, &position): (&String, &(u64, u64))| {
            let found = self.confusable_in(position)?;
            // A visible lookalike is probably intended, unless it is the first character of the value.
            let is_suspicious = found.is_invisible() || found.column == position.1;
            let mut problem = self.problem_at(position.0, found.column, found.message());
            problem.path = Some(path.clone());
            is_suspicious.then_some(problem)
        };
        self.positions.iter().filter_map(suspicion).collect()
    }

    /// Finds the first invisible or lookalike character in the value at a position. Returns `None` for a quoted value,
    /// because such characters are probably intended there.
    fn confusable_in(&self, (line, column): (u64, u64)) -> Option<Confusable> {
        let later = self
            .positions
            .values()
            .filter(|at| at.0 == line && at.1 > column);
        let end = later.map(|at| at.1).min().unwrap_or(u64::MAX);
        let text = line_of(&self.text, line)?;
        if column_of(text, column)?.starts_with(['"', '\'']) {
            return None;
        }
        let mut confusables = characters::confusables(text);
        confusables.find(|found| (column..end).contains(&found.column))
    }

    pub(super) fn line(&self, line: u64) -> Option<String> {
        Some(line_of(&self.text, line)?.trim_end().to_owned())
    }

    fn problem(&self, error: &YamlError) -> Problem {
        let error = error.without_snippet();
        let (line, column) = error
            .location()
            .map_or((1, 1), |location| (location.line(), location.column()));
        match error {
            YamlError::SerdeUnknownField {
                field, expected, ..
            } => self
                .problem_at(line, column, format!("unknown key `{field}`"))
                .accepting(field, expected),
            YamlError::DuplicateMappingKey { key, .. } => {
                let key = key.as_deref().unwrap_or_default();
                self.problem_at(line, column, format!("duplicate key `{key}`"))
            }
            value_error => self.value_problem(value_error, line, column),
        }
    }

    /// Describes an invalid value. The parser reports the position of the key or of the value; the returned problem
    /// always has the position of the value.
    fn value_problem(&self, error: &YamlError, line: u64, column: u64) -> Problem {
        let field = self
            .positions
            .iter()
            .filter(|(_, position)| position.0 == line && position.1 >= column)
            .min_by_key(|(_, position)| position.1);
        let column = field.map_or(column, |(_, position)| position.1);
        let mut problem = match error {
            YamlError::SerdeUnknownVariant {
                variant, expected, ..
            } => self
                .problem_at(line, column, format!("unknown value `{variant}`"))
                .accepting(variant, expected),
            other => self.problem_at(line, column, DefaultMessageFormatter.format_message(other)),
        };
        problem.path = field.map(|(path, _)| path.clone());
        problem
    }
}

/// The text of a line from a column on.
fn column_of(line: &str, column: u64) -> Option<&str> {
    let index = usize::try_from(column.checked_sub(1)?).ok()?;
    let (start, _) = line.char_indices().nth(index)?;
    Some(&line[start..])
}

fn line_of(text: &str, line: u64) -> Option<&str> {
    let index = usize::try_from(line.checked_sub(1)?).ok()?;
    text.lines().nth(index)
}

/// Whether `problem` is in an earlier line than `next`.
fn comes_before(problem: &Problem, next: &Problem) -> bool {
    let line = |problem: &Problem| problem.position().map(|(line, _)| line);
    line(problem) < line(next)
}

/// Checks whether an invisible or lookalike character caused `problem`. That is assumed if replacing all such
/// characters solves the problem or moves it to a later line. The result then reports the character that is nearest to
/// the problem's line. Otherwise returns `None`.
fn cause(file: &Path, text: &str, problem: &Problem) -> Option<Problem> {
    let (line, _) = problem.position()?;
    let found = characters::confusables(text).min_by_key(|found| found.line.abs_diff(line))?;
    let parses_beyond = match ConfigFile::parse_unchanged(file, characters::with_ascii(text)) {
        Ok(_) => true,
        Err(next) => comes_before(problem, &next),
    };
    parses_beyond.then(|| {
        let line_text = line_of(text, found.line).map(|line| line.trim_end().to_owned());
        let origin = Origin::File {
            file: file.to_owned(),
            line: found.line,
            column: found.column,
        };
        Problem {
            line_text,
            ..Problem::new(origin, found.message())
        }
    })
}

/// Reads a file of up to [`FILE_BYTES_MAX`].
pub(super) fn text_of(file: &Path) -> Result<String, ConfigError> {
    read_text(file, FILE_BYTES_MAX).map_err(|error| {
        let file = file.to_owned();
        Problem::new(Origin::Unreadable { file }, error.to_string()).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_for(text: &str) -> String {
        let parsed = ConfigFile::parse(Path::new("n.yaml"), text.to_owned());
        parsed.unwrap_err().to_string()
    }

    #[test]
    fn a_confusable_character_is_reported_as_the_cause() {
        for (text, expected) in [
            (
                "server:\n\u{a0}\u{a0}grpc:\n    port: 1\n",
                "n.yaml:2:1: a non-breaking space (U+00A0)",
            ),
            (
                "server:\n  grpc:\n    port:\u{a0}8080\n",
                "n.yaml:3:10: a non-breaking space (U+00A0)",
            ),
            (
                "server:\n  grpc\u{200b}:\n    port: 1\n",
                "n.yaml:2:7: a zero-width space (U+200B)",
            ),
            (
                "server:\n  bind: “::1”\n",
                "n.yaml:2:9: a typographic quote (U+201C)",
            ),
            (
                "node:\n  name: a\n\u{feff}server:\n  threads: 1\n",
                "n.yaml:3:1: a byte order mark (U+FEFF)",
            ),
        ] {
            let refusal = error_for(text);
            assert!(refusal.starts_with(expected), "{text:?}: {refusal}");
        }
        // The typographic quotes are not the cause of this error, so the message names the unknown key.
        let typing_error = error_for("node:\n  zone: “a”\n  nmae: b\n");
        assert!(
            typing_error.contains("unknown key `nmae`"),
            "{typing_error}"
        );
    }

    #[test]
    fn wildcards_need_no_quotes() {
        for value in [
            "::",
            "[::]",
            "[0.0.0.0, ::]",
            "*",
            "0.0.0.0,::",
            "::, 0.0.0.0 # all",
            "[::],[::1]",
            "\n    - ::\n    - 0.0.0.0",
        ] {
            let text = format!("server:\n  bind: {value}\n  threads: 3\n");
            let parsed = ConfigFile::parse(Path::new("n.yaml"), text.clone());
            let server = parsed
                .unwrap_or_else(|e| panic!("{text}: {e}"))
                .config
                .server;
            assert_eq!(server.bind, ["::".parse::<std::net::IpAddr>().unwrap()]);
            assert_eq!(server.threads, 3);
        }
    }
}
