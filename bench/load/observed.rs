//! Measures the cost of traces and metric scrapes with the script `bench/observed`.

use std::{path::Path, process::Stdio};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use tokio::process::Command;

/// Path of the script, relative to the root of the repository.
const SCRIPT: &str = "bench/observed";

/// CPU time per operation with traces and scrapes, divided by the CPU time without them. Measures this ratio `pairs`
/// times, and returns the median.
///
/// If the caller drops the future, the script still completes its measurement, and then stops its nodes.
pub(crate) async fn measure(binary: &Path, pairs: u32) -> Result<f64> {
    let output = Command::new("python3")
        .arg(SCRIPT)
        .arg("--binary")
        .arg(binary)
        .args(["--output", "json", "--pairs", &pairs.to_string()])
        .stdin(Stdio::null())
        .output()
        .await
        .context("cannot start python3")?;
    // The script exits with 0 if the ratio is at most 1.05, and with 1 if it is higher. In both cases it prints the
    // ratio.
    if !matches!(output.status.code(), Some(0 | 1)) {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("{SCRIPT}: {}", errors.lines().last().unwrap_or_default());
    }
    let report: Value = serde_json::from_slice(&output.stdout).context(SCRIPT)?;
    report["ratio"]
        .as_f64()
        .context("bench/observed printed no ratio")
}
