//! The last log lines of this process, for `shard-cache debug bundle`.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tracing::{Level, Metadata};

/// Further lines replace the oldest ones.
const BYTES_MAX: usize = 256 * 1024;

static LINES: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// Whether the lines of this source are kept. The node logs only hashes of keys, but the debug lines of libraries can
/// contain whole requests.
pub(super) fn is_kept(source: &Metadata<'_>) -> bool {
    source.target().starts_with("shard_cache") || *source.level() <= Level::WARN
}

pub(super) fn add(line: &[u8]) {
    append(&mut lines(), line);
}

pub fn text() -> Vec<u8> {
    lines().iter().copied().collect()
}

fn lines() -> MutexGuard<'static, VecDeque<u8>> {
    LINES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn append(lines: &mut VecDeque<u8>, line: &[u8]) {
    if line.len() > BYTES_MAX {
        return;
    }
    while lines.len() + line.len() > BYTES_MAX {
        let end = lines.iter().position(|byte| *byte == b'\n');
        lines.drain(..end.map_or(lines.len(), |end| end + 1));
    }
    lines.extend(line);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_whole_lines_within_256_kib_are_kept() {
        let mut lines = VecDeque::new();
        (0..1000).for_each(|number| append(&mut lines, format!("{number:999}\n").as_bytes()));
        let text = String::from_utf8(lines.into()).unwrap();
        let numbers = text.lines().map(|line| line.trim().parse::<u32>().unwrap());
        assert_eq!(Vec::from_iter(numbers), Vec::from_iter(738..1000));
    }
}
