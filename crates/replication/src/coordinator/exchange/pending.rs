//! The table of pending exchanges. An *exchange* is the operations of one attempt and the owners' replies to them.
//!
//! Each exchange has one entry. The token that travels with each operation identifies the entry and the owner's
//! *position*, which is its index in the slot's configuration.
//!
//! A client's request waits on its entry with one future. The tasks that read replies from links put them into the
//! entry, and a sweep ends entries whose deadline has passed. No operation needs its own task, channel or
//! timer. An entry stays until its *caller*, the request that inserted it, has released it. The entry of a write also
//! stays until all owners have replied or its deadline has passed. So replies that arrive after the quorum was reached
//! are still counted.
//!
//! Invariants:
//!
//! - An entry that needs follow-up is returned exactly once, by the method of the table that ended it. Follow-up is
//!   work after the end of an exchange, such as keeping the record of a write for owners that missed it.
//! - The token of an ended entry never matches a later entry that reuses the same cell of the table. Each token
//!   contains the cell's generation, which increases whenever an entry ends.
//! - The reply that decides the outcome of an exchange always wakes its caller.

use std::{
    future::poll_fn,
    task::{Poll, Waker},
};

use crate::{
    clock::Monotonic,
    coordinator::Unavailable,
    sync::{
        Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
        lock,
    },
};

/// Maximum number of exchanges in one stripe, which is a part of the table with its own lock. While a stripe is full,
/// requests that would use it are rejected before anything is sent to owners.
const STRIPE_ENTRIES_MAX: usize = 1 << 16;

/// Operations that owners reply to, with the replies so far.
pub trait Exchange {
    type Reply;

    /// Adds the reply of the owner at `position`.
    fn record_reply(&mut self, position: u8, reply: Self::Reply);

    /// Records that the link to the owner at `position` has stalled (see `server.peer.stall_timeout`).
    fn stall(&mut self, position: u8);

    /// Called once if there is no outcome at `Schedule::hedge_at`. A read may then ask another owner as well.
    fn hedge(&mut self);

    /// Whether the caller must be woken: the outcome is known, or another owner must be asked.
    fn is_actionable(&self) -> bool;

    /// Whether all expected replies have arrived.
    fn is_finished(&self) -> bool;

    /// Whether replies still count after the caller has released the exchange.
    fn outlives_caller(&self) -> bool;

    /// Whether the table must return the exchange when it ends, so that the node can keep hints or report spans.
    fn needs_follow_up(&self) -> bool;
}

/// Identifies an entry and the position of an owner in it. Travels with the operation and returns with the reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Token(u64);

impl Token {
    /// Token of operations whose reply is not needed. It matches no entry, because it names stripe 255, and a node's
    /// table has fewer stripes.
    pub const NONE: Self = Self(u64::MAX);

    const OWNER_BITS: u32 = 8;
    const STRIPE_BITS: u32 = 8;
    const INDEX_BITS: u32 = 16;

    const fn new(stripe: usize, index: usize, generation: u32) -> Self {
        let stripe = (stripe as u64 & 0xff) << Self::OWNER_BITS;
        let index = (index as u64 & 0xffff) << (Self::OWNER_BITS + Self::STRIPE_BITS);
        let generation =
            (generation as u64) << (Self::OWNER_BITS + Self::STRIPE_BITS + Self::INDEX_BITS);
        Self(stripe | index | generation)
    }

    /// The token for the operation sent to the owner at `position`.
    #[must_use]
    pub const fn for_owner(self, position: u8) -> Self {
        Self((self.0 & !0xff) | position as u64)
    }

    /// The encoded form for the wire.
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0
    }

    /// Decodes a token. Every 64-bit value is valid; most match no entry.
    #[must_use]
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// Whether both tokens belong to the same exchange.
    pub(super) const fn is_same_exchange(self, other: Self) -> bool {
        self.for_owner(0).0 == other.for_owner(0).0
    }

    pub(super) const fn owner(self) -> u8 {
        (self.0 & 0xff) as u8
    }

    const fn stripe(self) -> usize {
        ((self.0 >> Self::OWNER_BITS) & 0xff) as usize
    }

    const fn index(self) -> usize {
        ((self.0 >> (Self::OWNER_BITS + Self::STRIPE_BITS)) & 0xffff) as usize
    }

    const fn generation(self) -> u32 {
        (self.0 >> (Self::OWNER_BITS + Self::STRIPE_BITS + Self::INDEX_BITS)) as u32
    }
}

