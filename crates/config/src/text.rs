//! Reads the text files that users write: configuration, secrets, users, tokens, passwords and certificates.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use thiserror::Error;

/// Largest PEM file that is read, in bytes.
const PEM_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Why a text file was not read.
#[derive(Debug, Error)]
pub enum TextError {
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    #[error("larger than {0} bytes")]
    TooLarge(u64),
    #[error("not UTF-8 text in line {line}: save the file as UTF-8")]
    NotText { line: usize },
}

/// Reads a text file of up to `bytes_max` bytes: UTF-8, or UTF-16 with a byte order mark. In the result, lines end with
/// LF, and none begins with a byte order mark.
pub fn read_text(file: &Path, bytes_max: u64) -> Result<String, TextError> {
    let (text, is_malformed) = decode(file, bytes_max)?;
    // UTF-16 without a byte order mark is often valid UTF-8, but has NUL characters.
    let is_invalid =
        |letter| letter == '\0' || (is_malformed && letter == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_invalid)) {
        Some(index) => Err(TextError::NotText { line: index + 1 }),
        None => Ok(text),
    }
}

/// As [`read_text`], for certificates and keys. PEM allows any bytes outside its blocks, so these may be malformed.
pub fn read_pem(file: &Path) -> Result<String, TextError> {
    Ok(decode(file, PEM_BYTES_MAX)?.0)
}

/// Returns the text of a file, and whether malformed bytes were replaced.
fn decode(file: &Path, bytes_max: u64) -> Result<(String, bool), TextError> {
    let mut bytes = Vec::new();
    File::open(file)?
        .take(bytes_max + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(TextError::TooLarge(bytes_max));
    }
    // A byte order mark overrides the encoding.
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Concatenated files have a byte order mark at the start of each part.
    Ok((text.replace("\n\u{feff}", "\n"), is_malformed))
}

/// Whether a YAML document has no content. YAML treats it as null, but here it means that no field is set.
#[must_use]
pub fn is_blank_document(text: &str) -> bool {
    text.split(['\r', '\n'])
        .map(str::trim)
        .all(|line| line.is_empty() || line.starts_with('#') || line == "---" || line == "...")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read(
        name: &str,
        bytes: &[u8],
        read: fn(&Path) -> Result<String, TextError>,
    ) -> Result<String, String> {
        let file = std::env::temp_dir().join(format!("shard-cache-{name}-{}", std::process::id()));
        fs::write(&file, bytes).unwrap();
        let text = read(&file).map_err(|error| error.to_string());
        fs::remove_file(&file).unwrap();
        text
    }

    #[test]
    fn all_encodings_and_line_ends_give_the_same_text() {
        for end in ["\n", "\r\n", "\r"] {
            let plain = format!("# ü\u{fffd}{end}{end}a: 1{end}");
            let marked = format!("\u{feff}{plain}");
            for bytes in [
                plain.clone().into_bytes(),
                marked.clone().into_bytes(),
                marked.replace('a', "\u{feff}a").into_bytes(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ] {
                let text = read("encodings", &bytes, |file| read_text(file, 100));
                assert_eq!(text.as_deref(), Ok("# ü\u{fffd}\n\na: 1\n"), "{bytes:?}");
            }
        }
    }

    #[test]
    fn errors_have_the_reason() {
        for (bytes, reason) in [
            (&b"a\r# \xfc"[..], "not UTF-8 text in line 2"),
            (b"a\0b\0", "not UTF-8 text in line 1"),
            (b"\xff\xfea\0b", "not UTF-8 text in line 1"),
            (b"1234567", "larger than 6 bytes"),
        ] {
            let error = read("errors", bytes, |file| read_text(file, 6)).unwrap_err();
            assert!(error.starts_with(reason), "{error}");
        }
        let missing = read_text(Path::new("no-such-file"), 6)
            .unwrap_err()
            .to_string();
        assert!(
            missing.starts_with("cannot be read: No such file"),
            "{missing}"
        );
    }

    #[test]
    fn a_pem_file_may_have_comments_in_another_encoding() {
        let text = read("pem", b"M\xfcller\r\n-----BEGIN", read_pem).unwrap();
        assert!(text.ends_with("ller\n-----BEGIN"), "{text}");
    }
}
