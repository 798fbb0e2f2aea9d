//! Clients with CLIENT TRACKING that keep local copies of values and of misses.
//!
//! A reader drops a copy when it receives an invalidation, or when its connection ends. About 40 times per second, it
//! reads all its copies, and fetches one key of which it has none.

use std::{collections::BTreeMap, time::Duration};

use rand::{RngExt as _, rngs::SmallRng, seq::IteratorRandom as _};

use super::{
    KEYS, PREFIX, Workload,
    connection::{Connection, any_node},
    judge::Observation,
    key_name,
    writers::{self, Command},
};
use crate::{
    history::{Event, Invariant},
    plan::millis,
    redis_reply::Reply,
    world::{Nanos, nanos},
};

/// A local read counts towards the minimum of a run only if the copy has at least this age.
const COUNTED_AGE: Duration = Duration::from_secs(1);
/// Time from the last read of an invalidated copy until it is judged.
const JUDGE_DELAY: Duration = Duration::from_secs(1);
/// Maximum pause between two steps of a reader.
const STEP_MAX: Duration = Duration::from_millis(50);
/// A reader with NOLOOP sets a key in one of this many steps.
const STEPS_PER_SET: u32 = 150;
/// Maximum number of stale copies that are recorded in a run.
const VIOLATIONS_MAX: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Mode {
    is_broadcast: bool,
    /// Whether the reader uses NOLOOP, and sets keys itself.
    is_writer: bool,
}

impl Mode {
    pub(super) const fn of(id: u16) -> Self {
        Self {
            is_broadcast: id % 2 == 1,
            is_writer: id % 4 >= 2,
        }
    }

    /// Name of the count of local reads.
    pub(super) const fn local_reads(self) -> &'static str {
        if self.is_broadcast {
            "local read (BCAST)"
        } else {
            "local read"
        }
    }

    /// Name of the count of copies that were in use until they became stale, and were invalidated in time.
    pub(super) const fn invalidations(self) -> &'static str {
        if self.is_broadcast {
            "invalidation judged (BCAST)"
        } else {
            "invalidation judged"
        }
    }

    fn command(self) -> String {
        let mut command = "CLIENT TRACKING ON".to_owned();
        if self.is_broadcast {
            command.push_str(&format!(" BCAST PREFIX {PREFIX}"));
        }
        if self.is_writer {
            command.push_str(" NOLOOP");
        }
        command
    }
}

struct LocalCopy {
    /// The request that returned or wrote the value.
    origin: Observation,
    /// Time of the last local read.
    read_at: Nanos,
}

struct Reader<'a> {
    workload: &'a Workload,
    mode: Mode,
    connection: Connection,
    copies: BTreeMap<usize, LocalCopy>,
    /// Copies that were invalidated. They are judged later, when the write that caused this has been acknowledged.
    invalidated: Vec<(usize, LocalCopy)>,
}

/// Runs a reader as long as the workload reads. It changes to a random node from time to time.
pub(super) async fn run(workload: Workload, id: u16) {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let (mode, rng) = (Mode::of(id), &mut workload.rng(*b"readers_", id.into()));
    while workload.is_reading() {
        if let Some(mut connection) = Connection::open(cluster, any_node(cluster, rng)).await
            && connection.ask(&mode.command()).await.is_some()
        {
            let reader = Reader {
                workload: &workload,
                mode,
                connection,
                copies: BTreeMap::new(),
                invalidated: Vec::new(),
            };
            reader.run(rng).await;
        }
        world.sleep(millis(rng, 1, 500)).await;
    }
}

