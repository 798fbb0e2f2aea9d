//! The access rules for clients: identifies the user of a token, and checks the user's permissions. `frontend::access`
//! applies these rules to connections and requests, and adds metrics and log lines.
//!
//! Without a users file, clients may use all keys. With a users file, a client has to send the token of a user.
//!
//! | request | required |
//! |---|---|
//! | probes, `grpc.health.v1` | nothing |
//! | single keys, scans by prefix, in any database | `read` or `write` permission, and a matching key prefix |
//! | metrics, details of health, members, reflection | any user |
//! | the history | `read` permission |
//! | flushes, key counts, profiles, operator commands, changes in the console | `admin` permission |

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use arc_swap::ArcSwap;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use thiserror::Error;

use super::{
    SecurityError,
    users::{TokenHash, User, Users},
};
use crate::{
    config::{Advertise, SecurityConfig, SecurityMode},
    key::Database,
};

/// The identity of a client, which decides what it may do.
#[derive(Clone, Debug)]
pub enum Access {
    /// No authentication is required. The client may use all keys. It may run operator commands if it is on the node's
    /// own machine.
    Open,
    /// The client lacks a required token or certificate. Only health probes are served.
    Unauthenticated(Denied),
    User(Arc<User>),
}

/// Why a request is rejected. The reason does not reveal whether a user exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Denied {
    #[error("access denied: this cluster requires TLS with a client certificate")]
    NoCertificate,
    #[error("access denied: this cluster requires the token of a user")]
    NoToken,
    #[error("access denied: wrong name or token")]
    WrongToken,
    #[error("access denied: this user may not access this key")]
    Key,
    #[error("access denied: this requires the `read` permission")]
    Read,
    #[error("access denied: this requires the `admin` permission")]
    Admin,
}

/// What a user who is no admin may do with keys.
#[derive(Default, Debug)]
pub struct Rights {
    pub reads: bool,
    pub writes: bool,
    /// `None` allows all keys.
    pub prefixes: Option<Vec<String>>,
}

impl Access {
    /// The rights with which another node executes the client's scripts. `None` if the client may do everything with keys.
    #[must_use]
    pub fn rights(&self) -> Option<Rights> {
        match self {
            Self::Open => None,
            Self::Unauthenticated(_) => Some(Rights::default()),
            Self::User(user) if user.is_admin => None,
            Self::User(user) => Some(Rights {
                reads: user.reads,
                writes: user.writes,
                prefixes: user.prefixes.clone(),
            }),
        }
    }

    /// A user without a name.
    #[must_use]
    pub fn of_rights(
        Rights {
            reads,
            writes,
            prefixes,
        }: Rights,
    ) -> Self {
        Self::User(Arc::new(User {
            name: String::new(),
            reads,
            writes,
            is_admin: false,
            prefixes,
            read_mode: None,
        }))
    }

    /// The user's own value of `server.resp.reads`.
    #[must_use]
    #[inline]
    pub fn read_mode(&self) -> Option<crate::config::Reads> {
        match self {
            Self::User(user) => user.read_mode,
            Self::Open | Self::Unauthenticated(_) => None,
        }
    }

    /// The name of the client's user. `None` if the client has not authenticated.
    #[must_use]
    pub fn user_name(&self) -> Option<&str> {
        match self {
            Self::User(user) => Some(&user.name),
            Self::Open | Self::Unauthenticated(_) => None,
        }
    }

    /// Checks the permission to read a key, or to change it if `is_change` is set. `stored` is the key as the store has
    /// it, including its database.
    pub fn key(&self, is_change: bool, stored: &[u8]) -> Result<(), Denied> {
        self.require(Denied::Key, |user| {
            let (_database, name) = Database::of_stored(stored);
            let has_right = if is_change { user.writes } else { user.reads };
            has_right && user.covers(name)
        })
    }

    /// Checks the permission to list the keys with this prefix. Users have the same permissions in every database.
    pub fn scan(&self, prefix: &[u8]) -> Result<(), Denied> {
        self.require(Denied::Key, |user| user.reads && user.covers(prefix))
    }

