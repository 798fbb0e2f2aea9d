//! Reads that this node answers from its own copy, and quorum reads that make this copy clean. `docs/internals/local-reads.md` has
//! the rules.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Now,
    coordinator::{
        context::{CoordinatorContext, recorder::Recorder},
        placement::Placement,
        quorum::{OwnerSet, ReadTally},
        read::{ReadCoordinator, ReadPlan},
        request::{CommandResult, Detail, RequestError, RequestOptions},
    },
    key::Key,
    local_reads::Readable,
    operation::Projection,
    ring::slot_snapshot::SlotSnapshot,
    store::{Lookup, NotClean},
    telemetry::NonLocalCause,
    version::{Stamp, Version},
};

/// The bound of [`ReadCoordinator::local_answers`] in both directions.
const LOCAL_ANSWERS_MAX: i8 = 16;

/// The terms under which quorum reads begin, and the time at which they do.
pub(super) struct Evidence {
    readable: Arc<Readable>,
    as_of: Stamp,
}

/// What a quorum read needs to make this node's copy clean.
#[derive(Clone, Copy)]
pub(super) struct Confirmation {
    own: u8,
    /// The peers on whose permits this node relies.
    pub(super) grantors: OwnerSet,
    pub(super) as_of: Stamp,
}

impl Evidence {
    /// `None` if this node may not read the slot locally.
    pub(super) fn confirmation(&self, placement: &Placement, own: NodeId) -> Option<Confirmation> {
        let (id, _) = self
            .readable
            .snapshot
            .identified_configuration(placement.slot)?;
        let grantors = self.readable.grantors(placement.slot);
        (id == placement.configuration.id() && !grantors.is_empty()).then_some(Confirmation {
            own: placement.position_of(own)?,
            grantors,
            as_of: self.as_of,
        })
    }
}

impl Confirmation {
    /// The stable version of the key, if this node and all its grantors have answered with it.
    pub(super) fn version_in(self, tally: &ReadTally) -> Option<Version> {
        tally.version_confirmed_by(self.grantors | OwnerSet::of(self.own))
    }
}

impl CoordinatorContext {
    /// Whether this node's clients may see its copy of a key, if that copy is clean. Ask before you read the copy.
    #[inline]
    pub(in crate::coordinator) fn may_read_locally(
        &self,
        readable: &Readable,
        key: &Key,
        now: Now,
    ) -> bool {
        readable.has(key) && !self.fences.has(key) && !self.chains.hides(key, now.monotonic)
    }
}

impl ReadCoordinator {
    /// Executes a client's read, from this node's copy if possible.
    pub(in crate::coordinator) async fn read_for_client(
        &self,
        key: &Key,
        mut plan: ReadPlan<'_>,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        // A recorded read takes an exchange, which provides the spans and the explanation.
        let cause = match self.read_locally(key, plan.projection, options, recorder.is_on()) {
            Ok(done) if !recorder.is_on() => {
                self.count_local(1);
                return Ok(done);
            }
            Ok(_) => {
                plan.asks_own_alone = true;
                Some(NonLocalCause::Unconfirmed)
            }
            Err(cause) => cause,
        };
        let result = self.read(key, plan, options, recorder).await;
        if let Some(cause) = cause {
            recorder.note_read_path(self.count_read(cause, result.as_ref().ok()));
        }
        result
    }

