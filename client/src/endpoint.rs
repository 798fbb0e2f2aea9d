//! Parses the endpoints of nodes.

use tonic::{codegen::http::Uri, transport::Endpoint};

use crate::error::ClientError;

/// Client port of a node, if the endpoint has no port.
const DEFAULT_PORT: u16 = 8080;

const EXPECTED: &str = "expected host:port, such as localhost:8080 or [::1]:8080";

/// Parses `host`, `host:port`, `[v6]:port` or `http://host:port`; with TLS also `https://host:port`.
pub(crate) fn parse(text: &str, is_tls: bool) -> Result<Endpoint, ClientError> {
    let invalid = |message: &str| ClientError::InvalidEndpoint {
        endpoint: text.to_owned(),
        message: message.to_owned(),
    };
    let unprefixed = match text.strip_prefix("https://") {
        Some(_) if !is_tls => {
            let message = "TLS needs the certificate of the CA that issued the nodes' certificates: use Client::connect_tls, or --ca-file";
            return Err(invalid(message));
        }
        Some(rest) => rest,
        None => text.strip_prefix("http://").unwrap_or(text),
    };
    let authority = unprefixed.trim_end_matches('/');
    if authority.is_empty() || authority.contains(['/', '@', '?', '#']) {
        return Err(invalid(EXPECTED));
    }
    let address = if authority.parse::<std::net::Ipv6Addr>().is_ok() {
        format!("[{authority}]:{DEFAULT_PORT}")
    } else {
        match port(authority) {
            None => format!("{authority}:{DEFAULT_PORT}"),
            Some(port) if port.parse::<u16>().is_ok_and(|port| port != 0) => authority.to_owned(),
            Some(_) => return Err(invalid(EXPECTED)),
        }
    };
    // The URI uses `http` even with TLS. With `https`, tonic would set up TLS itself, which is the job of `Connector`.
    // The call of `origin` below makes requests use the `https` scheme.
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|_| invalid(EXPECTED))?;
    if !is_tls {
        return Ok(endpoint);
    }
    let origin = Uri::try_from(format!("https://{address}")).map_err(|_| invalid(EXPECTED))?;
    Ok(endpoint.origin(origin))
}

/// The text after the last colon. `None` if there is no colon outside the brackets of an IPv6 address.
fn port(authority: &str) -> Option<&str> {
    authority
        .rsplit_once(':')
        .map(|(_, port)| port)
        .filter(|port| !port.contains(']'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uri(text: &str) -> String {
        parse(text, false).unwrap().uri().to_string()
    }

    #[test]
    fn endpoints_can_omit_scheme_and_port() {
        assert_eq!(uri("localhost:8080"), "http://localhost:8080/");
        assert_eq!(uri("http://127.0.0.1:9000"), "http://127.0.0.1:9000/");
        assert_eq!(uri("http://127.0.0.1:9000/"), "http://127.0.0.1:9000/");
        assert_eq!(uri("node1"), "http://node1:8080/");
        assert_eq!(uri("::1"), "http://[::1]:8080/");
        assert_eq!(uri("[::1]:9000"), "http://[::1]:9000/");
        assert_eq!(uri("[::1]"), "http://[::1]:8080/");
    }

    #[test]
    fn with_tls_any_scheme_is_accepted() {
        for text in ["node1", "http://node1:8080", "https://node1:8080"] {
            let endpoint = parse(text, true).unwrap();
            assert_eq!(endpoint.uri().to_string(), "http://node1:8080/");
        }
    }

    #[test]
    fn errors_quote_the_invalid_endpoint() {
        for text in [
            "",
            "http://",
            "https://node1:8080",
            "node1:port",
            "node1:0",
            "node1/path:1",
            "a b:1",
        ] {
            let error = parse(text, false).unwrap_err();
            assert_eq!(error.code(), "INVALID_ENDPOINT", "{text}: {error}");
            assert!(error.to_string().contains(&format!("`{text}`")), "{error}");
        }
    }
}
