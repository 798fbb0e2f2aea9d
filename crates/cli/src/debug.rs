//! `shard-cache debug bundle`.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use clap::Subcommand;
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use shard_cache_client::{Client, ClientError, cluster::DiagnosticFile};

use super::{
    connection::QueryArguments,
    exit::{Exit, Failure},
    output,
};
use crate::{
    clock::{Clock as _, SystemClock},
    config::parse_timeout,
    documents::{
        hide_keys,
        history::{HistoryDocument, event_document},
        status_document,
    },
};

const CPU_PROFILE_SECONDS_MAX: u32 = 60;
/// The directory in the archive that has all files.
const DIRECTORY: &str = "shard-cache-bundle";

/// Collect information for a bug report.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Write an archive with the cluster's status, history and events, and one node's metrics, configuration, last log
    /// lines and profiles.
    ///
    /// The archive contains no keys, values or secrets. If no users are configured, the command works only on the machine
    /// of the node that it connects to.
    Bundle {
        /// The archive to create. Default: shard-cache-TIME.tar.gz in the current directory.
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Duration of the CPU profile, up to 60s. 0s takes none.
        #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = whole_seconds)]
        cpu_profile: u32,
        #[command(flatten)]
        query: QueryArguments,
    },
}

fn whole_seconds(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(parse_timeout(text)?.as_millis().div_ceil(1000)).ok();
    let valid = seconds.filter(|it| *it <= CPU_PROFILE_SECONDS_MAX);
    valid.ok_or_else(|| format!("`{text}`; expected at most {CPU_PROFILE_SECONDS_MAX}s"))
}

pub fn run(command: &DebugCommand) -> Result<Exit, Failure> {
    let DebugCommand::Bundle {
        file,
        cpu_profile,
        query,
    } = command;
    let now = Duration::from_millis(SystemClock::new().wall_millis());
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + now).to_string();
    let default = || format!("shard-cache-{}.tar.gz", time.replace([':', '-'], "")).into();
    let path = file.clone().unwrap_or_else(default);
    let failed = |error| Failure::system(&path.display().to_string(), &error);
    let archive = create(&path).map_err(failed)?;
    let written = query
        .call(async |client| collect(client, *cpu_profile).await)
        .and_then(|(node, files)| {
            write(archive, &files, now.as_secs()).map_err(failed)?;
            Ok((node, files))
        });
    let (node, files) = written.inspect_err(|_| drop(fs::remove_file(&path)))?;
    let (present, missing): (Vec<_>, Vec<_>) = files.iter().partition(|it| it.error.is_empty());
    output::warn(
        missing
            .iter()
            .map(|it| format!("{} is missing: {}", it.name, it.error)),
    );
    let names = Vec::from_iter(present.iter().map(|it| &*it.name));
    query.output.print(
        &format!("wrote {} from {node}: {}", path.display(), names.join(", ")),
        &json!({ "file": path.to_string_lossy(), "node": node, "files": names }),
    )?;
    Ok(Exit::Ok)
}

/// Creates a file that only its owner can read. Never replaces a file.
fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// Returns the name of the node, and the files.
async fn collect(
    client: &Client,
    cpu_profile_seconds: u32,
) -> Result<(String, Vec<DiagnosticFile>), ClientError> {
    let diagnostics = client.diagnostics(cpu_profile_seconds).await?;
    let mut history = client.cluster_history(0).await?;
    let mut status = history.status.take().unwrap_or_default();
    hide_keys(&mut status);
    let events = std::mem::take(&mut history.events);
    let documents = [
        (
            "status.json",
            serde_json::to_vec_pretty(&status_document(&status)),
        ),
        (
            "history.json",
            serde_json::to_vec(&HistoryDocument::of(&history)),
        ),
        (
            "events.json",
            serde_json::to_vec_pretty(&Value::from_iter(events.iter().map(event_document))),
        ),
    ];
    let documents = documents.into_iter().map(|(name, text)| DiagnosticFile {
        name: name.to_owned(),
        error: text
            .as_ref()
            .err()
            .map(ToString::to_string)
            .unwrap_or_default(),
        content: text.unwrap_or_default().into(),
    });
    Ok((
        diagnostics.node,
        documents.chain(diagnostics.files).collect(),
    ))
}

fn write(file: File, files: &[DiagnosticFile], unix_seconds: u64) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for file in files.iter().filter(|it| it.error.is_empty()) {
        let mut header = tar::Header::new_gnu();
        header.set_size(file.content.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(unix_seconds);
        archive.append_data(
            &mut header,
            format!("{DIRECTORY}/{}", file.name),
            &*file.content,
        )?;
    }
    archive.into_inner()?.finish().map(drop)
}
