//! Adds a script's pending changes to the replies of DBSIZE, KEYS, SCAN and RANDOMKEY (a `Question` in the code). The
//! changes of a script are stored only when it ends, so the replies of the owners do not include them.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::resp::{
    commands::{command::Question, entry::Entry, scanning::ScanOptions},
    wire::reply::Reply,
};

/// A key that the script has changed.
pub(in crate::resp) struct ChangedKey<'a> {
    pub(in crate::resp) name: Bytes,
    /// Whether the key had a value before the changes.
    pub(in crate::resp) existed: bool,
    pub(in crate::resp) entry: &'a Entry,
}

/// Applies the script's `changes` to `answer`, the owners' reply to `question`. For RANDOMKEY, `answer` is a page of
/// SCAN, and `seed` selects one of its keys.
pub(in crate::resp) fn adapt<'a>(
    question: &Question,
    answer: Reply,
    changes: impl Iterator<Item = ChangedKey<'a>>,
    seed: u64,
) -> Reply {
    match (question, answer) {
        (Question::Count, Reply::Integer(count)) => {
            let changes = changes.map(|key| i64::from(key.entry.exists()) - i64::from(key.existed));
            Reply::Integer((count + changes.sum::<i64>()).max(0))
        }
        (Question::Keys(pattern), Reply::Array(names)) => {
            let is_listed = |key: &ChangedKey<'_>| pattern.matches(&key.name);
            Reply::Array(adapt_names(names, changes, is_listed, true))
        }
        (Question::Scan(options), Reply::Array(page)) => {
            let (cursor, names) = parts(page);
            let is_last = cursor == Reply::text("0");
            let names = adapt_names(names, changes, |key| is_scanned(options, key), is_last);
            Reply::Array(vec![cursor, Reply::Array(names)])
        }
        // A page of SCAN.
        (Question::RandomKey, Reply::Array(page)) => {
            let mut names = adapt_names(parts(page).1, changes, |_| true, true);
            match usize::try_from(seed % names.len().max(1) as u64) {
                Ok(place) if place < names.len() => names.swap_remove(place),
                _ => Reply::Null,
            }
        }
        (_, answer) => answer,
    }
}

/// The cursor and the names of a page of SCAN.
fn parts(page: Vec<Reply>) -> (Reply, Vec<Reply>) {
    match <[Reply; 2]>::try_from(page) {
        Ok([cursor, Reply::Array(names)]) => (cursor, names),
        _ => (Reply::text("0"), Vec::new()),
    }
}

fn is_scanned(options: &ScanOptions, key: &ChangedKey<'_>) -> bool {
    let kind = options.kind.as_ref();
    let has_kind = |kind: &Bytes| kind.eq_ignore_ascii_case(key.entry.type_name().as_bytes());
    options.matches(&key.name) && kind.is_none_or(has_kind)
}

/// Removes from `names` the keys that the script has deleted, and the changed keys that do not pass `is_listed`, the
/// command's filter by pattern and type.
///
/// On the last page, also adds the changed keys that pass it and are missing.
fn adapt_names<'a>(
    mut names: Vec<Reply>,
    changes: impl Iterator<Item = ChangedKey<'a>>,
    is_listed: impl Fn(&ChangedKey<'_>) -> bool,
    is_last: bool,
) -> Vec<Reply> {
    let changes = changes.map(|key| {
        let is_listed = key.entry.exists() && is_listed(&key);
        (key.name, is_listed)
    });
    let mut changes: BTreeMap<Bytes, bool> = changes.collect();
    names.retain(|name| match name {
        Reply::Bytes(name) => changes.remove(name).unwrap_or(true),
        _ => true,
    });
    if is_last {
        let added = changes.into_iter().filter(|(_, is_listed)| *is_listed);
        names.extend(added.map(|(name, _)| Reply::Bytes(name)));
    }
    names
}