    /// Reads this node's copy if it is current. With `is_peek`, that is no access.
    ///
    /// # Errors
    /// Why the read needs other nodes. `None` if the key has no other owner.
    pub(in crate::coordinator) fn read_locally(
        &self,
        key: &Key,
        projection: Projection,
        options: RequestOptions,
        is_peek: bool,
    ) -> Result<CommandResult, Option<NonLocalCause>> {
        let context = &*self.context;
        let readable = context.reader.readable();
        let Some(readable) = readable
            .as_ref()
            .filter(|it| options.may_be_local() && it.has(key))
        else {
            return Err(self.cause_without_permit(&context.map.snapshot.load(), key, options));
        };
        let now = context.clock.now();
        let now_millis = context.hybrid.now(now.wall_millis).millis();
        let found = match context.may_read_locally(readable, key, now) {
            true => {
                context
                    .store
                    .read_clean(key, now_millis, !is_peek && !options.detail.is_peek())
            }
            false => Err(NotClean::Blocked),
        };
        let found = found.map_err(|reason| {
            context.reader.note_reads(1);
            context.reader.note_lacking(readable.snapshot.slot(key));
            match reason {
                NotClean::Blocked => NonLocalCause::Blocked,
                NotClean::Unconfirmed => NonLocalCause::Unconfirmed,
                NotClean::NoRecord => NonLocalCause::NoRecord,
            }
        })?;
        if !context.map.snapshot.is_published(&readable.snapshot)
            || !readable.is_valid_at(context.clock.boottime())
        {
            context.reader.note_reads(1);
            return Err(Some(NonLocalCause::NoPermit));
        }
        let (version, hit) = match found {
            Lookup::Hit(record) => (Some(record.version), context.hit(record, now.wall_millis)),
            Lookup::Miss(absence) => (absence.known(), None),
            Lookup::Intent(_) | Lookup::InDoubt => return Err(Some(NonLocalCause::Blocked)),
        };
        let mut done = CommandResult {
            found: hit.is_some(),
            hit,
            version,
            is_local: true,
            ..CommandResult::default()
        };
        done.open_envelope();
        done.hit.take_if(|_| projection == Projection::Version);
        Ok(done)
    }

    /// Why a read that has not looked at this node's copy is not local.
    pub(super) fn cause_without_permit(
        &self,
        snapshot: &SlotSnapshot,
        key: &Key,
        options: RequestOptions,
    ) -> Option<NonLocalCause> {
        let slot = snapshot.slot(key);
        let is_owner = snapshot.is_full(slot);
        if is_owner && snapshot.has_single_owner(slot) {
            return None;
        }
        if is_owner && options.wants_local() {
            self.context.reader.note_reads(1);
        }
        Some(match (options.wants_local(), options.detail, is_owner) {
            (false, ..) => NonLocalCause::Requested,
            (true, Detail::WithTransactions, _) => {
                self.context.reader.note_lacking(slot);
                NonLocalCause::SeveralKeys
            }
            (true, _, false) => NonLocalCause::NotOwner,
            (true, _, true) => NonLocalCause::NoPermit,
        })
    }

    #[inline]
    pub(super) fn count_local(&self, count: u64) {
        self.context.metrics.local_reads.inc_by(count);
        self.context.reader.note_reads(count);
    }

    /// Counts a read that has needed an exchange. Returns why it was not local, or `None` if it was.
    pub(super) fn count_read(
        &self,
        cause: NonLocalCause,
        done: Option<&CommandResult>,
    ) -> Option<NonLocalCause> {
        let is_local = done.is_some_and(|it| it.is_local);
        if cause == NonLocalCause::NotOwner {
            let before = self.local_answers.load(Relaxed);
            let after = (before + if is_local { 1 } else { -1 })
                .clamp(-LOCAL_ANSWERS_MAX, LOCAL_ANSWERS_MAX);
            if after != before {
                self.local_answers.store(after, Relaxed);
            }
        }
        let cause = match (cause, is_local) {
            (NonLocalCause::NotOwner, true) => NonLocalCause::OneOwner,
            (_, true) => {
                self.context.metrics.local_reads.inc();
                return None;
            }
            (cause, false) => cause,
        };
        self.context.metrics.nonlocal_reads.get(cause).inc();
        Some(cause)
    }

    /// Call this before quorum reads are sent. `None` if this node has no permits.
    #[inline]
    pub(super) fn begin_evidence(&self, now: Now) -> Option<Evidence> {
        self.context.reader.readable().as_ref()?;
        // If this stamp is above that of a reset, the terms that are loaded after it include the one of that reset.
        let as_of = self.context.hybrid.stamp(now.wall_millis);
        let readable = Arc::clone(self.context.reader.readable().as_ref()?);
        Some(Evidence { readable, as_of })
    }
}