    /// Checks the permission to see the history of the cluster, in the console or in `shard-cache top`.
    pub fn history(&self) -> Result<(), Denied> {
        self.require(Denied::Read, |user| user.reads)
    }

    /// Checks the permission to operate on all keys, as flushes and key counts do.
    pub fn all_keys(&self) -> Result<(), Denied> {
        self.require(Denied::Admin, |_| false)
    }

    /// Succeeds if the user is an admin or `is_allowed` returns `true`. Otherwise fails with `denied`. If no
    /// authentication is required, always succeeds.
    fn require(
        &self,
        denied: Denied,
        is_allowed: impl FnOnce(&User) -> bool,
    ) -> Result<(), Denied> {
        match self {
            Self::Open => Ok(()),
            Self::Unauthenticated(denied) => Err(*denied),
            Self::User(user) if user.is_admin || is_allowed(user) => Ok(()),
            Self::User(_) => Err(denied),
        }
    }

    /// Checks the permission to read the state of the cluster, such as metrics and members. Every user has this
    /// permission.
    pub const fn cluster_state(&self) -> Result<(), Denied> {
        match self {
            Self::Open | Self::User(_) => Ok(()),
            Self::Unauthenticated(denied) => Err(*denied),
        }
    }

    /// Whether the client may run operator commands. `is_local` is whether the client is on the node's own machine,
    /// which matters only if no token is required.
    #[must_use]
    pub fn is_operator(&self, is_local: bool) -> bool {
        match self {
            Self::Open => is_local,
            Self::User(user) => user.is_admin,
            Self::Unauthenticated(_) => false,
        }
    }
}

/// Authenticates clients. The users can change while the node runs.
pub struct Accounts {
    settings: ArcSwap<AccountSettings>,
    changes: AtomicU64,
}

/// The users, and what clients need besides a token.
#[derive(PartialEq, Default)]
pub(super) struct AccountSettings {
    users: Option<Users>,
    /// Whether clients need a certificate (`client_ca_file` is set).
    asks_certificate: bool,
    /// Whether clients without valid credentials are rejected (`security.mode` is `require`). Otherwise they are served
    /// as if no credentials were required.
    is_required: bool,
    /// `security.allowed_hosts`, without ports.
    allowed_hosts: Vec<String>,
}

impl AccountSettings {
    /// Reads the users from the file that `config` names.
    pub(super) fn of(config: &SecurityConfig) -> Result<Self, SecurityError> {
        let file = config.users_file.as_deref();
        let without_port = |host: &String| {
            host.parse::<Advertise>()
                .map_or_else(|_| host.clone(), |it| it.host)
        };
        Ok(Self {
            allowed_hosts: config.allowed_hosts.iter().map(without_port).collect(),
            users: file.map(Users::read).transpose()?,
            asks_certificate: config.client_ca_file.is_some(),
            is_required: config.mode() == SecurityMode::Require,
        })
    }

    fn count(&self) -> usize {
        self.users.as_ref().map_or(0, Users::count)
    }

    /// Whether a connection has a valid client certificate (`is_certified`), or needs none.
    const fn allows_connection(&self, is_certified: bool) -> bool {
        is_certified || !self.asks_certificate || !self.is_required
    }
}

