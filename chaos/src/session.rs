//! One client per node. Each attempt of a request is recorded.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use shard_cache_checker::history::{
    Consistency, Degrade, NoResponse, Request, Response, TimeToLive, Version,
};
use shard_cache_client::{
    self as client, CallOptions, Client, ClientError, ClientOptions, Outcome as Effect, Ttl, Value,
};

use crate::{
    history::{Operation, Outcome, Purpose, value_id},
    recorder::Recorder,
};

/// How long the writers avoid a node after a request to it has failed, in microseconds. Then a single request tests
/// whether it responds.
const REST_US: u64 = 200_000;
/// Maximum number of concurrent requests to one node. The limit keeps an unresponsive node from blocking all writers.
/// The limit is ignored if all responding nodes have reached it.
const AT_ONE_NODE_MAX: usize = 3;

/// Connections to all current nodes. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    nodes: Arc<[Endpoint]>,
    timeout: Duration,
    recorder: Arc<Recorder>,
    purpose: Purpose,
}

/// A request for one key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action<'a> {
    /// Stores a value that no other write of this key uses. If the time to live is `None`, the value never expires.
    Set(&'a str, Option<Duration>),
    Delete,
    Get,
}

/// A node, with the state of its circuit breaker. The breaker diverts requests to other nodes after a failure.
#[derive(Debug)]
struct Endpoint {
    address: String,
    /// `None` before the node has joined and after it has left.
    client: Mutex<Option<Client>>,
    in_flight: AtomicUsize,
    /// Time until which the writers avoid the node after a failed request, in microseconds since the start of the run.
    /// 0 if the last request succeeded.
    rests_until: AtomicU64,
}

impl Endpoint {
    fn client(&self) -> Option<Client> {
        let client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        client.clone()
    }

    fn set_client(&self, client: Option<Client>) {
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
    }

    /// Whether the last request to the node succeeded.
    fn answers(&self) -> bool {
        self.rests_until.load(Ordering::Relaxed) == 0
    }

    /// Whether the caller may send a request now. After a failed request, no caller may for `REST_US`. Then only the
    /// first caller may, to test the node.
    fn take(&self, now: u64) -> bool {
        let rests_until = self.rests_until.load(Ordering::Relaxed);
        if rests_until == 0 {
            return self.in_flight.load(Ordering::Relaxed) < AT_ONE_NODE_MAX;
        }
        let next = now + REST_US;
        rests_until <= now
            && self
                .rests_until
                .compare_exchange(rests_until, next, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }
}

/// Connects to a node, with a timeout for each request.
pub(crate) async fn connect(address: &str, timeout: Duration) -> Result<Client, ClientError> {
    let options = ClientOptions {
        timeout,
        ..ClientOptions::default()
    };
    Client::connect(address, options).await
}

impl Session {
    /// Creates a session without connections. `join` connects it to a node.
    pub(crate) fn new(
        nodes: &[String],
        timeout: Duration,
        recorder: &Arc<Recorder>,
        purpose: Purpose,
    ) -> Self {
        let endpoint = |address: &String| Endpoint {
            address: address.clone(),
            client: Mutex::new(None),
            in_flight: AtomicUsize::new(0),
            rests_until: AtomicU64::new(0),
        };
        Self {
            nodes: nodes.iter().map(endpoint).collect(),
            timeout,
            recorder: Arc::clone(recorder),
            purpose,
        }
    }

    /// Connects to a node, and sends requests to it from now on.
    pub(crate) async fn join(&self, index: usize) -> Result<(), ClientError> {
        let node = &self.nodes[index];
        node.set_client(Some(connect(&node.address, self.timeout).await?));
        Ok(())
    }

    /// Stops sending requests to a node.
    pub(crate) fn leave(&self, index: usize) {
        self.nodes[index].set_client(None);
    }

    /// A session with the same connections, whose requests are recorded with another purpose, such as `Purpose::Probe`.
    pub(crate) fn for_purpose(&self, purpose: Purpose) -> Self {
        Self {
            purpose,
            ..self.clone()
        }
    }

    pub(crate) const fn recorder(&self) -> &Arc<Recorder> {
        &self.recorder
    }

    /// Indexes of the nodes that receive requests.
    pub(crate) fn indices(&self) -> Vec<usize> {
        self.places_from(0)
    }

    /// Selects a node in round-robin order by `round`, whether or not the node responds, and returns its client.
    /// Requests that are sent through this client are not recorded.
    pub(crate) fn client(&self, round: usize) -> Option<Client> {
        let indices = self.indices();
        let index = round.checked_rem(indices.len())?;
        self.nodes[indices[index]].client()
    }

    /// Addresses of the nodes that receive requests.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let indices = self.indices().into_iter();
        indices
            .map(|index| self.nodes[index].address.clone())
            .collect()
    }

