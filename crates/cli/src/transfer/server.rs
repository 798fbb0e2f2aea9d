//! A running Redis or Valkey, alone or in a cluster, as the source of an import.

use std::{
    collections::{BTreeSet, VecDeque},
    fs,
    path::PathBuf,
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use shard_cache_client::{TlsOptions, raw::Dialer};

use super::{
    PAGE_KEYS,
    link::{Access, Link, Refusal, Reply, command},
    tally::Tally,
    url::{Url, address},
    writes::{Body, Found, WHOLE_BYTES_MAX, body_of},
};
use crate::{
    connection::read,
    exit::{Exit, Failure},
    key::DATABASES,
    rdb::{self, Settings},
};

/// Where distributions keep the public CAs.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];
/// The server gets requests for about this many bytes at a time, because it buffers its replies.
const REQUESTED_BYTES: usize = 4 << 20;
/// A larger payload is decoded, because its value may be compressed and exceed [`WHOLE_BYTES_MAX`].
const FORWARDED_BYTES_MAX: usize = WHOLE_BYTES_MAX / 16;

#[derive(Debug, Args)]
pub(super) struct SourceArguments {
    /// File with the password of the source. Unlike a password in the URL, it is hidden from other users of this machine.
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// PEM file with the CA that issued the certificate of the source. Default for rediss://: the CAs of this machine.
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate and its private key, if the source requires one.
    #[arg(long, value_name = "FILE")]
    source_certificate_file: Option<PathBuf>,
}

impl SourceArguments {
    fn access(&self, url: &Url, timeout: Duration) -> Result<Access, Failure> {
        let (authorities, identity) = (
            read(self.source_ca_file.as_deref())?,
            read(self.source_certificate_file.as_deref())?,
        );
        let tls = (url.is_tls || authorities.is_some() || identity.is_some()).then(|| {
            let of_system = || {
                SYSTEM_AUTHORITIES
                    .iter()
                    .find_map(|path| fs::read(path).ok())
            };
            let authorities = authorities
                .map(String::into_bytes)
                .or_else(of_system)
                .unwrap_or_default();
            TlsOptions {
                authorities,
                identity: identity.unwrap_or_default().into_bytes(),
            }
        });
        let dialer = Dialer::new(timeout, tls.as_ref())
            .map_err(|error| Failure::failed(format!("TLS for the source: {error}")))?;
        let credentials = match read(self.source_password_file.as_deref())? {
            // A single name before the `@` is then the user.
            Some(text) => {
                let password = text
                    .trim_start_matches('\u{feff}')
                    .trim_end_matches(['\r', '\n']);
                [
                    url.user.clone().or(url.password.clone()),
                    Some(password.into()),
                ]
            }
            None => [
                url.user.clone(),
                url.password
                    .clone()
                    .or(url.user.as_ref().map(|_| Vec::new())),
            ],
        };
        Ok(Access {
            dialer,
            credentials: credentials.into_iter().flatten().collect(),
            timeout,
        })
    }
}

pub(super) struct Server {
    access: Access,
    only_database: Option<u64>,
    /// The primaries that have not been read.
    addresses: Vec<String>,
    node: Option<Node>,
}

/// The scan of one server.
struct Node {
    address: String,
    link: Link,
    /// The databases after the present one.
    databases: BTreeSet<u64>,
    database: u64,
    /// `None` at the end of the database.
    cursor: Option<Bytes>,
    /// Keys of the present page. The values of the first `requested` ones are on their way.
    keys: VecDeque<Bytes>,
    requested: usize,
    /// The size of the largest recent payload.
    recent_bytes: usize,
}

impl Server {
    pub(super) async fn connect(
        url: Url,
        arguments: &SourceArguments,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let (access, first) = (
            arguments.access(&url, timeout)?,
            address(&url.host, url.port),
        );
        let mut node = Node::open(first.clone(), &access, url.database).await?;
        let mut addresses = vec![first];
        if node.info("cluster").await?.contains("cluster_enabled:1") {
            let shards = node.call(&[b"CLUSTER", b"SLOTS"]).await?.shards(&url.host);
            addresses = Vec::from_iter(BTreeSet::from_iter(
                shards
                    .into_iter()
                    .filter_map(|nodes| nodes.into_iter().next()),
            ));
        }
        Ok(Self {
            access,
            only_database: url.database,
            addresses,
            node: None,
        })
    }

    pub(super) async fn next_key(&mut self, tally: &Tally) -> Result<Option<Found>, Failure> {
        loop {
            if let Some(node) = &mut self.node
                && let Some(found) = node.next_key(tally).await?
            {
                return Ok(Some(found));
            }
            let Some(address) = self.addresses.pop() else {
                return Ok(None);
            };
            self.node = Some(Node::open(address, &self.access, self.only_database).await?);
        }
    }
}

impl Node {
    async fn open(
        address: String,
        access: &Access,
        only_database: Option<u64>,
    ) -> Result<Self, Failure> {
        let link = Link::open(&address, access).await.map_err(|refusal| match refusal {
            Refusal::Unreachable(error) => Failure::new(Exit::Unreachable, "UNREACHABLE", format!("cannot connect to {address}: {error}"))
                .with_hint("check the address, and whether the source needs rediss:// and --source-ca-file"),
            Refusal::Denied(error) => Failure::failed(format!("{address} has replied: {error}"))
                .with_hint("put the credentials into the URL, or use --source-password-file"),
        })?;
        let databases = BTreeSet::from_iter(only_database);
        let mut node = Self {
            address,
            link,
            databases,
            database: 0,
            cursor: None,
            keys: VecDeque::new(),
            requested: 0,
            recent_bytes: REQUESTED_BYTES,
        };
        if only_database.is_none() {
            let info = node.info("keyspace").await?;
            let listed = info.lines().filter_map(|line| {
                line.strip_prefix("db")?
                    .split_once(':')?
                    .0
                    .parse::<u64>()
                    .ok()
            });
            // Not all servers list all their databases.
            node.databases.extend(listed.chain(0..DATABASES.into()));
        }
        Ok(node)
    }

    fn failed(&self, error: &str) -> Failure {
        Failure::new(
            Exit::Unreachable,
            "SOURCE_FAILED",
            format!("the source {} has failed: {error}", self.address),
        )
    }

    async fn call(&mut self, parts: &[&[u8]]) -> Result<Reply, Failure> {
        match self
            .link
            .call(parts)
            .await
            .map_err(|error| self.failed(&error))?
        {
            Reply::Error(error) => Err(Failure::failed(format!(
                "{} has refused {}: {error}",
                self.address,
                String::from_utf8_lossy(parts[0])
            ))),
            reply => Ok(reply),
        }
    }

    async fn info(&mut self, section: &str) -> Result<String, Failure> {
        let reply = self.call(&[b"INFO", section.as_bytes()]).await?;
        Ok(String::from_utf8_lossy(reply.text().map_or(&[], |it| it)).into_owned())
    }

    /// Finds more keys. Returns `false` after the last database.
    async fn next_page(&mut self) -> Result<bool, Failure> {
        while self.cursor.is_none() {
            let Some(database) = self.databases.pop_first() else {
                return Ok(false);
            };
            match self
                .link
                .call(&["SELECT", &database.to_string()])
                .await
                .map_err(|error| self.failed(&error))?
            {
                Reply::Error(error) if database > 0 && error.starts_with("ERR") => {}
                Reply::Error(error) if database > 0 => {
                    return Err(self.failed(&error).with_hint("end the URL with /0"));
                }
                _ => (self.database, self.cursor) = (database, Some("0".into())),
            }
        }
        let cursor = self.cursor.take().unwrap_or_default();
        let page = self
            .call(&[b"SCAN", &cursor, b"COUNT", PAGE_KEYS])
            .await?
            .page();
        let (cursor, keys) = page.ok_or_else(|| self.failed("its reply to SCAN is malformed"))?;
        (self.cursor, self.keys) = (Some(cursor).filter(|it| it != "0"), keys.into());
        Ok(true)
    }

    async fn next_key(&mut self, tally: &Tally) -> Result<Option<Found>, Failure> {
        while self.keys.is_empty() {
            if !self.next_page().await? {
                return Ok(None);
            }
        }
        self.receive(tally)
            .await
            .map(Some)
            .map_err(|error| self.failed(&error))
    }

    /// Receives the value of the first key of the page.
    async fn receive(&mut self, tally: &Tally) -> Result<Found, String> {
        if self.requested == 0 {
            self.requested = (REQUESTED_BYTES / self.recent_bytes.max(1)).clamp(1, self.keys.len());
            self.recent_bytes /= 2;
            let read = |key: &Bytes| {
                [
                    command(&["MULTI"]),
                    command(&[&b"PTTL"[..], key]),
                    command(&[&b"DUMP"[..], key]),
                    command(&["EXEC"]),
                ]
            };
            self.link
                .send(
                    &Vec::from_iter(self.keys.iter().take(self.requested).flat_map(read)).concat(),
                )
                .await?;
        }
        self.requested -= 1;
        let mut replies = Vec::with_capacity(4);
        for _ in 0..4 {
            replies.push(self.link.receive().await?);
        }
        let (expires_at, body) = match replies[3].items() {
            [Reply::Integer(millis), Reply::Text(payload)] => {
                self.recent_bytes = self.recent_bytes.max(payload.len());
                (
                    (*millis >= 0).then(|| tally.now_millis().saturating_add(*millis)),
                    body_of_payload(payload),
                )
            }
            [_, Reply::Null] => (None, Ok(None)),
            results => match replies
                .iter()
                .chain(results)
                .find(|it| matches!(it, Reply::Error(_)))
            {
                Some(Reply::Error(error)) if !error.contains("command") => {
                    (None, Err(error.clone()))
                }
                Some(Reply::Error(error)) => return Err(error.clone()),
                _ => return Err("its reply to DUMP is malformed".to_owned()),
            },
        };
        Ok(Found {
            database: self.database,
            key: self.keys.pop_front().unwrap_or_default(),
            expires_at,
            body,
        })
    }
}

fn body_of_payload(payload: &Bytes) -> Result<Option<Body>, String> {
    if rdb::has_collection(payload) && payload.len() <= FORWARDED_BYTES_MAX {
        return Ok(Some(Body::Payload(payload.clone())));
    }
    body_of(rdb::restore(payload, Settings::VERBATIM).map_err(|error| error.to_string())?)
}
