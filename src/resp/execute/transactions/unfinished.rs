//! The reasons why an attempt does not complete.

use super::run::Results;
use crate::{
    coordinator::transaction::Setback,
    frontend::ApiError,
    resp::{execute::errors::refused, wire::fault::Fault},
};

/// Why an attempt has not completed.
#[derive(Debug)]
pub(super) enum Unfinished {
    /// Another transaction holds the lease of a key. Nothing was stored.
    Leased,
    /// Another client has changed a key. Nothing was stored.
    Conflict,
    /// A member needs a long run, for which this attempt is not prepared. Nothing was stored.
    Long,
    /// SCRIPT KILL has stopped a script. Nothing was stored.
    Killed,
    Fault(Fault),
    Refused(ApiError),
}

impl Unfinished {
    pub(super) fn results(&self) -> Results {
        Results::of(match self {
            Self::Leased | Self::Conflict | Self::Long | Self::Killed => Fault::Contended.into(),
            Self::Fault(fault) => fault.clone().into(),
            Self::Refused(refusal) => refused(refusal),
        })
    }
}

impl From<ApiError> for Unfinished {
    fn from(refusal: ApiError) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Setback> for Unfinished {
    fn from(setback: Setback) -> Self {
        match setback {
            Setback::Leased => Self::Leased,
            Setback::Conflict => Self::Conflict,
            Setback::Failed(error) => Self::Refused(error.into()),
        }
    }
}
