//! The commands of one connection that are in flight. Replies are returned in the order of the commands.
//!
//! Commands on different keys run concurrently. Of two commands on the same key, the second one waits for the first one
//! if either of them is a write. A GET thus returns what an earlier SET of the same pipeline has stored. A write also
//! waits for earlier writes that use another command (see `Order`).

use std::{
    collections::VecDeque,
    task::{Context, Poll},
};

use tokio_util::sync::ReusableBoxFuture;

use crate::{
    frontend::{Reservation, transit::SMALL_BYTES},
    resp::{
        execute::access_set::{AccessSet, Order},
        wire::reply::{Protocol, Reply},
    },
};

/// Maximum number of commands in flight per connection. At the limit, the node stops reading from the socket, and TCP
/// applies backpressure to the client.
const COMMANDS_MAX: usize = 128;
/// Maximum number of heap allocations that a connection keeps for the futures of later commands.
const SPARE_MAX: usize = 16;

type ReplyFuture = ReusableBoxFuture<'static, Reply>;

enum State {
    Running(ReplyFuture),
    /// The first command of a running *batch*: consecutive commands that one future executes. The future returns an
    /// array with one reply for each command.
    RunningBatch(ReplyFuture),
    /// Another command of a running batch.
    InBatch,
    Done(Reply),
}

struct Command {
    access: AccessSet,
    protocol: Protocol,
    state: State,
    /// Memory that large arguments have reserved in the node's budget for data in transit (`frontend::transit`).
    reservation: Reservation,
}

#[derive(Default)]
pub(in crate::resp) struct Window {
    commands: VecDeque<Command>,
    running: usize,
    /// The order of the last command that has one, and the number of commands up to it. All running commands with an order
    /// have this one.
    order: Order,
    ordered: usize,
    /// Allocations of finished futures, for reuse.
    spare: Vec<ReplyFuture>,
}

impl Window {
    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Number of commands whose replies have not been removed.
    pub(in crate::resp) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Whether a command or its reply holds memory of the `frontend::transit` budget, which values above `SMALL_BYTES`
    /// must reserve.
    pub(in crate::resp) fn holds_reservation(&self) -> bool {
        self.commands.iter().any(|command| {
            let has_large =
                matches!(&command.state, State::Done(reply) if reply.value_bytes() > SMALL_BYTES);
            has_large || !command.reservation.is_empty()
        })
    }

    /// Whether a command may start now.
    pub(in crate::resp) fn admits(&self, access: AccessSet) -> bool {
        let mut running = self.commands.iter().filter(|it| it.may_access_key());
        self.commands.len() < COMMANDS_MAX && !running.any(|it| it.access.conflicts_with(access))
    }

    /// Whether a command with this order must wait for a command in flight.
    #[inline]
    pub(in crate::resp) fn holds_up(&self, order: Order) -> bool {
        order.follows(self.order)
            && self
                .commands
                .iter()
                .take(self.ordered)
                .any(Command::may_access_key)
    }

    /// Notes the order of the command that has just started.
    pub(in crate::resp) fn note_order(&mut self, order: Order) {
        if order != Order::Free {
            (self.order, self.ordered) = (order, self.commands.len());
        }
    }

    /// Starts a command. Returns the reply if the command finishes at once and no earlier one is in flight.
    pub(in crate::resp) fn start(
        &mut self,
        (access, protocol): (AccessSet, Protocol),
        reservation: Reservation,
        work: impl Future<Output = Reply> + Send + 'static,
        context: &mut Context<'_>,
    ) -> Option<Reply> {
        let mut work = match self.spare.pop() {
            Some(mut spare) => {
                spare.set(work);
                spare
            }
            None => ReusableBoxFuture::new(work),
        };
        let state = match work.poll(context) {
            Poll::Ready(reply) => {
                self.recycle(work);
                if self.commands.is_empty() {
                    return Some(reply);
                }
                State::Done(reply)
            }
            Poll::Pending => {
                self.running += 1;
                State::Running(work)
            }
        };
        self.commands.push_back(Command {
            access,
            protocol,
            state,
            reservation,
        });
        None
    }

