//! Authentication and encryption: the cluster secret for nodes, TLS and users for clients.
//!
//! Nodes never use the secret itself as a key. Each purpose, such as gossip or TLS between nodes, has its own key,
//! derived from the secret and the cluster id.

mod access;
mod bytes;
mod outgoing;
mod peers;
mod ports;
mod secret;
mod stream;
mod tls;
mod users;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use thiserror::Error;

pub(crate) use self::outgoing::client_config;
pub use self::outgoing::public_authorities;
pub use self::peers::AcceptError;
pub use self::tls::provider;
use self::{access::AccountSettings, peers::PeerSettings, ports::PortSettings};
pub use self::{
    access::{Access, Accounts, Denied, Rights},
    peers::PeerSecurity,
    ports::ClientPorts,
    secret::Secret,
    stream::Stream,
    users::{Token, TokenHash, add_user},
};
use crate::config::{SecurityConfig, TextError, read_text};

/// The security components of a node. Clones share them.
#[derive(Clone)]
pub struct Security {
    pub peers: Arc<PeerSecurity>,
    pub ports: Arc<ClientPorts>,
    pub accounts: Arc<Accounts>,
}

/// Why a security file cannot be used or written, or no random numbers can be generated.
#[derive(Debug, Error)]
pub enum SecurityError {
    #[error("{} cannot be read: {source}", file.display())]
    Unreadable { file: PathBuf, source: io::Error },
    #[error("{} cannot be written: {source}", file.display())]
    Unwritable { file: PathBuf, source: io::Error },
    /// The message is the file's path followed by `problem`, so `problem` must begin with a verb, such as "is not
    /// valid".
    #[error("{} {problem}", file.display())]
    Invalid { file: PathBuf, problem: String },
    #[error("the certificate {} does not match the private key {}: {problem}", certificate.display(), key.display())]
    Mismatch {
        certificate: PathBuf,
        key: PathBuf,
        problem: rustls::Error,
    },
    #[error("the operating system's random number generator failed")]
    NoEntropy,
}

impl SecurityError {
    fn invalid(file: &Path, problem: impl Into<String>) -> Self {
        Self::Invalid {
            file: file.to_owned(),
            problem: problem.into(),
        }
    }
}

/// Reads a text file. `invalid` creates the error for a file that is too large or not text.
fn read_file(
    file: &Path,
    bytes_max: u64,
    invalid: fn(&Path, String) -> SecurityError,
) -> Result<String, SecurityError> {
    read_text(file, bytes_max).map_err(|error| text_error(file, error, invalid))
}

fn text_error(
    file: &Path,
    error: TextError,
    invalid: fn(&Path, String) -> SecurityError,
) -> SecurityError {
    match error {
        TextError::Unreadable(source) => SecurityError::Unreadable {
            file: file.to_owned(),
            source,
        },
        other => invalid(file, other.to_string()),
    }
}

/// A change in the contents of the security files, for the log and for the response to a request to reload the
/// settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileChange {
    /// `secrets`, `certificate` or `users`.
    pub what: &'static str,
    pub before: String,
    pub after: String,
}

/// The contents of the security files, read and validated, but not yet in use.
pub struct SecuritySettings {
    peers: PeerSettings,
    ports: PortSettings,
    accounts: AccountSettings,
}

impl SecuritySettings {
    /// Reads and validates the files that `config` names.
    pub fn of(cluster_id: &str, config: &SecurityConfig) -> Result<Self, SecurityError> {
        Ok(Self {
            peers: PeerSettings::of(cluster_id, config)?,
            ports: PortSettings::of(config)?,
            accounts: AccountSettings::of(config)?,
        })
    }
}

impl Security {
    /// Reads the files that `config` names, and applies them.
    pub fn of(cluster_id: &str, config: &SecurityConfig) -> Result<Self, SecurityError> {
        let settings = SecuritySettings::of(cluster_id, config)?;
        Ok(Self {
            peers: PeerSecurity::new(settings.peers),
            ports: ClientPorts::new(settings.ports),
            accounts: Accounts::new(settings.accounts),
        })
    }

    /// No secret, no TLS and no users.
    #[must_use]
    pub fn off() -> Self {
        Self {
            peers: PeerSecurity::off(),
            ports: ClientPorts::plain(),
            accounts: Accounts::none(),
        }
    }

    /// Replaces the settings while the node runs. Returns the changes, and whether the connections between nodes must
    /// be reopened, because the secrets or `security.mode` have changed.
    pub fn put(&self, settings: SecuritySettings) -> (Vec<FileChange>, bool) {
        let SecuritySettings {
            peers,
            ports,
            accounts,
        } = settings;
        let (before, after) = (self.peers.mode_and_secrets(), peers.mode_and_secrets());
        let needs_new_links = before != after;
        if needs_new_links {
            self.peers.put(peers);
        }
        let change = |what, before, after| FileChange {
            what,
            before,
            after,
        };
        let secrets =
            (before.1 != after.1).then(|| change("secrets", names(&before.1), names(&after.1)));
        let certificate = self
            .ports
            .put(ports)
            .then(|| change("certificate", "old".to_owned(), "new".to_owned()));
        let users = self.accounts.put(accounts).map(|(before, after)| {
            let count = |count: usize| format!("{count} users");
            change("users", count(before), count(after))
        });
        let all = [secrets, certificate, users].into_iter().flatten();
        (all.collect(), needs_new_links)
    }
}

fn names(secrets: &[u32]) -> String {
    let names: Vec<_> = secrets.iter().map(|name| format!("{name:08x}")).collect();
    if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    }
}
