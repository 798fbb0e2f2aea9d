//! Commits a transaction that flushes. A *phantom* is a key that another client has created after the attempt's scan.
//!
//! After the attempt has stored its intents, it also stores one for each phantom, until no further phantom has appeared. At that
//! moment, it holds all keys of its databases. `docs/internals/transactions.md` has the rules.

use std::collections::HashSet;

use super::{GroupAttempt, Unfinished};
use crate::{
    coordinator::transaction::{Dependency, Staged, TransactionKey},
    key::{Database, Key},
    keyspace::JournalGap,
    resp::{execute::transaction_limits::PHANTOM_ROUNDS_MAX, wire::fault::Fault},
};

impl From<JournalGap> for Unfinished {
    fn from(_: JournalGap) -> Self {
        Self::Conflict
    }
}

impl GroupAttempt<'_> {
    /// Pauses writes if an earlier attempt has failed after its scan. Otherwise each attempt would find more keys.
    pub(super) fn pause_for_repeated_flush(&mut self) {
        let has_scanned = self.plan.waiting_since.is_some() && !self.plan.keys.is_empty();
        if has_scanned && self.group.first().flushed_databases().next().is_some() {
            self.pause_writes();
        }
    }

    fn pause_writes(&mut self) {
        let (keyspace, id) = (&self.requests.route.guard.keyspace, !self.journal_id());
        self.pause.get_or_insert_with(|| keyspace.pause_writes(id));
    }

    const fn journal_id(&self) -> u64 {
        let id = self.transaction.id();
        id.stamp.raw() ^ id.writer
    }

    /// Returns the phantoms whose values it has deleted.
    pub(super) async fn commit_flush(
        &mut self,
        keys: Vec<TransactionKey>,
    ) -> Result<Vec<Key>, Unfinished> {
        let is_held = |it: &&TransactionKey| {
            (it.change.is_some() || it.dependency != Dependency::None)
                && !Database::is_internal(it.key.bytes())
        };
        let held = HashSet::from_iter(keys.iter().filter(is_held).map(|it| it.key.clone()));
        let mut staged = self.transaction.stage(keys).await?;
        let renewal = self.transaction.renew_leases();
        let deleted = tokio::select! {
            biased;
            deleted = self.delete_phantoms(&mut staged, held) => deleted,
            never = renewal => match never {},
        };
        self.pause = None;
        match deleted {
            Ok(_) => self.transaction.commit_staged(staged).await?,
            Err(_) => self.transaction.abort_staged(staged).await,
        }
        deleted
    }

    /// `held` has the keys that the commit validates.
    async fn delete_phantoms(
        &mut self,
        staged: &mut Staged,
        mut held: HashSet<Key>,
    ) -> Result<Vec<Key>, Unfinished> {
        let route = &self.requests.route;
        let databases = Vec::from_iter(self.group.first().flushed_databases());
        let journals = (route.guard.keyspace).begin_journals(self.journal_id());
        let (mut journals, mut deleted) = (journals.await?, Vec::new());
        for round in 0..PHANTOM_ROUNDS_MAX {
            let mut phantoms = Vec::new();
            if round == 0 || journals.is_none() {
                for database in &databases {
                    self.scan(*database, |key| {
                        phantoms.extend(held.insert(key.clone()).then_some(key));
                        held.len()
                    })
                    .await?;
                }
            }
            if let Some(journals) = &mut journals {
                for stored in journals.take().await? {
                    let is_flushed = databases.contains(&Database::of_stored(&stored).0);
                    let key = Key::new(stored);
                    phantoms.extend((is_flushed && held.insert(key.clone())).then_some(key));
                }
            }
            if phantoms.is_empty() {
                return Ok(deleted);
            }
            self.check_flushed_keys(held.len())?;
            self.pause_writes();
            deleted.extend(self.transaction.stage_deletes(staged, &phantoms).await?);
        }
        Err(Unfinished::Fault(Fault::ContendedFlush))
    }
}
