//! Blocking commands, such as BLPOP: a client waits until one of its keys has a value, and then takes an element.
//!
//! The clients of a node that wait for the same key form a queue. Only the first one watches the key, so a new element
//! wakes one client per node. An atomic update decides which of them gets it. Each consumer group of a stream has its own queue.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::BytesMut;
use futures_util::future::{join_all, select_all};
use tokio::sync::{Mutex as FairMutex, oneshot};

use super::{
    copies::AwaitedCopies,
    requests::Requests,
    transactions::{ClientTransaction, Item},
};
use crate::{
    coordinator::transaction::Need,
    key::Key,
    resp::{
        Port,
        clients::Client,
        commands::{
            call::{Call, KeyFunction},
            command::{Queueing, Source, StreamStarts},
            entry::Caller,
        },
        execute::transaction_limits::CONCURRENT_REQUESTS,
        wire::{
            fault::Fault,
            reply::{Protocol, Reply},
        },
    },
    sync::{Mutex, lock},
};

type QueueName = (Key, Queueing);

/// The clients of a node that wait for keys.
#[derive(Default)]
pub(in crate::resp) struct Waiters {
    /// The first client in the queue of a key holds the mutex.
    queues: Mutex<HashMap<QueueName, Arc<FairMutex<()>>>>,
    /// For each key, the number of its queues, and of its queues for consumer groups.
    queue_counts: Mutex<[HashMap<Key, usize>; 2]>,
}

impl Waiters {
    /// The number of keys that clients wait for, and of those that a consumer group waits for.
    pub(in crate::resp) fn count_keys(&self) -> (usize, usize) {
        let [all, of_groups] = &*lock(&self.queue_counts);
        (all.len(), of_groups.len())
    }

    /// Counts a queue that was added (1) or removed (-1).
    fn count_queue(&self, (key, queueing): &QueueName, change: isize) {
        let tables = 1 + usize::from(matches!(queueing, Queueing::ByGroup(_)));
        for counts in &mut lock(&self.queue_counts)[..tables] {
            let count = counts.entry(key.clone()).or_default();
            *count = count.saturating_add_signed(change);
            if *count == 0 {
                counts.remove(key);
            }
        }
    }
}

/// A blocking command that is ready to be executed.
pub(in crate::resp) struct Blocked {
    /// The keys to wait for. Each has all keys of its command `take`, itself first.
    pub(in crate::resp) attempts: Vec<(Vec<Key>, Source)>,
    pub(in crate::resp) timeout: Option<Duration>,
    pub(in crate::resp) streams: Option<Arc<dyn StreamStarts>>,
    /// Set for WAIT, which has no keys.
    pub(in crate::resp) copies: Option<AwaitedCopies>,
    /// Whether the client gets no reply.
    pub(in crate::resp) is_muted: bool,
    pub(in crate::resp) caller: Caller,
    pub(in crate::resp) port: Arc<Port>,
    pub(in crate::resp) client: Arc<Client>,
}

impl Blocked {
    /// Executes the command. [`Client::unblock`] ends its wait, even before the future is polled.
    pub(in crate::resp) fn run(self, requests: &Requests) -> impl Future<Output = Reply> {
        let (sender, unblocked) = oneshot::channel();
        *lock(&self.client.unblock) = Some(sender);
        self.take_or_wait(requests, unblocked)
    }

