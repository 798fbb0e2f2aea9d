//! The part of an attempt that concerns CLIENT TRACKING.

use std::collections::HashMap;

use futures_util::future::join_all;

use super::GroupAttempt;
use crate::{
    coordinator::{
        Command, CommandResult,
        transaction::{Locking, Need},
    },
    key::Key,
    resp::execute::{transaction_limits::CONCURRENT_REQUESTS, transactions::Item},
};

impl GroupAttempt<'_> {
    /// Holds back the invalidations of keys, and watches them if the client keeps copies.
    pub(super) async fn begin_tracking(&mut self, reads: &[(Key, Need, Locking)]) {
        let Some(tracked) = &self.requests.route.tracked else {
            return;
        };
        let first = self.group.first().items.first();
        // Only MSET and a run of SETs have such items, and they overwrite all their keys.
        let command = match first {
            Some(Item::Plain(_, set @ Command::Set { .. }, _)) => set,
            _ => &Command::Get,
        };
        for some in reads.chunks(CONCURRENT_REQUESTS) {
            self.tracked
                .extend(join_all(some.iter().map(|(key, ..)| tracked.begin(key, command))).await);
        }
    }

    pub(super) fn end_tracking(&mut self) {
        let Some(tracked) = &self.requests.route.tracked else {
            return;
        };
        let done = |version| CommandResult {
            version: Some(version),
            ..CommandResult::default()
        };
        let written: HashMap<_, _> = self
            .transaction
            .rewritten
            .iter()
            .map(|it| (&it.key, it.after))
            .collect();
        for it in &self.transaction.rewritten {
            tracked.note_written(&it.key, &done(it.after));
        }
        for request in self.tracked.drain(..) {
            let written = written.get(request.key()).copied().map(done);
            request.end(written.as_ref());
        }
    }
}
