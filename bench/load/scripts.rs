//! Takes figures from the scripts `bench/observed` and `bench/churn`. If the caller drops a future, its script still
//! completes the measurement, and then stops its nodes.

use std::{path::Path, process::Stdio};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use tokio::process::Command;

/// `max_memory` of the node under churn, in MiB.
const MAX_MEMORY_MIB: f64 = 256.0;
/// Memory that a node may use in addition to `max_memory`, in MiB.
const ALLOWANCE_MIB: f64 = 64.0;

/// CPU time per operation with traces and scrapes, divided by the CPU time without them. Measures this ratio `pairs`
/// times, and returns the median.
pub(crate) async fn observed(binary: &Path, pairs: u32) -> Result<f64> {
    let flags = format!("--output json --pairs {pairs}");
    let output = run("bench/observed", binary, &flags).await?;
    let report: Value = serde_json::from_str(&output).context("bench/observed")?;
    report["ratio"]
        .as_f64()
        .context("bench/observed printed no ratio")
}

/// Peak resident memory minus `ALLOWANCE_MIB`, divided by `max_memory`, in three phases with different value sizes.
pub(crate) async fn churn(binary: &Path, phase_seconds: u32) -> Result<f64> {
    let minutes = 3.0 * f64::from(phase_seconds) / 60.0;
    let flags =
        format!("--limit-mib {MAX_MEMORY_MIB} --minutes {minutes} --phase-seconds {phase_seconds}");
    let output = run("bench/churn", binary, &flags).await?;
    let peak = output
        .lines()
        .find_map(|line| line.strip_prefix("worst: ")?.split_once(" MiB"));
    let peak_mib: f64 = peak.context("bench/churn printed no peak")?.0.parse()?;
    Ok((peak_mib - ALLOWANCE_MIB) / MAX_MEMORY_MIB)
}

/// Returns the output of a script, whose path is relative to the root of the repository.
async fn run(script: &str, binary: &Path, flags: &str) -> Result<String> {
    let output = Command::new("python3")
        .args([script, "--binary"])
        .arg(binary)
        .args(flags.split(' '))
        .stdin(Stdio::null())
        .output()
        .await
        .context("cannot start python3")?;
    // Exit code 1 means that the figure misses its goal. The script still prints it.
    if !matches!(output.status.code(), Some(0 | 1)) {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("{script}: {}", errors.lines().last().unwrap_or_default());
    }
    Ok(String::from_utf8(output.stdout)?)
}
