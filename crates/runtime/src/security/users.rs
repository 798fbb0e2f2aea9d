//! Users, their tokens, and the file that lists them.
//!
//! The file contains only SHA-256 hashes of tokens. A token has 256 random bits, so it cannot be recovered from its
//! hash, and a slow password hash is not needed.

use std::{
    collections::{BTreeSet, HashMap},
    fmt::{self, Write as _},
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    sync::Arc,
};

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Deserializer};

use super::{
    SecurityError,
    bytes::{hex_decode, hex_encode, random},
    read_file,
};
use crate::config::{Reads, is_blank_document};

/// Prefix of every token, by which secret scanners recognise it.
const TOKEN_PREFIX: &str = "sct1_";
const TOKEN_BYTES: usize = 32;
const HASH_PREFIX: &str = "sha256:";
/// Maximum number of users in a file.
const USERS_MAX: usize = 10_000;
/// Largest users file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// A user and the user's permissions.
#[derive(PartialEq, Eq, Debug)]
pub struct User {
    pub(super) name: String,
    pub(super) reads: bool,
    pub(super) writes: bool,
    pub(super) is_admin: bool,
    /// Prefixes of the keys that the user may access. `None` allows all keys.
    pub(super) prefixes: Option<Vec<String>>,
    /// Overrides `server.resp.reads`.
    pub(super) read_mode: Option<Reads>,
}

impl User {
    /// Whether the user's prefixes allow all keys that begin with `name`.
    pub(super) fn covers(&self, name: &[u8]) -> bool {
        let prefixes = self.prefixes.as_ref();
        prefixes.is_none_or(|all| all.iter().any(|it| name.starts_with(it.as_bytes())))
    }
}

/// SHA-256 hash of a token.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    #[must_use]
    pub fn of(token: &[u8]) -> Self {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, token).as_ref());
        Self(hash)
    }

    fn parse(text: &str) -> Option<Self> {
        hex_decode(text.strip_prefix(HASH_PREFIX)?).map(Self)
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{HASH_PREFIX}{}", hex_encode(&self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash")
    }
}

/// A new token. The command line prints it once; only its hash is stored.
pub struct Token(String);

impl Token {
    /// Generates a token from the operating system's random numbers.
    pub fn generate() -> Result<Self, SecurityError> {
        let bytes: [u8; TOKEN_BYTES] = random().ok_or(SecurityError::NoEntropy)?;
        Ok(Self(format!("{TOKEN_PREFIX}{}", hex_encode(&bytes))))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The entry for the users file that gives this token to a user, in YAML. Strings are quoted as in JSON, which is
    /// valid YAML.
    #[must_use]
    pub fn entry(&self, name: &str, rights: &str, prefixes: &[String]) -> String {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let hash = TokenHash::of(self.0.as_bytes());
        let mut entry = format!(
            "- name: {}\n  token: {hash}\n  rights: {rights}\n",
            quoted(name)
        );
        if !prefixes.is_empty() {
            let all: Vec<_> = prefixes.iter().map(|prefix| quoted(prefix)).collect();
            let _ = writeln!(entry, "  prefixes: [{}]", all.join(", "));
        }
        entry
    }
}

/// All users, by the hash of their tokens. Lookups compare hashes, so their duration reveals nothing about a token.
#[derive(PartialEq)]
pub(super) struct Users(HashMap<TokenHash, Arc<User>>);

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Right {
    Read,
    Write,
    Admin,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    token: String,
    #[serde(default)]
    rights: Vec<Right>,
    /// `None` only if the entry does not have the field.
    #[serde(default, deserialize_with = "listed_prefixes")]
    prefixes: Option<Vec<String>>,
    reads: Option<Reads>,
}

/// Reads a list in which null stands for no prefix, as the whole list or as an element. YAML has null where a prefix is
/// commented out.
fn listed_prefixes<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    let listed = Option::<Vec<Option<String>>>::deserialize(deserializer)?;
    Ok(Some(listed.into_iter().flatten().flatten().collect()))
}

impl Users {
    pub(super) fn read(file: &Path) -> Result<Self, SecurityError> {
        let text = read_file(file, FILE_BYTES_MAX, invalid)?;
        Self::parse(&text).map_err(|problem| invalid(file, problem))
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let entries: Vec<Entry> = if is_blank_document(text) {
            Vec::new()
        } else {
            serde_saphyr::from_str(text).map_err(|error| error.without_snippet().to_string())?
        };
        let count = entries.len();
        if count > USERS_MAX {
            return Err(format!("{count} users, at most {USERS_MAX} are allowed"));
        }
        let (mut users, mut names) = (HashMap::with_capacity(count), BTreeSet::new());
        for entry in entries {
            let (name, rights) = (entry.name, entry.rights);
            if name.is_empty() || name.contains(':') {
                return Err(format!(
                    "invalid name `{name}`: a name must not be empty or contain a colon"
                ));
            }
            let token = TokenHash::parse(entry.token.trim()).ok_or_else(|| {
                format!(
                    "the token of `{name}` must be {HASH_PREFIX} followed by 64 hexadecimal digits, as `shard-cache user new` prints it"
                )
            })?;
            if !names.insert(name.clone()) {
                return Err(format!("duplicate user `{name}`"));
            }
            let has = |right| rights.contains(&right);
            if entry.prefixes.iter().flatten().any(String::is_empty) {
                return Err(format!(
                    "`{name}` has an empty prefix, which matches all keys: remove it, or omit all prefixes to allow all keys"
                ));
            }
            if has(Right::Admin) && entry.prefixes.is_some() {
                return Err(format!(
                    "`{name}` has prefixes, but `admin` allows all keys: remove the prefixes, or use `read` and `write`"
                ));
            }
            let user = User {
                reads: has(Right::Read),
                writes: has(Right::Write),
                is_admin: has(Right::Admin),
                prefixes: entry.prefixes,
                read_mode: entry.reads,
                name,
            };
            if let Some(other) = users.insert(token, Arc::new(user)) {
                return Err(format!(
                    "`{}` has the same token as another user",
                    other.name
                ));
            }
        }
        Ok(Self(users))
    }

