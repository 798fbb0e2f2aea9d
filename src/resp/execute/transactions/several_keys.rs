//! Executes a transaction that needs the values of several keys at once.
//!
//! A *try* leases the keys, reads them, executes the commands on these values, and stores the changes. If another
//! transaction holds a lease, or a key has changed before anything is stored, the node tries again. A transaction that
//! only reads needs no leases.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures_util::future::join_all;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{CONCURRENT_REQUESTS, Item, Transaction, Unfinished, Watched};
use crate::{
    coordinator::{Command, CommandResult, Leases},
    key::Key,
    resp::{
        commands::{call::ReplyLimit, entry::Caller},
        execute::{
            requests::{Requests, refused},
            scripts::{Missing, TransactionState},
        },
        push::pubsub,
        wire::{fault::Fault, reply::Reply},
    },
};

/// How long a node retries a transaction whose keys other clients keep changing. The client then gets
/// [`Fault::Contended`], whose message repeats this value.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// Initial and highest upper bound of the random pause before the next try, in microseconds. The bound doubles after
/// each conflict.
///
/// The pause stays below `YIELD_MILLIS` in `store::shard::leases`. For that time, owners deny a contended lease to the
/// node that has just released it, so that a waiting node can take it.
const PAUSE_MICROS_MIN: u64 = 250;
const PAUSE_MICROS_MAX: u64 = 2_000;

/// One try of a transaction.
struct Try<'a> {
    requests: &'a Requests,
    transaction: &'a Transaction,
    /// `None` if this try takes no leases, because no command is known to write a key.
    leases: Option<Leases<'a>>,
    state: TransactionState,
}

impl Transaction {
    /// The watched keys and those that the commands name. A key can appear twice.
    fn declared_keys(&self) -> Vec<Key> {
        let watched = self.watched.iter().map(|watched| &watched.key);
        let of_items = self.items.iter().flat_map(Item::keys);
        watched.chain(of_items).cloned().collect()
    }
}

impl Requests {
    pub(super) async fn transact_on_several_keys(&self, transaction: &Transaction) -> Reply {
        let guard = &self.route.guard;
        let end = guard.clock.monotonic() + RETRY_TIME;
        let mut keys = transaction.declared_keys();
        let mut is_leasing = !keys.is_empty() && transaction.items.iter().any(Item::may_write);
        let (mut pause_micros, mut queued) = (PAUSE_MICROS_MIN, None);
        while guard.clock.monotonic() < end {
            if is_leasing && queued.is_none() {
                queued = Some(guard.coordinator.queue_for_leases(&keys).await);
            }
            let next = Try {
                requests: self,
                transaction,
                leases: is_leasing.then(|| guard.coordinator.leases()),
                state: TransactionState::new(&transaction.caller),
            };
            match next.run(&keys).await {
                Ok(reply) | Err(Unfinished::Failed(reply)) => return reply,
                Err(Unfinished::NeedsLeases(used)) => (keys, is_leasing) = (used, true),
                Err(Unfinished::Conflict) => {
                    guard.metrics.update_retries.inc();
                    // Hashing the current time makes the pause differ between tries, even if `caller.seed` is the same.
                    let nanos = guard.clock.monotonic().subsec_nanos().to_le_bytes();
                    let random = xxh3_64_with_seed(&nanos, transaction.caller.seed);
                    let pause = Duration::from_micros(1 + random % pause_micros);
                    guard.clock.sleep(pause).await;
                    pause_micros = (pause_micros * 2).min(PAUSE_MICROS_MAX);
                }
            }
        }
        Fault::Contended.into()
    }
}

