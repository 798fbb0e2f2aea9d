//! Keeps the writes of a pipeline in their order. A write waits for earlier writes that use another command. If many commands
//! would have to wait, the node commits them as one transaction instead.

use std::task::Context;

use super::{Connection, PendingCommand};
use crate::resp::execute::{
    access_set::{AccessSet, Order},
    step::Step,
};

/// A transaction takes as many round trips as about this many waits.
const WAITS_MIN: usize = 3;
/// A transaction costs more for each key. With longer runs of one command, waiting is cheaper.
const RUN_COMMANDS_MAX: usize = 12;

impl Connection {
    #[inline]
    pub(super) fn order_of(&self, next: &PendingCommand) -> Order {
        next.step
            .order(next.command, self.port.guard.limits.isolation)
    }

    /// Starts the next commands as one transaction, if the first one has had to wait and many others would. Returns whether
    /// it did.
    #[inline]
    pub(super) fn start_transaction(&mut self, context: &mut Context<'_>) -> bool {
        std::mem::take(&mut self.has_waited) && self.start_if_cheaper(context)
    }

    fn start_if_cheaper(&mut self, context: &mut Context<'_>) -> bool {
        let (coordinator, protocol) = (&self.port.guard.coordinator, self.session.protocol);
        let fits = |next: &&PendingCommand| {
            next.step.is_on_one_key()
                && next.span.is_none()
                && next.reservation.is_empty()
                && next.protocol == protocol
        };
        // Earlier reads and expiry commands may still be running.
        if !coordinator.supports_transactions() || !self.window.admits(AccessSet::Many) {
            return false;
        }
        // A local commit is cheap, and each wait may be one for the disk.
        let is_local = (self.pending.front().and_then(|it| it.step.first_key()))
            .is_some_and(|key| coordinator.is_only_owner(key));
        if self.pending.iter().all(|next| fits(&next)) {
            self.parse_up_to(self.window.available());
        }
        let (mut count, mut waits, mut last) = (0, 0, Order::Free);
        for next in self
            .pending
            .iter()
            .take(self.window.available())
            .take_while(fits)
        {
            let order = self.order_of(next);
            (count, waits) = (count + 1, waits + usize::from(order.follows(last)));
            last = if order == Order::Free { last } else { order };
        }
        if !(is_local && waits > 0 || waits >= WAITS_MIN && count <= waits * RUN_COMMANDS_MAX) {
            return false;
        }
        let commands = self.pending.drain(..count).map(|next| {
            (
                next.step,
                self.window
                    .enter(AccessSet::Many, protocol, next.reservation),
            )
        });
        let (steps, places): (Vec<Step>, _) = commands.unzip();
        let work = self
            .requests(super::ReplyPlace::Combined)
            .transact_pipeline(steps, self.session.next_caller());
        self.window.note_order(Order::Always);
        self.window.start_batch(places, work, context);
        true
    }
}