    /// Selects the first node, starting at `index`, whose circuit breaker admits a request now. If there is no such
    /// node, prefers the first node whose last request succeeded.
    pub(crate) fn pick(&self, index: usize) -> usize {
        let now = self.recorder.now_us();
        let indices = self.places_from(index);
        let idle = indices.iter().find(|node| self.nodes[**node].take(now));
        idle.copied().unwrap_or_else(|| {
            self.first_answering(&indices)
                .unwrap_or(index % self.nodes.len())
        })
    }

    /// Selects the node for a retry. Prefers a node whose last request succeeded, and returns `excluded` only if there
    /// is no other node.
    pub(crate) fn pick_other(&self, index: usize, excluded: usize) -> usize {
        let mut indices = self.places_from(index);
        indices.retain(|node| *node != excluded);
        self.first_answering(&indices).unwrap_or(excluded)
    }

    /// Indexes of the nodes that receive requests, starting at `first` and wrapping around.
    fn places_from(&self, first: usize) -> Vec<usize> {
        let count = self.nodes.len();
        let indices = (0..count).map(|step| (first + step) % count);
        indices
            .filter(|index| self.nodes[*index].client().is_some())
            .collect()
    }

    fn first_answering(&self, indices: &[usize]) -> Option<usize> {
        let answering = indices.iter().find(|node| self.nodes[**node].answers());
        answering.or(indices.first()).copied()
    }

    /// Sends one request to a node and records it. Returns the value that a read found.
    pub(crate) async fn attempt(
        &self,
        node: usize,
        key: &str,
        action: Action<'_>,
        attempt: u32,
    ) -> Result<Option<String>, Effect> {
        let endpoint = &self.nodes[node];
        endpoint.in_flight.fetch_add(1, Ordering::Relaxed);
        let begun_us = self.recorder.now_us();
        let result = match endpoint.client() {
            Some(client) => self.call(&client, key, action).await,
            // The node left after it was picked.
            None => Err(ClientError::Unreachable {
                endpoint: endpoint.address.clone(),
                message: "the node has left the cluster".to_owned(),
            }),
        };
        let ended_us = self.recorder.now_us();
        endpoint.in_flight.fetch_sub(1, Ordering::Relaxed);
        let rests_until = if result.is_ok() {
            0
        } else {
            ended_us + REST_US
        };
        endpoint.rests_until.store(rests_until, Ordering::Relaxed);
        let (outcome, found) = match result {
            Ok((answer, found)) => (Outcome::from(answer), Ok(found)),
            Err(error) => {
                let reason = error.to_string();
                let outcome = match error.outcome() {
                    Effect::NotApplied => Outcome::Failed(NoResponse { reason }),
                    Effect::Unknown => Outcome::Unknown(NoResponse { reason }),
                };
                (outcome, Err(error.outcome()))
            }
        };
        self.recorder.operation(Operation {
            id: 0,
            client: 0,
            node: node as u32,
            key: key.to_owned(),
            request: match action {
                Action::Set(value, life) => Request::Set {
                    value: value_id(value),
                    life: life.map_or(TimeToLive::Never, |life| {
                        TimeToLive::AfterNs(life.as_nanos() as u64)
                    }),
                },
                Action::Delete => Request::Delete,
                Action::Get => Request::Get,
            },
            consistency: Consistency::Quorum,
            degrade: Degrade::Refuse,
            invoked_ns: begun_us * 1_000,
            completed_ns: ended_us * 1_000,
            outcome,
            purpose: Some(self.purpose),
            attempt: Some(attempt),
        });
        found
    }

    /// Tries to delete a key at one node after another, and returns whether any attempt succeeded. Records nothing in
    /// the history.
    pub(crate) async fn delete(&self, key: &str) -> bool {
        for index in self.indices() {
            let client = self.nodes[index].client();
            if let Some(client) = client
                && client.delete(key, &CallOptions::default()).await.is_ok()
            {
                return true;
            }
        }
        false
    }

    async fn call(
        &self,
        client: &Client,
        key: &str,
        action: Action<'_>,
    ) -> Result<(Response, Option<String>), ClientError> {
        let options = CallOptions::default();
        let version = |it: client::Version| Version::new(it.millis, it.counter, it.writer);
        let written = match action {
            Action::Set(value, life) => {
                // Always sends an explicit time to live, because this tool does not know the cluster's default.
                let ttl = life.map_or(Ttl::Never, Ttl::After);
                let set = client.set(key, Value::from(value), ttl, &options);
                set.await?.version
            }
            Action::Delete => client.delete(key, &options).await?.version,
            Action::Get => {
                let read = client.get(key, &options).await?;
                let version = read.version.map(version);
                let Some(hit) = read.hit else {
                    return Ok((Response::Miss { version }, None));
                };
                let found = String::from_utf8_lossy(hit.value.as_bytes()).into_owned();
                let answer = Response::Hit {
                    value: self.recorder.value_read(&found),
                    version: version.ok_or(ClientError::BadAnswer {
                        message: "a value without a version",
                    })?,
                    expires_in_ns: None,
                };
                return Ok((answer, Some(found)));
            }
        };
        let answer = Response::Written {
            version: version(written),
            replaced: None,
        };
        Ok((answer, None))
    }
}
