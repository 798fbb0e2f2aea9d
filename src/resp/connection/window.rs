//! The commands of one connection that are in flight. Replies are returned in the order of the commands.
//!
//! Commands on different keys run concurrently. Of two commands on the same key, the second one waits for the first one
//! if either of them is a write. A GET thus returns what an earlier SET of the same pipeline has stored. A write also
//! waits for earlier writes, unless it joins their run (see `Order`).

use std::{
    collections::VecDeque,
    task::{Context, Poll},
};

use tokio_util::sync::ReusableBoxFuture;

use crate::{
    coordinator::BATCH_KEYS_MAX,
    frontend::{Reservation, transit::SMALL_BYTES},
    resp::{
        execute::access_set::{AccessSet, Order},
        wire::reply::{NOTHING, Protocol, Reply},
    },
};

/// Maximum number of commands in flight per connection. At the limit, the node stops reading from the socket, and TCP
/// applies backpressure to the client.
const COMMANDS_MAX: usize = 128;
/// A full window admits commands again when it has at most this many, so that they can form a whole batch.
const COMMANDS_RESUMED_MAX: usize = COMMANDS_MAX - BATCH_KEYS_MAX;
/// Maximum number of heap allocations that a connection keeps for the futures of later commands.
const SPARE_MAX: usize = 16;

type ReplyFuture = ReusableBoxFuture<'static, Reply>;

/// Identifies a command: the number of commands that have entered the window before it.
pub(in crate::resp) type Place = usize;

struct Command {
    protocol: Protocol,
    /// `None` until the command has finished.
    reply: Option<Reply>,
    /// Whether the reply is replaced by nothing.
    is_muted: bool,
    /// Memory that large arguments have reserved in the node's budget for data in transit (`frontend::transit`).
    reservation: Reservation,
}

/// The commands that one future executes.
enum Members {
    One(Place),
    /// The future returns an array with one reply for each command.
    Batch(Vec<Place>),
}

#[derive(Default)]
pub(in crate::resp) struct Window {
    commands: VecDeque<Command>,
    /// What each command may still access. A finished command accesses nothing, unless its reply is [`Reply::Deferred`]: its
    /// value was dropped for lack of memory, and is read again when the reply is written.
    accesses: VecDeque<AccessSet>,
    /// The place of the first command.
    first: Place,
    running: VecDeque<(Members, ReplyFuture)>,
    is_full: bool,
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

    /// The place of the first command whose reply has not been removed.
    pub(in crate::resp) const fn first(&self) -> Place {
        self.first
    }

    /// The replies of the commands that have finished.
    pub(in crate::resp) fn replies(&self) -> impl Iterator<Item = &Reply> {
        self.commands.iter().filter_map(|it| it.reply.as_ref())
    }

    /// Number of commands that may enter.
    pub(in crate::resp) fn available(&self) -> usize {
        if self.is_full {
            0
        } else {
            COMMANDS_MAX - self.commands.len()
        }
    }

    /// Whether a command or its reply holds memory of the `frontend::transit` budget, which values above `SMALL_BYTES`
    /// must reserve.
    pub(in crate::resp) fn holds_reservation(&self) -> bool {
        self.commands.iter().any(|command| {
            let has_large = command
                .reply
                .as_ref()
                .is_some_and(|it| it.held_bytes() > SMALL_BYTES);
            has_large || !command.reservation.is_empty()
        })
    }

    /// Whether a command may start now.
    pub(in crate::resp) fn admits(&self, access: AccessSet) -> bool {
        !self.is_full && self.last_conflict(access).is_none()
    }

    /// The last command for which a new command with this access must wait, and its access.
    pub(in crate::resp) fn last_conflict(&self, access: AccessSet) -> Option<(Place, AccessSet)> {
        self.conflict_before(self.commands.len(), access)
    }

    /// The last earlier command for which a command in the window must wait.
    pub(in crate::resp) fn blocker_of(&self, place: Place) -> Option<Place> {
        let index = self.index(place);
        Some(self.conflict_before(index, self.accesses[index])?.0)
    }

    fn conflict_before(&self, end: usize, access: AccessSet) -> Option<(Place, AccessSet)> {
        let index = self
            .accesses
            .range(..end)
            .rposition(|it| it.conflicts_with(access))?;
        Some((self.first.wrapping_add(index), self.accesses[index]))
    }

