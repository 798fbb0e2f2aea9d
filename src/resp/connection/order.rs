//! Keeps the writes of a pipeline in their order. A write joins the run of the previous one or waits for it, and a command on
//! several keys waits for all earlier commands. If many commands would have to wait, the node commits them as one transaction
//! instead.

use super::{Connection, PendingCommand};
use crate::{
    config::Isolation,
    resp::execute::{
        access_set::{AccessSet, Order, RunKind},
        step::Step,
    },
};

/// A transaction takes as many round trips as about this many waits.
const WAITS_MIN: usize = 2;
/// A transaction costs more for each key. With longer runs, waiting is cheaper.
const RUN_COMMANDS_MAX: usize = 12;
/// Maximum number of declared keys in the transaction.
const KEYS_MAX: usize = 256;

#[inline]
fn change_same_key(step: &Step, next: &Step) -> bool {
    (step.change().zip(next.change()))
        .is_some_and(|(first, second)| first.0.hash() == second.0.hash())
}

impl Connection {
    /// The order of the command that was just parsed.
    #[inline]
    pub(super) fn order_of(&self, step: &Step, is_traced: bool) -> Order {
        match step.order(&self.port.guard) {
            Order::Run(_) if is_traced => Order::Always,
            Order::Run(RunKind::Update) if !self.reservation.is_empty() => Order::Always,
            order => order,
        }
    }

    /// The number of the next commands that should be one transaction, because many of them would wait.
    #[inline]
    pub(super) fn transaction_length(&mut self) -> Option<usize> {
        let has_waited = std::mem::take(&mut self.has_waited);
        if self.pending.len() > 1 && (has_waited || self.window.is_empty()) {
            self.length_if_cheaper(has_waited)
        } else {
            None
        }
    }

    /// Whether a command can be part of the transaction. Returns the number of its keys, or 1.
    fn weight_of(&self, next: &PendingCommand) -> Option<usize> {
        next.step.combined_keys().filter(|_| {
            next.span.is_none()
                && next.reservation.is_empty()
                && next.protocol == self.session.protocol
        })
    }

    /// The number of the next commands that fit into a transaction, and how often they would wait.
    fn count_waits(&self) -> (usize, usize) {
        let (mut count, mut waits, mut keys, mut last, mut follows_many) =
            (0, 0, 0, Order::Free, false);
        let mut previous: Option<&Step> = None;
        for next in self.pending.iter().take(self.window.available()) {
            let Some(more) = self.weight_of(next).filter(|more| keys + more <= KEYS_MAX) else {
                break;
            };
            let (mut order, is_many) = (next.order, !next.step.is_on_one_key());
            match previous
                .replace(&next.step)
                .filter(|it| change_same_key(it, &next.step))
            {
                // Both are one update, which is part of a run only if they merge.
                Some(previous) if previous.merges_with(&next.step) => {}
                Some(_) => order = Order::Always,
                None => {
                    let has_many = count > 0 && (is_many || follows_many);
                    waits += usize::from(order.follows(last) || has_many);
                }
            }
            (count, keys, follows_many) = (count + 1, keys + more, is_many);
            last = if order == Order::Free { last } else { order };
        }
        (count, waits)
    }

    fn length_if_cheaper(&mut self, has_waited: bool) -> Option<usize> {
        let (mut count, mut waits) = self.count_waits();
        let coordinator = &self.port.guard.coordinator;
        // Earlier reads may still be running.
        if waits == 0 && !has_waited
            || self.route.isolation() == Isolation::PerKey
            || !self.window.admits(AccessSet::Many)
        {
            return None;
        }
        // A single owner's commit is cheap, and each wait may be one for the disk.
        let is_single_owner = self
            .pending
            .front()
            .and_then(|it| it.step.first_key())
            .is_some_and(|key| coordinator.is_single_owner(key));
        if is_single_owner && !has_waited {
            return None;
        }
        if count == self.pending.len() {
            self.parse_up_to(self.window.available());
            (count, waits) = self.count_waits();
        }
        (is_single_owner && waits > 0 || waits >= WAITS_MIN && count <= waits * RUN_COMMANDS_MAX)
            .then_some(count)
    }
}
