//! A Redis client in the process of the node. The simulator uses it, because a real connection
//! needs a socket.
//!
//! The parser, the window and the limits of a connection are not involved.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{local_reads, session::Session};
use crate::resp::execute::errors::unlogged;
use crate::{
    clock::Monotonic,
    resp::{
        Port,
        execute::{
            access_set::Order,
            reply_order::ReplyPlace,
            requests::{Requests, Route},
            runs::Writes,
            single_owner::{change, execute, first_key, write_reply},
            step::Step,
        },
        wire::{parser::Arguments, reply::Reply},
    },
    telemetry::Api,
};

/// A Redis client in the process of the node.
pub struct InProcessClient {
    session: Session,
    route: Arc<Route>,
}

impl InProcessClient {
    /// A client that has just connected.
    #[must_use]
    pub fn new(port: &Arc<Port>) -> Self {
        Self {
            session: Session::new(Arc::clone(port), None, false),
            route: Route::new(port),
        }
    }

    /// Executes a command, which consists of its name and its arguments. Returns the encoded reply.
    pub async fn execute(&mut self, command: &[Bytes]) -> Bytes {
        self.session.begin_batch();
        let step = self.session.take(&Arguments::of_parts(command));
        let reply = self.run(step).await;
        let reply = match self.session.decide(reply) {
            // EXEC of a transaction whose commands share no key. They are executed one by one, and their replies follow
            // the array header.
            Reply::ArrayHeader(count) => {
                let mut replies = Vec::with_capacity(count);
                while let Some(step) = self.session.next_queued() {
                    replies.push(self.run(step).await);
                }
                Reply::Array(replies)
            }
            reply => reply,
        };
        self.encode(reply)
    }

    /// Executes writes of different keys as a connection executes a pipeline: as a run if all can join one, and otherwise as
    /// one transaction. Returns an array with their replies.
    pub async fn execute_pipeline(&mut self, commands: &[Vec<Bytes>]) -> Bytes {
        self.session.begin_batch();
        let steps = Vec::from_iter(
            commands
                .iter()
                .map(|it| self.session.take(&Arguments::of_parts(it))),
        );
        let requests = self.requests(ReplyPlace::Combined);
        let orders = Vec::from_iter(steps.iter().map(|it| it.order(&self.route.guard)));
        let reply = if let Some(&Order::Run(kind)) = orders.first()
            && orders.iter().all(|it| *it == Order::Run(kind))
        {
            let count = steps.len();
            let writes = Writes::of(kind, steps.into_iter(), count);
            requests.write_run(writes, count, false).await
        } else {
            requests
                .transact_pipeline(steps, self.session.next_caller())
                .await
        };
        self.encode(reply)
    }

    fn requests(&self, place: ReplyPlace) -> Requests {
        Requests {
            route: Arc::clone(&self.route),
            arrived: self.route.guard.clock.monotonic(),
            trace: None,
            place,
            accepts_local: false,
        }
    }

    fn encode(&self, reply: Reply) -> Bytes {
        let reply = self.route.guard.wal.write(reply).into_inner();

        let mut encoded = BytesMut::new();
        reply.write(self.session.protocol, &mut encoded);
        encoded.freeze()
    }

    /// Removes the pushes that have arrived, such as messages and invalidations. Returns them encoded.
    pub fn take_pushes(&mut self) -> Vec<Bytes> {
        std::iter::from_fn(|| self.session.next_pushes())
            .flatten()
            .collect()
    }

    /// Whether the node would have closed the connection, because the client has missed a push.
    #[must_use]
    pub fn has_missed_pushes(&self) -> bool {
        self.session.has_missed_pushes()
    }

    async fn run(&mut self, mut step: Step) -> Reply {
        let mut requests = self.requests(ReplyPlace::Next);
        requests.accepts_local = self.session.reads_locally() && local_reads::is_read(&step);
        let reply = match self.run_synchronously(&mut step, requests.arrived) {
            Some(reply) => reply,
            None => requests.run_step(step).await,
        };
        match reply {
            Reply::Deferred(later) => {
                let (key, bytes) = *later;
                requests.with_new_deadline().read_deferred(key, bytes).await
            }
            reply => reply,
        }
    }

    /// Takes the synchronous paths of a connection. Returns `None` if they decline the step.
    fn run_synchronously(&self, step: &mut Step, now: Monotonic) -> Option<Reply> {
        let (route, protocol) = (&self.route, self.session.protocol);
        if self.session.reads_locally()
            && local_reads::is_read(step)
            && let Some(reply) = local_reads::read_one(route, step, protocol, now)
        {
            return Some(reply);
        }
        if self.session.is_watching() {
            return None;
        }
        let (wal, epoch) = (&route.guard.wal, route.guard.wal.epoch());
        let mut requests = (route.guard).begin_single_owner(Api::Resp, now, &*first_key(step)?)?;
        let logged = |reply| {
            let reply = wal.write(reply).into_inner();
            if wal.has_failed_since(epoch) {
                unlogged()
            } else {
                reply
            }
        };
        if let Some((key, call, caller)) = step.change() {
            let mut replies = Vec::new();
            change(
                &mut requests,
                key,
                caller,
                &std::iter::once(call),
                &mut replies,
            )?;
            return replies.pop().map(logged);
        }
        let mut buffer = BytesMut::new();
        match write_reply(&mut requests, route, step, protocol, &mut buffer) {
            Some(()) => Some(logged(Reply::Encoded(buffer.freeze()))),
            None => execute(&mut requests, route, step).map(logged),
        }
    }
}