impl Reader<'_> {
    async fn run(mut self, rng: &mut SmallRng) {
        let (workload, world) = (self.workload, self.workload.cluster.world());
        let until = world.now() + nanos(millis(rng, 20_000, 200_000));
        while self.connection.is_open()
            && workload.is_reading()
            && (world.now() < until || !workload.is_writing())
        {
            self.apply_invalidations();
            self.read_copies();
            self.send_request(rng).await;
            world
                .sleep(rng.random_range(Duration::ZERO..STEP_MAX))
                .await;
        }
        let all = self.copies.iter();
        for (key, copy) in all.chain(self.invalidated.iter().map(|(key, copy)| (key, copy))) {
            self.judge(*key, copy);
        }
    }

    fn apply_invalidations(&mut self) {
        let (cluster, node) = (&self.workload.cluster, self.connection.node);
        for names in self.connection.take_pushes("invalidate") {
            let mode = self.mode;
            let note = || format!("invalidation at node-{node}, {mode:?}: {names:?}");
            cluster.world().note(note);
            let named = (0..KEYS).filter(|key| match &names {
                Reply::Array(names) => names.contains(&Reply::Bytes(key_name(*key).into())),
                names => *names == Reply::Null,
            });
            let dropped = named.filter_map(|key| self.copies.remove_entry(&key));
            self.invalidated.extend(dropped);
        }
        let now = cluster.world().now();
        let is_due = |(_, copy): &mut (usize, LocalCopy)| now > copy.read_at + nanos(JUDGE_DELAY);
        for (key, copy) in self.invalidated.extract_if(.., is_due).collect::<Vec<_>>() {
            let was_used = copy.read_at >= copy.origin.ended + nanos(COUNTED_AGE);
            let proof = self.judge(key, &copy);
            if was_used && proof.is_some_and(|it| it.began < copy.read_at + nanos(STEP_MAX)) {
                cluster.count_path(self.mode.invalidations(), 1);
            }
        }
    }

    fn read_copies(&mut self) {
        let (cluster, mut count) = (&self.workload.cluster, 0);
        let now = cluster.world().now();
        for copy in self.copies.values_mut() {
            copy.read_at = now;
            count += u64::from(now >= copy.origin.ended + nanos(COUNTED_AGE));
        }
        cluster.count_path(self.mode.local_reads(), count);
    }

    /// Fetches a key of which there is no copy, or sets a key.
    async fn send_request(&mut self, rng: &mut SmallRng) {
        let missing = (0..KEYS).filter(|key| !self.copies.contains_key(key));
        let may_set = self.mode.is_writer && self.workload.is_writing();
        let (key, command) = if may_set && rng.random_ratio(1, STEPS_PER_SET) {
            let value = writers::new_number(rng);
            (rng.random_range(0..KEYS), Command::Set(value))
        } else if let Some(key) = missing.choose(rng) {
            (key, Command::Get)
        } else {
            return;
        };
        if let Some(replaced) = self.copies.remove(&key) {
            self.judge(key, &replaced);
        }
        let origin = writers::execute(self.workload, &mut self.connection, key, command).await;
        // Without BCAST, a write ends the tracking of its key, as in Redis. The client must not keep its own value.
        if let Some(origin) = origin.filter(|it| !it.is_write || self.mode.is_broadcast) {
            let read_at = origin.ended;
            self.copies.insert(key, LocalCopy { origin, read_at });
        }
    }

    /// Records a violation if the reader has read a copy whose invalidation was overdue. Otherwise returns the request
    /// that proves that the copy is stale by now, if there is one.
    fn judge(&self, key: usize, copy: &LocalCopy) -> Option<Observation> {
        let (LocalCopy { origin, read_at }, node) = (copy, self.connection.node);
        let state = &mut *self.workload.state();
        let recorder = self.workload.cluster.recorder();
        let is_undone =
            |it: &Observation| recorder.power_losses().may_have_undone(it.began, it.ended);
        let (since, proof) = state.keys[key].stale_since(origin, is_undone)?;
        if !state.timeline.is_overdue(node, since, *read_at) {
            return Some(proof);
        }
        state.violations += 1;
        if state.violations <= VIOLATIONS_MAX {
            let (name, command) = (key_name(key), self.mode.command());
            let late = Duration::from_nanos(read_at - since);
            self.workload.cluster.recorder().mark(Event::Broken {
                invariant: Invariant::ReadYourWrites,
                // The loss of a slot is no excuse, because it must invalidate the copies as well.
                written_ns: None,
                what: format!(
                    "a client of node-{node} with {command} read its local copy of {name} at {read_at} ns, {late:?} \
                     after it became stale. The copy is from {origin:?}, and is older than {proof:?}"
                ),
            });
        }
        None
    }
}
