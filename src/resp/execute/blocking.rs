//! Blocking commands, such as BLPOP: a client waits until one of its keys has a value, and then takes an element.
//!
//! The clients of a node that wait for the same key form a queue. Only the first one watches the key, so a new element
//! wakes one client per node. An atomic update decides which of them gets it.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::select_all;
use tokio::sync::{Mutex as FairMutex, Notify, oneshot};

use super::{
    requests::Requests,
    transactions::{Item, Transaction},
};
use crate::{
    key::Key,
    notifications::{Change, ClientId, Listener},
    resp::{
        Port,
        clients::Client,
        commands::{call::KeyFunction, command::Source, entry::Caller},
        wire::{fault::Fault, reply::Reply},
    },
    sync::{Mutex, lock},
};

/// Pause before a client watches a key again after its watch was lost. The next watch may be lost at once, too.
const LOST_PAUSE: Duration = Duration::from_millis(50);

/// The clients of a node that wait for keys.
#[derive(Default)]
pub(in crate::resp) struct Waiters {
    /// The first client in the queue of a key holds the mutex.
    queues: Mutex<HashMap<Key, Arc<FairMutex<()>>>>,
    /// The id of the latest listener. These ids are negative, and thus differ from those of tracking clients.
    last_id: AtomicI64,
}

/// A blocking command that is ready to be executed.
pub(in crate::resp) struct Blocked {
    /// The keys to wait for. Each has all keys of its command `take`, itself first.
    pub(in crate::resp) attempts: Vec<(Vec<Key>, Source)>,
    pub(in crate::resp) timeout: Option<Duration>,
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

    async fn take_or_wait(self, requests: &Requests, unblocked: oneshot::Receiver<Reply>) -> Reply {
        let timeout = match self.timeout {
            Some(timeout) => self.port.guard.clock.sleep(timeout),
            None => Box::pin(std::future::pending()),
        };
        // Held while an element is taken. The command must not end during that time, or the element would be lost.
        let taking = FairMutex::new(());
        for attempt in &self.attempts {
            let reply = match self.check(requests, attempt).await {
                Ok(true) => self.take(requests, attempt, &taking).await,
                checked => checked.err(),
            };
            if let Some(reply) = reply {
                return reply;
            }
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

    /// Waits until it has taken an element from one key, or has failed.
    async fn wait(
        &self,
        requests: &Requests,
        attempt: &(Vec<Key>, Source),
        taking: &FairMutex<()>,
    ) -> Reply {
        let (guard, key) = (&self.port.guard, &attempt.0[0]);
        let place = Place::new(&self.port, key);
        let _first = place.queue.lock().await;
        let alarm = Arc::new(Alarm::default());
        let listener = Arc::clone(&alarm) as Arc<dyn Listener>;
        loop {
            guard.notifications.watch(key, place.id, &listener).await;
            match self.check(requests, attempt).await {
                // As in Redis, a value of another type does not end the wait.
                Err(error) if Fault::WrongType.is_in(&error) => {}
                Err(error) => return error,
                Ok(false) => {}
                Ok(true) => {
                    if let Some(reply) = self.take(requests, attempt, taking).await {
                        return reply;
                    }
                }
            }
            alarm.rung.notified().await;
            if !alarm.is_write.load(Relaxed) {
                guard.clock.sleep(LOST_PAUSE).await;
            }
        }
    }

    /// Whether the key has an element. This is a read, because an update would give the key a new version even if it
    /// took nothing, and so wake the waiting clients of all nodes.
    async fn check(
        &self,
        requests: &Requests,
        (keys, source): &(Vec<Key>, Source),
    ) -> Result<bool, Reply> {
        let length = KeyFunction::single(source.length.clone(), self.caller);
        match requests.next_turn().read(keys[0].clone(), length).await {
            Reply::Integer(length) => Ok(length > 0),
            // An owner has executed the command, which it does only for large values.
            Reply::Encoded(length) if length.starts_with(b":") => Ok(true),
            error => Err(error),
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
        let requests = requests.next_turn();
        let reply = if let [key] = &keys[..] {
            let function = KeyFunction::single(source.take.clone(), self.caller);
            requests.change(key.clone(), Arc::new(function), None).await
        } else {
            let transaction = Transaction {
                items: vec![Item::Call(keys.clone(), source.take.clone())],
                watched: Vec::new(),
                is_exec: false,
                caller: self.caller,
            };
            Box::pin(requests.transact(transaction)).await
        };
        let is_null = match &reply {
            Reply::Encoded(encoded) => matches!(&encoded[..], b"*-1\r\n" | b"_\r\n"),
            reply => *reply == Reply::Null,
        };
        (!is_null).then_some(reply)
    }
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

/// A client's place in the queue of a key. Dropping it ends the client's watch.
struct Place<'a> {
    port: &'a Port,
    key: &'a Key,
    id: ClientId,
    queue: Arc<FairMutex<()>>,
}

impl<'a> Place<'a> {
    fn new(port: &'a Port, key: &'a Key) -> Self {
        let waiters = &port.waiters;
        Self {
            port,
            key,
            id: waiters.last_id.fetch_sub(1, Relaxed) - 1,
            queue: Arc::clone(lock(&waiters.queues).entry(key.clone()).or_default()),
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.port.guard.notifications.unwatch(self.id);
        let mut queues = lock(&self.port.waiters.queues);
        drop(std::mem::take(&mut self.queue));
        if queues
            .get(self.key)
            .is_some_and(|it| Arc::strong_count(it) == 1)
        {
            queues.remove(self.key);
        }
    }
}

/// Wakes a waiting client.
#[derive(Default)]
struct Alarm {
    rung: Notify,
    /// Whether a write has caused the last alarm.
    is_write: AtomicBool,
}

impl Listener for Alarm {
    fn changed(&self, change: &Change) {
        self.is_write
            .store(matches!(change, Change::Key(_, Some(_))), Relaxed);
        self.rung.notify_one();
    }
}