    async fn take_or_wait(
        mut self,
        requests: &Requests,
        unblocked: oneshot::Receiver<Reply>,
    ) -> Reply {
        let timeout = match self.timeout {
            Some(timeout) => self.port.guard.clock.sleep(timeout),
            None => Box::pin(std::future::pending()),
        };
        if let Some(copies) = self.copies.take() {
            let _waiting = Waiting::begin(&self);
            let ended = async {
                tokio::select! {
                    biased;
                    Ok(reply) = unblocked => Some(reply).filter(|it| !matches!(it, Reply::NullArray)),
                    () = timeout => None,
                }
            };
            return Box::pin(copies.run(&self.port, ended)).await;
        }
        // Held while an element is taken. The command must not end during that time, or the element would be lost.
        let taking = FairMutex::new(());
        let first = match self.streams.take() {
            Some(read) => self.read_streams(requests, &*read).await,
            None => self.take_any(requests, &taking).await,
        };
        if let Some(reply) = first {
            return reply;
        }
        let _waiting = Waiting::begin(&self);
        let ended = async {
            let reply = tokio::select! {
                biased;
                Ok(reply) = unblocked => reply,
                () = timeout => Reply::NullArray,
            };
            let _taking = taking.lock().await;
            reply
        };
        let waits = self
            .attempts
            .iter()
            .map(|it| Box::pin(self.wait(requests, it, &taking)));
        tokio::select! {
            biased;
            reply = ended => reply,
            (reply, ..) = select_all(waits) => reply,
        }
    }

    /// Takes an element from the first key that has one.
    async fn take_any(&self, requests: &Requests, taking: &FairMutex<()>) -> Option<Reply> {
        let (mut attempts, route) = (&self.attempts[..], &requests.route);
        // Contended keys are mostly in transactions, where a check would cost as much as taking.
        if let Some(first) = attempts.first().filter(|it| {
            self.seems_ready(requests, it)
                || route.joins_transactions(&it.0[0], true, route.guard.clock.monotonic())
        }) {
            if let Some(reply) = self.take(requests, first, taking).await {
                return Some(reply);
            }
            attempts = &attempts[1..];
        }
        for some in attempts.chunks(CONCURRENT_REQUESTS) {
            for (attempt, checked) in some
                .iter()
                .zip(join_all(some.iter().map(|it| self.check(requests, it))).await)
            {
                let reply = match checked {
                    Ok(true) => self.take(requests, attempt, taking).await,
                    checked => checked.err(),
                };
                if reply.is_some() {
                    return reply;
                }
            }
        }
        None
    }

    /// Whether this node's own copy of the key has an element. Taking it then needs no check.
    fn seems_ready(&self, requests: &Requests, (keys, source): &(Vec<Key>, Source)) -> bool {
        let copy = self
            .port
            .guard
            .coordinator
            .transactions
            .own_copies()
            .and_then(|it| it.read(&keys[0], Need::Presence).ok()?);
        copy.and_then(|it| it.1).is_some_and(|hit| {
            let reply = source.probe.apply_to_one(&mut requests.route.entry(
                Some(hit),
                Caller {
                    has_events: false,
                    ..self.caller
                },
            ));
            !reply.is_error() && has_element(&reply)
        })
    }

    /// Determines where the read begins in each stream, and then reads all of them.
    async fn read_streams(
        &mut self,
        requests: &Requests,
        read: &dyn StreamStarts,
    ) -> Option<Reply> {
        let (keys, caller) = (
            Vec::from_iter(self.attempts.iter().map(|it| it.0[0].clone())),
            self.caller,
        );
        let last_entries = keys.iter().enumerate().filter_map(|(stream, key)| {
            let function = KeyFunction::single(read.last_entry(stream)?, caller);
            Some(async move { (stream, requests.read(key.clone(), function).await) })
        });
        let mut replies = Vec::new();
        for (stream, reply) in join_all(Vec::from_iter(last_entries)).await {
            if reply.is_error() {
                return Some(reply);
            }
            let mut encoded = BytesMut::new();
            reply.write(Protocol::Resp2, &mut encoded);
            replies.push((stream, encoded.freeze()));
        }
        let (call, sources) = read.fixed(&replies);
        self.attempts
            .iter_mut()
            .zip(sources)
            .for_each(|(attempt, source)| attempt.1 = source);
        self.execute(requests, &keys, call).await
    }

