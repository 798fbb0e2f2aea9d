//! `shard-cache version`.

use serde_json::json;

use super::{
    exit::{Exit, Failure},
    output::OutputArguments,
};
use crate::{
    protocol::{NEWEST, OLDEST},
    wal::FORMAT_VERSION,
};

/// The test-only Cargo features that are enabled in this build. Released binaries have none.
const FEATURES: &[&str] = &[
    #[cfg(feature = "planted-bugs")]
    "planted-bugs",
];

/// The kind of this build: `fast` from `make build`, `sim` from `make build-sim`, or `quick` without optimisations.
const BUILD: &str = match (cfg!(debug_assertions), option_env!("BUILD_PROFILE")) {
    (false, _) => "fast",
    (true, Some(profile)) if matches!(profile.as_bytes(), b"sim") => "sim",
    (true, _) => "quick",
};

/// The warning to show if this build is unoptimised. `None` in an optimised build.
pub(super) const UNOPTIMISED: Option<&str> = match BUILD.as_bytes() {
    b"quick" => Some(
        "this is an unoptimised build, for evaluation and tests only: `make build` creates an optimised one",
    ),
    _ => None,
};

pub(super) fn run(output: OutputArguments) -> Result<Exit, Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let features = if FEATURES.is_empty() {
        "none".to_owned()
    } else {
        FEATURES.join(", ")
    };
    output.print(
        &format!("shard-cache {version}\nfeatures: {features}\nbuild: {BUILD}\nprotocol: {OLDEST} to {NEWEST}\nlog format: {FORMAT_VERSION}"),
        &json!({
            "name": "shard-cache",
            "version": version,
            "features": FEATURES,
            "build": BUILD,
            "protocol_min": OLDEST,
            "protocol_max": NEWEST,
            "log_format": FORMAT_VERSION,
        }),
    )?;
    Ok(Exit::Ok)
}
