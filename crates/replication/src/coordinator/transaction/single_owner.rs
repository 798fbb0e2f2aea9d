//! Transactions whose keys only this node owns. They need no rounds and no intents.

use smallvec::SmallVec;

use crate::{
    coordinator::{
        CommandResult, SingleOwner,
        transaction::{Dependency, KeyRead, Observed, TransactionKey},
    },
    envelope::is_envelope,
    intent::Content,
    key::Key,
    store::{LocalKey, Lookup, NotClean, NotCommitted},
    version::Version,
};

impl SingleOwner<'_> {
    /// Reads a key for [`Self::commit`]. Returns `None` if the key has other owners or an intent, or is in doubt. Only local
    /// reads accept an envelope. With `is_lookup`, the read counts as a hit or a miss.
    pub fn read(&self, key: &Key, is_lookup: bool) -> Option<KeyRead> {
        let (context, wall_millis) = (self.context, self.wall_millis());
        if !self.may_read(key) {
            return None;
        }
        let now_millis = context.hybrid.now(wall_millis).millis();
        let found = match &self.readable {
            Some(readable) => {
                // A transaction in rounds would not make the copy clean.
                let note_lacking = |reason: &NotClean| {
                    if *reason == NotClean::Unconfirmed {
                        context.reader.note_unconfirmed(key);
                    }
                    context.reader.note_lacking(readable.snapshot.slot(key));
                };
                (context
                    .store
                    .read_clean(key, now_millis, true)
                    .inspect_err(note_lacking))
                .ok()?
            }
            None => context.store.read(key, now_millis),
        };
        let (version, hit, mark) = match found {
            Lookup::Hit(record) if record.value().is_some_and(is_envelope) => {
                self.readable.as_ref()?;
                let version = record.version;
                let mut read = CommandResult {
                    hit: context.hit(record, wall_millis),
                    ..CommandResult::default()
                };
                read.open_envelope();
                (Some(version), read.hit, None)
            }
            Lookup::Hit(record) => (Some(record.version), context.hit(record, wall_millis), None),
            Lookup::Miss(absence) => (absence.known(), None, absence.mark()),
            Lookup::Intent(_) | Lookup::InDoubt => return None,
        };
        let found = hit.is_some();
        if is_lookup {
            context.count_lookup(&CommandResult {
                found,
                ..CommandResult::default()
            });
        }
        self.note_key(key);
        let observed = Observed {
            version,
            has_value: found,
            mark_millis: mark.map_or(0, |it| it.stamp.millis()),
            is_on_quorum: true,
            ..Observed::default()
        };
        Some((observed, hit))
    }

    /// Stores values of different keys without reading them, all or none. Returns `None` if that needs a transaction.
    pub fn overwrite(&self, values: &[(Key, Content)]) -> Option<()> {
        let version = self.context.version_at(self.wall_millis());
        if self.is_ahead(version) || !values.iter().all(|(key, _)| self.owns(key)) {
            return None;
        }
        let local = values.iter().map(|(key, content)| LocalKey {
            key,
            newest: None,
            change: Some(Some(content)),
            keeps_expiry: false,
        });
        self.context
            .store
            .commit(&Vec::from_iter(local), version, None)
            .ok()?;
        values.iter().for_each(|(key, _)| self.note_key(key));
        Some(())
    }

    /// Stores all changes or none, if all keys are still as they were read. Returns their version. `holder` is set if the
    /// transaction has leases.
    ///
    /// # Errors
    /// [`NotCommitted`]
    pub fn commit(
        &self,
        keys: &[TransactionKey],
        holder: Option<Version>,
    ) -> Result<Version, NotCommitted> {
        let used = keys.iter().filter(|it| it.dependency != Dependency::None);
        if self.readable.is_some() {
            return self
                .confirm_local_reads(used)
                .ok_or(NotCommitted::NeedsRounds);
        }
        let local = used.map(|it| {
            let change = it.change.as_ref();
            (self.owns(&it.key) && it.observed.promise.is_none()).then(|| LocalKey {
                key: &it.key,
                newest: Some(it.observed.version),
                change: change.map(|change| change.content.as_ref()),
                keeps_expiry: change.is_some_and(|change| change.keeps_expiry),
            })
        });
        let local: SmallVec<LocalKey<'_>, 4> = local
            .collect::<Option<_>>()
            .ok_or(NotCommitted::NeedsRounds)?;
        let version = self.context.version_at(self.wall_millis());
        self.context
            .store
            .commit(&local, version, holder)
            .map(|()| version)
    }

    /// Checks that keys are unchanged and clean at one instant, and returns the present hybrid time.
    fn confirm_local_reads<'k>(
        &self,
        keys: impl Iterator<Item = &'k TransactionKey> + Clone,
    ) -> Option<Version> {
        keys.clone().all(|it| it.change.is_none()).then_some(())?;
        let now = self.context.hybrid.now(self.wall_millis());
        let versions = keys.clone().map(|it| (&it.key, it.observed.version));
        self.context
            .store
            .check_clean(versions, now.millis())
            .ok()?;
        self.has_permits().then(|| {
            keys.for_each(|_| self.count_local_read());
            Version::new(now, 0)
        })
    }
}
