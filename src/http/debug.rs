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

    /// All profiles by their file names, or why each is missing. Takes a CPU profile unless `cpu` is zero. The caller
    /// must have checked that the client is an operator.
    pub async fn profiles(&self, cpu: Duration) -> Vec<(&'static str, Result<Vec<u8>, String>)> {
        let permit = || match self.exposure {
            Exposure::Off => Err(ProfileRefusal::Off),
            Exposure::Loopback | Exposure::All => self.permit(),
        };
        let mut taken = Vec::new();
        if !cpu.is_zero() {
            let profile = async { self.cpu_profile(permit()?, cpu.as_secs().to_string()).await };
            taken.push(("cpu.pb.gz", profile.await));
        }
        let heap = async { render(permit()?, profiles::heap).await };
        taken.push(("heap.pb.gz", heap.await));
        let tasks = |_permit| profiles::describe(&self.registry.tasks(), false).into_bytes();
        taken.push(("tasks.txt", permit().map(tasks)));
        let with_text =
            |(name, it): (_, Result<_, ProfileRefusal>)| (name, it.map_err(|it| it.to_string()));
        taken.into_iter().map(with_text).collect()
    }

    /// Takes a CPU profile. Dropping the future stops it.
    async fn cpu_profile(
        &self,
        permit: OwnedSemaphorePermit,
        seconds: String,
    ) -> Result<Vec<u8>, ProfileRefusal> {
        let valid = seconds
            .parse()
            .ok()
            .filter(|it| (1..=SECONDS_MAX).contains(it));
        let duration = Duration::from_secs(valid.ok_or(ProfileRefusal::Seconds(seconds))?);
        let began = self.clock.monotonic();
        let profiler = CpuProfiler::begin()?;
        self.clock.sleep(duration).await;
        let lasted = self.clock.monotonic().saturating_sub(began);
        render(permit, move || profiler.finish(lasted)).await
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
        self.permit()
    }

    fn permit(&self) -> Result<OwnedSemaphorePermit, ProfileRefusal> {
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
    let seconds = (parameters.seconds).unwrap_or_else(|| SECONDS_DEFAULT.to_string());
    tokio::select! {
        biased;
        profile = debugging.cpu_profile(permit, seconds) => Ok(attachment("profile", profile?)),
        () = caller.disconnected() => Err(ProfileRefusal::Disconnected),
    }
}

async fn heap(
    (State(debugging), ConnectInfo(caller), Query(_)): ProfileRequest,
) -> Result<Response, ProfileRefusal> {
    let permit = debugging.admit(&caller)?;
    Ok(attachment("heap", render(permit, profiles::heap).await?))
}

async fn goroutine(
    (State(debugging), ConnectInfo(caller), Query(parameters)): ProfileRequest,
) -> Result<Response, ProfileRefusal> {
    let permit = debugging.admit(&caller)?;
    let tasks = debugging.registry.tasks();
    match parameters.debug.as_deref() {
        None | Some("0") => {
            let profile = render(permit, move || profiles::tasks(&tasks)).await?;
            Ok(attachment("goroutine", profile))
        }
        Some(debug) => Ok(profiles::describe(&tasks, debug != "1").into_response()),
    }
}

/// Runs `make` on a thread for blocking work.
async fn render(
    permit: OwnedSemaphorePermit,
    make: impl FnOnce() -> Result<Vec<u8>, ProfileError> + Send + 'static,
) -> Result<Vec<u8>, ProfileRefusal> {
    let work = move || {
        // Holds the permit until the work is done, even if the client has disconnected, so that no other profile starts
        // meanwhile.
        let _permit = permit;
        make()
    };
    Ok(workers::run_blocking(work).await??)
}

fn attachment(name: &str, profile: Vec<u8>) -> Response {
    let attachment = format!("attachment; filename=\"{name}.pb.gz\"");
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, attachment.as_str()),
    ];
    (headers, profile).into_response()
}
