//! The part of an attempt that concerns commands on all keys.
//!
//! For a flush, the attempt scans the database and leases the keys that it finds. It also changes the database's *flush marker*, an
//! internal key that it has read before the scan. Of two transactions that flush a database, one thus finds all keys of the other.

use std::time::Duration;

use super::{GroupAttempt, Unfinished};
use crate::{
    coordinator::transaction::Need,
    key::{Database, Key},
    resp::{
        commands::{command::Question, entry::Life, scanning::ScanOptions},
        execute::{
            pending_keys::listed_names,
            scripts::{TransactionState, next_cursor},
            workspace::Workspace,
        },
        wire::{fault::Fault, reply::Reply},
    },
    store::Value,
    workers::yield_to_ready_tasks,
};

/// A scan that finds further keys is repeated under their leases, up to this many scans. The last one thus finds all keys of a
/// transaction that has changed one of them during the first.
const SCANS_MAX: usize = 3;
/// Only the version of a flush marker matters, so its value expires.
const MARKER_LIFE: Duration = Duration::from_secs(60);

fn flush_marker(database: Database) -> Key {
    let name = format!("flush:{}", database.number());
    Key::new(Database::internal(name.as_bytes()))
}

impl GroupAttempt<'_> {
    pub(super) fn request_flush_markers(&self, workspace: &mut Workspace) {
        for database in self.group.first().flushed_databases() {
            let place = workspace.declare(&flush_marker(database));
            workspace.request(place, Need::Value);
        }
    }

    /// Call this after the last run, whose commands must not see the markers.
    pub(super) fn change_flush_markers(&self, workspace: &mut Workspace) {
        for database in self.group.first().flushed_databases() {
            let marker = workspace.entry(&flush_marker(database), Need::Value);
            marker.set_internal_value(Value::EMPTY, Life::For(MARKER_LIFE.as_millis() as i64));
        }
    }

    /// Leases the keys that the transaction flushes, and asks its other questions.
    pub(super) async fn load_all_keys(
        &mut self,
        state: &mut TransactionState,
    ) -> Result<(), Unfinished> {
        let transaction = self.group.first();
        for database in Vec::from_iter(transaction.flushed_databases()) {
            for _ in 0..SCANS_MAX {
                self.renewing(self.scan(database, &mut state.workspace))
                    .await?;
                if !state.workspace.has_missing() {
                    break;
                }
                // A next attempt leases these keys before its scan, because its claims would expire during the scan.
                let keys = (0..state.workspace.len()).map(|it| state.workspace.key(it).clone());
                self.plan.keys = keys.map(|key| (key, Need::Presence)).collect();
                self.load(state, true).await?;
            }
        }
        for (place, database, question) in transaction.questions() {
            let requests = self.requests.with_new_deadline();
            let reply = match question {
                Question::Flush | Question::FlushAll => continue,
                // The transaction may have deleted some keys of the page.
                Question::RandomKey => {
                    let page = Question::Scan(ScanOptions::FIRST);
                    self.renewing(requests.ask_cluster(database, page)).await
                }
                _ => {
                    self.renewing(requests.ask_for_client(database, question.clone()))
                        .await
                }
            };
            state.workspace.charge(reply.encoded_bytes());
            state.cluster_replies.insert(place, reply);
            state.reserve_memory();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Fault(state.workspace.size_fault()));
            }
        }
        Ok(())
    }

    /// Notes the keys of a database as missing, unless the workspace has read them.
    async fn scan(&self, database: Database, workspace: &mut Workspace) -> Result<(), Unfinished> {
        let max = self.requests.route.port.key_budget.keys_max();
        let markers = self.group.first().flushed_databases().count();
        let mut options = ScanOptions::FIRST;
        options.is_for_deletion = true;
        loop {
            let (requests, question) = (self.requests.with_new_deadline(), options.clone());
            let page = (requests.ask_cluster(database, Question::Scan(question))).await;
            let parts = match &page {
                Reply::Array(parts) => &parts[..],
                Reply::Error(text) => {
                    return Err(Unfinished::Fault(Fault::Described(text.to_string())));
                }
                _ => &[],
            };
            let [_, Reply::Array(names)] = parts else {
                return Err(Unfinished::Conflict);
            };
            for name in listed_names(names) {
                let place = workspace.declare(&Key::new(database.stored(name.clone())));
                workspace.request(place, Need::Presence);
            }
            let count = workspace.len() - markers;
            if count > max {
                return Err(Unfinished::Fault(Fault::LargeFlush { count, max }));
            }
            let Some((cursor, _)) = next_cursor(&page) else {
                return Ok(());
            };
            options.cursor = cursor;
            // A single node answers without waiting.
            yield_to_ready_tasks().await;
        }
    }

    /// Keeps the present leases until `work` completes.
    async fn renewing<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            output = work => output,
            never = self.transaction.renew_leases() => match never {},
        }
    }
}
