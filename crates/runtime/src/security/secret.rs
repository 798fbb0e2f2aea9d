//! Cluster secrets, and the file that contains them, one per line. A prefix and a checksum detect wrong or damaged
//! files.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    SecurityError,
    bytes::{hex_decode, hex_encode, random},
    read_file,
};

/// Prefix of each secret in the file.
const PREFIX: &str = "shard-cache-secret-1:";
const SECRET_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;
/// Maximum number of secrets in a file. Normally there is one, and two during a rotation.
const SECRETS_MAX: usize = 8;
/// Largest secret file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 64 * 1024;

const EXISTS: &str = "already exists and was not overwritten, because its secret would be lost. Choose another file, or remove this one";

/// A cluster secret: 32 random bytes. A process that has it can join the cluster as a node. Never log it.
pub struct Secret([u8; SECRET_BYTES]);

impl Secret {
    /// Generates a secret from the operating system's random numbers.
    pub fn generate() -> Result<Self, SecurityError> {
        random().map(Self).ok_or(SecurityError::NoEntropy)
    }

    /// Writes the secret to a new file with mode 0600.
    ///
    /// # Errors
    /// [`SecurityError::Invalid`] if the file exists, [`SecurityError::Unwritable`] if it cannot be written.
    pub fn write(&self, file: &Path) -> Result<(), SecurityError> {
        let unwritable = |source: io::Error| match source.kind() {
            io::ErrorKind::AlreadyExists => SecurityError::invalid(file, EXISTS),
            _ => SecurityError::Unwritable {
                file: file.to_owned(),
                source,
            },
        };
        let options = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(file);
        let mut opened = options.map_err(unwritable)?;
        let written = opened
            .write_all(self.encoded().as_bytes())
            .and_then(|()| opened.sync_all());
        written.map_err(|source| {
            // Don't leave a partial secret behind.
            drop(fs::remove_file(file));
            unwritable(source)
        })
    }

    /// Derives a key for one purpose in one cluster, with HKDF-SHA256. The key reveals neither the secret nor other
    /// derived keys.
    pub(super) fn derive<const BYTES: usize>(
        &self,
        cluster_id: &str,
        purpose: &str,
    ) -> [u8; BYTES] {
        struct Length(usize);
        impl KeyType for Length {
            fn len(&self) -> usize {
                self.0
            }
        }
        let derived = Salt::new(HKDF_SHA256, b"shard-cache").extract(&self.0);
        // Cluster ids contain no NUL, so it separates the id from the purpose.
        let info = [cluster_id.as_bytes(), &[0], purpose.as_bytes()];
        let mut bytes = [0; BYTES];
        derived
            .expand(&info, Length(BYTES))
            .and_then(|expanded| expanded.fill(&mut bytes))
            .expect("keys are far shorter than what can be derived");
        bytes
    }

    /// Fingerprint that identifies the secret in logs and datagrams without revealing it.
    pub(super) fn name(&self, cluster_id: &str) -> [u8; 4] {
        self.derive(cluster_id, "name")
    }

    pub(super) fn encoded(&self) -> String {
        let (secret, checksum) = (hex_encode(&self.0), hex_encode(&self.checksum()));
        format!("{PREFIX}{secret}{checksum}\n")
    }

    fn checksum(&self) -> [u8; CHECKSUM_BYTES] {
        let [.., a, b, c, d] = xxh3_64(&self.0).to_be_bytes();
        [a, b, c, d]
    }

    fn decode(line: &str) -> Result<Self, String> {
        let Some(digits) = line.strip_prefix(PREFIX) else {
            return Err(format!("it does not start with `{PREFIX}`"));
        };
        let Some(bytes) = hex_decode::<{ SECRET_BYTES + CHECKSUM_BYTES }>(digits) else {
            let (count, expected) = (digits.chars().count(), 2 * (SECRET_BYTES + CHECKSUM_BYTES));
            return Err(format!(
                "expected {expected} hexadecimal digits after `{PREFIX}`, found {count} characters"
            ));
        };
        let secret = Self(std::array::from_fn(|at| bytes[at]));
        if secret.checksum() != bytes[SECRET_BYTES..] {
            return Err("the checksum is wrong, so a digit must have changed".to_owned());
        }
        Ok(secret)
    }
}

