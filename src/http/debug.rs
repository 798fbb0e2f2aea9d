//! `/debug/pprof`: profiles of this process, at the paths that `go tool pprof` expects.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{ConnectInfo, Query, State},
    response::{IntoResponse, Response},
    routing::get,
};
use http::{StatusCode, header};
use serde::Deserialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Caller, failure};
use crate::{
    clock::Clock,
    config::{DebugConfig, Exposure},
    profiles::{self, CpuProfiler, ProfileError},
    security::{Access, Denied},
    workers::{self, TaskRegistry},
};

/// Default duration of a CPU profile, in seconds.
const SECONDS_DEFAULT: u64 = 30;
/// Longest duration of a CPU profile, in seconds.
const SECONDS_MAX: u64 = 60;

const INDEX: &str = "\
profile?seconds=30  CPU profile over this many seconds
heap                memory in use, by the functions that allocated it
goroutine           running tasks by name; ?debug=1 returns text, ?debug=2 lists each task

Read them with go tool pprof: go tool pprof http://HOST:PORT/debug/pprof/profile
";

/// State of the profile endpoints.
#[derive(Clone)]
pub struct Debugging {
    exposure: Exposure,
    clock: Arc<dyn Clock>,
    registry: TaskRegistry,
    /// Allows one profile at a time, over all connections. Taking a profile uses CPU time, which would distort any
    /// concurrent profile.
    permit: Arc<Semaphore>,
}

impl Debugging {
    /// Creates the state for profiling this process and the tasks in `registry`.
    #[must_use]
    pub fn new(config: DebugConfig, clock: Arc<dyn Clock>, registry: TaskRegistry) -> Self {
        Self {
            exposure: config.pprof,
            clock,
            registry,
            permit: Arc::new(Semaphore::new(1)),
        }
    }

    fn admit(&self, caller: &Caller) -> Result<OwnedSemaphorePermit, ProfileRefusal> {
        match self.exposure {
            Exposure::Off => return Err(ProfileRefusal::Off),
            Exposure::Loopback | Exposure::All if caller.is_operator() => {}
            Exposure::Loopback | Exposure::All if !matches!(caller.access, Access::Open) => {
                return Err(ProfileRefusal::NoAdmin(Denied::Admin));
            }
            Exposure::Loopback => return Err(ProfileRefusal::NotLocal),
            Exposure::All => {}
        }
        let permit = Arc::clone(&self.permit).try_acquire_owned();
        permit.map_err(|_busy| ProfileRefusal::Busy)
    }
}

/// Why a profile was not returned.
#[derive(Debug, thiserror::Error)]
enum ProfileRefusal {
    #[error("profiles are disabled: debug.pprof is off")]
    Off,
    #[error(
        "profiles are only served to clients on a loopback address: set debug.pprof to all to serve them to other clients"
    )]
    NotLocal,
    #[error(transparent)]
    NoAdmin(Denied),
    #[error(
        "another profile is in progress, and a node takes one at a time: try again when it has finished"
    )]
    Busy,
    #[error("seconds is {0}: 1 to {SECONDS_MAX} are allowed")]
    Seconds(String),
    #[error(
        "the client has closed its side of the connection, which cancels a CPU profile: keep the connection open"
    )]
    Disconnected,
    #[error(transparent)]
    Profile(#[from] ProfileError),
    #[error("the profile was aborted: {0}")]
    Aborted(#[from] tokio::task::JoinError),
}

impl IntoResponse for ProfileRefusal {
    fn into_response(self) -> Response {
        let (status, code) = match &self {
            Self::Off => (StatusCode::NOT_FOUND, "NOT_FOUND"),
            Self::NotLocal | Self::NoAdmin(_) => (StatusCode::FORBIDDEN, "PERMISSION_DENIED"),
            Self::Busy => (StatusCode::TOO_MANY_REQUESTS, "RESOURCE_EXHAUSTED"),
            Self::Seconds(_) | Self::Disconnected => (StatusCode::BAD_REQUEST, "INVALID_ARGUMENT"),
            #[cfg(not(feature = "profiling"))]
            Self::Profile(ProfileError::Absent) => (StatusCode::NOT_IMPLEMENTED, "UNIMPLEMENTED"),
            Self::Profile(_) | Self::Aborted(_) => (StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL"),
        };
        failure(status, code, &self.to_string())
    }
}

pub(super) fn routes(debugging: Debugging) -> Router {
    Router::new()
        .route("/debug/pprof/", get(index))
        .route("/debug/pprof", get(index))
        .route("/debug/pprof/profile", get(profile))
        .route("/debug/pprof/heap", get(heap))
        .route("/debug/pprof/goroutine", get(goroutine))
        .with_state(debugging)
}

#[derive(Deserialize)]
struct Parameters {
    seconds: Option<String>,
    debug: Option<String>,
}

type ProfileRequest = (State<Debugging>, ConnectInfo<Caller>, Query<Parameters>);

async fn index(
    State(debugging): State<Debugging>,
    ConnectInfo(caller): ConnectInfo<Caller>,
) -> Result<&'static str, ProfileRefusal> {
    let _permit = debugging.admit(&caller)?;
    Ok(INDEX)
}

/// Takes a CPU profile. Stops when the client disconnects, so that other profiles can start.
async fn profile(
    (State(debugging), ConnectInfo(caller), Query(parameters)): ProfileRequest,
) -> Result<Response, ProfileRefusal> {
    let permit = debugging.admit(&caller)?;
    let seconds = match parameters.seconds {
        None => SECONDS_DEFAULT,
        Some(text) => {
            let seconds = text.parse().ok();
            let seconds = seconds.filter(|seconds| (1..=SECONDS_MAX).contains(seconds));
            seconds.ok_or(ProfileRefusal::Seconds(text))?
        }
    };
    let began = debugging.clock.monotonic();
    let profiler = CpuProfiler::begin()?;
    tokio::select! {
        biased;
        () = caller.disconnected() => return Err(ProfileRefusal::Disconnected),
        () = debugging.clock.sleep(Duration::from_secs(seconds)) => {}
    }
    let lasted = debugging.clock.monotonic().saturating_sub(began);
    render(permit, "profile", move || profiler.finish(lasted)).await
}

async fn heap(
    (State(debugging), ConnectInfo(caller), Query(_)): ProfileRequest,
) -> Result<Response, ProfileRefusal> {
    let permit = debugging.admit(&caller)?;
    render(permit, "heap", profiles::heap).await
}

async fn goroutine(
    (State(debugging), ConnectInfo(caller), Query(parameters)): ProfileRequest,
) -> Result<Response, ProfileRefusal> {
    let permit = debugging.admit(&caller)?;
    let tasks = debugging.registry.tasks();
    match parameters.debug.as_deref() {
        None | Some("0") => render(permit, "goroutine", move || profiles::tasks(&tasks)).await,
        Some(debug) => Ok(profiles::describe(&tasks, debug != "1").into_response()),
    }
}

/// Runs `make` on a thread for blocking work, and returns the profile as a file.
async fn render(
    permit: OwnedSemaphorePermit,
    name: &'static str,
    make: impl FnOnce() -> Result<Vec<u8>, ProfileError> + Send + 'static,
) -> Result<Response, ProfileRefusal> {
    let work = move || {
        // Holds the permit until the work is done, even if the client has disconnected, so that no other profile starts
        // meanwhile.
        let _permit = permit;
        make()
    };
    let profile = workers::run_blocking(work).await??;
    let attachment = format!("attachment; filename=\"{name}.pb.gz\"");
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, attachment.as_str()),
    ];
    Ok((headers, profile).into_response())
}
