//! Finds the exchanges that wait for readers, and the readers that the coordinator must inform.

use std::time::Duration;

use shard_cache_membership::identity::NodeId;

use super::{Exchange, WriteExchange, batch_position, pending::Token};
use crate::{
    coordinator::quorum::{
        NamedReaders, OwnerSet, ReadOutcome, ReadTally, Uninformed, WriteOutcome, WriteTally,
    },
    ring::slot::Configuration,
    store::Store,
};

/// The time between two checks of the exchanges, while answers name readers.
pub(in crate::coordinator) const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// What an exchange needs of the task that informs readers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ReaderWait {
    None,
    /// Its answers name readers, whose own answers may become late.
    Possible,
    /// The task must inform a reader now.
    Due,
}

impl ReaderWait {
    #[inline]
    pub(super) fn of_write(tally: &WriteTally) -> Self {
        match tally.names_readers() {
            false => Self::None,
            true => tally.uninformed().map_or(Self::Possible, |_| Self::Due),
        }
    }

    #[inline]
    pub(super) fn of_read(tally: &ReadTally, outcome: ReadOutcome) -> Self {
        match outcome == ReadOutcome::Open && tally.involves_readers() {
            false => Self::None,
            true => tally.uninformed().map_or(Self::Possible, |_| Self::Due),
        }
    }
}

/// One key of an exchange that waits until a reader is informed.
#[derive(Clone, Copy, Debug)]
pub(in crate::coordinator) struct Waiter {
    pub(super) token: Token,
    /// The index of the key in its batch.
    pub(super) index: usize,
    /// The reader, by its position among the owners.
    pub(super) reader: OwnerSet,
    /// The key's position in the store.
    pub(in crate::coordinator) position: u64,
}

/// A reader, and the other owners whose permits it may rely on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::coordinator) struct NamedReader {
    pub(in crate::coordinator) reader: NodeId,
    pub(in crate::coordinator) grantors: Vec<NodeId>,
}

/// The part of a tally that concerns readers.
trait Tally {
    fn is_open(&self) -> bool;
    fn awaits_readers(&self) -> bool;
    fn uninformed(&self) -> Option<Uninformed>;
    fn readers(&mut self) -> &mut NamedReaders;
}

impl Tally for WriteTally {
    fn is_open(&self) -> bool {
        self.outcome() == WriteOutcome::Open
    }

    fn awaits_readers(&self) -> bool {
        Self::awaits_readers(self)
    }

    fn uninformed(&self) -> Option<Uninformed> {
        Self::uninformed(self)
    }

    fn readers(&mut self) -> &mut NamedReaders {
        self.readers_mut()
    }
}

impl Tally for ReadTally {
    fn is_open(&self) -> bool {
        self.outcome() == ReadOutcome::Open
    }

    fn awaits_readers(&self) -> bool {
        Self::awaits_readers(self)
    }

    fn uninformed(&self) -> Option<Uninformed> {
        Self::uninformed(self)
    }

    fn readers(&mut self) -> &mut NamedReaders {
        self.readers_mut()
    }
}

impl Exchange {
    #[inline]
    pub(super) fn reader_wait(&self) -> ReaderWait {
        match self {
            Self::Write(write) => ReaderWait::of_write(&write.tally),
            Self::WriteBatch(batch) => batch.reader_wait,
            Self::Read(read) if read.tally.involves_readers() => {
                ReaderWait::of_read(&read.tally, read.tally.outcome())
            }
            Self::ReadBatch(batch) => batch.reader_wait,
            Self::Read(_) | Self::Updates(_) | Self::Permit(_) => ReaderWait::None,
        }
    }

    /// Passes each reader that must be informed to `inform`, once. With `is_tick`, counts a [`CHECK_INTERVAL`] for the keys that
    /// wait. Returns the number of keys that only wait for readers.
    pub(super) fn check_readers(
        &mut self,
        token: Token,
        is_tick: bool,
        mut inform: impl FnMut(NamedReader, Waiter),
    ) -> usize {
        let mut waiting = 0;
        for index in 0..self.key_count() {
            let mut due = None;
            self.change_tally(index, |tally| {
                if !tally.is_open() {
                    return;
                }
                if is_tick {
                    tally.readers().tick();
                }
                waiting += usize::from(tally.awaits_readers());
                due = tally.uninformed();
                due.into_iter()
                    .for_each(|it| tally.readers().begin_informing(it.readers));
            });
            let Some((due, (position, configuration))) =
                due.and_then(|it| Some((it, self.key(index)?)))
            else {
                continue;
            };
            let node_at =
                |position: u8| Some(configuration.owners().get(usize::from(position))?.node_id);
            for (reader, node) in due
                .readers
                .iter()
                .filter_map(|it| Some((OwnerSet::of(it), node_at(it)?)))
            {
                let mut grantors =
                    Vec::from_iter((due.grantors - reader).iter().filter_map(node_at));
                grantors.sort_unstable();
                inform(
                    NamedReader {
                        reader: node,
                        grantors,
                    },
                    Waiter {
                        token,
                        index,
                        reader,
                        position,
                    },
                );
            }
        }
        match self {
            Self::WriteBatch(batch) => {
                batch.reader_wait = batch.reader_wait.min(ReaderWait::Possible)
            }
            Self::ReadBatch(batch) => {
                batch.reader_wait = batch.reader_wait.min(ReaderWait::Possible)
            }
            Self::Write(_) | Self::Read(_) | Self::Updates(_) | Self::Permit(_) => {}
        }
        waiting
    }

    pub(super) fn note_informed(&mut self, waiter: Waiter) {
        self.change_tally(waiter.index, |it| it.readers().note_informed(waiter.reader));
    }

    fn key_count(&self) -> usize {
        match self {
            Self::Write(_) | Self::Read(_) => 1,
            Self::WriteBatch(batch) => batch.writes.len(),
            Self::ReadBatch(batch) => batch.reads.len(),
            Self::Updates(_) | Self::Permit(_) => 0,
        }
    }

    /// The position in the store and the owners of the key with this index.
    fn key(&self, index: usize) -> Option<(u64, &Configuration)> {
        match self {
            Self::Write(write) => Some((write.position(), &write.configuration)),
            Self::WriteBatch(batch) => batch
                .writes
                .get(index)
                .map(|it| (it.position(), &it.configuration)),
            Self::Read(read) => Some((read.position, &read.configuration)),
            Self::ReadBatch(batch) => {
                let (position, configuration) = *batch.keys.get(index)?;
                Some((
                    position,
                    batch.configurations.get(usize::from(configuration))?,
                ))
            }
            Self::Updates(_) | Self::Permit(_) => None,
        }
    }

    fn change_tally(&mut self, index: usize, change: impl FnOnce(&mut dyn Tally)) {
        match self {
            Self::Write(write) => change(&mut write.tally),
            Self::WriteBatch(batch) => batch.change(batch_position(index, 0), |it| change(it)),
            Self::Read(read) => change(&mut read.tally),
            Self::ReadBatch(batch) => batch.change(index, |it| change(it)),
            Self::Updates(_) | Self::Permit(_) => {}
        }
    }
}

impl WriteExchange {
    /// The key's position in the store.
    pub(in crate::coordinator) fn position(&self) -> u64 {
        Store::place_in(self.slot, &self.key)
    }
}
