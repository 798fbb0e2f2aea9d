//! Parses a source: a file, a URL as the common client libraries write it, or a connection string of StackExchange.Redis, as
//! Azure shows it. No error repeats the text, because it can have a password.

use std::{
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
};

use percent_encoding::percent_decode_str;

use crate::{
    exit::{Exit, Failure},
    transfer::{link::address, tls::Verification},
};

const PORT: u16 = 6379;
const AZURE_TLS_PORT: u16 = 6380;
const SENTINEL_PORT: u16 = 26379;

pub(in crate::transfer) enum Location {
    /// `-` is stdin.
    File(PathBuf),
    Server(Box<Url>),
}

#[derive(Default, PartialEq, Debug)]
pub(in crate::transfer) struct Url {
    /// Each is `host:port`, or the path of a Unix socket.
    pub(super) addresses: Vec<String>,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Vec<u8>>,
    pub(super) database: Option<u64>,
    pub(super) is_sentinel: bool,
    /// The name under which Sentinels know the server.
    pub(super) master: Option<String>,
    pub(super) sentinel_user: Option<Vec<u8>>,
    pub(super) sentinel_password: Option<Vec<u8>>,
    pub(super) is_tls: bool,
    pub(super) verification: Verification,
    pub(super) ca_file: Option<PathBuf>,
    /// The files with the client certificate and its key.
    pub(super) identity_files: Vec<PathBuf>,
}

impl Location {
    pub(in crate::transfer) fn parse(text: &str) -> Result<Self, Failure> {
        let (path, text) = (Path::new(text), text.trim().trim_matches(['"', '\'']));
        let is_scheme = |it: &str| {
            it.bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"+-".contains(&it))
        };
        let url = match (
            path.metadata(),
            text.split_once("://").filter(|it| is_scheme(it.0)),
        ) {
            (Ok(file), _) if file.file_type().is_socket() => Url::of_socket(path),
            (Ok(_), _) => return Ok(Self::File(path.into())),
            (Err(_), Some((scheme, rest))) => Url::parse(&scheme.to_ascii_lowercase(), rest),
            (Err(_), None) if text.contains(',') && text.contains('=') => {
                Url::of_connection_string(text)
            }
            (Err(_), None) if text.contains(['@', '=']) || text.contains("://") => {
                return Err(
                    Failure::failed("the source is neither an existing file nor a URL")
                        .with_hint("for a server, begin with redis://"),
                );
            }
            (Err(_), None) => return Ok(Self::File(path.into())),
        };
        let invalid =
            |error| Failure::new(Exit::Usage, "INVALID_URL", format!("invalid URL: {error}"));
        url.map(|it| Self::Server(Box::new(it))).map_err(invalid)
    }
}

fn decoded(text: &str) -> Option<Vec<u8>> {
    (!text.is_empty()).then(|| percent_decode_str(text).collect())
}

fn parse_address(text: &str, default_port: u16) -> Result<String, &'static str> {
    let parsed =
        url::Url::parse(&format!("redis://{}", text.trim())).map_err(|error| match error {
            url::ParseError::InvalidPort => "the port is not a number from 1 to 65535",
            _ => "the host is missing or invalid",
        })?;
    let host = parsed
        .host_str()
        .filter(|it| !it.is_empty())
        .ok_or("the host is missing")?;
    Ok(address(host, parsed.port().unwrap_or(default_port)))
}

