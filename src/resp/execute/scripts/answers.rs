//! The replies to the *questions* of scripts: commands on all keys, such as SCAN and DBSIZE.
//!
//! A run that lacks a reply gets a placeholder, and is repeated. For SCAN, the node reads ahead a growing number of pages. A
//! loop over all pages thus needs only a logarithmic number of runs, whose total cost is linear.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    key::{Database, Key},
    resp::{
        commands::command::Question,
        execute::{
            pending_keys::listed_names,
            requests::Requests,
            workspace::{UNDECLARED_BYTES, Workspace},
        },
        wire::reply::Reply,
    },
    workers::yield_to_ready_tasks,
};

/// Each time that a run lacks a page, the node reads this many times as many pages as before.
const PAGES_GROWTH: usize = 4;

/// A database, and the arguments of a command.
pub(super) type Asked = (Database, Vec<Bytes>);

#[derive(Default)]
pub(in crate::resp) struct Answers {
    /// `None` while a question is missing.
    replies: BTreeMap<Asked, Option<Reply>>,
    missing: Vec<(Asked, Question)>,
    /// The questions whose replies list keys that no run has been prepared for.
    listings: Vec<Asked>,
    /// Number of pages that the node has read for the last missing page.
    pages: usize,
}

impl Answers {
    pub(super) fn get(&self, asked: &Asked) -> Option<&Reply> {
        self.replies.get(asked)?.as_ref()
    }

    /// Notes a question as missing.
    pub(super) fn request(&mut self, asked: Asked, question: Question, workspace: &mut Workspace) {
        if !self.replies.contains_key(&asked) {
            self.insert(&asked, None, workspace);
            self.missing.push((asked, question));
        }
    }

    pub(in crate::resp) const fn has_missing(&self) -> bool {
        !self.missing.is_empty()
    }

    pub(in crate::resp) fn len(&self) -> usize {
        self.replies.len()
    }

    fn insert(&mut self, asked: &Asked, reply: Option<Reply>, workspace: &mut Workspace) {
        workspace.charge(reply.as_ref().map_or(0, Reply::encoded_bytes));
        if self.replies.insert(asked.clone(), reply).is_none() {
            workspace.charge(asked.1.iter().map(Bytes::len).sum::<usize>() + UNDECLARED_BYTES);
        }
    }

    /// Takes the keys that SCAN and KEYS have listed since the last call.
    pub(super) fn take_listed(&mut self) -> impl Iterator<Item = Key> {
        let replies = &self.replies;
        self.listings.drain(..).flat_map(move |asked| {
            let names = match replies.get(&asked) {
                Some(Some(Reply::Array(page))) => match &page[..] {
                    [_, Reply::Array(names)] => &names[..],
                    names => names,
                },
                _ => &[],
            };
            listed_names(names).map(move |name| Key::new(asked.0.stored(name.clone())))
        })
    }

    /// Asks the missing questions, until the workspace is too large or `is_late`.
    pub(in crate::resp) async fn load(
        &mut self,
        requests: &Requests,
        workspace: &mut Workspace,
        is_late: impl Fn(usize) -> bool,
    ) {
        for (mut asked, mut question) in std::mem::take(&mut self.missing) {
            let is_scan = asked.1[0].eq_ignore_ascii_case(b"scan");
            let lists_keys = is_scan || matches!(question, Question::Keys(_));
            // Only a later page shows that the script is in a loop.
            let is_loop =
                matches!(&question, Question::Scan(options) if is_scan && options.cursor != 0);
            if is_loop {
                self.pages = self.pages.max(1).saturating_mul(PAGES_GROWTH);
            }
            for _ in 0..if is_loop { self.pages } else { 1 } {
                if workspace.is_too_large() || is_late(self.len()) {
                    return;
                }
                let reply = requests
                    .with_new_deadline()
                    .ask_cluster(asked.0, question.clone())
                    .await;
                let next = next_cursor(&reply);
                self.insert(&asked, Some(reply), workspace);
                self.listings.extend(lists_keys.then(|| asked.clone()));
                let (Question::Scan(options), Some((cursor, text)), true) =
                    (&mut question, next, is_scan)
                else {
                    break;
                };
                (options.cursor, asked.1[1]) = (cursor, text);
                if self.replies.contains_key(&asked) {
                    break;
                }
                // On a single node, a page is read without waiting.
                yield_to_ready_tasks().await;
            }
        }
    }
}

/// The cursor in a page of SCAN, as a number and as text. `None` for the last page and for an error.
fn next_cursor(reply: &Reply) -> Option<(u64, Bytes)> {
    let Reply::Array(page) = reply else {
        return None;
    };
    let text = listed_names(page).next()?;
    let cursor: u64 = str::from_utf8(text).ok()?.parse().ok()?;
    (cursor != 0).then(|| (cursor, text.clone()))
}