/// Reads the secrets of a file, in its order. Skips blank lines and comments, which begin with `#`.
pub(super) fn read(file: &Path) -> Result<Vec<Secret>, SecurityError> {
    let text = read_file(file, FILE_BYTES_MAX, invalid)?;
    parse(&text).map_err(|problem| invalid(file, problem))
}

fn invalid(file: &Path, problem: String) -> SecurityError {
    let problem = format!(
        "is not a valid secret file: {problem}. Create one with `shard-cache secret new FILE`"
    );
    SecurityError::invalid(file, problem)
}

/// Parses the text of a secret file. Errors do not quote the text, because it may contain a secret.
fn parse(text: &str) -> Result<Vec<Secret>, String> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let secrets: Result<Vec<_>, String> = lines
        .map(|(number, line)| {
            Secret::decode(line).map_err(|problem| format!("line {number}: {problem}"))
        })
        .collect();
    let secrets = secrets?;
    match secrets.len() {
        0 => Err("the file is empty".to_owned()),
        1..=SECRETS_MAX => Ok(secrets),
        count => Err(format!(
            "{count} secrets, at most {SECRETS_MAX} are allowed"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn secret(byte: u8) -> Secret {
        Secret([byte; SECRET_BYTES])
    }

    #[test]
    fn a_file_can_contain_several_secrets_comments_and_blank_lines() {
        let (first, second) = (secret(1).encoded(), secret(2).encoded());
        let upper = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0");
        assert_ne!(upper(&first), first);
        for text in [
            format!("{first}{second}"),
            format!(
                "# the new one\r\n{}\r\n\r\n  {}",
                first.trim(),
                second.trim()
            ),
        ] {
            let read = parse(&text).unwrap_or_else(|problem| panic!("{problem}"));
            let bytes: Vec<_> = read.iter().map(|secret| secret.0).collect();
            assert_eq!(bytes, [[1; 32], [2; 32]], "{text}");
        }
    }

    #[test]
    fn errors_name_the_problem_without_quoting_the_file() {
        let good = secret(7).encoded();
        let good = good.trim();
        let mut changed = good.to_owned();
        changed.replace_range(PREFIX.len()..=PREFIX.len(), "f");
        let many = secret(7).encoded().repeat(SECRETS_MAX + 1);
        for (text, expected) in [
            ("", "the file is empty"),
            ("# none\n", "the file is empty"),
            ("hunter2", "line 1: it does not start with"),
            (&good[..good.len() - 1], "found 71 characters"),
            (&changed, "line 1: the checksum is wrong"),
            (&many, "9 secrets, at most 8"),
        ] {
            let problem = parse(text).err().unwrap_or_default();
            assert!(problem.contains(expected), "{problem}");
            assert!(!problem.contains("hunter2") && !problem.contains("0707"));
        }
    }

    #[test]
    fn a_new_file_is_private_and_never_overwrites() {
        let folder =
            std::env::temp_dir().join(format!("shard-cache-secret-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let file = folder.join("cluster.secret");
        let new = Secret::generate().unwrap();
        new.write(&file).unwrap();
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let again = Secret::generate().unwrap().write(&file);
        assert!(again.unwrap_err().to_string().contains("already exists"));
        assert_eq!(read(&file).unwrap()[0].0, new.0);
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn derived_keys_differ_by_secret_cluster_and_purpose() {
        let of = |secret: u8, cluster, purpose| -> [u8; 32] {
            self::secret(secret).derive(cluster, purpose)
        };
        let base = of(1, "a", "gossip");
        assert_eq!(base, of(1, "a", "gossip"));
        for other in [
            of(2, "a", "gossip"),
            of(1, "b", "gossip"),
            of(1, "a", "links"),
        ] {
            assert_ne!(base, other);
        }
    }
}
