//! The optional first line of a script: `#!lua flags=no-writes,allow-stale`

use super::ScriptError;

const FLAGS: &[&str] = &[
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

#[derive(Debug)]
pub(super) struct Shebang<'a> {
    /// The script without its `#!` line. The line break stays, so that error messages have the right line numbers.
    pub(super) code: &'a [u8],
    /// Whether the script has the flag `no-writes`.
    pub(super) is_read_only: bool,
    /// Whether the script has the flag `allow-oom`.
    pub(super) allows_oom: bool,
}

pub(super) fn parse(text: &[u8]) -> Result<Shebang<'_>, ScriptError> {
    let mut parsed = Shebang {
        code: text,
        is_read_only: false,
        allows_oom: false,
    };
    if !text.starts_with(b"#!") {
        return Ok(parsed);
    }
    let error = |message: &str, part: &str| Err(ScriptError(format!("ERR {message}{part}")));
    let Some(end) = memchr::memchr(b'\n', text) else {
        return error("Invalid script shebang", "");
    };
    parsed.code = &text[end..];
    let line = String::from_utf8_lossy(&text[..end]);
    let mut parts = line.split(' ');
    let engine = parts.next().unwrap_or_default();
    if engine != "#!lua" {
        return error("Unexpected engine in script shebang: ", engine);
    }
    for part in parts.filter(|part| !part.is_empty()) {
        let Some(flags) = part.strip_prefix("flags=") else {
            return error("Unknown lua shebang option: ", part);
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            if !FLAGS.contains(&flag) {
                return error("Unexpected flag in script shebang: ", flag);
            }
            parsed.is_read_only |= flag == "no-writes";
            parsed.allows_oom |= flag == "allow-oom";
        }
    }
    Ok(parsed)
}