    /// Whether the command at this place may still access a key.
    pub(in crate::resp) fn is_active(&self, place: Place) -> bool {
        self.accesses
            .get(self.index(place))
            .is_some_and(|it| *it != AccessSet::Empty)
    }

    const fn index(&self, place: Place) -> usize {
        place.wrapping_sub(self.first)
    }

    /// Whether a command with this order must wait for a command in flight.
    #[inline]
    pub(in crate::resp) fn holds_up(&self, order: Order) -> bool {
        let mut ordered = self.accesses.iter().take(self.ordered);
        order.follows(self.order) && ordered.any(|it| *it != AccessSet::Empty)
    }

    /// Notes the order of the command that has just entered.
    pub(in crate::resp) fn note_order(&mut self, order: Order) {
        if order != Order::Free {
            (self.order, self.ordered) = (order, self.commands.len());
        }
    }

    /// Adds a command. Later commands wait for it as if it were running. The caller must start it with [`Self::start`] or
    /// [`Self::start_batch`].
    pub(in crate::resp) fn enter(
        &mut self,
        access: AccessSet,
        protocol: Protocol,
        reservation: Reservation,
    ) -> Place {
        let place = self.first.wrapping_add(self.commands.len());
        self.commands.push_back(Command {
            protocol,
            reply: None,
            is_muted: false,
            reservation,
        });
        self.accesses.push_back(access);
        self.is_full = self.commands.len() >= COMMANDS_MAX;
        place
    }

    /// Discards the reply of a write that has not started.
    pub(in crate::resp) fn mute(&mut self, place: Place) {
        let index = self.index(place);
        self.commands[index].is_muted = true;
    }

    /// Adds a command whose reply is already known. Returns the reply if no earlier command is in flight.
    pub(in crate::resp) fn push(&mut self, protocol: Protocol, reply: Reply) -> Option<Reply> {
        if self.commands.is_empty() {
            return Some(reply);
        }
        self.push_finished(protocol, reply);
        None
    }

    /// Like [`Self::push`], even if no earlier command is in flight.
    pub(in crate::resp) fn push_finished(&mut self, protocol: Protocol, reply: Reply) {
        let place = self.enter(AccessSet::Empty, protocol, Reservation::EMPTY);
        self.finish(place, reply);
    }

    pub(in crate::resp) fn start(
        &mut self,
        place: Place,
        work: impl Future<Output = Reply> + Send + 'static,
        context: &mut Context<'_>,
    ) {
        let work = match self.spare.pop() {
            Some(mut spare) => {
                spare.set(work);
                spare
            }
            None => ReusableBoxFuture::new(work),
        };
        self.run(Members::One(place), work, context);
    }

    /// Starts commands that one future executes. `work` returns an array with one reply for each command.
    pub(in crate::resp) fn start_batch(
        &mut self,
        places: Vec<Place>,
        work: impl Future<Output = Reply> + Send + 'static,
        context: &mut Context<'_>,
    ) {
        self.run(
            Members::Batch(places),
            ReusableBoxFuture::new(work),
            context,
        );
    }

    fn run(&mut self, members: Members, mut work: ReplyFuture, context: &mut Context<'_>) {
        match work.poll(context) {
            Poll::Ready(reply) => self.finish_all((members, work), reply),
            Poll::Pending => self.running.push_back((members, work)),
        }
    }

    /// Polls all running commands.
    pub(in crate::resp) fn poll(&mut self, context: &mut Context<'_>) {
        let mut next = 0;
        while let Some((_, work)) = self.running.get_mut(next) {
            match work.poll(context) {
                Poll::Ready(reply) => {
                    if let Some(finished) = self.running.remove(next) {
                        self.finish_all(finished, reply);
                    }
                }
                Poll::Pending => next += 1,
            }
        }
    }

    fn finish_all(&mut self, (members, work): (Members, ReplyFuture), reply: Reply) {
        match (members, reply) {
            (Members::One(place), reply) => {
                self.finish(place, reply);
                if self.spare.len() < SPARE_MAX {
                    self.spare.push(work);
                }
            }
            (Members::Batch(places), Reply::Array(replies)) => {
                let mut replies = replies.into_iter();
                for place in places {
                    self.finish(place, replies.next().unwrap_or(Reply::Null));
                }
            }
            (Members::Batch(places), reply) => places
                .into_iter()
                .for_each(|it| self.finish(it, reply.clone())),
        }
    }

