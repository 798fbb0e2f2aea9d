//! Priorities of log lines for the systemd journal: the prefix `<4>` makes a line a warning. See sd-daemon(3).

use std::{
    borrow::Cow,
    fs::File,
    io,
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    sync::LazyLock,
};

use tracing::Level;

use crate::config::environment::variable;

/// If standard error is the journal, prefixes every line of `text` with the priority for `level`. Otherwise returns the
/// text unchanged.
pub(super) fn with_priority(level: Level, text: &str) -> Cow<'_, str> {
    /// Checked once, because standard error does not change while the process runs.
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(is_journal);
    if *IS_JOURNAL {
        Cow::Owned(in_front_of_lines(level, text))
    } else {
        Cow::Borrowed(text)
    }
}

fn in_front_of_lines(level: Level, text: &str) -> String {
    let prefix = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        Level::DEBUG | Level::TRACE => "<7>",
    };
    let lines = text.split_inclusive('\n');
    lines.flat_map(|line| [prefix, line]).collect()
}

/// Whether standard error is the journal. `JOURNAL_STREAM` has the device and inode of the journal's socket. The
/// variable alone is no proof, because child processes inherit it even if their standard error is redirected. See
/// systemd.exec(5).
fn is_journal() -> bool {
    let Some(stream) = variable("JOURNAL_STREAM") else {
        return false;
    };
    let metadata = || -> io::Result<_> {
        let stderr = io::stderr().as_fd().try_clone_to_owned()?;
        File::from(stderr).metadata()
    };
    metadata().is_ok_and(|stderr| stream == format!("{}:{}", stderr.dev(), stderr.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_has_the_priority_of_its_level() {
        for (level, prefix) in [
            (Level::ERROR, "<3>"),
            (Level::WARN, "<4>"),
            (Level::INFO, "<6>"),
            (Level::DEBUG, "<7>"),
            (Level::TRACE, "<7>"),
        ] {
            let marked = in_front_of_lines(level, "a\nb\n");
            assert_eq!(marked, format!("{prefix}a\n{prefix}b\n"));
        }
    }
}