/// The deadline of an exchange, and the time at which it is hedged: a read then asks another owner as well.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The exchange ends at this time, even if replies are missing.
    pub deadline: Monotonic,
    /// At this time, [`Exchange::hedge`] is called once if there is no outcome.
    pub hedge_at: Option<Monotonic>,
}

impl Schedule {
    /// A schedule without hedging.
    #[must_use]
    pub const fn until(deadline: Monotonic) -> Self {
        Self {
            deadline,
            hedge_at: None,
        }
    }

    fn next(self) -> Monotonic {
        self.hedge_at
            .map_or(self.deadline, |hedge_at| hedge_at.min(self.deadline))
    }
}

/// The pending exchanges of one node.
pub struct PendingTable<E> {
    stripes: Box<[Mutex<Stripe<E>>]>,
    next_stripe: AtomicUsize,
    entries: AtomicUsize,
    /// A new entry that is due before this time, in milliseconds, wakes the task that calls `sweep`. Its waker is in
    /// `sweeper`. 0 after the task was woken.
    wake_before_millis: AtomicU64,
    sweeper: Mutex<Option<Waker>>,
}

struct Stripe<E> {
    cells: Vec<Cell<E>>,
    free: Vec<usize>,
    /// Lower bound of all deadlines and hedging times in the stripe.
    earliest: Option<Monotonic>,
}

struct Cell<E> {
    generation: u32,
    entry: Option<Entry<E>>,
}

struct Entry<E> {
    exchange: E,
    schedule: Schedule,
    waker: Option<Waker>,
    /// The caller has not released the entry.
    has_caller: bool,
    /// The deadline has passed.
    expired: bool,
}

impl<E: Exchange> PendingTable<E> {
    /// Creates an empty table of 1 to 256 independently locked stripes.
    #[must_use]
    pub fn new(stripes: usize) -> Self {
        let stripes = stripes.clamp(1, 256);
        Self {
            stripes: (0..stripes)
                .map(|_| {
                    Mutex::new(Stripe {
                        cells: Vec::new(),
                        free: Vec::new(),
                        earliest: None,
                    })
                })
                .collect(),
            next_stripe: AtomicUsize::new(0),
            entries: AtomicUsize::new(0),
            wake_before_millis: AtomicU64::new(0),
            sweeper: Mutex::new(None),
        }
    }