    /// Number of commands that may start before `COMMANDS_MAX` is reached.
    pub(in crate::resp) fn available(&self) -> usize {
        COMMANDS_MAX - self.commands.len()
    }

    /// Starts commands that are executed as a batch. `work` returns an array with one reply for each command.
    pub(in crate::resp) fn start_batch(
        &mut self,
        commands: Vec<(AccessSet, Protocol, Reservation)>,
        work: impl Future<Output = Reply> + Send + 'static,
    ) {
        let mut state = State::RunningBatch(ReusableBoxFuture::new(work));
        self.running += 1;
        for (access, protocol, reservation) in commands {
            self.commands.push_back(Command {
                access,
                protocol,
                state: std::mem::replace(&mut state, State::InBatch),
                reservation,
            });
        }
    }

    /// Adds a command whose reply is already known. Returns the reply if no earlier command is in flight.
    pub(in crate::resp) fn push(&mut self, protocol: Protocol, reply: Reply) -> Option<Reply> {
        if self.commands.is_empty() {
            return Some(reply);
        }
        self.commands.push_back(Command {
            access: AccessSet::Empty,
            protocol,
            state: State::Done(reply),
            reservation: Reservation::EMPTY,
        });
        None
    }

    /// Polls all commands in flight.
    pub(in crate::resp) fn poll(&mut self, context: &mut Context<'_>) {
        if self.running == 0 {
            return;
        }
        let mut finished = Vec::new();
        let mut commands = self.commands.iter_mut().peekable();
        while let Some(command) = commands.next() {
            let (State::Running(work) | State::RunningBatch(work)) = &mut command.state else {
                continue;
            };
            let Poll::Ready(reply) = work.poll(context) else {
                continue;
            };
            self.running -= 1;
            match (std::mem::replace(&mut command.state, State::InBatch), reply) {
                (State::RunningBatch(_), Reply::Array(replies)) => {
                    let mut replies = replies.into_iter();
                    let mut next = || State::Done(replies.next().unwrap_or(Reply::Null));
                    command.state = next();
                    while let Some(member) = commands.next_if(|next| next.is_in_batch()) {
                        member.state = next();
                    }
                }
                (before, reply) => {
                    command.state = State::Done(reply);
                    if let State::Running(work) = before {
                        finished.push(work);
                    }
                }
            }
        }
        finished.into_iter().for_each(|work| self.recycle(work));
    }

    /// Keeps the allocation of a finished future for reuse.
    fn recycle(&mut self, finished: ReplyFuture) {
        if self.spare.len() < SPARE_MAX {
            self.spare.push(finished);
        }
    }

    /// Removes the first command and returns its reply. `None` if that command has not finished: later replies wait for
    /// it (head-of-line blocking).
    pub(in crate::resp) fn pop_reply(&mut self) -> Option<(Protocol, Reply)> {
        self.commands.front().filter(|first| !first.is_running())?;
        let command = self.commands.pop_front()?;
        self.ordered = self.ordered.saturating_sub(1);
        match command.state {
            State::Done(reply) => Some((command.protocol, reply)),
            State::Running(_) | State::RunningBatch(_) | State::InBatch => None,
        }
    }
}

impl Command {
    const fn is_running(&self) -> bool {
        !matches!(self.state, State::Done(_))
    }

    /// Whether the command may still access its key. This includes a finished read with a [`Reply::Deferred`]: its
    /// value was dropped for lack of memory, and is read again when the reply is written.
    const fn may_access_key(&self) -> bool {
        matches!(self.state, State::Done(Reply::Deferred(_))) || self.is_running()
    }

