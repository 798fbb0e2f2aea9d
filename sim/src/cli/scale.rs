//! `scale`: measures membership with many nodes, and prints a table.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::Args;

use super::check::Exit;
use crate::scale::{measure, table};

/// Arguments of `scale`.
#[derive(Args, Clone, Debug)]
pub struct ScaleArguments {
    /// Number of nodes.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u16).range(4..=4000))]
    pub nodes: u16,
    /// Seed that determines the whole run.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Also write the table to this document, between the comments "scale: begin" and "scale: end".
    #[arg(long, value_name = "FILE")]
    pub write: Option<PathBuf>,
}

/// Runs the command.
pub fn run(arguments: &ScaleArguments) -> Exit {
    let (nodes, seed) = (arguments.nodes, arguments.seed);
    match measure(nodes, seed, &mut |step| eprintln!("{step}")) {
        Ok(results) => publish(
            &table::render(nodes, seed, &results),
            arguments.write.as_deref(),
        ),
        Err(error) => {
            eprintln!("the membership agent rejects its configuration: {error}");
            Exit::Failed
        }
    }
}

/// Prints a table, and inserts it into the document `file`.
pub(super) fn publish(rendered: &str, file: Option<&Path>) -> Exit {
    print!("{rendered}");
    let Some(file) = file else {
        return Exit::Kept;
    };
    let written = fs::read_to_string(file).and_then(|document| {
        let missing = || {
            io::Error::other(format!(
                "it lacks the markers {} and {}",
                table::BEGIN,
                table::END
            ))
        };
        fs::write(
            file,
            table::insert(&document, rendered).ok_or_else(missing)?,
        )
    });
    match written {
        Ok(()) => Exit::Kept,
        Err(error) => {
            eprintln!("cannot write {}: {error}", file.display());
            Exit::Failed
        }
    }
}