    pub fn len(&self) -> usize {
        self.entries.load(Ordering::Relaxed)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Visits all exchanges, each under the lock of its stripe.
    pub fn for_each(&self, mut visit: impl FnMut(&E)) {
        for stripe in &self.stripes {
            let stripe = lock(stripe);
            let entries = stripe.cells.iter().filter_map(|it| it.entry.as_ref());
            entries.for_each(|it| visit(&it.exchange));
        }
    }

    /// Changes all exchanges, each under the lock of its stripe. `change` returns whether the outcome may have changed.
    pub(super) fn update_each(&self, mut change: impl FnMut(Token, &mut E) -> bool) {
        for (stripe_index, stripe) in self.stripes.iter().enumerate() {
            let (mut stripe, mut wakers) = (lock(stripe), Vec::new());
            for (index, cell) in stripe.cells.iter_mut().enumerate() {
                if let Some(entry) = &mut cell.entry
                    && change(
                        Token::new(stripe_index, index, cell.generation),
                        &mut entry.exchange,
                    )
                    && entry.exchange.is_actionable()
                {
                    wakers.extend(entry.waker.take());
                }
            }
            drop(stripe);
            wakers.into_iter().for_each(Waker::wake);
        }
    }

    /// Inserts an exchange and returns its token. The entry stays at least until [`PendingTable::release`].
    ///
    /// # Errors
    /// [`Unavailable::Overloaded`] when the stripe is full; the exchange is dropped.
    pub fn insert(&self, exchange: E, schedule: Schedule) -> Result<Token, Unavailable> {
        let stripe_index = self.next_stripe.fetch_add(1, Ordering::Relaxed) % self.stripes.len();
        let mut stripe = lock(&self.stripes[stripe_index]);
        let index = match stripe.free.pop() {
            Some(index) => index,
            None if stripe.cells.len() < STRIPE_ENTRIES_MAX => {
                stripe.cells.push(Cell {
                    generation: 0,
                    entry: None,
                });
                stripe.cells.len() - 1
            }
            None => return Err(Unavailable::Overloaded),
        };
        stripe.note_deadline(schedule.next());
        let cell = &mut stripe.cells[index];
        cell.entry = Some(Entry {
            exchange,
            schedule,
            waker: None,
            has_caller: true,
            expired: false,
        });
        let token = Token::new(stripe_index, index, cell.generation);
        self.entries.fetch_add(1, Ordering::Relaxed);
        drop(stripe);
        // The lock of the stripe orders this load and `due_before`: either that call sees the new entry, or this one sees
        // its time.
        if millis(schedule.next()) < self.wake_before_millis.load(Ordering::Relaxed) {
            self.wake_sweeper();
        }
        Ok(token)
    }

    fn wake_sweeper(&self) {
        let mut sweeper = lock(&self.sweeper);
        self.wake_before_millis.store(0, Ordering::Relaxed);
        let waker = sweeper.take();
        drop(sweeper);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// No [`sweep`](Self::sweep) is needed before this time, unless entries are inserted.
    pub fn next_due(&self) -> Option<Monotonic> {
        self.stripes.iter().filter_map(|it| lock(it).earliest).min()
    }

    /// Waits until [`next_due`](Self::next_due) is in an earlier millisecond than `time`. Cancel-safe. Only the task that
    /// calls `sweep` may call this. If several tasks waited, only the last one would be woken.
    pub fn due_before(&self, time: Monotonic) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let mut sweeper = lock(&self.sweeper);
            *sweeper = Some(context.waker().clone());
            (self.wake_before_millis).store(millis(time), Ordering::Relaxed);
            drop(sweeper);
            match self.next_due() {
                Some(due) if millis(due) < millis(time) => Poll::Ready(()),
                Some(_) | None => Poll::Pending,
            }
        })
    }

    /// Adds an owner's reply. Returns the exchange if this reply ended it and it needs follow-up. Unknown tokens are
    /// ignored.
    pub fn record_reply(&self, token: Token, reply: E::Reply) -> Option<E> {
        self.update(token, |exchange| {
            exchange.record_reply(token.owner(), reply)
        })
    }

    pub fn stall(&self, token: Token) {
        // A stall never ends an exchange, so `update` returns nothing that needs follow-up.
        drop(self.update(token, |exchange| exchange.stall(token.owner())));
    }

    /// Gives access to an exchange. `None` if it has ended.
    pub fn inspect<R>(&self, token: Token, look: impl FnOnce(&mut E) -> R) -> Option<R> {
        let mut stripe = lock(self.stripe(token)?);
        stripe.entry(token).map(|entry| look(&mut entry.exchange))
    }

    /// Waits until the exchange has an outcome or all replies, another owner must be asked, or the deadline has passed.
    /// Cancel-safe: the entry stays in the table.
    pub fn wait(&self, token: Token) -> impl Future<Output = WakeReason> {
        poll_fn(move |context| {
            let Some(stripe) = self.stripe(token) else {
                return Poll::Ready(WakeReason::Expired);
            };
            let mut stripe = lock(stripe);
            let Some(entry) = stripe.entry(token) else {
                return Poll::Ready(WakeReason::Expired);
            };
            if entry.exchange.is_actionable() || entry.exchange.is_finished() {
                return Poll::Ready(WakeReason::Actionable);
            }
            if entry.expired {
                return Poll::Ready(WakeReason::Expired);
            }
            match &mut entry.waker {
                Some(waker) => waker.clone_from(context.waker()),
                None => entry.waker = Some(context.waker().clone()),
            }
            Poll::Pending
        })
    }

    /// Gives an exchange a later deadline, even if the present one has passed. The caller must not have released it.
    pub fn extend(&self, token: Token, deadline: Monotonic) {
        let Some(mut stripe) = self.stripe(token).map(lock) else {
            return;
        };
        if let Some(entry) = stripe.entry(token) {
            (entry.schedule.deadline, entry.expired) = (deadline, false);
            let next = entry.schedule.next();
            stripe.note_deadline(next);
        }
        drop(stripe);
        self.wake_sweeper();
    }

    /// Releases the caller's hold on an entry. Returns the exchange if it has ended and needs follow-up. If it has not
    /// ended yet, the later call that ends it returns it.
    pub fn release(&self, token: Token) -> Option<E> {
        let mut stripe = lock(self.stripe(token)?);
        let entry = stripe.entry(token)?;
        entry.has_caller = false;
        entry.waker = None;
        let ended =
            entry.expired || entry.exchange.is_finished() || !entry.exchange.outlives_caller();
        if ended {
            self.take(&mut stripe, token)
        } else {
            None
        }
    }

    /// Ends exchanges whose deadline has passed, and triggers hedging. Returns the ended exchanges that are already
    /// released and need follow-up. Call it at [`next_due`](Self::next_due).
    pub fn sweep(&self, now: Monotonic) -> Vec<E> {
        let mut ended = Vec::new();
        for (stripe_index, stripe) in self.stripes.iter().enumerate() {
            let mut stripe = lock(stripe);
            if stripe.free.len() == stripe.cells.len() {
                stripe.earliest = None;
            }
            if stripe.earliest.is_none_or(|earliest| earliest > now) {
                continue;
            }
            let wakers = self.sweep_stripe(&mut stripe, stripe_index, now, &mut ended);
            drop(stripe);
            wakers.into_iter().for_each(Waker::wake);
        }
        ended
    }

    fn sweep_stripe(
        &self,
        stripe: &mut Stripe<E>,
        stripe_index: usize,
        now: Monotonic,
        ended: &mut Vec<E>,
    ) -> Vec<Waker> {
        let mut wakers = Vec::new();
        let mut abandoned = Vec::new();
        stripe.earliest = None;
        for index in 0..stripe.cells.len() {
            let generation = stripe.cells[index].generation;
            let Some(entry) = stripe.cells[index].entry.as_mut() else {
                continue;
            };
            if entry.expired {
                continue;
            }
            if entry.schedule.deadline <= now {
                entry.expired = true;
                wakers.extend(entry.waker.take());
                if !entry.has_caller {
                    abandoned.push(Token::new(stripe_index, index, generation));
                }
                continue;
            }
            if entry.schedule.hedge_at.is_some_and(|at| at <= now) {
                entry.schedule.hedge_at = None;
                entry.exchange.hedge();
                if entry.exchange.is_actionable() {
                    wakers.extend(entry.waker.take());
                }
            }
            let next = entry.schedule.next();
            stripe.note_deadline(next);
        }
        for token in abandoned {
            ended.extend(self.take(stripe, token));
        }
        wakers
    }

    /// Changes an exchange. Returns it if the change ended it and it needs follow-up. Does nothing if the token is unknown.
    pub(super) fn update(&self, token: Token, change: impl FnOnce(&mut E)) -> Option<E> {
        let mut stripe = lock(self.stripe(token)?);
        let entry = stripe.entry(token)?;
        change(&mut entry.exchange);
        let finished = entry.exchange.is_finished();
        let waker = if finished || entry.exchange.is_actionable() {
            entry.waker.take()
        } else {
            None
        };
        let ended = if finished && !entry.has_caller {
            self.take(&mut stripe, token)
        } else {
            None
        };
        drop(stripe);
        if let Some(waker) = waker {
            waker.wake();
        }
        ended
    }

    fn take(&self, stripe: &mut Stripe<E>, token: Token) -> Option<E> {
        let cell = stripe.cells.get_mut(token.index())?;
        // Most exchanges need no follow-up. They are dropped in place, because moving them is expensive.
        let ended = if cell.entry.as_ref()?.exchange.needs_follow_up() {
            cell.entry.take().map(|entry| entry.exchange)
        } else {
            cell.entry = None;
            None
        };
        cell.generation = cell.generation.wrapping_add(1);
        stripe.free.push(token.index());
        self.entries.fetch_sub(1, Ordering::Relaxed);
        ended
    }

    fn stripe(&self, token: Token) -> Option<&Mutex<Stripe<E>>> {
        self.stripes.get(token.stripe())
    }
}

impl<E> Stripe<E> {
    fn entry(&mut self, token: Token) -> Option<&mut Entry<E>> {
        let cell = self.cells.get_mut(token.index())?;
        if cell.generation == token.generation() {
            cell.entry.as_mut()
        } else {
            None
        }
    }

    fn note_deadline(&mut self, at: Monotonic) {
        self.earliest = Some(self.earliest.map_or(at, |earliest| earliest.min(at)));
    }
}

#[inline]
fn millis(time: Monotonic) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Why a wait ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WakeReason {
    /// The outcome is known, another owner must be asked, or all replies have arrived.
    Actionable,
    /// The deadline has passed.
    Expired,
}

#[cfg(test)]
mod tests;
