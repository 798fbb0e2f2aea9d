//! Addresses of Redis servers: `redis://[[user]:password@]host[:port][/database]`, or `rediss://` for TLS.

const DEFAULT_PORT: u16 = 6379;

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Url {
    pub(super) is_tls: bool,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Vec<u8>>,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) database: Option<u64>,
}

/// `host:port`, with brackets around an IPv6 address.
pub(super) fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Replaces `%NN`. Any other `%` stands for itself.
fn unescape(text: &str) -> Vec<u8> {
    let (mut rest, mut bytes) = (text.as_bytes(), Vec::new());
    while let Some(&first) = rest.split_off_first() {
        let digit = |index: usize| char::from(*rest.get(index)?).to_digit(16);
        match (first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => {
                bytes.push((high << 4 | low) as u8);
                rest = &rest[2..];
            }
            _ => bytes.push(first),
        }
    }
    bytes
}

impl Url {
    /// `None` if the text has no scheme. An error never repeats the credentials.
    pub(super) fn parse(text: &str) -> Option<Result<Self, String>> {
        let (scheme, rest) = text.trim().split_once("://")?;
        Some(match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => Self::parse_rest(rest, false),
            "rediss" | "valkeys" => Self::parse_rest(rest, true),
            _ => Err(format!(
                "the scheme is `{scheme}`; expected redis:// or rediss://"
            )),
        })
    }

    fn parse_rest(rest: &str, is_tls: bool) -> Result<Self, String> {
        // A password can contain any character.
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority
            .rsplit_once(':')
            .filter(|(_, port)| !port.contains(']'))
        {
            Some((host, port)) => (
                host,
                port.parse()
                    .map_err(|_| "the port is not a number from 1 to 65535")?,
            ),
            None => (authority, DEFAULT_PORT),
        };
        let given = |text: &str| (!text.is_empty()).then(|| unescape(text));
        let database = Some(database.trim_end_matches('/'))
            .filter(|it| !it.is_empty())
            .map(str::parse)
            .transpose();
        Ok(Self {
            is_tls,
            user: given(user),
            password: given(password),
            host: Some(host.trim_matches(['[', ']']))
                .filter(|it| !it.is_empty())
                .ok_or("the host is missing")?
                .to_owned(),
            port,
            database: database.map_err(|_| "only the number of a database may follow the port")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_type_them() {
        let parse = |text| Url::parse(text).unwrap();
        let full = parse(" REDISS://app:p@s/s%3A%@[::1]:7000/2 ").unwrap();
        assert_eq!(
            (full.user.unwrap(), full.password.unwrap()),
            (b"app".to_vec(), b"p@s/s:%".to_vec())
        );
        assert_eq!(
            (full.is_tls, address(&full.host, full.port), full.database),
            (true, "[::1]:7000".to_owned(), Some(2))
        );
        let short = parse("redis://secret@cache/").unwrap();
        assert_eq!(
            (short.user, short.password, short.port, short.database),
            (None, Some(b"secret".to_vec()), 6379, None)
        );
        for invalid in [
            "http://cache",
            "redis://",
            "redis://cache:x",
            "redis://cache/a",
        ] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
        assert!(Url::parse("dump.rdb").is_none());
    }
}