    fn finish(&mut self, place: Place, reply: Reply) {
        let index = self.index(place);
        if !matches!(reply, Reply::Deferred(_)) {
            self.accesses[index] = AccessSet::Empty;
        }
        let command = &mut self.commands[index];
        command.reply = Some(if command.is_muted { NOTHING } else { reply });
    }

    /// Removes the first command and returns its reply. `None` if that command has not finished: later replies wait for
    /// it (head-of-line blocking).
    pub(in crate::resp) fn pop_reply(&mut self) -> Option<(Protocol, Reply)> {
        let reply = self.commands.front_mut()?.reply.take()?;
        let command = self.commands.pop_front()?;
        self.accesses.pop_front();
        self.first = self.first.wrapping_add(1);
        self.ordered = self.ordered.saturating_sub(1);
        self.is_full &= self.commands.len() > COMMANDS_RESUMED_MAX;
        Some((command.protocol, reply))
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

    fn enter(window: &mut Window, access: AccessSet) -> Place {
        window.enter(access, Protocol::Resp2, Reservation::EMPTY)
    }

    #[test]
    fn replies_are_in_the_order_of_the_commands() {
        let mut window = Window::default();
        let context = &mut Context::from_waker(Waker::noop());
        let (sender, receiver) = oneshot::channel();
        let slow = enter(&mut window, key(1, true));
        window.start(
            slow,
            async move { receiver.await.unwrap_or(Reply::Null) },
            context,
        );
        assert!(!window.admits(key(1, false)) && !window.admits(AccessSet::Many));
        assert!(window.admits(key(2, true)) && window.admits(AccessSet::Empty));
        let fast = enter(&mut window, key(2, false));
        window.start(fast, std::future::ready(Reply::Integer(2)), context);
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
        let first = enter(&mut window, key(1, true));
        assert_eq!(window.push(Protocol::Resp2, Reply::Integer(2)), None);
        let third = enter(&mut window, key(2, true));
        let both = async move { receiver.await.unwrap_or(Reply::Null) };
        window.start_batch(vec![first, third], both, context);
        assert_eq!(window.pop_reply(), None);
        assert!(!window.admits(key(1, false)) && !window.admits(key(2, false)));
        assert!(window.admits(key(3, true)));
        let replies = vec![Reply::Integer(1), Reply::Integer(3)];
        sender.send(Reply::Array(replies)).unwrap();
        window.poll(context);
        for expected in 1..=3 {
            assert_eq!(
                window.pop_reply(),
                Some((Protocol::Resp2, Reply::Integer(expected)))
            );
        }
        assert!(window.is_empty());
    }

    #[test]
    fn a_write_waits_for_all_earlier_reads_until_none_is_deferred() {
        let mut window = Window::default();
        let context = &mut Context::from_waker(Waker::noop());
        let [first, second, write] = [false, false, true].map(|it| enter(&mut window, key(2, it)));
        assert_eq!(
            (window.blocker_of(second), window.blocker_of(write)),
            (None, Some(second))
        );
        window.start(second, std::future::ready(Reply::Null), context);
        let deferred = Reply::Deferred(Box::new((
            Key::new(Bytes::from_static(b"large")),
            1_000_000,
        )));
        window.start(first, std::future::ready(deferred), context);
        assert!(window.is_active(first) && !window.is_active(second));
        assert_eq!(window.blocker_of(write), Some(first));
        assert!(window.pop_reply().is_some());
        assert_eq!(
            (window.is_active(first), window.blocker_of(write)),
            (false, None)
        );
    }

    #[test]
    fn a_full_window_reopens_with_room_for_a_batch() {
        let mut window = Window::default();
        let context = &mut Context::from_waker(Waker::noop());
        while window.admits(AccessSet::Empty) {
            let place = enter(&mut window, AccessSet::Empty);
            window.start(place, std::future::ready(Reply::Null), context);
        }
        assert_eq!(window.len(), COMMANDS_MAX);
        while window.available() == 0 {
            assert!(window.pop_reply().is_some());
        }
        assert_eq!(window.available(), BATCH_KEYS_MAX);
    }

    #[test]
    fn two_reads_of_a_key_do_not_conflict() {
        assert!(!key(1, false).conflicts_with(key(1, false)));
        assert!(key(1, false).conflicts_with(key(1, true)));
        assert!(!key(1, true).conflicts_with(key(2, true)));
    }
}