    pub(super) fn find(&self, token: &TokenHash) -> Option<Arc<User>> {
        self.0.get(token).cloned()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.values().any(|user| user.name == name)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }
}

/// Appends `entry` to the users file, unless that would make it invalid. Creates a missing file with mode 0600, and
/// converts a file in UTF-16 to UTF-8.
pub fn add_user(file: &Path, entry: &str) -> Result<(), SecurityError> {
    let text = match read_file(file, FILE_BYTES_MAX, invalid) {
        Err(SecurityError::Unreadable { source, .. })
            if source.kind() == io::ErrorKind::NotFound =>
        {
            String::new()
        }
        text => text?,
    };
    let line_end = if text.is_empty() || text.ends_with('\n') {
        ""
    } else {
        "\n"
    };
    let added = format!("{line_end}{entry}");
    let whole = format!("{text}{added}");
    Users::parse(&whole).map_err(|problem| invalid(file, problem))?;
    let written = if fs::read(file).is_ok_and(|bytes| str::from_utf8(&bytes).is_err()) {
        fs::write(file, whole)
    } else {
        let opened = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(file);
        opened.and_then(|mut opened| opened.write_all(added.as_bytes()))
    };
    written.map_err(|source| SecurityError::Unwritable {
        file: file.to_owned(),
        source,
    })
}

fn invalid(file: &Path, problem: String) -> SecurityError {
    SecurityError::invalid(file, format!("is not a valid users file: {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_reads_back_and_does_not_contain_the_token() {
        let token = Token::generate().unwrap();
        let prefixes = ["a\"b: #".to_owned(), "ü".to_owned()];
        let entry = token.entry("it's", "[read]", &prefixes);
        assert!(!entry.contains(token.as_str()));
        let users = Users::parse(&format!("# people\r\n{entry}")).unwrap();
        let user = users
            .find(&TokenHash::of(token.as_str().as_bytes()))
            .unwrap();
        assert_eq!(
            (user.name.as_str(), user.reads, user.writes),
            ("it's", true, false)
        );
        assert!(user.covers("ü1".as_bytes()) && !user.covers(b"x"));
    }

    #[test]
    fn prefixes_without_entries_allow_no_key() {
        let token = Token::generate().unwrap();
        let entry = token.entry("a", "[read]", &[]);
        let covers = |prefixes: &str, key: &str| {
            let users = Users::parse(&format!("{entry}{prefixes}")).unwrap();
            let user = users
                .find(&TokenHash::of(token.as_str().as_bytes()))
                .unwrap();
            user.covers(key.as_bytes())
        };
        assert!(covers("", "payroll"));
        for list in [
            "",
            " ~",
            " null",
            " []",
            " [~]",
            "\n    # - shop",
            "\n    - # shop",
        ] {
            let prefixes = format!("  prefixes:{list}\n");
            assert!(
                !covers(&prefixes, "payroll") && !covers(&prefixes, "~"),
                "{list}"
            );
        }
        let partly = "  prefixes:\n    -\n    - shop\n";
        assert!(covers(partly, "shop:1") && !covers(partly, "payroll"));
    }

    #[test]
    fn empty_files_are_valid_and_errors_name_the_cause() {
        for text in ["", "# no users yet\n", "---\n", "[]"] {
            assert_eq!(
                Users::parse(text).map(|users| users.count()),
                Ok(0),
                "{text}"
            );
        }
        let entry = Token::generate().unwrap().entry("a", "[read]", &[]);
        for (text, expected) in [
            ("nonsense".to_owned(), "expected"),
            (entry.repeat(2), "duplicate user"),
            (entry.replace("\"a\"", "\"a:b\""), "invalid name"),
            (
                entry.replace("sha256:", "md5:"),
                "as `shard-cache user new` prints it",
            ),
            (entry.replace("[read]", "[root]"), "root"),
            (entry.replace("rights", "right"), "right"),
            (format!("{entry}  prefixes: [a, '']\n"), "an empty prefix"),
            (
                entry.replace("[read]", "[admin]") + "  prefixes: [a]\n",
                "`admin` allows all keys",
            ),
            (
                format!("{entry}{}", entry.replace("\"a\"", "\"b\"")),
                "has the same token",
            ),
        ] {
            let problem = Users::parse(&text).err().unwrap_or_default();
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }
}
