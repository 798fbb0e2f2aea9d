//! Ensures that the replies of commands on all keys still hold when an attempt commits its changes.
//!
//! The attempt leases its scope before it asks. At first the lease only reports *phantoms*, the keys that other clients write. If
//! there is one, the attempt blocks these clients and asks again. A flush blocks them from the start.

use futures_util::FutureExt as _;

use super::{GroupAttempt, Unfinished};
use crate::{
    coordinator::{
        Unavailable,
        transaction::{Dependency, Setback, TransactionKey},
    },
    key::{Database, Key},
    keyspace::LeasedDatabases,
    resp::{
        commands::command::Question,
        execute::{scripts::TransactionState, transactions::deletes::needs_parts},
    },
    store::{DatabaseLease, LeaseStep},
};

/// An attempt asks its questions again at most this many times because of phantoms. It then ends with a conflict.
const REPEATS_MAX: u32 = 3;
/// Before it asks again, it checks up to this many times whether the writes in progress have ended.
const DRAIN_CHECKS_MAX: u32 = 8;

impl GroupAttempt<'_> {
    pub(super) fn blocking_lease(&self) -> Option<&DatabaseLease> {
        self.databases.as_ref()?.blocking()
    }

    /// Returns whether the scope has grown.
    fn widen_scope<'q>(&mut self, asked: impl Iterator<Item = (Database, &'q Question)>) -> bool {
        if !self.plan.is_leasing || !self.group.may_write() {
            return false;
        }
        let mut has_grown = false;
        for (database, question) in asked {
            has_grown |= self.scope.add(database, question);
        }
        has_grown
    }

    /// Leases the scope of the transaction's own commands.
    pub(super) async fn lease_for_commands(&mut self) -> Result<(), Unfinished> {
        let transaction = self.group.first();
        let asked = transaction.questions().map(|it| (it.1, it.2));
        let flushed = (transaction.flushed_databases()).map(|it| (it, &Question::Flush));
        self.widen_scope(asked.chain(flushed));
        self.lease_scope().await
    }

    /// Extends the lease to the missing questions of the last run. If the lease has ended, the earlier replies are void.
    pub(super) async fn lease_for_run(
        &mut self,
        state: &mut TransactionState,
    ) -> Result<(), Unfinished> {
        if !self.widen_scope(state.answers.missing_on_all_keys()) {
            return Ok(());
        }
        let (Some(mut leased), Some(lease)) = (self.databases.take(), self.scope_lease()) else {
            return self.lease_scope().await;
        };
        let renewed = self.renewing(leased.replace(lease, LeaseStep::Renew)).await;
        self.databases = Some(leased);
        match renewed {
            Ok(()) => Ok(()),
            Err(_) => self.ask_again(state).await,
        }
    }

    async fn ask_again(&mut self, state: &mut TransactionState) -> Result<(), Unfinished> {
        self.lease_scope().await?;
        state.forget_answers();
        self.load_all_keys(state).await
    }

    fn scope_lease(&self) -> Option<DatabaseLease> {
        let (databases, patterns) = self.scope.parts()?;
        let is_blocking = self.plan.has_phantoms || self.group.first().has_flush();
        Some((self.transaction).database_lease(databases, patterns, is_blocking))
    }

    async fn lease_scope(&mut self) -> Result<(), Unfinished> {
        let Some(lease) = self.scope_lease() else {
            return Ok(());
        };
        let (guard, has_phantoms) = (&self.requests.route.guard, self.plan.has_phantoms);
        let mut leased = self.databases.take();
        let leasing = async {
            if let Some(leased) = &mut leased {
                leased.replace(lease.clone(), LeaseStep::Begin).await?;
            } else {
                let timeout = guard.limits.request_timeout;
                let granted = guard.keyspace.lease_databases(lease.clone(), timeout);
                leased = granted.await?.map(Box::new);
            }
            if let Some(leased) = leased.as_mut().filter(|_| has_phantoms) {
                for _ in 0..DRAIN_CHECKS_MAX {
                    if leased.confirm(&[]).await {
                        break;
                    }
                    leased.replace(lease.clone(), LeaseStep::Begin).await?;
                }
            }
            Ok::<_, Unavailable>(leased)
        };
        let leased = self.renewing(leasing).await;
        self.databases = leased.map_err(|it| Setback::Failed(it.into()))?;
        Ok(())
    }

    /// Returns whether the last run may commit. Otherwise prepares the next run. `repeats` is the number of earlier checks.
    pub(super) async fn check_phantoms(
        &mut self,
        state: &mut TransactionState,
        repeats: u32,
    ) -> Result<bool, Unfinished> {
        let (transaction, workspace) = (self.group.first(), &state.workspace);
        let has_changes = workspace.all_changed_keys().next().is_some();
        let is_deleted = |key| workspace.changed_entry(key).is_some_and(|it| !it.exists());
        let keys_max = self.requests.route.port.key_budget.keys_max();
        let needs_parts = needs_parts(workspace.all_changed_keys().map(is_deleted), keys_max);
        let needs_lease = transaction.has_flush() || has_changes && !needs_parts;
        let Some(mut leased) = self.databases.take().filter(|_| needs_lease) else {
            return Ok(true);
        };
        // The attempt has leased the flushed keys before it has asked its other questions.
        let flushed = Vec::from_iter(transaction.flushed_databases());
        let is_flushed = |key: &&Key| flushed.contains(&Database::of_stored(key.bytes()).0);
        let keys = (0..workspace.len()).map(|it| workspace.key(it));
        let known = Vec::from_iter(keys.filter(is_flushed).cloned());
        let is_confirmed = self.renewing(leased.confirm(&known)).await;
        self.databases = Some(leased);
        if !is_confirmed {
            self.plan.has_phantoms = true;
            if repeats == REPEATS_MAX {
                return Err(Unfinished::Conflict);
            }
            self.ask_again(state).await?;
        }
        Ok(is_confirmed)
    }

    /// Commits unless a key that the commit does not check is a phantom.
    pub(super) async fn commit_leased(
        &mut self,
        keys: Vec<TransactionKey>,
        mut databases: Box<LeasedDatabases>,
    ) -> Result<(), Unfinished> {
        let checked = keys.iter().filter(|it| it.dependency != Dependency::None);
        let checked = Vec::from_iter(checked.map(|it| it.key.clone()));
        let has_phantoms = &mut self.plan.has_phantoms;
        // The single-owner path stores no intents, so it also works in a full cache.
        let result = if !databases.is_local() {
            // The lease ends with the condition. Resolving can wait for another transaction, which the lease would block.
            let condition = async move {
                let is_confirmed = databases.confirm(&checked).await;
                *has_phantoms |= !is_confirmed;
                is_confirmed
            };
            self.transaction.commit(keys, Some(condition.boxed())).await
        } else if databases.confirm(&checked).await {
            self.transaction.commit(keys, None).await
        } else {
            *has_phantoms = true;
            Err(Setback::Conflict)
        };
        Ok(result?)
    }
}
