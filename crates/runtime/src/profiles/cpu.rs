//! CPU profiles: which functions use CPU time.

use std::time::{Duration, UNIX_EPOCH};

use pprof::{ProfilerGuard, ProfilerGuardBuilder, Report};
use shard_cache_proto::profile::{Label, Profile, Sample};

use super::{
    ProfileError,
    builder::{FunctionInfo, ProfileBuilder},
    encoded, forget_names,
};

/// Samples per second of CPU time. Not 100, so that samples do not coincide with periodic work.
const FREQUENCY_HZ: i32 = 99;

/// CPU time that one sample represents, in nanoseconds.
const PERIOD_NANOS: i64 = 1_000_000_000 / FREQUENCY_HZ as i64;

/// Samples the stacks of all running threads until it is dropped.
///
/// Only one can run at a time, because a process has only one profiling timer.
pub struct CpuProfiler(ProfilerGuard<'static>);

impl CpuProfiler {
    /// Starts sampling.
    ///
    /// # Errors
    /// [`ProfileError::Cpu`] if another profiler is running or the system refuses the timer.
    pub fn begin() -> Result<Self, ProfileError> {
        let profiler = ProfilerGuardBuilder::default().frequency(FREQUENCY_HZ);
        Ok(Self(profiler.build().map_err(refused)?))
    }

    /// Stops sampling and returns the encoded profile. `lasted` is the duration of the profile.
    ///
    /// Resolving function names takes about a second of CPU time. Call this on a thread that serves no requests.
    ///
    /// # Errors
    /// [`ProfileError`] if the samples cannot be read or encoded.
    pub fn finish(self, lasted: Duration) -> Result<Vec<u8>, ProfileError> {
        let report = self.0.report().build();
        forget_names();
        encoded(&written(&report.map_err(refused)?, lasted))
    }
}

fn refused(error: pprof::Error) -> ProfileError {
    ProfileError::Cpu(error.to_string())
}

/// Converts the samples to a pprof profile. `lasted` is its duration, without the time to start and stop the profiler.
fn written(report: &Report, lasted: Duration) -> Profile {
    let nanos = |duration: Duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    let mut builder = ProfileBuilder::new();
    let samples = builder.value_type("samples", "count");
    let time = builder.value_type("cpu", "nanoseconds");
    let thread = builder.text("thread");
    for (stack, &count) in &report.data {
        let functions = stack.frames.iter().flatten();
        let location_id = functions.map(|function| {
            builder.location(&FunctionInfo {
                name: &function.name(),
                system_name: &function.sys_name(),
                file: &function.filename(),
                line: function.lineno(),
            })
        });
        let location_id = location_id.collect();
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let label = Label {
            key: thread,
            str: builder.text(&stack.thread_name_or_id()),
            ..Label::default()
        };
        builder.profile.sample.push(Sample {
            location_id,
            value: vec![count, count.saturating_mul(PERIOD_NANOS)],
            label: vec![label],
        });
    }
    let began = report.timing.start_time.duration_since(UNIX_EPOCH);
    Profile {
        sample_type: vec![samples, time],
        period_type: Some(time),
        period: PERIOD_NANOS,
        time_nanos: nanos(began.unwrap_or_default()),
        duration_nanos: nanos(lasted),
        ..builder.profile
    }
}
