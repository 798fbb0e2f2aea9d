//! Queues the transactions of this node that share a key. One task serves each queue. It executes the waiting transactions as
//! a group with one commit, so a contended key gets more throughput with more clients.
//!
//! The task also completes a commit whose client has disconnected. Each connection has at most one transaction in a queue.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use futures_util::{StreamExt as _, stream};
use tokio::sync::{Semaphore, oneshot};

use super::{
    Transaction,
    attempt::Unfinished,
    retries::Member,
    run::{Group, Results},
};
use crate::{
    coordinator::RequestError,
    frontend::ApiError,
    key::Key,
    resp::{
        execute::requests::{Requests, may_be_applied},
        wire::fault::Fault,
    },
    sync::{Mutex, lock},
};

/// Limits for a group: the number of its members, and of their declared keys.
const MEMBERS_MAX: usize = 128;
const KEYS_MAX: usize = 1024;
/// Only this many keys of a transaction decide which queue it joins.
const QUEUED_KEYS_MAX: usize = 256;
/// Maximum number of long runs at a time. Each has a thread, and the memory of a script.
const LONG_RUNS_MAX: usize = 2;

struct Waiting {
    member: Member,
    requests: Requests,
    reply: oneshot::Sender<Results>,
    _counted: Arc<()>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    /// The hashes of the keys that lead to this queue.
    hashes: Vec<u64>,
}

#[derive(Default)]
struct State {
    queues: HashMap<u64, Queue>,
    /// The queue for the hash of a key.
    ids: HashMap<u64, u64>,
    last_id: u64,
}

impl State {
    fn remove(&mut self, id: u64) -> Option<Queue> {
        let queue = self.queues.remove(&id)?;
        queue
            .hashes
            .iter()
            .for_each(|hash| _ = self.ids.remove(hash));
        Some(queue)
    }
}

/// The duty to serve a queue. Dropping it removes the queue, so that no transaction waits for a task that has ended.
struct Served {
    requests: Requests,
    id: u64,
}

impl Drop for Served {
    fn drop(&mut self) {
        let queue = lock(&self.requests.route.port.transactions.state).remove(self.id);
        drop(queue);
    }
}

/// The transactions of a node.
pub(in crate::resp) struct TransactionQueues {
    state: Mutex<State>,
    pub(super) long_runs: Semaphore,
}

impl Default for TransactionQueues {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            long_runs: Semaphore::new(LONG_RUNS_MAX),
        }
    }
}

fn hashes(transaction: &Transaction) -> impl Iterator<Item = u64> {
    transaction
        .declared_keys()
        .take(QUEUED_KEYS_MAX)
        .map(Key::hash)
}

impl Queue {
    /// Lets the keys of a transaction lead to this queue, unless they lead to another one.
    fn claim(id: u64, own: &mut Vec<u64>, ids: &mut HashMap<u64, u64>, transaction: &Transaction) {
        for hash in hashes(transaction) {
            ids.entry(hash).or_insert_with(|| {
                own.push(hash);
                id
            });
        }
    }
}

impl TransactionQueues {
    /// Adds a transaction. Returns the id of its queue if that is new and needs a task.
    fn push(&self, waiting: Waiting) -> Option<u64> {
        let State {
            queues,
            ids,
            last_id,
        } = &mut *lock(&self.state);
        let found = hashes(&waiting.member.transaction).find_map(|hash| ids.get(&hash).copied());
        *last_id += 1;
        let id = found.unwrap_or(*last_id);
        let queue = queues.entry(id).or_default();
        Queue::claim(id, &mut queue.hashes, ids, &waiting.member.transaction);
        queue.waiting.push_back(waiting);
        found.is_none().then_some(id)
    }

    /// The waiting transactions of a queue. Removes the queue if there are none.
    fn peek(&self, id: u64) -> Vec<Arc<Transaction>> {
        let mut state = lock(&self.state);
        let Some(Queue { waiting, .. }) = state.queues.get(&id) else {
            return Vec::new();
        };
        let first = waiting.iter().take(MEMBERS_MAX);
        let transactions = Vec::from_iter(first.map(|it| Arc::clone(&it.member.transaction)));
        if transactions.is_empty() {
            state.remove(id);
        }
        transactions
    }

