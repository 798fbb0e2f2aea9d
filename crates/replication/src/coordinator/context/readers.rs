//! Tells readers which records are stable, so that they can read them locally, and tells owners that a chain has ended.

use std::sync::atomic::Ordering;

use shard_cache_membership::identity::NodeId;
use smallvec::SmallVec;

use crate::{
    clock::{Monotonic, Now},
    coordinator::{
        context::CoordinatorContext,
        exchange::{WriteBatch, WriteExchange, in_flight::ExchangeHandle, pending::Token},
    },
    operation::{Kind, Operation},
    permits::PermitMessage,
    replica::chains::chain_id,
    version::Version,
};

/// The positions and versions of stable records, for each owner that gets a message.
#[derive(Default)]
pub(in crate::coordinator) struct StableRecords(SmallVec<(NodeId, Vec<(u64, Version)>), 3>);

impl StableRecords {
    /// Adds a write for the readers that have stored it, if it is stable. `capacity` is the most records that a reader can get.
    #[inline]
    pub(in crate::coordinator) fn add(&mut self, write: &WriteExchange, capacity: usize) {
        let readers = write.tally.stable_readers();
        if readers.is_empty() || write.record.is_intent() {
            return;
        }
        let owners = write.configuration.owners();
        for reader in readers.iter().filter_map(|it| owners.get(usize::from(it))) {
            self.of(reader.node_id, capacity)
                .push((write.position(), write.record.version));
        }
    }

    fn of(&mut self, owner: NodeId, capacity: usize) -> &mut Vec<(u64, Version)> {
        let place = self
            .0
            .iter()
            .position(|it| it.0 == owner)
            .unwrap_or_else(|| {
                self.0.push((owner, Vec::with_capacity(capacity)));
                self.0.len() - 1
            });
        &mut self.0[place].1
    }
}

/// Reports the stable records of a batch of writes and the end of its chain when it is dropped.
pub(in crate::coordinator) struct BatchReport<'a> {
    context: &'a CoordinatorContext,
    handle: &'a ExchangeHandle<'a>,
    /// Whether this node holds the last key of the chain.
    is_held: bool,
}

impl BatchReport<'_> {
    fn chain(&self) -> u64 {
        chain_id(
            self.handle.token(0),
            self.context.process.load(Ordering::Acquire),
        )
    }

    /// Call this before this node stores its own copies. If owners may read locally, the last key of a chain must then be pending
    /// like the others.
    #[inline]
    pub(in crate::coordinator) fn hold_chain(&mut self, batch: &WriteBatch) {
        let Some(last) = batch
            .writes
            .last()
            .filter(|_| batch.is_chain && !self.is_held)
        else {
            return;
        };
        let (chains, now) = (&self.context.chains, self.context.clock.monotonic());
        if batch.names_readers() || chains.has_readers(now) {
            chains.hold(self.chain(), &last.key, now);
            self.context.grantor.has_timers.notify_one();
            self.is_held = true;
        }
    }
}

impl Drop for BatchReport<'_> {
    fn drop(&mut self) {
        let (mut records, mut chain) = (StableRecords::default(), None);
        self.handle.write_batch(|batch| {
            if batch.names_readers() {
                batch
                    .writes
                    .iter()
                    .for_each(|it| records.add(it, batch.writes.len()));
            }
            let may_be_held = || {
                self.is_held
                    || batch.names_readers()
                    || self
                        .context
                        .chains
                        .has_readers(self.context.clock.monotonic())
            };
            if let Some(first) = batch
                .writes
                .first()
                .filter(|_| batch.is_chain && may_be_held())
            {
                chain = Some(self.chain());
                for owner in first.configuration.owners() {
                    records.of(owner.node_id, 0);
                }
            }
        });
        self.context.report_stable(records, chain);
    }
}

impl CoordinatorContext {
    pub(in crate::coordinator) const fn batch_report<'a>(
        &'a self,
        handle: &'a ExchangeHandle<'a>,
    ) -> BatchReport<'a> {
        BatchReport {
            context: self,
            handle,
            is_held: false,
        }
    }

    #[inline]
    pub(in crate::coordinator) fn report_stable(&self, records: StableRecords, chain: Option<u64>) {
        if records.0.is_empty() {
            return;
        }
        let now = self.clock.now();
        for (owner, records) in records.0 {
            match owner == self.own {
                true => self.take_stable(&records, chain),
                false => self.post(owner, PermitMessage::Stable { records, chain }, now),
            }
        }
    }

    /// A version is evidence from the time of its stamp, because each newer version has a higher one.
    pub(in crate::coordinator) fn take_stable(
        &self,
        records: &[(u64, Version)],
        chain: Option<u64>,
    ) {
        for (position, version) in records {
            self.store.make_clean(*position, *version, version.stamp);
        }
        if let Some(chain) = chain {
            self.chains.end(chain);
        }
    }

    /// Sends a message whose answer and loss do not matter.
    pub(in crate::coordinator) fn post(&self, peer: NodeId, message: PermitMessage, now: Now) {
        let _sent = self.transport.submit(
            peer,
            permit_operation(Token::NONE.raw(), message, now.monotonic),
            now,
            false,
        );
    }
}

pub(in crate::coordinator) fn permit_operation(
    token: u64,
    message: PermitMessage,
    deadline: Monotonic,
) -> Operation {
    super::messages::operation(token, deadline, Kind::Permit(Box::new(message)))
}
