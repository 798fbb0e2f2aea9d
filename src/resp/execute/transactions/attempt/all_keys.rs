//! The part of an attempt that concerns commands on all keys.
//!
//! For a flush, the attempt scans the database and leases the keys that it finds. It also changes the database's *flush marker*, an
//! internal key that it has read before the scan. Of two transactions that flush a database, one thus finds all keys of the other.
//! `phantoms` handles the keys that other clients create after the scan.

use std::time::Duration;

use super::{Group, GroupAttempt, PartResults, Unfinished};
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
    workers::yield_to_sockets,
};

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

    /// Whether the last run has executed a flush. It has not if a watched key has changed.
    pub(super) fn has_flushed(group: &Group, results: &[PartResults]) -> bool {
        let is_aborted =
            matches!(results, [PartResults::Client(it)] if it.reply == Reply::NullArray);
        !is_aborted && group.first().flushed_databases().next().is_some()
    }

    /// Leases the keys that the transaction flushes, and asks its other questions.
    pub(super) async fn load_all_keys(
        &mut self,
        state: &mut TransactionState,
    ) -> Result<(), Unfinished> {
        let transaction = self.group.first();
        let databases = Vec::from_iter(transaction.flushed_databases());
        for database in &databases {
            let workspace = &mut state.workspace;
            let scan = self.scan(*database, |key| {
                let place = workspace.declare(&key);
                workspace.request(place, Need::Presence);
                workspace.len() - databases.len()
            });
            self.renewing(scan).await?;
            self.transaction.wait_for_leases();
            if state.workspace.has_missing() {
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
                _ if transaction.flushes_before(place, database) => continue,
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

    pub(super) fn check_flushed_keys(&self, count: usize) -> Result<(), Unfinished> {
        let max = self.requests.route.port.key_budget.keys_max();
        match count > max {
            true => Err(Unfinished::Fault(Fault::LargeFlush { count, max })),
            false => Ok(()),
        }
    }

    /// Passes each key of a database to `add`, which returns the number of the transaction's keys. Waits for no lock or intent.
    pub(super) async fn scan(
        &self,
        database: Database,
        mut add: impl FnMut(Key) -> usize,
    ) -> Result<(), Unfinished> {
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
            let mut count = 0;
            for name in listed_names(names) {
                count = add(Key::new(database.stored(name.clone())));
            }
            self.check_flushed_keys(count)?;
            let Some((cursor, _)) = next_cursor(&page) else {
                return Ok(());
            };
            options.cursor = cursor;
            // A single node answers without waiting, so the timer that renews the leases would not fire.
            yield_to_sockets().await;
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
