//! Connection flags of client commands, and their runtime.

use std::{
    future::Future,
    io,
    path::{Path, PathBuf},
    pin::{Pin, pin},
    time::Duration,
};

use clap::{Args, ValueEnum, builder::StringValueParser};
use shard_cache_client::{
    CallOptions, Client, ClientError, ClientOptions, Consistency, TlsOptions,
};

use super::{
    exit::{Exit, Failure},
    forms::{self, Trimmed},
    output::OutputArguments,
};
use crate::{
    clock::{Clock, SystemClock},
    config::{TextError, parse_boolean, parse_timeout, read_pem, read_text},
};

/// Largest file with a token or a password that is read, in bytes.
const PASSWORD_BYTES_MAX: u64 = 64 * 1024;

/// Options of commands that send requests to a node.
#[derive(Debug, Args)]
pub struct QueryArguments {
    /// Address of a node. Of several, separated by commas, the first reachable one is used.
    #[arg(
        long = "endpoint",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        value_parser = Trimmed(StringValueParser::new()),
        default_value = "localhost:8080",
        env = "SHARD_CACHE_ENDPOINT"
    )]
    pub(crate) endpoints: Vec<String>,
    /// Timeout for connecting to the node, and also for each response.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "5s",
        value_parser = parse_timeout,
        env = "SHARD_CACHE_TIMEOUT"
    )]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub credentials: CredentialArguments,
    #[command(flatten)]
    pub output: OutputArguments,
}

/// Credentials of the client, and the CA of the nodes.
#[derive(Debug, Args)]
pub struct CredentialArguments {
    /// File with the token of a user, as printed by `shard-cache user new`.
    #[arg(long, value_name = "FILE", env = "SHARD_CACHE_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// PEM file with the CA that issued the certificates of the nodes. Enables TLS.
    #[arg(long, value_name = "FILE", env = "SHARD_CACHE_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// PEM file with a client certificate and its private key, for nodes that require one.
    #[arg(long, value_name = "FILE", env = "SHARD_CACHE_CERTIFICATE_FILE")]
    certificate_file: Option<PathBuf>,
}

/// Reads a file with a token or a password, if one is set. Removes the line ends at its end.
pub(crate) fn password(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let text = read(file, |file| read_text(file, PASSWORD_BYTES_MAX))?;
    Ok(text.map(|text| text.trim_end_matches('\n').to_owned()))
}

/// Reads a file with certificates or keys, if one is set.
pub(crate) fn pem(file: Option<&Path>) -> Result<Option<String>, Failure> {
    read(file, read_pem)
}

/// Reads a file, if one is set. An empty path counts as not set.
fn read(
    file: Option<&Path>,
    reader: fn(&Path) -> Result<String, TextError>,
) -> Result<Option<String>, Failure> {
    let Some(file) = file.filter(|file| !file.as_os_str().is_empty()) else {
        return Ok(None);
    };
    reader(file)
        .map(Some)
        .map_err(|error| Failure::failed(format!("{}: {error}", file.display())))
}

impl CredentialArguments {
    /// The token of the user. An empty file counts as no token.
    pub(crate) fn token(&self) -> Result<Option<String>, Failure> {
        Ok(password(self.token_file.as_deref())?.filter(|token| !token.trim().is_empty()))
    }

    /// Options for TLS. `None` for an unencrypted connection.
    pub(crate) fn tls(&self) -> Result<Option<TlsOptions>, Failure> {
        let identity = pem(self.certificate_file.as_deref())?;
        let Some(authorities) = pem(self.ca_file.as_deref())? else {
            return match identity {
                None => Ok(None),
                Some(_) => Err(Failure::new(
                    Exit::Usage,
                    "NO_AUTHORITY",
                    "a client certificate needs TLS: also set --ca-file to the CA that issued the certificates of the nodes",
                )),
            };
        };
        Ok(Some(TlsOptions {
            authorities: authorities.into_bytes(),
            identity: identity.unwrap_or_default().into_bytes(),
        }))
    }
}

impl QueryArguments {
    /// Connects to the first reachable node.
    pub async fn connect(&self) -> Result<Client, Failure> {
        self.connect_to(&self.endpoints).await
    }

    /// Like [`Self::connect`], with other endpoints.
    pub(crate) async fn connect_to(&self, endpoints: &[String]) -> Result<Client, Failure> {
        let options = ClientOptions {
            connect_timeout: self.timeout,
            timeout: self.timeout,
            ..ClientOptions::default()
        };
        let client = match self.credentials.tls()? {
            Some(tls) => Client::connect_secured(endpoints, options, &tls).await?,
            None => Client::connect_any(endpoints, options).await?,
        };
        if let Some(token) = self.credentials.token()? {
            client.authorize(&token)?;
        }
        Ok(client)
    }

    /// Connects, sends one request and waits for the response.
    pub(crate) fn call<T>(
        &self,
        request: impl AsyncFnOnce(&Client) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        block_on(async { Ok(request(&self.connect().await?).await?) })
    }
}

/// Pause between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `--wait`: how long to wait for a condition.
#[derive(Clone, Copy, Debug, Args)]
pub struct WaitArguments {
    /// Repeat the check until it succeeds, for up to this time.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "0s",
        value_parser = parse_timeout,
        env = "SHARD_CACHE_WAIT"
    )]
    wait: Duration,
}

impl WaitArguments {
    /// Repeats a check until `is_over` accepts the result or the time has passed, but at least once. Returns the last
    /// result.
    pub(crate) async fn poll<T>(
        &self,
        check: impl AsyncFn() -> Result<T, Failure>,
        is_over: impl Fn(&Result<T, Failure>) -> bool,
    ) -> Result<T, Failure> {
        let clock = SystemClock::new();
        let until = clock.monotonic() + self.wait;
        loop {
            let result = check().await;
            if is_over(&result) || clock.monotonic() >= until {
                return result;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }
}

/// Consistency options of a request.
#[derive(Clone, Copy, Debug, Args)]
pub struct ConsistencyArguments {
    /// How many owners of the key must take part in the request. Default: quorum.
    #[arg(long, value_enum, value_parser = forms::keyword::<Level>(), env = "SHARD_CACHE_CONSISTENCY")]
    consistency: Option<Level>,
    /// Succeed even if fewer owners are available than --consistency requires, but at least one. The output then says
    /// `degraded`.
    #[arg(long, value_parser = parse_boolean, env = "SHARD_CACHE_DEGRADE")]
    degrade: bool,
}

/// A consistency level.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Level {
    One,
    Quorum,
    All,
}

impl Level {
    /// Converts the level for the client. `None` leaves the choice to the node, which uses a quorum.
    pub(crate) const fn consistency(level: Option<Self>) -> Consistency {
        match level {
            None => Consistency::Default,
            Some(Self::One) => Consistency::One,
            Some(Self::Quorum) => Consistency::Quorum,
            Some(Self::All) => Consistency::All,
        }
    }
}

impl ConsistencyArguments {
    /// Converts the options for the client.
    pub fn options(self) -> CallOptions {
        CallOptions {
            consistency: Level::consistency(self.consistency),
            degrade: self.degrade,
            timeout: None,
        }
    }
}

/// Runs a client command on a new runtime.
pub fn block_on<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    /// Not generic, so that the runtime's code is compiled once instead of once per command.
    fn run(command: Pin<&mut dyn Future<Output = ()>>) -> io::Result<()> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build()?.block_on(command);
        Ok(())
    }
    let mut result = None;
    run(pin!(async { result = Some(command.await) }))
        .map_err(|error| Failure::system("cannot start the runtime", &error))?;
    result.expect("the command has ended")
}