    /// Takes the next group. A client gets a group of its own if its reads matter for CLIENT TRACKING or a later EXEC.
    fn take(&self, id: u64, members_max: usize) -> Vec<Waiting> {
        let State { queues, ids, .. } = &mut *lock(&self.state);
        let Some(Queue { waiting, hashes }) = queues.get_mut(&id) else {
            return Vec::new();
        };
        waiting.retain(|it| !it.reply.is_closed());
        // The keys of finished transactions no longer lead here.
        if hashes.len() > KEYS_MAX {
            hashes.drain(..).for_each(|hash| _ = ids.remove(&hash));
            (waiting.iter()).for_each(|it| Queue::claim(id, hashes, ids, &it.member.transaction));
        }
        let mut keys = 0;
        let fits = |it: &&Waiting| {
            keys += it
                .member
                .transaction
                .declared_keys()
                .take(KEYS_MAX + 1)
                .count();
            let route = &it.requests.route;
            let notes_reads =
                it.member.transaction.watched.is_empty() && !route.absent_watches.is_empty();
            keys <= KEYS_MAX && route.tracked.is_none() && !notes_reads
        };
        let count = waiting.iter().take(members_max).take_while(fits).count();
        waiting.drain(..count.max(1).min(waiting.len())).collect()
    }
}

impl Requests {
    pub(super) async fn queue_transaction(&self, member: Member) -> Results {
        let (coordinator, (reply, results)) = (&self.route.guard.coordinator, oneshot::channel());
        let waiting = Waiting {
            member,
            requests: self.clone(),
            reply,
            _counted: coordinator.count_waiting(),
        };
        if let Some(id) = self.route.port.transactions.push(waiting) {
            (coordinator.workers()).spawn_on_current(
                "transactions",
                Box::pin(
                    Served {
                        requests: self.clone(),
                        id,
                    }
                    .serve(),
                ),
            );
        }
        let unknown = || {
            Unfinished::from(ApiError::from(RequestError::Unknown {
                stored: 0,
                needed: 1,
            }))
            .into()
        };
        results.await.unwrap_or_else(|_stopped| unknown())
    }
}

impl Served {
    async fn serve(self) {
        let (queues, id) = (&self.requests.route.port.transactions, self.id);
        loop {
            let first = queues.peek(id);
            if first.is_empty() {
                return;
            }
            // More transactions join while the queue waits for its turn.
            let turn = self.requests.await_turn(&first).await;
            let is_atomic = self
                .requests
                .route
                .guard
                .coordinator
                .supports_transactions();
            let group = queues.take(id, if is_atomic { MEMBERS_MAX } else { 1 });
            // The shared rounds appear in the first trace.
            let sampled = group.iter().find(|it| it.requests.trace.is_some());
            let Some(requests) = sampled.or(group.first()).map(|it| it.requests.clone()) else {
                continue;
            };
            match requests
                .execute_group(Group::of(group.iter().map(|it| &it.member)), turn)
                .await
            {
                Ok(results) => group
                    .into_iter()
                    .zip(results)
                    .for_each(|(it, results)| drop(it.reply.send(results))),
                Err(unfinished) if group.len() > 1 && may_concern_one(&unfinished) => {
                    // Without a quorum, each member may wait for its timeout, so they must not wait for each other.
                    let concurrent = if matches!(unfinished, Unfinished::Refused(_)) {
                        MEMBERS_MAX
                    } else {
                        1
                    };
                    stream::iter(group)
                        .for_each_concurrent(concurrent, Waiting::execute_alone)
                        .await;
                }
                Err(unfinished) => (group.into_iter())
                    .for_each(|it| drop(it.reply.send((unfinished.reply(), Vec::new())))),
            }
        }
    }
}

impl Waiting {
    async fn execute_alone(self) {
        let results = self
            .requests
            .execute_group(Group::of([&self.member]), None)
            .await;
        let own = results
            .map(|mut all| all.pop())
            .unwrap_or_else(|unfinished| Some(unfinished.into()));
        drop(own.map(|results| self.reply.send(results)));
    }
}

/// Whether a group has stored nothing, and some of its members may succeed without the others.
fn may_concern_one(unfinished: &Unfinished) -> bool {
    match unfinished {
        Unfinished::Refused(refusal) => !may_be_applied(refusal),
        Unfinished::Fault(Fault::Contended | Fault::PartlyStored) => false,
        Unfinished::Leased | Unfinished::Conflict | Unfinished::Long | Unfinished::Fault(_) => true,
    }
}
