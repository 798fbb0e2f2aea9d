//! Executes consecutive requests of one connection synchronously, if this node is the only owner of their keys. They
//! share one admission permit and one measurement of their duration.
//!
//! Some requests take the *general path* instead, on which [`RequestGuard::execute`] executes each one separately. These
//! are requests that are invalid, not admitted as a group, sampled for tracing, or logged at level debug.

use std::time::Duration;

use super::{RequestGuard, Requests};
use crate::{
    clock::Monotonic,
    coordinator::{Command, CommandResult, RequestOptions, SingleOwner},
    key::Key,
    overload::Permit,
    store::{Borrowed, Value},
    telemetry::{Api, Code, Op},
    tree::Tree,
    update::{Compute, ValueLimits},
};

/// The operations that a single owner can execute synchronously.
const OPS: [Op; 4] = [Op::Get, Op::Set, Op::Exists, Op::Update];

/// Time limit for a series of requests of one connection. After it, the next Lua script takes the general path, so
/// that the thread can serve other connections.
const SERIES_MAX: Duration = Duration::from_millis(1);

pub(crate) struct SingleOwnerRequests<'a> {
    guard: &'a RequestGuard,
    api: Api,
    arrived: Monotonic,
    single_owner: SingleOwner<'a>,
    counts: [u64; OPS.len()],
    _permit: Permit<'a>,
}

impl RequestGuard {
    /// Starts a series of requests that arrived at `arrived`. `first` is the key of the first request.
    ///
    /// Returns `None` if the requests must take the general path: the key has other owners, the node is shedding requests,
    /// its disk is behind, writes are paused or have keyspace events, or the log level is debug, where each request is logged. The caller
    /// must write the write-ahead log before it sends the replies.
    pub(crate) fn begin_single_owner(
        &self,
        api: Api,
        arrived: Monotonic,
        first: &Key,
    ) -> Option<SingleOwnerRequests<'_>> {
        if tracing::enabled!(tracing::Level::DEBUG)
            || self.has_events()
            || self.keyspace.is_paused(arrived)
        {
            return None;
        }
        self.begin(api, arrived, |options| {
            self.coordinator.fast_path.single_owner(first, options)
        })
    }

    /// Like [`Self::begin_single_owner`], for local reads. Returns `None` if `first` needs a quorum read.
    pub(crate) fn begin_local_reads(
        &self,
        api: Api,
        arrived: Monotonic,
        first: &Key,
    ) -> Option<SingleOwnerRequests<'_>> {
        self.coordinator
            .fast_path
            .may_read_locally()
            .then_some(())?;
        self.begin(api, arrived, |options| {
            self.coordinator.fast_path.local_reader(first, options)
        })
    }

    /// Lends the values of keys to `visit`, as [`SingleOwner::read_borrowed`] does, and then writes the log.
    pub(crate) fn read_borrowed(
        &self,
        api: Api,
        arrived: Monotonic,
        keys: &[Key],
        visit: impl FnMut(Borrowed<'_>) -> Option<()>,
    ) -> Option<()> {
        let epoch = self.wal.epoch();
        let first = keys.first()?;
        let local_reads = || {
            (self.limits.accepts_local()).then(|| self.begin_local_reads(api, arrived, first))?
        };
        (self
            .begin_single_owner(api, arrived, first)
            .or_else(local_reads)?)
        .get(keys.len(), |owner| owner.read_borrowed(keys, visit))?;
        self.wal.write(()).into_inner();
        (!self.wal.has_failed_since(epoch)).then_some(())
    }

    #[inline]
    fn begin<'a>(
        &'a self,
        api: Api,
        arrived: Monotonic,
        single_owner: impl FnOnce(RequestOptions) -> Option<SingleOwner<'a>>,
    ) -> Option<SingleOwnerRequests<'a>> {
        if self.wal.is_behind() {
            return None;
        }
        let single_owner = single_owner(self.default_options(arrived).ok()?)?;
        let permit = self.admit(Requests::Group { places: 1 }).ok()?;
        self.metrics.requests_in_flight.get(api).inc();
        Some(SingleOwnerRequests {
            guard: self,
            api,
            arrived,
            single_owner,
            counts: [0; OPS.len()],
            _permit: permit,
        })
    }

    /// Whether a value may be set on a fast path. The general path reports errors, and takes its time for a tree.
    pub(crate) fn is_small(&self, value: &Value) -> bool {
        value.tree().is_none() && value.size() <= self.limits.smallest_value_limit()
    }
}

/// Each method executes the next request. If it returns `None`, it has done nothing, and the request must take the general
/// path.
impl SingleOwnerRequests<'_> {
    pub(crate) fn execute(&mut self, key: &Key, command: &Command) -> Option<CommandResult> {
        if matches!(command, Command::Set { value, .. } if !self.guard.is_small(value)) {
            return None;
        }
        self.run(command.op(), 1, |owner| owner.execute(key, command))
    }

    /// Executes `count` Gets.
    #[inline]
    pub(crate) fn get<T>(
        &mut self,
        count: usize,
        execute: impl FnOnce(&SingleOwner<'_>) -> Option<T>,
    ) -> Option<T> {
        self.run(Op::Get, count, execute)
    }

    /// Executes an atomic update of a key. `compute` derives the change from the key's current value.
    pub(crate) fn update(&mut self, key: &Key, compute: Compute<'_>) -> Option<()> {
        self.run(Op::Update, 1, |owner| owner.update(key, compute))
    }

    /// Changes the key's tree in place (see [`SingleOwner::edit`]). After `None`, try [`Self::update`].
    pub(crate) fn edit(
        &mut self,
        key: &Key,
        growth_bytes: usize,
        change: &mut dyn FnMut(Tree, Option<u64>, u64) -> Tree,
    ) -> Option<()> {
        self.run(Op::Update, 1, |owner| owner.edit(key, growth_bytes, change))
    }

    pub(crate) fn transact<T>(
        &mut self,
        execute: impl FnOnce(&SingleOwner<'_>) -> Option<T>,
    ) -> Option<T> {
        self.run(Op::Update, 1, execute)
    }

    pub(crate) fn value_limits(&self) -> ValueLimits {
        self.guard.coordinator.value_limits()
    }

    #[inline]
    fn run<T>(
        &mut self,
        op: Op,
        count: usize,
        execute: impl FnOnce(&SingleOwner<'_>) -> Option<T>,
    ) -> Option<T> {
        let position = OPS.iter().position(|it| *it == op)?;
        let done = execute(&self.single_owner)?;
        self.counts[position] += count as u64;
        Some(done)
    }

    /// Whether the requests have taken longer than `SERIES_MAX`. The next script then takes the general path, so that the
    /// thread can serve other connections.
    pub(crate) fn is_slow(&self) -> bool {
        self.single_owner.taken() > SERIES_MAX
    }
}

impl Drop for SingleOwnerRequests<'_> {
    fn drop(&mut self) {
        let (guard, api) = (self.guard, self.api);
        guard.metrics.requests_in_flight.get(api).dec();
        // The client receives all responses at the same time, so the requests have the same duration.
        let duration = guard.clock.monotonic().saturating_sub(self.arrived);
        for (op, count) in OPS.into_iter().zip(self.counts) {
            if count > 0 {
                self.single_owner.count(op, count, duration);
                guard.record(api, op, Code::Ok, count, duration);
            }
        }
    }
}