    const fn is_in_batch(&self) -> bool {
        matches!(self.state, State::InBatch)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::Bytes;
    use tokio::sync::oneshot;

    use super::*;
    use crate::key::Key;

    const fn key(hash: u64, is_write: bool) -> AccessSet {
        AccessSet::Key { hash, is_write }
    }

    #[test]
    fn replies_are_in_the_order_of_the_commands() {
        let mut window = Window::default();
        let context = &mut Context::from_waker(Waker::noop());
        let (sender, receiver) = oneshot::channel();
        let slow = async move { receiver.await.unwrap_or(Reply::Null) };
        let resp2 = |access| (access, Protocol::Resp2);
        let started = window.start(resp2(key(1, true)), Reservation::EMPTY, slow, context);
        assert_eq!(started, None);
        assert!(!window.admits(key(1, false)) && !window.admits(AccessSet::Many));
        assert!(window.admits(key(2, true)) && window.admits(AccessSet::Empty));
        let fast = std::future::ready(Reply::Integer(2));
        let started = window.start(resp2(key(2, false)), Reservation::EMPTY, fast, context);
        assert_eq!(started, None);
        assert_eq!(window.push(Protocol::Resp3, Reply::Integer(3)), None);
        window.poll(context);
        assert_eq!(window.pop_reply(), None);
        sender.send(Reply::Integer(1)).unwrap();
        window.poll(context);
        let replies: Vec<_> = std::iter::from_fn(|| window.pop_reply()).collect();
        let expected = [
            (Protocol::Resp2, Reply::Integer(1)),
            (Protocol::Resp2, Reply::Integer(2)),
            (Protocol::Resp3, Reply::Integer(3)),
        ];
        assert_eq!(replies, expected);
    }

    #[test]
    fn each_command_of_a_batch_has_its_own_reply() {
        let mut window = Window::default();
        let context = &mut Context::from_waker(Waker::noop());
        let (sender, receiver) = oneshot::channel();
        let both = async move { receiver.await.unwrap_or(Reply::Null) };
        let command = |hash| (key(hash, true), Protocol::Resp2, Reservation::EMPTY);
        window.start_batch(vec![command(1), command(2)], both);
        assert_eq!(window.push(Protocol::Resp2, Reply::Integer(3)), None);
        window.poll(context);
        assert_eq!(window.pop_reply(), None);
        assert!(!window.admits(key(1, false)) && !window.admits(key(2, false)));
        assert!(window.admits(key(3, true)));
        let replies = vec![Reply::Integer(1), Reply::Integer(2)];
        sender.send(Reply::Array(replies)).unwrap();
        window.poll(context);
        for expected in 1..=3 {
            assert_eq!(
                window.pop_reply(),
                Some((Protocol::Resp2, Reply::Integer(expected)))
            );
        }
        assert!(window.is_empty());
        let one = std::future::ready(Reply::Array(vec![Reply::Null]));
        window.start_batch(vec![command(1)], one);
        window.poll(context);
        assert_eq!(window.pop_reply(), Some((Protocol::Resp2, Reply::Null)));
    }

    #[test]
    fn a_write_waits_for_an_earlier_deferred_read() {
        let mut window = Window::default();
        let context = &mut Context::from_waker(Waker::noop());
        let read = |hash| ((key(hash, false), Protocol::Resp2), Reservation::EMPTY);
        let (first, reservation) = read(1);
        let started = window.start(first, reservation, std::future::pending(), context);
        assert_eq!(started, None);
        let (second, reservation) = read(2);
        let deferred = Reply::Deferred(Box::new((
            Key::new(Bytes::from_static(b"large")),
            1_000_000,
        )));
        let started = window.start(second, reservation, std::future::ready(deferred), context);
        assert_eq!(started, None);
        assert!(window.admits(key(2, false)) && !window.admits(key(2, true)));
    }

    #[test]
    fn two_reads_of_a_key_do_not_conflict() {
        assert!(!key(1, false).conflicts_with(key(1, false)));
        assert!(key(1, false).conflicts_with(key(1, true)));
        assert!(!key(1, true).conflicts_with(key(2, true)));
    }
}
