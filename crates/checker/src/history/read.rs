//! Reads history files.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::Path,
};

use serde::Deserialize;

use super::{
    History,
    error::ReadError,
    header::{FORMAT, Header},
    lines::Line,
    mark::Event,
    updates::Updates,
};

/// Reads a history.
///
/// # Errors
/// [`ReadError`], with line and field.
pub fn read(mut lines: impl BufRead) -> Result<History, ReadError> {
    let mut line = String::new();
    if lines.read_line(&mut line)? == 0 {
        return Err(ReadError::Empty);
    }
    let mut history = begin(line.trim())?;
    for number in 2.. {
        line.clear();
        if lines.read_line(&mut line)? == 0 {
            break;
        }
        push(&mut history, line.trim(), number)?;
    }
    Ok(history)
}

/// Reads a history from a file.
///
/// # Errors
/// [`ReadError`], with line and field.
pub fn read_file(path: &Path) -> Result<History, ReadError> {
    read(BufReader::with_capacity(1 << 20, File::open(path)?))
}

fn begin(first: &str) -> Result<History, ReadError> {
    let Line::History(header) = parse(first, 1)? else {
        return Err(ReadError::NoHeader);
    };
    if header.format != FORMAT {
        return Err(ReadError::Format {
            found: header.format,
            expected: FORMAT,
        });
    }
    Ok(History {
        header: header.into_owned(),
        ..History::default()
    })
}

/// Parses one line. An error names the invalid field.
fn parse<'a, T: Deserialize<'a>>(text: &'a str, line: usize) -> Result<T, ReadError> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let parsed = serde_path_to_error::deserialize(&mut parser)
        .map_err(|error| ReadError::field(line, error.path(), error.inner()))?;
    let end = parser.end();
    end.map_err(|error| ReadError::field(line, ".", error))?;
    Ok(parsed)
}

fn push(history: &mut History, text: &str, line: usize) -> Result<(), ReadError> {
    match parse(text, line)? {
        Line::History(_) => {
            return Err(ReadError::field(line, "history", "a second header"));
        }
        Line::Operation(operation) => {
            let operation = operation.into_operation(line)?;
            check_node(&history.header, line, operation.node, "operation.node")?;
            history.operations.push(operation);
        }
        Line::Mark(mark) => {
            let mark = mark.into_owned();
            for node in nodes_of(&mark.event) {
                check_node(&history.header, line, node, "mark.event")?;
            }
            history.marks.push(mark);
        }
        Line::Copy(copy) => {
            check_node(&history.header, line, copy.node, "copy.node")?;
            history.copies.push(copy.into_owned());
        }
        Line::Note(note) => match note.get("updates") {
            Some(updates) => {
                let updates = Updates::deserialize(updates)
                    .map_err(|error| ReadError::field(line, "note.updates", error))?;
                history.updates = Some(updates);
            }
            None => history.notes.push(note.into_owned()),
        },
    }
    Ok(())
}

fn check_node(
    header: &Header,
    line: usize,
    node: u32,
    field: &'static str,
) -> Result<(), ReadError> {
    if (node as usize) < header.cluster.nodes.len() {
        return Ok(());
    }
    let problem = "no such index in the header's nodes";
    Err(ReadError::field(line, field, problem))
}

fn nodes_of(event: &Event) -> Vec<u32> {
    match event {
        Event::FaultBegin { nodes, .. } | Event::Owners { nodes, .. } | Event::Healed { nodes } => {
            nodes.clone()
        }
        Event::Membership {
            node, ring_members, ..
        } => [&[*node], ring_members.as_slice()].concat(),
        Event::Crash { node }
        | Event::Boot { node, .. }
        | Event::ProcessStart { node }
        | Event::Join { node }
        | Event::Leave { node }
        | Event::Drained { node, .. }
        | Event::Clock { node, .. }
        | Event::Evictions { node, .. }
        | Event::Usage { node, .. } => vec![*node],
        Event::FaultEnd { .. }
        | Event::Settled
        | Event::Unsettled { .. }
        | Event::ReportedUnknown { .. }
        | Event::Broken { .. } => Vec::new(),
    }
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
