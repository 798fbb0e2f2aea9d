//! The part of an attempt that concerns commands on all keys.
//!
//! For a flush, the attempt leases the database, scans it, and deletes the keys that it finds.

use futures_util::FutureExt as _;

use super::{GroupAttempt, Unfinished};
use crate::{
    coordinator::transaction::{Dependency, Need, Setback, TransactionKey},
    key::{Database, Key},
    keyspace::{Keyspace, LeasedDatabases},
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
                .chain(state.answers.missing_databases());
            self.markers.request(databases, &mut state.workspace);
        }
    }

    /// Leases the databases and the keys that the transaction flushes, and asks its other questions.
    pub(super) async fn load_all_keys(
        &mut self,
        state: &mut TransactionState,
    ) -> Result<Option<Box<LeasedDatabases>>, Unfinished> {
        let transaction = self.group.first();
        let leased = self.renewing(self.lease_databases()).await?;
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
        Ok(leased.map(Box::new))
    }

    /// The keyspace for the questions of this attempt, with its present leases.
    pub(super) fn keyspace(&self) -> Keyspace {
        (self.requests.route.guard.keyspace).holding(self.transaction.held_leases())
    }

    async fn lease_databases(&self) -> Result<Option<LeasedDatabases>, Setback> {
        let databases = Vec::from_iter(self.group.first().flushed_databases());
        if databases.is_empty() {
            return Ok(None);
        }
        let (guard, lease) = (
            &self.requests.route.guard,
            self.transaction.database_lease(databases),
        );
        let leased = guard
            .keyspace
            .lease_databases(lease, guard.limits.request_timeout);
        leased.await.map_err(|it| Setback::Failed(it.into()))
    }

    /// Commits unless a key that the commit does not check has got a value or a lock since the scan began.
    pub(super) async fn commit_flush(
        &mut self,
        keys: Vec<TransactionKey>,
        databases: Box<LeasedDatabases>,
    ) -> Result<(), Unfinished> {
        let checked = keys.iter().filter(|it| it.dependency != Dependency::None);
        let checked = Vec::from_iter(checked.map(|it| it.key.clone()));
        // The single-owner path stores no intents, so it also works in a full cache.
        if databases.is_local() {
            return match databases.confirm(&checked).await {
                true => Ok(self.transaction.commit(keys, None).await?),
                false => Err(Unfinished::Conflict),
            };
        }
        // The lease ends with the condition. Resolving can wait for another transaction, which the lease would block.
        let condition = async move { databases.confirm(&checked).await }.boxed();
        Ok(self.transaction.commit(keys, Some(condition)).await?)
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
