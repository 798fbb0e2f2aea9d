//! `shard-cache data`.

mod aside;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::{Value, json};

use super::{
    exit::{Exit, Failure},
    output::{self, Format, OutputArguments},
};
use crate::{
    removal::{self, Removed},
    ring::RingMember,
    telemetry::{Metrics, RemovalReason},
    wal::{self, Directory, DirectoryError, Ending, Loaded, ReadError, Tail},
};

/// Examine, restore or empty the data directory of a node that does not run.
#[derive(Debug, Subcommand)]
pub(super) enum DataCommand {
    /// Show whose data a directory has, and what a start would do with it.
    ///
    /// Changes nothing.
    Inspect {
        /// The data directory.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        #[command(flatten)]
        output: OutputArguments,
    },
    /// Verify all checksums.
    ///
    /// Exits with 1 if the log is damaged or incomplete. Changes nothing.
    Verify {
        /// The data directory.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// List the logs that the node has set aside.
    ///
    /// A node sets its log aside if it cannot use it. Changes nothing.
    List {
        /// The data directory.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        #[command(flatten)]
        output: OutputArguments,
    },
    /// Bring back a log that was set aside, so that the next start loads it.
    ///
    /// Sets the present log aside.
    Restore {
        /// The data directory.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The number that `data list` shows. Default: the highest.
        number: Option<u32>,
    },
    /// Delete the log, so that the node starts empty.
    ///
    /// Logs that are set aside and other files in the directory stay.
    Discard {
        /// The data directory.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Delete the log that was set aside under this number instead. The node may be running.
        #[arg(long, value_name = "NUMBER")]
        aside: Option<u32>,
        /// Confirm the deletion.
        #[arg(long, required = true)]
        yes: bool,
    },
}

fn failure(error: DirectoryError) -> Failure {
    match error {
        DirectoryError::InUse(path) => {
            let message = format!("a node is using the data directory {}", path.display());
            Failure::failed(message).with_hint("stop the node first")
        }
        DirectoryError::Unusable(..) => Failure::failed(error.to_string()),
    }
}

fn unusable(path: &Path, error: std::io::Error) -> Failure {
    failure(DirectoryError::Unusable(path.into(), error))
}

fn open(path: &Path) -> Result<Directory, Failure> {
    Directory::open(path).map_err(failure)
}

pub(super) fn run(command: &DataCommand) -> Result<Exit, Failure> {
    match command {
        DataCommand::Inspect { directory, output } => inspect(directory, output.format)?,
        DataCommand::Verify { directory } => verify(directory)?,
        DataCommand::List { directory, output } => aside::list(directory, *output)?,
        DataCommand::Restore { directory, number } => aside::restore(directory, *number)?,
        DataCommand::Discard {
            directory,
            aside: Some(number),
            ..
        } => aside::discard(directory, *number)?,
        DataCommand::Discard { directory, .. } => {
            let locked = open(directory)?.locked().map_err(failure)?;
            let discarded = remove_log(|| wal::discard(&locked));
            discarded.map_err(|error| Failure::system("cannot delete the log", &error))?;
            output::write_line(&format!("deleted the log in {}", directory.display()))?;
        }
    }
    Ok(Exit::Ok)
}

fn remove_log<T>(action: impl FnOnce() -> T) -> T {
    removal::remove(
        &Metrics::new(),
        Removed::Log,
        RemovalReason::Operator,
        action,
    )
}

/// `None` if the directory has no log.
fn read(directory: &Path) -> Result<Option<Loaded>, Failure> {
    wal::inspect(&open(directory)?).map_err(|error| match error {
        ReadError::Io(error) => unusable(directory, error),
        _ => Failure::new(Exit::Failed, "DAMAGED", error.to_string()).with_hint(
            "a node sets this log aside, starts empty, and copies its slots from other nodes",
        ),
    })
}

fn verify(directory: &Path) -> Result<(), Failure> {
    let Some(loaded) = read(directory)? else {
        return output::write_line(&format!("{} has no log", directory.display()));
    };
    if !loaded.is_complete() {
        return Err(Failure::new(
            Exit::Failed,
            "DAMAGED",
            "the log lacks some slots: segments are missing",
        ));
    }
    let segments = &loaded.segments;
    let (bytes, count) = (segments.end - segments.start(), segments.headers.len());
    let tail = match segments.tail {
        Tail::None => "",
        Tail::CutOff | Tail::Torn => "; an unfinished write follows, which a start removes",
    };
    output::write_line(&format!("ok: {bytes} bytes in {count} segments{tail}"))
}

fn inspect(directory: &Path, format: Format) -> Result<(), Failure> {
    let mut fields = match read(directory)? {
        Some(loaded) => describe(&loaded),
        None => vec![("start", json!("empty: the directory has no log"))],
    };
    fields.push(("logs_set_aside", json!(aside::logs(directory)?.len())));
    if format != Format::Table {
        let document = fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value));
        return output::write_line(&Value::Object(document.collect()).to_string());
    }
    fields.iter().try_for_each(|(name, value)| {
        let text = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        let text = match value {
            Value::Array(all) => Vec::from_iter(all.iter().map(text)).join(", "),
            _ => text(value),
        };
        output::write_line(&format!("{name:15} {}", text.escape_debug()))
    })
}

fn describe(loaded: &Loaded) -> Vec<(&'static str, Value)> {
    let (segments, header) = (&loaded.segments, &loaded.segments.last().1);
    let identity = &header.identity;
    let name = |member: RingMember| match &loaded.ring {
        _ if member.boot_id == identity.boot_id => identity.node_name.clone(),
        Some(ring) if ring.peers.contains_key(&member.node_id) => {
            ring.peers[&member.node_id].name.clone()
        }
        Some(_) | None => member.node_id.to_string(),
    };
    let members = loaded.ring.iter().flat_map(|it| it.roster.state.kept());
    let mut members = Vec::from_iter(members.map(name));
    members.sort_unstable();
    let full = loaded.slots.iter().flatten().filter(|it| it.state.is_full);
    let ending = match loaded.ending {
        Ending::Stopped => "stopped",
        Ending::Crashed => "crashed or running",
        Ending::PowerLoss => "power loss",
    };
    let start = match loaded.ending {
        _ if !loaded.is_complete() => "empty: the log lacks some slots",
        _ if loaded.ring.is_none() => "empty: the node was in no ring",
        Ending::Stopped | Ending::Crashed => {
            "continues with all data, unless other nodes know that it is outdated"
        }
        Ending::PowerLoss => {
            "continues with the synced data under a new boot id, unless other nodes know that it is outdated"
        }
    };
    vec![
        ("cluster", json!(identity.cluster_id)),
        ("node", json!(identity.node_name)),
        ("boot_id", json!(identity.boot_id.to_string())),
        ("format_version", json!(header.format_version)),
        ("segments", json!(segments.headers.len())),
        ("bytes", json!(segments.end - segments.start())),
        ("logged_records", json!(loaded.records)),
        ("ring", json!(members)),
        ("slots", json!(identity.slots)),
        ("key_hash", json!(identity.key_hash.as_str())),
        ("full_slots", json!(full.count())),
        ("ending", json!(ending)),
        ("start", json!(start)),
    ]
}
