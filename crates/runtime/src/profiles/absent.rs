//! Replacements for CPU and heap profiles in builds without the feature `profiling`. They always fail.

use std::{convert::Infallible, time::Duration};

use super::ProfileError;

pub struct CpuProfiler(Infallible);

impl CpuProfiler {
    pub const fn begin() -> Result<Self, ProfileError> {
        Err(ProfileError::Absent)
    }

    pub const fn finish(self, _lasted: Duration) -> Result<Vec<u8>, ProfileError> {
        match self.0 {}
    }
}

pub const fn heap() -> Result<Vec<u8>, ProfileError> {
    Err(ProfileError::Absent)
}
