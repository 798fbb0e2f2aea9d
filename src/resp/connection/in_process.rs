//! A Redis client in the process of the node. The simulator uses it, because a real connection
//! needs a socket.
//!
//! The parser, the window and the limits of a connection are not involved.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{
    local_reads,
    queue::{Batch, update_of},
    session::Session,
};
use crate::{
    coordinator::{RequestOptions, SingleOwner},
    key::{Database, Key},
    resp::{
        Port,
        commands::{
            call::Call,
            command::Keys,
            entry::{Caller, Entry},
        },
        execute::{
            reply_order::ReplyPlace,
            requests::{Requests, Route},
            step::Step,
            transactions::Transaction,
        },
        wire::{
            parser::Arguments,
            reply::{OK, Reply},
        },
    },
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

    /// Overrides `server.resp.reads`, as the setting of a user does.
    pub const fn set_reads(&mut self, reads: crate::config::Reads) {
        self.session.reads = reads;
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

    /// Executes updates of different keys as a connection executes a pipeline: as a batch if all can join one, and otherwise as
    /// one transaction. Returns an array with their replies.
    pub async fn execute_pipeline(&mut self, commands: &[Vec<Bytes>]) -> Bytes {
        self.session.begin_batch();
        let steps = Vec::from_iter(
            commands
                .iter()
                .map(|it| self.session.take(&Arguments::of_parts(it))),
        );
        let requests = self.requests(ReplyPlace::Combined);
        let can_join = |it| Batch::of(it, &self.route, requests.arrived) == Some(Batch::Update);
        let reply = if steps.iter().all(can_join) {
            let (keys, functions) = steps.into_iter().filter_map(update_of).unzip();
            requests.update_batch(keys, functions).await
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

    async fn run(&mut self, step: Step) -> Reply {
        if self.session.reads_locally()
            && local_reads::is_read(&step)
            && let now = self.route.guard.clock.monotonic()
            && let Some(reply) =
                local_reads::read_one(&self.route, &step, self.session.protocol, now)
                    .filter(|it| !matches!(it, Reply::Deferred(_)))
        {
            return reply;
        }
        if let Some((key, call, caller)) = step.change()
            && let Some(reply) = self.change_inline(key, call, caller)
        {
            return reply;
        }
        if let Step::Transaction(transaction) = &step
            && let Some(reply) = self.transact_as_single_owner(transaction)
        {
            return reply;
        }
        if let Step::Each(database, keys, _) = &step
            && let Some(reply) = self.many_inline(*database, keys)
        {
            return reply;
        }
        let requests = self.requests(ReplyPlace::Next);
        match step.run(requests.clone()).await {
            Reply::Deferred(later) => {
                let (key, bytes) = *later;
                requests.with_new_deadline().read_deferred(key, bytes).await
            }
            reply => reply,
        }
    }

    /// Executes a write command synchronously on the local store if this node is the only owner of the key, as a
    /// connection does.
    fn change_inline(&self, key: &Key, call: &Call, caller: Caller) -> Option<Reply> {
        let mut reply = None;
        self.single_owner(key)?.update(key, &mut |input| {
            let mut entry = Entry::of_input(input, caller);
            reply = Some(call.apply_to_one(&mut entry));
            entry.into_change()
        })?;
        reply
    }

    fn many_inline(&self, database: Database, keys: &Keys) -> Option<Reply> {
        let owner = |name: &Bytes| self.single_owner(&Key::new(database.stored(name.clone())));
        match keys {
            Keys::Get(names) => {
                let (owner, mut out) = (owner(names.first()?)?, BytesMut::new());
                self.route.get_many_as_single_owner(
                    &owner,
                    (database, names),
                    self.session.protocol,
                    &mut out,
                )?;
                Some(Reply::Encoded(out.freeze()))
            }
            Keys::Set(pairs) => {
                let owner = owner(&pairs.first()?.0)?;
                self.route
                    .set_many_as_single_owner(&owner, database, pairs)
                    .map(|()| OK)
            }
            Keys::Delete(_) | Keys::Exist(_) => None,
        }
    }

    fn transact_as_single_owner(&self, transaction: &Transaction) -> Option<Reply> {
        let owner = self.single_owner(transaction.declared_keys().next()?)?;
        self.route.transact_as_single_owner(&owner, transaction)
    }

    fn single_owner(&self, key: &Key) -> Option<SingleOwner<'_>> {
        let guard = &self.route.guard;
        guard
            .coordinator
            .check_admitting()
            .ok()
            .filter(|()| !guard.has_events())?;
        let now = guard.clock.monotonic();
        let options = RequestOptions::quorum(now, guard.deadline(now, None).ok()?);
        guard.coordinator.single_owner(key, options)
    }
}