impl Accounts {
    pub(super) fn new(settings: AccountSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: ArcSwap::from_pointee(settings),
            changes: AtomicU64::new(0),
        })
    }

    /// No users: no client needs a token.
    #[must_use]
    pub fn none() -> Arc<Self> {
        Self::new(AccountSettings::default())
    }

    /// Replaces the settings while the node runs. If the users have changed, returns the number of users before and
    /// after.
    pub(super) fn put(&self, settings: AccountSettings) -> Option<(usize, usize)> {
        let before = self.settings.load_full();
        if *before == settings {
            return None;
        }
        let (is_other, after) = (before.users != settings.users, settings.count());
        self.settings.store(Arc::new(settings));
        self.changes.fetch_add(1, Ordering::Release);
        is_other.then(|| (before.count(), after))
    }

    /// Number of times that the settings have changed. When this number rises, an authenticated connection checks its
    /// credentials again.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub fn has_user(&self, name: &str) -> bool {
        self.settings
            .load()
            .users
            .as_ref()
            .is_some_and(|users| users.contains(name))
    }

    /// Whether `security.allowed_hosts` includes a host name.
    pub fn allows_host(&self, host: &str) -> bool {
        let allowed = &self.settings.load().allowed_hosts;
        allowed
            .iter()
            .any(|it| it == "*" || it.eq_ignore_ascii_case(host))
    }

    /// Whether a users file is configured.
    pub fn has_users(&self) -> bool {
        self.settings.load().users.is_some()
    }

    /// Whether clients are expected to have a token or a certificate. Also `true` if clients without them are still
    /// served.
    pub fn expects_credentials(&self) -> bool {
        let settings = self.settings.load();
        settings.users.is_some() || settings.asks_certificate
    }

    /// Whether a client lacks expected credentials, but is served because `security.mode` is not `require`.
    pub fn tolerates(&self, is_certified: bool, access: &Access) -> bool {
        let settings = self.settings.load();
        let lacks_token = settings.users.is_some() && matches!(access, Access::Open);
        lacks_token || (settings.asks_certificate && !is_certified && !settings.is_required)
    }

    /// Identifies a client without a token. `is_certified` is whether its connection has a valid client certificate.
    pub fn without_token(&self, is_certified: bool) -> Access {
        let settings = self.settings.load();
        if !settings.allows_connection(is_certified) {
            Access::Unauthenticated(Denied::NoCertificate)
        } else if settings.users.is_some() && settings.is_required {
            Access::Unauthenticated(Denied::NoToken)
        } else {
            Access::Open
        }
    }

    /// Identifies a client by its token. If it sends a name, too, the name must match.
    ///
    /// # Errors
    /// [`Denied::NoCertificate`] or [`Denied::WrongToken`], if credentials are required.
    pub fn by_token(
        &self,
        is_certified: bool,
        name: Option<&[u8]>,
        token: &TokenHash,
    ) -> Result<Access, Denied> {
        let settings = self.settings.load();
        if !settings.allows_connection(is_certified) {
            return Err(Denied::NoCertificate);
        }
        let Some(users) = &settings.users else {
            return Ok(Access::Open);
        };
        match users.find(token) {
            Some(user) if name.is_none_or(|name| user.name.as_bytes() == name) => {
                Ok(Access::User(user))
            }
            _ if settings.is_required => Err(Denied::WrongToken),
            _ => Ok(Access::Open),
        }
    }

    /// Identifies a client by the header `Authorization`: `Bearer TOKEN`, or `Basic` with name and token. The name may
    /// be empty, as in `curl -u :TOKEN`.
    ///
    /// # Errors
    /// See [`Self::by_token`].
    pub fn of_headers(&self, is_certified: bool, headers: &HeaderMap) -> Result<Access, Denied> {
        let Some(header) = headers.get(AUTHORIZATION) else {
            return Ok(self.without_token(is_certified));
        };
        let header = header.to_str().unwrap_or_default().trim();
        let (scheme, credentials) = header.split_once(' ').unwrap_or((header, ""));
        let credentials = credentials.trim().as_bytes();
        if scheme.eq_ignore_ascii_case("bearer") {
            return self.by_token(is_certified, None, &TokenHash::of(credentials));
        }
        let decoded = BASE64_STANDARD.decode(credentials).unwrap_or_default();
        let end = decoded.iter().position(|byte| *byte == b':');
        let (name, token) = decoded.split_at(end.unwrap_or(decoded.len()));
        let token = TokenHash::of(token.get(1..).unwrap_or_default());
        let name = (!name.is_empty()).then_some(name);
        self.by_token(is_certified, name, &token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::users::Token;

    fn accounts(is_required: bool) -> (Arc<Accounts>, String, String) {
        let (shop, root) = (Token::generate().unwrap(), Token::generate().unwrap());
        let text = [
            shop.entry("shop", "[read, write]", &["shop:".to_owned()]),
            root.entry("root", "[admin]", &[]),
        ]
        .concat();
        let users = Some(Users::parse(&text).unwrap());
        let settings = AccountSettings {
            users,
            is_required,
            ..AccountSettings::default()
        };
        let tokens = [shop, root].map(|token| token.as_str().to_owned());
        let [shop, root] = tokens;
        (Accounts::new(settings), shop, root)
    }

    fn identify(accounts: &Accounts, authorization: &str) -> Result<Access, Denied> {
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, authorization.parse().unwrap());
        accounts.of_headers(false, &headers)
    }

    #[test]
    fn users_are_limited_to_their_prefixes_and_admins_are_not() {
        let (accounts, shop, root) = accounts(true);
        let shop = identify(&accounts, &format!("Bearer {shop}")).unwrap();
        for (key, expected) in [
            (&b"shop:1"[..], Ok(())),
            (b"shop", Err(Denied::Key)),
            (b"other", Err(Denied::Key)),
            // Keys of database 1.
            (b"\x81shop:1", Ok(())),
            (b"\x81other", Err(Denied::Key)),
        ] {
            assert_eq!(shop.key(true, key), expected, "{key:?}");
        }
        assert_eq!(shop.scan(b"shop:a"), Ok(()));
        assert_eq!(shop.scan(b""), Err(Denied::Key));
        assert_eq!(shop.all_keys(), Err(Denied::Admin));
        assert!(!shop.is_operator(true) && shop.cluster_state().is_ok());
        let root = identify(&accounts, &format!("bearer  {root}")).unwrap();
        assert_eq!(
            (root.key(true, b"\x81x"), root.all_keys()),
            (Ok(()), Ok(()))
        );
        assert!(root.is_operator(false));
    }

    #[test]
    fn unknown_users_and_wrong_tokens_get_the_same_error() {
        let (accounts, shop, _) = accounts(true);
        let basic = |name: &str, token: &str| {
            let encoded = BASE64_STANDARD.encode(format!("{name}:{token}"));
            identify(&accounts, &format!("Basic {encoded}")).map(|_| ())
        };
        assert_eq!(basic("shop", &shop), Ok(()));
        assert_eq!(basic("", &shop), Ok(()));
        let wrong = Err(Denied::WrongToken);
        assert_eq!(basic("", "guess"), wrong);
        assert_eq!(basic("", ""), wrong);
        assert_eq!(basic("root", &shop), wrong);
        assert_eq!(basic("nobody", &shop), wrong);
        assert_eq!(basic("shop", "guess"), wrong);
        for given in ["Bearer guess", "Bearer", "Basic %", "Digest x", ""] {
            assert_eq!(identify(&accounts, given).map(|_| ()), wrong, "{given}");
        }
        let without_token = accounts.of_headers(false, &HeaderMap::new()).unwrap();
        assert_eq!(without_token.key(false, b"shop:1"), Err(Denied::NoToken));
        assert_eq!(without_token.cluster_state(), Err(Denied::NoToken));
        assert!(!without_token.is_operator(true));
    }

    #[test]
    fn clients_without_valid_tokens_are_served_until_tokens_are_required() {
        let (accounts, ..) = accounts(false);
        assert!(matches!(
            identify(&accounts, "Bearer guess"),
            Ok(Access::Open)
        ));
        assert!(matches!(accounts.without_token(false), Access::Open));
    }

    #[test]
    fn a_token_does_not_replace_a_required_certificate() {
        let (accounts, shop, _) = accounts(true);
        let of = |is_required, is_certified| {
            let settings = AccountSettings {
                asks_certificate: true,
                is_required,
                ..AccountSettings::default()
            };
            accounts.put(settings);
            let token = TokenHash::of(shop.as_bytes());
            let shown = accounts.by_token(is_certified, None, &token).map(|_| ());
            let without_token = accounts.without_token(is_certified);
            (
                shown,
                without_token.cluster_state(),
                accounts.tolerates(is_certified, &without_token),
            )
        };
        let denied = Err(Denied::NoCertificate);
        assert_eq!(of(true, false), (denied, denied, false));
        assert_eq!(of(true, true), (Ok(()), Ok(()), false));
        assert_eq!(of(false, false), (Ok(()), Ok(()), true));
    }
}
