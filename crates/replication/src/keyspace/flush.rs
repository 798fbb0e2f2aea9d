//! Flushes: every write that was acknowledged before a flush is removed, even on owners that are offline.
//!
//! First, the coordinator reads the hybrid logical clocks of a read quorum of each slot's owners. No acknowledged write
//! has a timestamp above the highest of these clocks. The coordinator then chooses a higher version, the *flush
//! version*. Owners ignore every record up to the flush version. They pass it on whenever they copy data from each
//! other, so hints and returning nodes cannot restore flushed keys.
//!
//! An atomic update can read a value before the flush and write its result after it, which would restore flushed data.
//! Each update runs under a version, its *ballot*, and owners promise to store nothing older for its key. When owners
//! answer a flush, they therefore return the highest ballot that they have promised. If this ballot is above the flush
//! version, the coordinator repeats the flush with a higher version.
//!
//! An owner that has applied a flush raises the ballots of all nodes above it, so frequent updates could force one repetition
//! after another. The version of a repetition is therefore ahead of the clocks, and the coordinator first *announces* it, which
//! advances no clock. Each owner then applies the flush before it promises a higher ballot.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    Keyspace, Scope,
    query::{NEAREST_WAIT_MAX, Recipients},
    tally::{Quorum, Tally},
};
use crate::{
    clock::Monotonic,
    coordinator::{RequestError, Unavailable},
    key::{DATABASES, Database, Slot},
    protocol::Feature,
    ring::RingMember,
    survey::SurveyKind,
    telemetry::Op,
    version::{Stamp, Version},
};

/// How far the version of a repeated flush is ahead of the clock, in milliseconds. The lead starts at `AHEAD_MILLIS`
/// and quadruples with each repetition, up to `AHEAD_MILLIS_MAX`. Owners reject versions more than 500 ms ahead of their
/// clocks. The maximum stays well below that, because clocks differ.
const AHEAD_MILLIS: u64 = 10;
const AHEAD_MILLIS_MAX: u64 = 160;

/// Result of a query that a quorum of each slot's owners has answered.
#[derive(Default)]
struct Coverage {
    answered: BTreeSet<RingMember>,
    /// Whether one of these owners has given permits.
    has_readers: bool,
    /// The highest ballot that one of these owners has promised to an atomic update.
    promised: Option<Version>,
    /// For each database number, the last flush that one of these owners knows.
    flushed: [Version; DATABASES as usize],
}

impl Keyspace {
    /// Removes all keys of a database, or of all databases. Reads with consistency `QUORUM` and `ALL` do not return
    /// earlier writes afterwards.
    ///
    /// # Errors
    /// [`RequestError::Unavailable`] if nothing was done. After any other error, some or all keys may have been
    /// removed, or may be removed later.
    pub async fn flush(&self, scope: Scope, deadline: Monotonic) -> Result<(), RequestError> {
        let began = self.context.clock.monotonic();
        let flushed = self.remove_all(scope, deadline).await;
        let outcome = flushed.as_ref().map(|()| false);
        self.coordinator.count_ended(Op::Flush, outcome, began);
        flushed
    }

    /// A number that changes whenever the cluster loses keys in bulk: by a flush, by the loss of a slot, or by a restart
    /// without data. It is a hash of the flush versions and the slots' roots, and is the same at all nodes.
    ///
    /// # Errors
    /// [`RequestError::Unavailable`] if a slot has no quorum.
    pub async fn data_id(&self, deadline: Monotonic) -> Result<u64, RequestError> {
        let coverage = self
            .query_all_slots(&SurveyKind::Clock, Quorum::Read, deadline)
            .await?;
        let snapshot = self.context.map.snapshot.load();
        let roots = snapshot.slots().filter_map(|slot| snapshot.root(slot));
        let words = roots.chain(coverage.flushed.iter().map(|it| it.stamp.raw()));
        Ok(xxh3_64(&Vec::from_iter(words.flat_map(u64::to_le_bytes))))
    }