    /// Waits until it has taken an element from one key, or has failed.
    async fn wait(
        &self,
        requests: &Requests,
        attempt: &(Vec<Key>, Source),
        taking: &FairMutex<()>,
    ) -> Reply {
        let (guard, key) = (&self.port.guard, &attempt.0[0]);
        let queueing = &attempt.1.queueing;
        let place = Place::new(&self.port, (key.clone(), queueing.clone()));
        let _first = match queueing {
            Queueing::None => None,
            Queueing::ByKey | Queueing::ByGroup(_) => Some(place.queue.lock().await),
        };
        let alarm = guard.notifications.alarm();
        loop {
            // A change of this node's copy has rung the alarm, or the previous client has left an element.
            if self.seems_ready(requests, attempt)
                && let Some(reply) = self.take(requests, attempt, taking).await
            {
                return reply;
            }
            alarm.watch(key).await;
            match self.check(requests, attempt).await {
                // As in Redis, a value of another type ends the wait only for XREADGROUP.
                Err(error)
                    if Fault::WrongType.is_in(&error)
                        && !matches!(queueing, Queueing::ByGroup(_)) => {}
                Err(error) => return error,
                Ok(false) => {}
                Ok(true) => {
                    if let Some(reply) = self.take(requests, attempt, taking).await {
                        return reply;
                    }
                }
            }
            alarm.changed().await;
        }
    }

    /// Whether the key has an element. This is a read, because an update would give the key a new version even if it
    /// took nothing, and so wake the waiting clients of all nodes.
    async fn check(
        &self,
        requests: &Requests,
        (keys, source): &(Vec<Key>, Source),
    ) -> Result<bool, Reply> {
        let probe = KeyFunction::single(
            source.probe.clone(),
            Caller {
                has_events: false,
                ..self.caller
            },
        );
        match requests
            .with_new_deadline()
            .read(keys[0].clone(), probe)
            .await
        {
            error if error.is_error() => Err(error),
            reply => Ok(has_element(&reply)),
        }
    }

    /// Takes an element. Returns the reply, which may be an error, or `None` if another client was faster.
    async fn take(
        &self,
        requests: &Requests,
        (keys, source): &(Vec<Key>, Source),
        taking: &FairMutex<()>,
    ) -> Option<Reply> {
        let _taking = taking.lock().await;
        self.execute(requests, keys, source.take.clone()).await
    }

    /// Executes a command without waiting. `None` if its reply is null.
    async fn execute(&self, requests: &Requests, keys: &[Key], call: Call) -> Option<Reply> {
        let requests = requests.with_new_deadline();
        let reply = match keys {
            [key] => requests.run_call(key.clone(), call, self.caller).await,
            _ => {
                let items = vec![Item::Call(keys.to_vec(), call)];
                Box::pin(requests.transact(ClientTransaction {
                    is_exec: false,
                    ..ClientTransaction::of_items(items, self.caller)
                }))
                .await
            }
        };
        (!reply.is_null()).then_some(reply)
    }
}

/// Judges the reply to a probe.
fn has_element(reply: &Reply) -> bool {
    !reply.is_null() && *reply != Reply::Integer(0)
}

/// Counts a client as blocked until it is dropped.
struct Waiting<'a>(&'a Blocked);

impl<'a> Waiting<'a> {
    fn begin(blocked: &'a Blocked) -> Self {
        blocked.port.guard.metrics.blocked_clients.inc();
        blocked.client.set_waiting(true);
        Self(blocked)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.port.guard.metrics.blocked_clients.dec();
        self.0.client.set_waiting(false);
    }
}

/// A client's place in the queue of a key.
struct Place<'a> {
    port: &'a Port,
    name: QueueName,
    queue: Arc<FairMutex<()>>,
}

impl<'a> Place<'a> {
    fn new(port: &'a Port, name: QueueName) -> Self {
        let waiters = &port.waiters;
        Self {
            port,
            queue: Arc::clone(
                lock(&waiters.queues)
                    .entry(name.clone())
                    .or_insert_with(|| {
                        waiters.count_queue(&name, 1);
                        Arc::default()
                    }),
            ),
            name,
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut queues = lock(&self.port.waiters.queues);
        drop(std::mem::take(&mut self.queue));
        if queues
            .get(&self.name)
            .is_some_and(|it| Arc::strong_count(it) == 1)
        {
            queues.remove(&self.name);
            self.port.waiters.count_queue(&self.name, -1);
        }
    }
}
