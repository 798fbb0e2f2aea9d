//! Asks the commands on all keys of an attempt. For a flush, it scans the database, and leases the keys that it finds.

use super::{GroupAttempt, Unfinished};
use crate::{
    coordinator::transaction::Need,
    key::{Database, Key},
    keyspace::Keyspace,
    resp::{
        commands::{command::Question, scanning::ScanOptions},
        execute::{
            pending_keys::listed_names,
            scripts::{TransactionState, next_cursor},
            workspace::Workspace,
        },
        wire::{fault::Fault, reply::Reply},
    },
    workers::yield_to_sockets,
};

impl GroupAttempt<'_> {
    /// Notes the markers for the transaction's own commands, and for the missing questions of its scripts. A transaction without
    /// leases only reads, and needs none.
    pub(super) fn request_markers(&mut self, state: &mut TransactionState) {
        if self.plan.is_leasing {
            let transaction = self.group.first();
            let asked = transaction.questions().map(|it| it.1);
            let databases = asked
                .chain(transaction.flushed_databases())
                .chain(state.answers.missing_on_all_keys().map(|it| it.0));
            self.markers.request(databases, &mut state.workspace);
        }
    }

    /// Leases the keys that the transaction flushes, and asks its other questions. Call this after each lease of the scope.
    pub(super) async fn load_all_keys(
        &mut self,
        state: &mut TransactionState,
    ) -> Result<(), Unfinished> {
        let transaction = self.group.first();
        self.transaction.wait_for_leases();
        for database in Vec::from_iter(transaction.flushed_databases()) {
            self.renewing(self.scan(database, &mut state.workspace))
                .await?;
        }
        if state.workspace.has_missing() {
            // A next attempt leases these keys before its scan, because its claims would expire during the scan.
            let keys = (0..state.workspace.len()).map(|it| state.workspace.key(it).clone());
            self.plan.keys = keys.map(|key| (key, Need::Presence)).collect();
            self.load(state, true).await?;
        }
        let mut keyspace = None;
        for (place, database, question) in transaction.questions() {
            // A run asks for the sample of RANDOMKEY, because only a run knows how many keys are left.
            if matches!(
                question,
                Question::Flush | Question::FlushAll | Question::RandomKey
            ) || transaction.flushes_before(place, database)
            {
                continue;
            }
            let keyspace = &*keyspace.get_or_insert_with(|| self.keyspace());
            let requests = self.requests.with_new_deadline();
            let reply = requests.ask_for_client(keyspace, database, question.clone());
            let reply = self.renewing(reply).await;
            state.workspace.charge(reply.encoded_bytes());
            state.cluster_replies.insert(place, reply);
            state.reserve_memory();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Fault(state.workspace.size_fault()));
            }
        }
        Ok(())
    }

    /// The keyspace for the questions of this attempt, with its present leases.
    pub(super) fn keyspace(&self) -> Keyspace {
        let leases = self.transaction.held_leases(self.blocking_lease().cloned());
        self.requests.route.guard.keyspace.holding(leases)
    }

    /// Notes the keys of a database as missing, unless the workspace has read them.
    async fn scan(&self, database: Database, workspace: &mut Workspace) -> Result<(), Unfinished> {
        let max = self.requests.route.port.key_budget.keys_max();
        let keyspace = &self.requests.route.guard.keyspace;
        let mut options = ScanOptions::FIRST;
        options.is_for_deletion = true;
        loop {
            let (requests, question) = (self.requests.with_new_deadline(), options.clone());
            let page = (requests.ask_cluster(keyspace, database, Question::Scan(question))).await;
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
            let count = workspace.len() - self.markers.len();
            if count > max {
                return Err(Unfinished::Fault(Fault::LargeFlush { count, max }));
            }
            let Some((cursor, _)) = next_cursor(&page) else {
                return Ok(());
            };
            options.cursor = cursor;
            // A single node answers without waiting, so the timers that renew the leases would not fire.
            yield_to_sockets().await;
        }
    }

    /// Keeps the present leases until `work` completes.
    pub(super) async fn renewing<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            output = work => output,
            never = self.transaction.renew_leases() => match never {},
        }
    }
}
