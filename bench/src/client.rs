//! The load generator `client`: sends requests through this project's Rust client library, with one future for each
//! outstanding request.

use std::{
    future::{Future, poll_fn},
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use shard_cache_client::{
    CallOptions, Client, ClientError, ClientOptions, Routing, Ttl, Update, Value,
};

use crate::{
    operation::{Completed, Kind, Operation, Outcome, ResponseKind},
    plan::{Mix, Plan},
    timer::Timer,
    value::{self, Keys},
    worker::{CONNECT_TIMEOUT, Shared, Worker},
};

/// Allowance for all fields except key and value, in bytes. It is added to the client's limit on the message size.
const MESSAGE_SLACK_BYTES: usize = 64 * 1024;
/// How long a connection pauses after its node was unreachable. Applies only to a closed loop, which would otherwise
/// send the next request as soon as one fails.
const PAUSE: Duration = Duration::from_millis(100);

/// Options that all requests of a run share.
#[derive(Clone, Debug)]
struct RequestOptions {
    ttl: Ttl,
    call: CallOptions,
    verify: bool,
    is_adding: bool,
}

/// Sends the requests of one connection (`worker`) until the run is over.
pub(crate) async fn drive(
    shared: Rc<Shared>,
    mut worker: Worker,
    plan: Plan,
    endpoint: String,
) -> io::Result<()> {
    let options = ClientOptions {
        connect_timeout: CONNECT_TIMEOUT,
        timeout: plan.timeout,
        message_bytes_max: plan.value_size.most as usize + plan.key_bytes + MESSAGE_SLACK_BYTES,
        routing: if plan.to_owners {
            Routing::Owners
        } else {
            Routing::Connected
        },
        ..ClientOptions::default()
    };
    let terms = RequestOptions {
        ttl: plan.ttl,
        call: CallOptions {
            consistency: plan.consistency,
            ..CallOptions::default()
        },
        verify: plan.verify,
        is_adding: plan.mix == Mix::Add,
    };
    let (mut keys, mut timer) = (plan.keys(), Timer::new()?);
    while worker.should_connect(&shared) {
        match plan
            .credentials
            .connect(std::slice::from_ref(&endpoint), options)
            .await
        {
            Ok(client) => {
                let mut work = ClientWorker {
                    client,
                    terms: &terms,
                    keys: &mut keys,
                    worker: &mut worker,
                    timer: &mut timer,
                    calls: FuturesUnordered::new(),
                };
                poll_fn(|cx| work.poll(&shared, cx)).await?;
                break;
            }
            Err(_unreachable) => worker.unreachable(&shared).await,
        }
    }
    worker.give_up(&shared);
    Ok(())
}

type Call = Pin<Box<dyn Future<Output = Completed>>>;

/// A connected client and its outstanding calls. The client reconnects by itself.
struct ClientWorker<'a> {
    client: Client,
    terms: &'a RequestOptions,
    keys: &'a mut Keys,
    worker: &'a mut Worker,
    timer: &'a mut Timer,
    calls: FuturesUnordered<Call>,
}

impl ClientWorker<'_> {
    fn poll(&mut self, shared: &Shared, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let now = Instant::now();
            while let Some((ticket, operation)) = self.worker.begin(shared, now) {
                let key = String::from_utf8_lossy(self.keys.key(operation.key)).into_owned();
                let (client, terms) = (self.client.clone(), self.terms.clone());
                let call = async move {
                    let ended = match call(&client, &terms, &key, operation).await {
                        Ok(response) => Outcome::Ok(response),
                        Err(error) => Outcome::of_error(&error),
                    };
                    Completed { ticket, ended }
                };
                self.calls.push(Box::pin(call));
            }
            if let Poll::Ready(Some(Completed { ticket, ended })) = self.calls.poll_next_unpin(cx) {
                if ended == Outcome::unreachable() && !self.worker.is_open() {
                    self.worker.pause(now + PAUSE);
                }
                self.worker.end(shared, ticket, ended, Instant::now());
                continue;
            }
            if self.worker.is_finished(shared, now) {
                return Poll::Ready(Ok(()));
            }
            if self.worker.sweep_is_due(now) {
                // Skips the worker's periodic check for timed-out requests, because the Rust client enforces deadlines
                // itself.
                self.worker.put_off_sweep(now);
            }
            let wake = self.worker.wakes_at(shared, now, true);
            ready!(self.timer.poll(wake, now, cx))?;
        }
    }
}

async fn call(
    client: &Client,
    terms: &RequestOptions,
    key: &str,
    operation: Operation,
) -> Result<ResponseKind, ClientError> {
    match operation.kind {
        Kind::Read => {
            let read = client.get(key, &terms.call).await?;
            Ok(match read.hit {
                None => ResponseKind::Miss,
                Some(hit)
                    if terms.verify && !value::verify(key.as_bytes(), hit.value.as_bytes()) =>
                {
                    ResponseKind::Corrupt
                }
                Some(_) => ResponseKind::Hit,
            })
        }
        Kind::Write if terms.is_adding => {
            client.update(key, Update::add(1), &terms.call).await?;
            Ok(ResponseKind::Stored)
        }
        Kind::Write => {
            let bytes = operation.value_bytes as usize;
            let mut data = Vec::with_capacity(bytes + 8);
            value::write(key.as_bytes(), operation.sequence, bytes, &mut data);
            let value = Value::Bytes(Bytes::from(data));
            client.set(key, value, terms.ttl, &terms.call).await?;
            Ok(ResponseKind::Stored)
        }
    }
}