    async fn remove_all(&self, scope: Scope, deadline: Monotonic) -> Result<(), RequestError> {
        self.coordinator.check_logs_of_all_slots()?;
        self.query_all_slots(&SurveyKind::Clock, Quorum::Read, deadline)
            .await?;
        let mut ahead_millis = 0;
        loop {
            let announcement = (ahead_millis > 0).then(|| self.announcement()).flatten();
            let version = match announcement {
                Some(_) => self.version_to_announce(ahead_millis),
                None => self.version_ahead(ahead_millis),
            };
            let databases = scope.databases().into_iter();
            let flushed = Vec::from_iter(databases.map(|database| (database, version)));
            if let Some(tally) = announcement {
                self.announce(tally, flushed.clone(), deadline).await;
            }
            let subject = SurveyKind::Flush(flushed);
            let queried = self
                .query_all_slots(&subject, Quorum::Flush, deadline)
                .await;
            // A query fails before it is sent only if a slot has no configuration, and the query of the clocks has
            // ruled that out. After an error here, the flush may therefore have reached some owners.
            let coverage = queried.map_err(|unavailable| {
                let (stored, needed) = match unavailable {
                    Unavailable::NoQuorum {
                        reachable, needed, ..
                    } => (reachable, needed),
                    _ => (0, 1),
                };
                if self.context.clock.monotonic() < deadline {
                    RequestError::Unknown { stored, needed }
                } else {
                    RequestError::WriteTimeout { stored, needed }
                }
            })?;
            if coverage.promised <= Some(version) {
                let snapshot = self.context.map.snapshot.load();
                let configurations = snapshot.slots().filter_map(|it| snapshot.configuration(it));
                let is_stable = !coverage.has_readers
                    || self.revoke_absent(configurations, &coverage.answered).await;
                self.schedule_repair(coverage.answered);
                return is_stable.then_some(()).ok_or(RequestError::Unknown {
                    stored: 0,
                    needed: 1,
                });
            }
            if self.context.clock.monotonic() >= deadline {
                let (stored, needed) = (0, 1);
                return Err(RequestError::WriteTimeout { stored, needed });
            }
            self.context.metrics.restamps.inc();
            if let Some(promised) = coverage.promised {
                let clock = &self.context.clock;
                let observed = self
                    .context
                    .hybrid
                    .observe(promised.stamp, clock.wall_millis());
                if observed.is_err() {
                    // The promised ballot is too far ahead for this node's hybrid clock to advance to it. Waits for the
                    // wall clock to catch up, because until then another flush version would be below the ballot again.
                    clock.sleep(Duration::from_millis(AHEAD_MILLIS)).await;
                }
            }
            ahead_millis = (ahead_millis * 4).clamp(AHEAD_MILLIS, AHEAD_MILLIS_MAX);
        }
    }

    /// Queries all slots until a quorum of each slot's owners has answered. Stops early if an owner has promised a
    /// ballot above the flush version.
    ///
    /// # Errors
    /// [`Unavailable::NoQuorum`] with the number of owners that have answered, or [`Unavailable::Joining`].
    async fn query_all_slots(
        &self,
        subject: &SurveyKind,
        quorum: Quorum,
        deadline: Monotonic,
    ) -> Result<Coverage, Unavailable> {
        let clock = &self.context.clock;
        let mut incomplete: Vec<Slot> = self.context.map.snapshot.load().slots().collect();
        let (mut coverage, mut attempts) = (Coverage::default(), 0);
        loop {
            attempts += 1;
            let mut tally = self.tally(quorum, incomplete.iter().copied())?;
            let recipients = match quorum {
                Quorum::Read if attempts == 1 => Recipients::Needed,
                Quorum::Read | Quorum::Reachable | Quorum::Flush => Recipients::All,
            };
            let left = deadline.saturating_sub(clock.monotonic());
            let time = match recipients {
                Recipients::Needed => NEAREST_WAIT_MAX.min(left / 3),
                _ if attempts == 1 => left / 3,
                Recipients::All => left,
            };
            let until = clock.monotonic() + time;
            self.query(&mut tally, recipients, subject, until).await;
            coverage.has_readers |= tally.has_readers();
            coverage.answered.append(&mut tally.answered);
            let promised = tally.replies.iter().map(|reply| reply.result.promised);
            coverage.promised = promised.max().flatten().max(coverage.promised);
            for (database, version) in tally.replies.iter().flat_map(|it| &it.result.flushed) {
                let last = &mut coverage.flushed[usize::from(database.number())];
                *last = (*last).max(*version);
            }
            let is_overtaken = tally.is_overtaken(subject);
            incomplete = tally
                .incomplete()
                .map(|slot_tally| slot_tally.slot)
                .collect();
            let Some(first) = tally.first_incomplete().filter(|_| !is_overtaken) else {
                return Ok(coverage);
            };
            let no_quorum = Unavailable::NoQuorum {
                reachable: first.answers(),
                owners: first.owners(),
                needed: tally.needed(first),
            };
            let is_hopeless = self.unreachable(&tally, first).is_some();
            if is_hopeless || !self.await_change(&tally, attempts, deadline).await {
                return Err(no_quorum);
            }
        }
    }

