//! Adds the pending changes of a script or a transaction to the replies of DBSIZE, KEYS, SCAN and RANDOMKEY (a `Question` in the code). The
//! changes are stored only at the commit, so the replies of the owners do not include them.

use std::collections::HashSet;

use bytes::Bytes;

use super::{sample::random_index, workspace::Workspace};
use crate::{
    key::{Database, Key},
    resp::{
        commands::{command::Question, entry::Entry, scanning::ScanOptions},
        wire::reply::Reply,
    },
};

pub(super) const fn is_on_all_keys(question: &Question) -> bool {
    question.is_flush()
        || matches!(
            question,
            Question::Scan(_) | Question::Keys(_) | Question::RandomKey | Question::Count
        )
}

/// Applies the script's changes to `answer`, the owners' reply to `question`.
pub(in crate::resp) fn adapt(
    question: &Question,
    answer: Reply,
    workspace: &Workspace,
    database: Database,
) -> Reply {
    match (question, answer) {
        (Question::Count, Reply::Integer(count)) => {
            let changes = workspace
                .changed_keys(database)
                .map(|key| i64::from(key.entry.exists()) - i64::from(key.existed));
            Reply::Integer((count + changes.sum::<i64>()).max(0))
        }
        (Question::Keys(pattern), Reply::Array(names)) => {
            let is_listed = |name: &Bytes, _: &Entry| pattern.matches(name);
            Reply::Array(adapt_names(names, workspace, database, is_listed, true))
        }
        (Question::Scan(options), Reply::Array(page)) => {
            let (cursor, names) = parts(page);
            let is_last = cursor == Reply::text("0");
            let names = adapt_names(
                names,
                workspace,
                database,
                |name, entry| is_scanned(options, name, entry),
                is_last,
            );
            Reply::Array(vec![cursor, Reply::Array(names)])
        }
        (_, answer) => answer,
    }
}

/// Picks among the keys that the changes have created and `others` stored keys. Returns `None` if it picks a stored key. Without
/// stored keys, it also picks among those that the changes have overwritten.
pub(in crate::resp) fn random_key(
    workspace: &Workspace,
    database: Database,
    others: usize,
    seed: u64,
) -> Option<Reply> {
    let changed = workspace.changed_keys(database);
    let created = changed.filter(|it| it.entry.exists() && (others == 0 || !it.existed));
    let names = Vec::from_iter(created.map(|it| it.name));
    // The seed must differ from the one that picks a stored key.
    let name = names.get(random_index(!seed, names.len() + others));
    name.cloned().map(Reply::Bytes)
}

/// The cursor and the names of a page of SCAN.
fn parts(page: Vec<Reply>) -> (Reply, Vec<Reply>) {
    match <[Reply; 2]>::try_from(page) {
        Ok([cursor, Reply::Array(names)]) => (cursor, names),
        _ => (Reply::text("0"), Vec::new()),
    }
}

fn is_scanned(options: &ScanOptions, name: &Bytes, entry: &Entry) -> bool {
    let kind = options.kind.as_ref();
    let has_kind = |kind: &Bytes| kind.eq_ignore_ascii_case(entry.type_name().as_bytes());
    options.matches(name) && kind.is_none_or(has_kind)
}

/// Removes from `names` the keys that the script has deleted, and the changed keys that do not pass `is_listed`, the
/// command's filter by pattern and type.
///
/// On the last page, also adds the changed keys that pass it and are missing.
fn adapt_names(
    mut names: Vec<Reply>,
    workspace: &Workspace,
    database: Database,
    is_listed: impl Fn(&Bytes, &Entry) -> bool,
    is_last: bool,
) -> Vec<Reply> {
    let is_listed = |name: &Bytes, entry: &Entry| entry.exists() && is_listed(name, entry);
    names.retain(|name| match name {
        Reply::Bytes(name) => {
            let changed = workspace.changed_entry(&Key::new(database.stored(name.clone())));
            changed.is_none_or(|entry| is_listed(name, entry))
        }
        _ => true,
    });
    if is_last {
        let listed = HashSet::<Bytes>::from_iter(listed_names(&names).cloned());
        let added = workspace
            .changed_keys(database)
            .filter(|it| is_listed(&it.name, it.entry) && !listed.contains(&it.name));
        let mut added = Vec::from_iter(added.map(|it| it.name));
        added.sort_unstable();
        names.extend(added.into_iter().map(Reply::Bytes));
    }
    names
}

/// The strings of an array.
pub(super) fn listed_names(names: &[Reply]) -> impl Iterator<Item = &Bytes> {
    names.iter().filter_map(|name| match name {
        Reply::Bytes(name) => Some(name),
        _ => None,
    })
}
