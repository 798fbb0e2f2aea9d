//! Intentional bugs, which the tests with real nodes must detect. This module exists only in builds with the feature
//! `planted-bugs`, which are never released.
//!
//! The environment variable [`VARIABLE`] selects the bug. If it is not set, a build with this feature does not start a
//! node. A process cannot switch to another bug.

use std::{fmt, str::FromStr, sync::OnceLock};

/// Environment variable that selects the bug.
pub const VARIABLE: &str = "SHARD_CACHE_PLANT";

static PLANTED: OnceLock<Bug> = OnceLock::new();

/// A typical bug of a replicated cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// A write is sent to only one owner, and acknowledged when this owner has stored it. The others receive it only by
    /// repair.
    AckBeforeStore,
    /// A write is acknowledged when one owner has stored it. The hints for owners that missed the write are dropped,
    /// and repair is disabled.
    HintsDropped,
    /// A delete removes the value without a tombstone.
    DeletesForgotten,
    /// An owner replaces a record by any record that it receives later, even if the version of the received one is
    /// older.
    StaleWins,
    /// A restarted node counts as a full owner, which has every acknowledged write, without copying any data. Repair is
    /// disabled.
    EmptyIsFull,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 5] = [
        Self::AckBeforeStore,
        Self::HintsDropped,
        Self::DeletesForgotten,
        Self::StaleWins,
        Self::EmptyIsFull,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AckBeforeStore => "ack_before_store",
            Self::HintsDropped => "hints_dropped",
            Self::DeletesForgotten => "deletes_forgotten",
            Self::StaleWins => "stale_wins",
            Self::EmptyIsFull => "empty_is_full",
        }
    }

    /// Whether this process has the bug.
    #[must_use]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(&self)
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Bug {
    type Err = PlantError;

    fn from_str(name: &str) -> Result<Self, PlantError> {
        let mut all = Self::ALL.into_iter();
        all.find(|bug| bug.name() == name)
            .ok_or_else(|| PlantError::Unknown {
                name: name.to_owned(),
            })
    }
}

/// Activates the bug with this name for the rest of the process.
///
/// # Errors
/// If `name` is `None` or unknown, or if the process already has another bug. Nothing changes then.
pub fn plant(name: Option<&str>) -> Result<Bug, PlantError> {
    let bug = name.ok_or(PlantError::NotSet)?.parse()?;
    let planted = *PLANTED.get_or_init(|| bug);
    if planted == bug {
        Ok(bug)
    } else {
        Err(PlantError::Other { planted })
    }
}

/// Whether one owner suffices for a client's write.
pub fn one_owner_suffices() -> bool {
    Bug::AckBeforeStore.is_planted() || Bug::HintsDropped.is_planted()
}

/// Whether hints are dropped.
pub fn drops_hints() -> bool {
    Bug::AckBeforeStore.is_planted() || Bug::HintsDropped.is_planted()
}

/// Whether anti-entropy is disabled. It would otherwise correct the effect of the bug before a test notices it.
pub fn disables_repair() -> bool {
    Bug::HintsDropped.is_planted() || Bug::EmptyIsFull.is_planted()
}

/// Why no bug was activated. The node must not start then.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlantError {
    /// [`VARIABLE`] is not set.
    #[error(
        "this build has intentional bugs (feature `planted-bugs`), and needs one to start: set {VARIABLE} to one of {}",
        known()
    )]
    NotSet,
    /// There is no bug with this name.
    #[error("{VARIABLE}: unknown bug `{name}`; this build has {}", known())]
    Unknown { name: String },
    /// The process already has another bug.
    #[error("this process already has the bug {planted}")]
    Other { planted: Bug },
}

fn known() -> String {
    Bug::ALL.map(Bug::name).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_bugs_parse() {
        for bug in Bug::ALL {
            assert_eq!(bug.name().parse(), Ok(bug));
        }
    }

    #[test]
    fn errors_list_all_bugs() {
        let others = ["", "ack", "Ack_Before_Store", "ack_before_store "].map(Some);
        for name in others.into_iter().chain([None]) {
            let refused = plant(name).unwrap_err().to_string();
            assert!(refused.contains(VARIABLE), "{refused}");
            assert!(
                Bug::ALL.iter().all(|bug| refused.contains(bug.name())),
                "{refused}"
            );
        }
        assert!(Bug::ALL.iter().all(|bug| !bug.is_planted()));
    }
}