impl Try<'_> {
    /// Runs the try. `keys` are read before any command is executed. Scripts may need further keys.
    async fn run(mut self, keys: &[Key]) -> Result<Reply, Unfinished> {
        let transaction = self.transaction;
        self.load(keys).await?;
        let holds = |watched: &Watched| {
            let read = self.state.workspace.read_state(&watched.key);
            let known = watched.state().zip(read);
            known.is_some_and(|(state, read)| state.holds(read.newest, read.has_value))
        };
        if !transaction.watched.iter().all(holds) {
            return Ok(Reply::NullArray);
        }
        let mut replies = self.execute().await?;
        let workspace = self.state.workspace;
        if workspace.has_changes()
            || (workspace.needs_tombstones() && transaction.items.iter().any(Item::may_write))
        {
            let Some(leases) = self.leases.take() else {
                return Err(Unfinished::NeedsLeases(workspace.keys()));
            };
            let changes = workspace.into_changes();
            self.requests.commit(transaction, changes, leases).await?;
        }
        drop(self.leases);
        pubsub::execute_all(&self.requests.route.guard, self.state.messages).await;
        Ok(if transaction.is_exec {
            Reply::Array(replies)
        } else {
            replies.pop().unwrap_or(Reply::Null)
        })
    }

    /// Executes the commands on the values that were read (the *workspace*). If scripts need further keys, reads them
    /// and starts again.
    async fn execute(&mut self) -> Result<Vec<Reply>, Unfinished> {
        // Error replies for scripts that cannot be run (such as an unknown SHA1), by index in the transaction.
        let mut not_run = HashMap::new();
        for (place, item) in self.transaction.items.iter().enumerate() {
            if let Item::Script(script) = item
                && let Err(reply) = self.requests.next_turn().find_script(script).await
            {
                not_run.insert(place, reply);
            }
        }
        let clock = &self.requests.route.guard.clock;
        let end = clock.monotonic() + RETRY_TIME;
        while clock.monotonic() < end {
            let (replies, missing) = self
                .execute_once(&not_run)
                .map_err(|fault| Unfinished::Failed(fault.into()))?;
            if missing.is_empty() {
                return Ok(replies);
            }
            self.state.workspace.reset();
            (self.state.messages, self.state.message_bytes) = Default::default();
            self.load(&missing.keys).await?;
            for (asked, question) in missing.questions {
                let answer = self
                    .requests
                    .next_turn()
                    .ask_cluster(asked.0, question)
                    .await;
                self.state.workspace.charge(answer.encoded_bytes());
                self.state.reserve_memory();
                self.state.answers.insert(asked, answer);
                if self.state.workspace.is_too_large() {
                    return Err(Unfinished::Failed(self.state.workspace.size_fault().into()));
                }
                if clock.monotonic() >= end {
                    break;
                }
            }
        }
        Err(Unfinished::Failed(Fault::SlowScripts.into()))
    }

    fn execute_once(
        &mut self,
        not_run: &HashMap<usize, Reply>,
    ) -> Result<(Vec<Reply>, Missing), Fault> {
        let Self {
            transaction, state, ..
        } = self;
        let (mut missing, mut limit) = (
            Missing::default(),
            ReplyLimit::of_transaction(transaction.caller),
        );
        let mut execute = |item: &Item| match item {
            Item::Answer(reply) => reply.clone(),
            Item::Call(keys, call) => state.workspace.apply(keys, call).unwrap_or(Reply::Null),
            // Does not occur: `transact_in_parts` executes commands such as KEYS separately.
            Item::Ask(..) => Reply::Null,
            Item::Script(script) => {
                let ran = script.run(std::mem::take(state));
                *state = ran.state;
                missing.add(ran.missing);
                ran.reply
            }
        };
        let items = transaction.items.iter().enumerate();
        let replies = items.map(|(place, item)| match not_run.get(&place) {
            Some(error) => error.clone(),
            None => limit.execute(|| execute(item)),
        });
        let replies = replies.collect();
        if limit.is_exceeded() && transaction.is_exec {
            Err(Fault::LargeReplies)
        } else if state.workspace.is_too_large() {
            Err(state.workspace.size_fault())
        } else if state.work.is_exceeded() {
            Err(Fault::SlowScripts)
        } else {
            Ok((replies, missing))
        }
    }

    /// Leases and reads the keys that the workspace does not have yet.
    async fn load(&mut self, keys: &[Key]) -> Result<(), Unfinished> {
        let Self {
            requests, state, ..
        } = self;
        let mut seen = HashSet::new();
        let mut keys = keys.to_vec();
        keys.retain(|key| !state.workspace.contains(key) && seen.insert(key.clone()));
        if let Some(leases) = &mut self.leases
            && !leases.acquire(&keys).await
        {
            return Err(Unfinished::Conflict);
        }
        // All commands see the same current time. It is read after the first leases are acquired, so that it is not
        // earlier than the time that the previous holder of these leases saw.
        let clock = &requests.route.guard.clock;
        let now_millis = *state
            .now_millis
            .get_or_insert_with(|| clock.system_millis());
        let caller = self.transaction.caller;
        for some in keys.chunks(CONCURRENT_REQUESTS) {
            let turn = requests.next_turn();
            let reads = some.iter().map(|key| turn.ask(key.clone(), Command::Get));
            for (key, read) in some.iter().zip(join_all(reads).await) {
                let CommandResult {
                    hit,
                    version,
                    may_be_evicted,
                    ..
                } = read.map_err(|refusal| Unfinished::Failed(refused(&refusal)))?;
                let seed = caller.seed ^ key.hash();
                let entry = requests.route.entry(hit, Caller { seed, ..caller });
                state
                    .workspace
                    .add(key.clone(), entry.at(now_millis), version, may_be_evicted);
            }
            state.reserve_memory();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Failed(self.state.workspace.size_fault().into()));
            }
        }
        Ok(())
    }
}
