//! Prints results to stdout, and diagnostics to stderr.

use std::{
    fmt::{Display, Write as _},
    io::{self, IsTerminal as _, Write as _},
};

use clap::{Args, ValueEnum};
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use serde_json::{Value, json};
use tracing::Level;

use super::{exit::Failure, forms};
use crate::{config::environment, telemetry::logs};

/// Format of results.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub enum Format {
    /// Text and tables.
    #[default]
    Table,
    /// One JSON document.
    Json,
    /// One JSON document per line and item.
    Jsonl,
}

/// `-o`.
#[derive(Clone, Copy, Debug, Args)]
pub struct OutputArguments {
    /// Format of the result, and of error messages.
    #[arg(
        short = 'o',
        long = "output",
        value_enum,
        default_value_t,
        value_parser = forms::keyword::<Format>(),
        env = "SHARD_CACHE_OUTPUT"
    )]
    pub format: Format,
}

impl OutputArguments {
    /// Prints a result. With the format `table`, prints `text` with escaped control characters. With a JSON format,
    /// prints `document`.
    pub fn print(self, text: &str, document: &Value) -> Result<(), Failure> {
        match self.format {
            Format::Table => write_line(&printable(text)),
            format @ (Format::Json | Format::Jsonl) => write_json(format, document),
        }
    }
}

/// Writes bytes to stdout. If the reader has closed the pipe, the command still succeeds.
pub fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::system("cannot write the result", &error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

pub fn write_line(text: &str) -> Result<(), Failure> {
    write(format!("{text}\n").as_bytes())
}

/// Writes JSON. The format `json` produces one indented document. The format `jsonl` produces one line per item if
/// `document` is an array, and otherwise a single line.
pub fn write_json(format: Format, document: &Value) -> Result<(), Failure> {
    match (format, document) {
        (Format::Jsonl, Value::Array(items)) => items
            .iter()
            .try_for_each(|item| write_line(&item.to_string())),
        (Format::Jsonl, document) => write_line(&document.to_string()),
        (Format::Json | Format::Table, document) => write_line(&format!("{document:#}")),
    }
}

/// Prints a failure to stderr, as JSON if results are JSON.
pub fn print_failure(failure: &Failure, format: Format) {
    let text = match format {
        Format::Table => {
            let label = if colours() {
                "\x1b[1;31merror:\x1b[0m"
            } else {
                "error:"
            };
            let hint = failure
                .hint
                .as_ref()
                .map(|hint| format!("\n  {hint}"))
                .unwrap_or_default();
            format!("{label} {}{hint}", printable(&failure.message))
        }
        Format::Json | Format::Jsonl => {
            let mut error = json!({ "code": failure.code, "message": failure.message });
            if let Some(hint) = &failure.hint {
                error["hint"] = hint.as_str().into();
            }
            json!({ "error": error }).to_string()
        }
    };
    logs::write_line(Level::ERROR, &text);
}

/// Prints a note to stderr.
pub(crate) fn note(text: &str) {
    logs::write_line(Level::INFO, text);
}

/// Prints warnings to stderr, one per line.
pub fn warn(warnings: impl IntoIterator<Item = impl Display>) {
    for warning in warnings {
        let text = format!("warning: {}", printable(&warning.to_string()));
        logs::write_line(Level::WARN, &text);
    }
}

/// Prints progress to stderr, only if it is a terminal.
pub fn progress(text: &str) {
    if io::stderr().is_terminal() {
        note(text);
    }
}

/// Whether to colour diagnostics: on a terminal, unless `NO_COLOR` is set.
fn colours() -> bool {
    io::stderr().is_terminal() && environment::variable("NO_COLOR").is_none()
}

pub(crate) fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Formats a table without borders. Escapes control characters in the cells. Columns whose title begins with `>` are
/// aligned to the right.
pub fn table(columns: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(columns.iter().map(|title| title.trim_start_matches('>')));
    for row in rows {
        table.add_row(row.iter().map(|text| printable(text)));
    }
    for (column, title) in table.column_iter_mut().zip(columns) {
        column.set_padding((0, 2));
        if title.starts_with('>') {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

/// The text, or a dash if it is empty.
pub fn dash(text: &str) -> String {
    if text.is_empty() {
        "-".to_owned()
    } else {
        text.to_owned()
    }
}

/// Escapes control characters except line breaks and tabs, because keys, values and names could otherwise control the
/// terminal.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() && c != '\n' && c != '\t' {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\x{:02x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Formats bytes for a terminal. Invalid UTF-8 and control characters except line breaks and tabs become `\xNN` for each
/// byte. So does a backslash that would look like the start of such an escape, so that different bytes give different texts.
pub(crate) fn printable_bytes(bytes: &[u8]) -> String {
    fn escape(bytes: &[u8], escaped: &mut String) {
        for byte in bytes {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\x{byte:02x}");
        }
    }
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for (at, c) in chunk.valid().char_indices() {
            let rest = &chunk.valid().as_bytes()[at..];
            let is_ambiguous = matches!(rest, [b'\\', b'x', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit());
            if is_ambiguous || (c.is_control() && c != '\n' && c != '\t') {
                escape(&rest[..c.len_utf8()], &mut escaped);
            } else {
                escaped.push(c);
            }
        }
        escape(chunk.invalid(), &mut escaped);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(
            printable("a\x1b[31mb\0c\nd\te\u{9b}"),
            "a\\x1b[31mb\\x00c\nd\te\\x9b"
        );
        assert_eq!(printable("grüße ✓"), "grüße ✓");
        assert_eq!(printable_bytes(b"ok\xff\xfe\x07"), "ok\\xff\\xfe\\x07");
    }

    #[test]
    fn different_bytes_are_printed_as_different_texts() {
        assert_eq!(printable_bytes(b"\x9b"), r"\x9b");
        assert_eq!(printable_bytes("\u{9b}".as_bytes()), r"\xc2\x9b");
        assert_eq!(printable_bytes(br"\x9b"), r"\x5cx9b");
        assert_eq!(printable_bytes(br#"a\\b\"\xy"#), r#"a\\b\"\xy"#);
    }

    #[test]
    fn a_table_is_aligned_and_has_no_trailing_blanks() {
        let rows = [
            vec!["node1".to_owned(), "7".to_owned()],
            vec!["n\x1b2".to_owned(), "1234567890".to_owned()],
        ];
        assert_eq!(
            table(&["NODE", ">ENTRIES"], rows),
            "NODE       ENTRIES\nnode1            7\nn\\x1b2  1234567890"
        );
    }
}
