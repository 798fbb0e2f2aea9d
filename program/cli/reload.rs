//! `shard-cache reload PID`: makes a node reload its configuration, and reports the result.
//!
//! The command needs neither the ports of the node nor credentials. It connects to a Unix socket in the abstract
//! namespace of Linux, whose name contains the process id of the node. The response consists of one byte with the exit
//! code, and the text to print.
//!
//! systemd runs the command with the current environment of the service, but the node still has the environment that it
//! started with. The command therefore sends its own environment variables. The node loads its configuration with these
//! variables if both processes belong to the same run of a systemd service, which means that they have the same
//! `INVOCATION_ID`.

use std::{
    collections::BTreeMap,
    io::{self, Read as _, Write as _},
    net::Shutdown,
    os::{linux::net::SocketAddrExt as _, unix::net},
    time::Duration,
};

use rustix::process::{Pid, getpid, getuid};
use serde::{Deserialize, Serialize};
use shard_cache_client::cluster::ReloadResponse;
use tokio::net::{UnixListener, UnixStream};

use super::{
    connection::block_on,
    exit::{Exit, Failure},
    local::process::ProcessId,
    node::render_reload,
    output,
};
use crate::{clock::Clock, config::environment, node::ReloadError};

/// Timeout for the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of the text in a response, in bytes. Longer text is truncated, so that it fits into the buffer of the
/// socket and the node's write does not block.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// Timeout for a request after its connection was accepted.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a request, in bytes. A request contains the command's environment variables.
const REQUEST_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
const ROOT: u32 = 0;

/// What `shard-cache reload` sends to the node, as JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    /// `INVOCATION_ID` of the command.
    run: Option<String>,
    variables: BTreeMap<String, String>,
}

impl Request {
    fn from_this_process() -> Self {
        Self {
            run: environment::variable(RUN_VARIABLE),
            variables: environment::variables(),
        }
    }
}

/// systemd sets this variable to the same value in all processes of one run of a service.
const RUN_VARIABLE: &str = "INVOCATION_ID";

pub(super) fn run(pid: i32) -> Result<Exit, Failure> {
    let (exit, text) = send_request(pid).map_err(|error| {
        let message = format!("process {pid} does not respond like a node: {error}");
        Failure::new(Exit::Unreachable, "UNREACHABLE", message)
    })?;
    match exit {
        0 => output::write_line(&text).map(|()| Exit::Ok),
        7 => Err(Failure::new(Exit::ConfigInvalid, "CONFIG_INVALID", text)),
        _ => Err(Failure::failed(text)),
    }
}

/// Sends the request, and returns the exit code and the text of the response.
fn send_request(pid: i32) -> io::Result<(u8, String)> {
    let process = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    let stream = net::UnixStream::connect_addr(&address(process)?)?;
    stream.set_nonblocking(true)?;
    // Checks which process owns the socket, because another process could have bound this name before the node.
    let found = block_on(async { Ok(UnixStream::from_std(stream).map(with_peer)) });
    let found = found.map_err(|failure| io::Error::other(failure.message))??;
    let (Some(peer), mut stream) = found? else {
        return Err(io::Error::other(
            "cannot determine the process behind the socket",
        ));
    };
    if peer != pid {
        return Err(io::Error::other(format!(
            "the socket belongs to process {peer}"
        )));
    }
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(&serde_json::to_vec(&Request::from_this_process())?)?;
    stream.shutdown(Shutdown::Write)?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    let (exit, text) = response.split_first().ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((*exit, String::from_utf8_lossy(text).into_owned()))
}

fn with_peer(stream: UnixStream) -> io::Result<(Option<i32>, net::UnixStream)> {
    Ok((stream.peer_cred()?.pid(), stream.into_std()?))
}

/// Address of the socket of a process.
fn address(process: Pid) -> io::Result<net::SocketAddr> {
    // The name includes the start time of the process, because processes in different containers can share a network
    // namespace and have the same process id.
    let process = ProcessId::of(process);
    net::SocketAddr::from_abstract_name(format!("shard-cache reload {process}"))
}

/// Receives reload requests in the node.
pub(super) struct ReloadRequests(Option<UnixListener>);

impl ReloadRequests {
    /// Starts to listen. If this fails, the node runs without support for the command.
    pub(super) fn listen() -> Self {
        let listener = || {
            let listener = net::UnixListener::bind_addr(&address(getpid())?)?;
            listener.set_nonblocking(true)?;
            UnixListener::from_std(listener)
        };
        let listener = listener().inspect_err(|error| {
            tracing::warn!(%error, "`shard-cache reload` does not work for this node. Use SIGHUP instead");
        });
        Self(listener.ok())
    }

    /// Waits for the next request from root or from the Unix user that runs the node. Closes the connections of other
    /// users. Cancel-safe.
    pub(super) async fn next(&self, clock: &dyn Clock) -> ReloadRequest {
        let Some(listener) = &self.0 else {
            return std::future::pending().await;
        };
        loop {
            match listener.accept().await {
                Ok((stream, _)) if is_allowed(&stream) => return ReloadRequest(stream),
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a reload request");
                    clock.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

fn is_allowed(stream: &UnixStream) -> bool {
    let peer = stream.peer_cred();
    peer.is_ok_and(|peer| [ROOT, getuid().as_raw()].contains(&peer.uid()))
}

/// An accepted reload request. The `shard-cache reload` command that sent it waits for the response.
pub(super) struct ReloadRequest(UnixStream);

impl ReloadRequest {
    /// Reloads the configuration, and sends the result.
    pub(super) fn response(self, reload: impl FnOnce() -> Result<ReloadResponse, ReloadError>) {
        let result = self.0.into_std().and_then(|mut command| {
            let (exit, text) = reload_config(&read(&mut command)?, reload);
            let mut response = vec![exit as u8];
            response.extend(text.bytes().take(RESPONSE_BYTES_MAX));
            command.write_all(&response)
        });
        if let Err(error) = result {
            tracing::warn!(%error, "cannot respond to a reload request");
        }
    }
}

fn read(command: &mut net::UnixStream) -> io::Result<Request> {
    command.set_nonblocking(false)?;
    command.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    command.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    let mut request = Vec::new();
    command.take(REQUEST_BYTES_MAX).read_to_end(&mut request)?;
    Ok(serde_json::from_slice(&request)?)
}

fn reload_config(
    request: &Request,
    reload: impl FnOnce() -> Result<ReloadResponse, ReloadError>,
) -> (Exit, String) {
    let is_same_service =
        request.run.is_some() && request.run == environment::variable(RUN_VARIABLE);
    let previous =
        is_same_service.then(|| environment::replace_variables(Some(request.variables.clone())));
    let error = match reload() {
        Ok(reloaded) => return (Exit::Ok, render_reload(&reloaded)),
        Err(error) => error,
    };
    // After a failed reload, the node keeps its previous configuration, so the previous environment variables are
    // restored as well.
    if let Some(previous) = previous {
        environment::replace_variables(previous);
    }
    let exit = match error {
        ReloadError::Config(_) => Exit::ConfigInvalid,
        ReloadError::Security(_) | ReloadError::Logs(_) | ReloadError::NoSource => Exit::Failed,
    };
    (exit, error.to_string())
}
