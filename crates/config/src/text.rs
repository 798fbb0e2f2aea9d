//! Reads text files that users write: configuration, secrets, and users.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use thiserror::Error;

/// Why a text file was not read.
#[derive(Debug, Error)]
pub enum TextError {
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    #[error("larger than {0} bytes")]
    TooLarge(u64),
    #[error("not UTF-8 text")]
    NotUtf8,
}

/// Reads a text file of up to `bytes_max` bytes, and removes a byte order mark.
pub fn read_text(file: &Path, bytes_max: u64) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    File::open(file)?
        .take(bytes_max + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(TextError::TooLarge(bytes_max));
    }
    let text = String::from_utf8(bytes).map_err(|_| TextError::NotUtf8)?;
    Ok(match text.strip_prefix('\u{feff}') {
        Some(rest) => rest.to_owned(),
        None => text,
    })
}

/// Whether a YAML document has no content. YAML treats it as null, but here it means that no field is set.
#[must_use]
pub fn is_blank_document(text: &str) -> bool {
    text.lines()
        .map(str::trim)
        .all(|line| line.is_empty() || line.starts_with('#') || line == "---" || line == "...")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn byte_order_marks_are_removed_and_errors_have_the_reason() {
        let file = std::env::temp_dir().join(format!("shard-cache-text-{}", std::process::id()));
        let read = |bytes: &[u8]| {
            fs::write(&file, bytes).unwrap();
            read_text(&file, 6).map_err(|error| error.to_string())
        };
        assert_eq!(read("\u{feff}ü\n".as_bytes()), Ok("ü\n".to_owned()));
        assert_eq!(read(b"\xff\xfea\0"), Err("not UTF-8 text".to_owned()));
        assert_eq!(read(b"1234567"), Err("larger than 6 bytes".to_owned()));
        fs::remove_file(&file).unwrap();
        let missing = read_text(&file, 6).unwrap_err().to_string();
        assert!(
            missing.starts_with("cannot be read: No such file"),
            "{missing}"
        );
    }
}
