//! `shard-cache version`.

use serde_json::json;

use super::{
    exit::{Exit, Failure},
    output::OutputArguments,
};

/// The test-only Cargo features that are enabled in this build. Released binaries have none.
const FEATURES: &[&str] = &[
    #[cfg(feature = "planted-bugs")]
    "planted-bugs",
];

/// The warning to show if this build is unoptimised. `None` in an optimised build.
pub(super) const UNOPTIMISED: Option<&str> = if cfg!(debug_assertions) {
    Some(
        "this is an unoptimised build, for evaluation and tests only: `make build` creates an optimised one",
    )
} else {
    None
};

const BUILD: &str = if UNOPTIMISED.is_some() {
    "quick"
} else {
    "fast"
};

pub(super) fn run(output: OutputArguments) -> Result<Exit, Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let features = if FEATURES.is_empty() {
        "none".to_owned()
    } else {
        FEATURES.join(", ")
    };
    output.print(
        &format!("shard-cache {version}\nfeatures: {features}\nbuild: {BUILD}"),
        &json!({
            "name": "shard-cache",
            "version": version,
            "features": FEATURES,
            "build": BUILD,
        }),
    )?;
    Ok(Exit::Ok)
}