    /// A version above all that this node knows, `millis` ahead of its clock.
    fn version_ahead(&self, millis: u64) -> Version {
        let wall_millis = self.context.clock.wall_millis();
        let stamp = self.context.hybrid.stamp(wall_millis + millis);
        Version::new(stamp, self.context.process.load(Ordering::Acquire))
    }

    /// Like [`Self::version_ahead`], but does not advance the clock.
    fn version_to_announce(&self, millis: u64) -> Version {
        let wall_millis = self.context.clock.wall_millis();
        let present_millis = self.context.hybrid.now(wall_millis).millis();
        let stamp = Stamp::new((wall_millis + millis).max(present_millis + 1), 0);
        Version::new(stamp, self.context.process.load(Ordering::Acquire))
    }

    /// The tally for an announcement. It has only one slot for each owner, so that the announcement arrives early. `None` if a
    /// member does not support announcements.
    fn announcement(&self) -> Option<Tally> {
        if !Feature::Safeguards.is_supported_by_all(&self.context.view.borrow()) {
            return None;
        }
        let (snapshot, mut listed) = (self.context.map.snapshot.load(), BTreeSet::new());
        let slots = snapshot.slots().filter(|slot| {
            let owners = snapshot.configuration(*slot).map(|it| it.owners());
            let owners = owners.into_iter().flatten();
            owners.filter(|owner| listed.insert(**owner)).count() > 0
        });
        self.tally(Quorum::Flush, slots).ok()
    }

    /// Announces a flush to all owners. If one misses the announcement, the flush may need another repetition.
    async fn announce(
        &self,
        mut tally: Tally,
        flushed: Vec<(Database, Version)>,
        deadline: Monotonic,
    ) {
        let now = self.context.clock.monotonic();
        let until = now + NEAREST_WAIT_MAX.min(deadline.saturating_sub(now) / 3);
        let subject = SurveyKind::AnnouncedFlush(flushed);
        self.query(&mut tally, Recipients::All, &subject, until)
            .await;
    }

    /// Makes sure that owners that have not answered learn of the flush.
    ///
    /// For each of them, schedules a *repair* (an anti-entropy comparison) of one slot that it shares with this node.
    /// One slot is enough, because a repair also transfers the flush version, which applies to all slots. `informed`
    /// are the owners that have answered.
    fn schedule_repair(&self, mut informed: BTreeSet<RingMember>) {
        let snapshot = self.context.map.snapshot.load();
        let own = snapshot.slots().filter(|slot| snapshot.is_full(*slot));
        let slots = own.filter(|slot| {
            let owners = snapshot.configuration(*slot).map(|it| it.owners());
            let owners = owners.into_iter().flatten();
            owners.filter(|owner| informed.insert(**owner)).count() > 0
        });
        self.context.map.to_repair.mark(slots.collect::<Vec<_>>());
    }
}
