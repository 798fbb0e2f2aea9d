//! `shard-cache healthcheck`: sends a health probe over HTTP, for container images without a shell or curl.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use clap::{Args, ValueEnum};
use shard_cache_launcher::http;
use shard_cache_membership::resolver::HostResolver;

use super::{
    connection::block_on,
    exit::{Exit, Failure},
    forms, output,
};
use crate::{
    clock::{Clock as _, SystemClock},
    config::{self, Config, parse_timeout},
};

/// Default of `--timeout`. It also applies if the option is 0.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Check the health of a node over HTTP.
///
/// Exits with 0 if the node responds with status 200, and with 1 otherwise. Environment variables with invalid values
/// are ignored.
#[derive(Debug, Args)]
pub struct HealthcheckArguments {
    /// HTTP address of the node. Default: the address in the configuration.
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_parser = host_and_port,
        env = "SHARD_CACHE_HTTP_ENDPOINT"
    )]
    http: Option<String>,
    /// Health endpoint to query.
    #[arg(
        long,
        value_enum,
        default_value_t,
        value_parser = forms::keyword::<Probe>(),
        env = "SHARD_CACHE_HEALTHCHECK"
    )]
    probe: Probe,
    /// Timeout. 0 means the default.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "2s",
        value_parser = parse_timeout,
        env = "SHARD_CACHE_TIMEOUT"
    )]
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Probe {
    /// /health: whether the node responds.
    #[default]
    Health,
    /// /livez: whether the process responds. If not, restart it.
    Live,
    /// /readyz: whether the node is ready for requests.
    Ready,
}

impl Probe {
    const fn path(self) -> &'static str {
        match self {
            Self::Health => "/health",
            Self::Live => "/livez",
            Self::Ready => "/readyz",
        }
    }
}

/// Parses `HOST:PORT`, or a URL with both.
fn host_and_port(text: &str) -> Result<String, String> {
    let address = text.trim().trim_start_matches("http://");
    let address = address.trim_end_matches('/');
    let port = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty());
    let is_port = port.is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if is_port {
        Ok(address.to_owned())
    } else {
        Err(format!(
            "`{text}`; expected HOST:PORT, such as localhost:8081"
        ))
    }
}

pub fn run(arguments: &HealthcheckArguments) -> Result<Exit, Failure> {
    let timeout = match arguments.timeout {
        Duration::ZERO => TIMEOUT,
        timeout => timeout,
    };
    let (host, addresses) = match &arguments.http {
        Some(host) => (host.clone(), resolve(host, timeout)?),
        None => {
            let addresses = http_addresses(&load_config())?;
            (addresses[0].to_string(), addresses)
        }
    };
    let mut failure = Failure::failed(format!("{host} has no address"));
    let (path, headers) = (arguments.probe.path(), [("host", &*host)]);
    for address in addresses {
        let response = http::request(address, "GET", path, &headers, b"", timeout);
        match block_on(async { Ok(response.await) })? {
            Ok(response) if response.status == 200 => {
                output::write_line(&output::printable(response.text().trim()))?;
                return Ok(Exit::Ok);
            }
            Ok(response) => {
                let (status, text) = (response.status, response.text());
                let message = format!("{host} responded with status {status}: {}", text.trim());
                return Err(Failure::failed(message));
            }
            Err(error) => failure = Failure::failed(error),
        }
    }
    Err(failure)
}

/// Resolves `host:port`.
fn resolve(host: &str, timeout: Duration) -> Result<Vec<SocketAddr>, Failure> {
    let resolver = HostResolver::default();
    let lookup = async {
        tokio::select! {
            biased;
            found = resolver.lookup_endpoint(host) => found.map_err(|error| error.to_string()),
            () = SystemClock::new().sleep(timeout) => Err(format!(
                "no name server responded within {}",
                humantime::format_duration(timeout)
            )),
        }
    };
    let to_failure = |reason| {
        let message = format!("{host}: {reason}");
        Failure::new(Exit::Usage, "INVALID_ENDPOINT", message)
    };
    block_on(async { lookup.await.map_err(to_failure) })
}

/// Loads the configuration, which contains the address of the node. If the configuration is invalid, only the address
/// settings are read from it. The node may be running nevertheless, with an earlier configuration that probably has the
/// same address.
fn load_config() -> Config {
    match config::load_system(None, Vec::new()) {
        Ok(loaded) => loaded.config,
        Err(error) => {
            output::warn([format!(
                "the configuration is invalid, and a node does not start with it:\n{error}"
            )]);
            config::salvage("server", &["server.bind", "server.http.port"])
        }
    }
}

/// Addresses at which a node with this configuration serves HTTP on this machine: at least one, in the order to try.
fn http_addresses(config: &Config) -> Result<Vec<SocketAddr>, Failure> {
    let port = config.server.http.port;
    if port == 0 {
        return Err(Failure::new(
            Exit::Usage,
            "INVALID_ENDPOINT",
            "server.http.port is 0, so the port is unknown: set it with --http",
        ));
    }
    let ips: Vec<IpAddr> = match config.server.bind.first() {
        // Tries IPv4 first, because containers often have no IPv6 loopback address.
        Some(IpAddr::V6(ip)) if ip.is_unspecified() => {
            vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
        }
        Some(ip) if !ip.is_unspecified() => vec![*ip],
        Some(_) | None => vec![Ipv4Addr::LOCALHOST.into()],
    };
    let at = |ip| SocketAddr::new(ip, port);
    Ok(ips.into_iter().map(at).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_bound_to_all_addresses_is_reached_over_loopback() {
        let mut config = Config::default();
        config.server.bind = vec!["::".parse().unwrap()];
        let loopback = ["127.0.0.1:8081", "[::1]:8081"].map(|address| address.parse().unwrap());
        assert_eq!(http_addresses(&config).unwrap(), loopback);
        config.server.bind = vec!["10.0.0.5".parse().unwrap()];
        assert_eq!(
            http_addresses(&config).unwrap(),
            ["10.0.0.5:8081".parse().unwrap()]
        );
        config.server.http.port = 0;
        assert_eq!(http_addresses(&config).unwrap_err().exit, Exit::Usage);
    }
}