impl Url {
    fn of_socket(path: &Path) -> Result<Self, &'static str> {
        let path = std::path::absolute(path).map_err(|_| "the path of the socket is missing")?;
        Ok(Self {
            addresses: vec![path.to_string_lossy().into_owned()],
            ..Self::default()
        })
    }

    fn parse(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let words = Vec::from_iter(scheme.split(['+', '-']));
        let has = |wanted: &[&str]| words.iter().any(|it| wanted.contains(it));
        let (is_tls, is_socket, is_sentinel) = (
            has(&["rediss", "valkeys", "tls", "ssl"]),
            has(&["unix", "socket"]),
            has(&["sentinel"]),
        );
        if !(is_tls || is_socket || is_sentinel || has(&["redis", "valkey", "tcp"])) {
            return Err("the scheme is not redis://, rediss://, unix:// or redis+sentinel://");
        }
        // People do not escape passwords, so the credentials end at the last `@` that is not in an option.
        let options = rest.find('?').filter(|at| {
            ["password=", "name="]
                .iter()
                .any(|it| rest[*at..].contains(it))
        });
        let at = rest[..options.unwrap_or(rest.len())]
            .rfind('@')
            .filter(|_| !rest.starts_with('/') || !is_socket);
        let (credentials, rest) = at.map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
        let (hosts, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let tail = url::Url::parse(&format!("redis://host{tail}"))
            .map_err(|_| "the part after the host is invalid")?;
        let path = percent_decode_str(tail.path()).decode_utf8_lossy();
        let mut url = match is_socket {
            true => Self::of_socket(Path::new(&format!("{hosts}{path}")))?,
            false => Self {
                addresses: hosts
                    .split([',', ';'])
                    .map(|it| parse_address(it, if is_sentinel { SENTINEL_PORT } else { PORT }))
                    .collect::<Result<_, _>>()?,
                ..Self::default()
            },
        };
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        (url.user, url.password) = (decoded(user), decoded(password));
        (url.is_tls, url.is_sentinel) = (is_tls, is_sentinel);
        for part in path.split('/').filter(|it| !it.is_empty() && !is_socket) {
            match part.parse() {
                Ok(database) => url.database = Some(database),
                Err(_) if is_sentinel => url.master = Some(part.to_owned()),
                Err(_) => return Err("only the number of a database may follow the port"),
            }
        }
        match tail.fragment() {
            Some("insecure") => url.verification = Verification::None,
            Some(master) if is_sentinel => url.master = Some(master.to_owned()),
            _ => {}
        }
        tail.query_pairs()
            .try_for_each(|(name, value)| url.set(&name, &value))?;
        Ok(url)
    }

    /// `host:port,option=value,...`
    fn of_connection_string(text: &str) -> Result<Self, &'static str> {
        let (mut url, parts) = (Self::default(), text.split(','));
        parts
            .clone()
            .filter_map(|it| it.split_once('='))
            .try_for_each(|(name, value)| url.set(name.trim(), value.trim()))?;
        let port = match (&url.master, url.is_tls) {
            (Some(_), _) => SENTINEL_PORT,
            (None, true) => AZURE_TLS_PORT,
            (None, false) => PORT,
        };
        url.addresses = parts
            .take_while(|it| !it.contains(['=', '@']))
            .map(|it| parse_address(it, port))
            .collect::<Result<_, _>>()?;
        Some(url)
            .filter(|it| !it.addresses.is_empty())
            .ok_or("a connection string must begin with the host")
    }

    /// Applies an option. Ignores those that only tune a client, such as timeouts.
    fn set(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let (bytes, word) = (
            Some(value.as_bytes().to_vec()).filter(|it| !it.is_empty()),
            value.to_ascii_lowercase(),
        );
        let is_on = !["0", "false", "no", "off", "none", "cert_none"].contains(&word.as_str());
        match name.to_ascii_lowercase().replace(['_', '-'], "").as_str() {
            "db" | "database" | "defaultdatabase" | "virtualhost" => {
                self.database = Some(value.parse().map_err(|_| "the database is not a number")?)
            }
            "user" | "username" => self.user = bytes,
            "password" | "pass" | "auth" => self.password = bytes,
            "mastername" | "servicename" | "sentinelmasterid" => {
                self.master = Some(value.to_owned())
            }
            "sentinelusername" => self.sentinel_user = bytes,
            "sentinelpassword" => self.sentinel_password = bytes,
            "ssl" | "tls" => self.is_tls |= is_on,
            "sslcertreqs" | "verifypeer" if !is_on => self.verification = Verification::None,
            "skipverify" | "insecure" if is_on => self.verification = Verification::None,
            "sslcheckhostname" if !is_on => {
                self.verification = self.verification.min(Verification::Issuer)
            }
            "verifypeer" if word == "ca" => self.verification = Verification::Issuer,
            "sslcacerts" => self.ca_file = Some(value.into()),
            "sslcertfile" | "sslkeyfile" => self.identity_files.push(value.into()),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The addresses, the user, the password, the database, the master and the kind of TLS.
    fn describe(text: &str) -> String {
        let Ok(Location::Server(url)) = Location::parse(text) else {
            panic!("{text} is no URL");
        };
        let [user, password] = [&url.user, &url.password]
            .map(|it| String::from_utf8(it.clone().unwrap_or_default()).unwrap());
        let (database, tls) = (
            url.database.map(|it| it.to_string()),
            url.is_tls.then(|| format!("{:?}", url.verification)),
        );
        [
            url.addresses.join(","),
            user,
            password,
            database.unwrap_or_default(),
            url.master.unwrap_or_default(),
            tls.unwrap_or_default(),
        ]
        .join("|")
    }

    #[test]
    fn addresses_are_read_as_people_type_them() {
        for (text, expected) in [
            (
                " REDISS://app:p@s/s%3A%?#@[::1]:7000/2 ",
                "[::1]:7000|app|p@s/s:%?#|2||Full",
            ),
            ("redis://secret@my_cache/", "my_cache:6379||secret|||"),
            (
                "redis://cache?db=3&socket_timeout=5&password=a@b",
                "cache:6379||a@b|3||",
            ),
            (
                "rediss://cache/0?ssl_cert_reqs=CERT_NONE",
                "cache:6379|||0||None",
            ),
            (
                "redis://cache?ssl=true&ssl_check_hostname=False",
                "cache:6379|||||Issuer",
            ),
            (
                "unix://app:secret@/run/redis.sock?db=1",
                "/run/redis.sock|app|secret|1||",
            ),
            (
                "redis+socket:///run/redis@6.sock?virtual_host=2",
                "/run/redis@6.sock|||2||",
            ),
            (
                "redis+sentinel://:secret@a,b:5000/main/4",
                "a:26379,b:5000||secret|4|main|",
            ),
            ("redis-sentinel://a/4#main", "a:26379|||4|main|"),
            (
                "x.redis.cache.windows.net:6380,password=ab+/c=,ssl=True,abortConnect=False",
                "x.redis.cache.windows.net:6380||ab+/c=|||Full",
            ),
        ] {
            assert_eq!(describe(text), expected, "{text}");
        }
        assert!(matches!(Location::parse("dump.rdb"), Ok(Location::File(_))));
    }

    #[test]
    fn no_error_repeats_a_password() {
        for text in [
            "http://:secret@cache",
            "redis://:secret@",
            "redis://app:secret",
            "redis://:secret@cache/a",
            "redis://cache?db=secret",
            "app:secret@cache:6379",
            "password=secret://,cache:6380",
            "cache:6380;password=secret",
            "REDIS_URL=redis://:secret@cache",
        ] {
            let failure = Location::parse(text).err().unwrap();
            assert!(!format!("{failure:?}").contains("secret"), "{text}");
        }
    }
}
