//! Socket reads and writes of a connection.
//!
//! The node reads commands even while the client does not read replies. Many clients read the replies to a pipeline
//! only after they have sent all of it. If the node stopped reading, both sides would wait for each other.
//!
//! Two memory budgets apply. One limits unread replies and waiting commands, per connection and per node
//! (`unread`). In the other, large values in transit need a *reservation* (`frontend::transit`).

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use tokio_util::io::poll_read_buf;

use super::{
    Connection,
    large_replies::HeldMemory,
    outbox::Outbox,
    unread::{ConnectionBudget, LimitReached},
};
use crate::{
    clock::BoxFuture,
    frontend::transit::Overdraft,
    resp::execute::errors::unlogged,
    telemetry::ConnectionEnd,
    wal::{LogEpoch, LogFailed},
};

/// Minimum free space in the buffer before each read, in bytes. It is larger while a large argument arrives.
const READ_BYTES: usize = 8 * 1024;
/// Size of the buffers for commands that wait until the client reads replies, in bytes.
const BACKLOG_CHUNK_BYTES: usize = 64 * 1024;
/// After a larger transfer, a connection frees its buffers as soon as it is idle. In bytes.
const KEPT_BYTES_MAX: usize = 32 * 1024;
/// Interval between checks for progress, while the client does not read replies or has not sent all of a large command.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// If a connection has reached its memory limit for unread replies and waiting commands, it is closed when the client
/// has read nothing for this many consecutive checks.
///
/// Otherwise a client that is blocked on sending the rest of its pipeline would wait forever.
const UNREAD_CHECKS_MAX: u32 = 10;

/// Buffers and progress of the transfers between a client and the node.
pub(super) struct Transfer {
    budget: ConnectionBudget,
    /// Input that arrived while the client did not read replies, the oldest first.
    backlog: VecDeque<BytesMut>,
    /// Timer for the next check for progress. `None` if there is nothing to check.
    next_check: Option<BoxFuture<()>>,
    /// Whether the client has read or sent anything since the last check.
    has_read: bool,
    has_sent: bool,
    /// Number of consecutive checks at which the client had read nothing.
    unread_checks: u32,
    /// Set while the node does not read from the socket because the connection has reached its memory limit.
    limit_reached: Option<LimitReached>,
    pub(super) held: HeldMemory,
    /// Whether a large command or reply may have enlarged the buffers.
    has_large_buffers: bool,
    /// Counts what the last large command needs beyond its reservation.
    overdraft: Option<Overdraft>,
    /// Set while replies of the single-owner path wait for the write of the log. It is the epoch of the first one.
    pub(super) unlogged_since: Option<LogEpoch>,
}

impl Transfer {
    pub(super) fn new(budget: ConnectionBudget) -> Self {
        Self {
            budget,
            backlog: VecDeque::new(),
            next_check: None,
            has_read: false,
            has_sent: false,
            unread_checks: 0,
            limit_reached: None,
            held: HeldMemory::default(),
            has_large_buffers: false,
            overdraft: None,
            unlogged_since: None,
        }
    }

    /// Moves the replies from the reply buffer to the queue of unread replies, so that the buffer accepts more. Returns
    /// `false` if a memory limit is reached.
    pub(super) fn queue_replies(&mut self, out: &mut Outbox) -> bool {
        out.enqueue(&mut self.budget)
    }

    /// Appends the next part of the backlog to `input`. Returns `false` if the backlog is empty.
    pub(super) fn refill(&mut self, input: &mut BytesMut) -> bool {
        let Some(next) = self.backlog.pop_front() else {
            return false;
        };
        self.budget.release(BACKLOG_CHUNK_BYTES);
        if input.is_empty() {
            *input = next;
        } else {
            input.extend_from_slice(&next);
        }
        true
    }

    /// Discards commands that will not be executed.
    pub(super) fn discard_backlog(&mut self) {
        self.budget
            .release(self.backlog.len() * BACKLOG_CHUNK_BYTES);
        self.backlog.clear();
    }
}

impl Connection {
    /// Reads input. `missing` is the number of bytes that the current argument still needs.
    pub(super) fn poll_read(&mut self, missing: usize, context: &mut Context<'_>) -> Poll<()> {
        debug_assert!(
            self.transfer.backlog.is_empty(),
            "the backlog must be parsed first"
        );
        self.input.reserve(missing.max(READ_BYTES));
        if self.input.len() + missing > KEPT_BYTES_MAX {
            let unreserved = self.input.len().saturating_sub(self.reserved_bytes);
            self.transfer.overdraft = Some(self.port.guard.transit.count_request(unreserved));
            self.transfer.has_large_buffers = true;
        }
        let stream = Pin::new(&mut self.stream);
        let read = ready!(poll_read_buf(stream, context, &mut self.input));
        if self.note_read(read) {
            self.transfer.has_sent = true;
            self.arrived = self.port.guard.clock.monotonic();
            self.has_just_arrived = true;
        }
        Poll::Ready(())
    }

    /// Reads commands into the backlog, where they wait until the client reads replies. Pending if a memory limit for
    /// unread replies and waiting commands is reached.
    pub(super) fn poll_read_backlog(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_ended {
            return Poll::Pending;
        }
        let Transfer {
            budget,
            backlog,
            limit_reached,
            ..
        } = &mut self.transfer;
        *limit_reached = None;
        if backlog
            .back()
            .is_none_or(|last| last.capacity() - last.len() < READ_BYTES)
        {
            match budget.reserve(BACKLOG_CHUNK_BYTES) {
                Ok(()) => backlog.push_back(BytesMut::with_capacity(BACKLOG_CHUNK_BYTES)),
                // Other connections may release memory before the next check.
                Err(LimitReached::Node { .. }) => return Poll::Pending,
                Err(limit @ LimitReached::Connection { .. }) => {
                    *limit_reached = Some(limit);
                    return Poll::Pending;
                }
            }
        }
        let Some(last) = backlog.back_mut() else {
            return Poll::Pending;
        };
        let stream = Pin::new(&mut self.stream);
        let read = ready!(poll_read_buf(stream, context, last));
        self.transfer.has_sent |= self.note_read(read);
        Poll::Ready(())
    }

    /// Frees enlarged buffers if the connection is idle. All replies must be written.
    #[inline]
    pub(super) fn free_large_buffers(&mut self) {
        if self.transfer.has_large_buffers
            && self.input.is_empty()
            && self.window.is_empty()
            && !self.parser.is_within_command()
        {
            (self.transfer.has_large_buffers, self.transfer.overdraft) = (false, None);
            (self.input, self.arguments) = Default::default();
            self.out.clear();
        }
    }

    /// Records the result of a read. Returns whether data was received.
    fn note_read(&mut self, read: io::Result<usize>) -> bool {
        match read {
            Ok(0) => self.is_ended = true,
            Ok(read) => {
                self.entry.connection.note_bytes();
                self.port.note_received(&self.session.client, read);
                return true;
            }
            Err(error) => {
                tracing::debug!(%error, "failed to read from a Redis connection");
                self.is_ended = true;
            }
        }
        false
    }

    /// Writes replies. Ready when all of them are written.
    pub(super) fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let wal = &self.port.guard.wal;
        let out = wal.write(&mut self.out);
        if (self.transfer.unlogged_since.take()).is_some_and(|it| wal.has_failed_since(it)) {
            // The replies are encoded, and cannot be changed one by one. One error replaces them, and the connection closes.
            if !out.into_inner().is_blocked() {
                self.out.clear();
                self.out.push(self.session.protocol, unlogged());
                let (out, budget) = (wal.write(&mut self.out), &mut self.transfer.budget);
                drop(Outbox::poll_write(
                    out,
                    &mut self.stream,
                    budget,
                    &mut 0,
                    context,
                ));
            }
            return Poll::Ready(Err(io::Error::other(LogFailed)));
        }
        let Transfer { budget, .. } = &mut self.transfer;
        let mut written = 0;
        let outcome = Outbox::poll_write(out, &mut self.stream, budget, &mut written, context);
        if written > 0 {
            self.port.note_sent(&self.session.client, written);
            self.entry.connection.note_bytes();
            self.transfer.has_read = true;
            self.transfer.has_large_buffers |= written > KEPT_BYTES_MAX;
            self.transfer.unread_checks = 0;
        }
        if outcome.is_ready() {
            self.transfer.next_check = None;
        }
        outcome
    }

    /// Waits until all replies are written. Commands in flight continue, and new ones are added to the backlog.
    pub(super) async fn write_out(&mut self) -> io::Result<()> {
        std::future::poll_fn(|context| -> Poll<io::Result<()>> {
            self.window.poll(context);
            if self.poll_write(context)?.is_ready() {
                return Poll::Ready(Ok(()));
            }
            while self.poll_read_backlog(context).is_ready() {}
            self.poll_stalled_reader(context)?;
            Poll::Pending
        })
        .await
    }

    /// Returns an error if the connection must close because its client does not read replies. Poll this while replies
    /// are unwritten. If the client has read nothing since the last check, the connection closes in each of these
    /// cases:
    ///
    /// - It has reached the memory limit per connection, and the client has read nothing for [`UNREAD_CHECKS_MAX`]
    ///   checks.
    /// - It holds a reservation for a large value, and another transfer waits for one.
    /// - It uses memory for unread replies, another connection waits for such memory, and the client has not sent
    ///   anything since the last check either.
    pub(super) fn poll_stalled_reader(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        loop {
            let transfer = &mut self.transfer;
            let check = transfer.next_check.get_or_insert_with(|| {
                (transfer.has_read, transfer.has_sent) = (false, false);
                self.port.guard.clock.sleep(CHECK_INTERVAL)
            });
            if check.as_mut().poll(context).is_pending() {
                return Ok(());
            }
            transfer.next_check = None;
            self.check_snapshots()?;
            let transfer = &mut self.transfer;
            if transfer.has_read {
                continue;
            }
            transfer.unread_checks += 1;
            if transfer.unread_checks >= UNREAD_CHECKS_MAX
                && let Some(limit) = transfer.limit_reached
            {
                return Err(self.unread_error(limit));
            }
            let transit = &self.port.guard.transit;
            if transit.has_waiters() && self.holds_reservation() {
                return Err(io::Error::new(io::ErrorKind::TimedOut, transit.reject()));
            }
            if !self.transfer.has_sent
                && let Some(limit) = self.transfer.budget.contended_limit()
            {
                return Err(self.unread_error(limit));
            }
        }
    }

    /// Returns an error if the connection must close because its client stopped sending in the middle of a large
    /// command. Poll this while a command arrives. The connection closes if the command has a reservation, another
    /// transfer waits for one, and nothing has arrived since the last check.
    pub(super) fn poll_stalled_sender(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.reservation.is_empty() {
            self.transfer.next_check = None;
            return Ok(());
        }
        loop {
            let transfer = &mut self.transfer;
            let check = transfer.next_check.get_or_insert_with(|| {
                transfer.has_sent = false;
                self.port.guard.clock.sleep(CHECK_INTERVAL)
            });
            if check.as_mut().poll(context).is_pending() {
                return Ok(());
            }
            transfer.next_check = None;
            let transit = &self.port.guard.transit;
            if !transfer.has_sent && transit.has_waiters() {
                return Err(io::Error::new(io::ErrorKind::TimedOut, transit.reject()));
            }
        }
    }

    /// Whether the connection holds a reservation for a large value. Other connections may wait for it.
    fn holds_reservation(&self) -> bool {
        !self.reservation.is_empty()
            || self.transfer.held.has_reservation
            || self.out.holds_reservation()
            || self.window.holds_reservation()
            || self
                .pending
                .iter()
                .any(|pending| !pending.reservation.is_empty())
    }

    /// Counts and logs that the connection is closed because of unread replies. Returns the error that closes it.
    fn unread_error(&self, limit: LimitReached) -> io::Error {
        let ended = &self.port.guard.metrics.connections_ended;
        ended.get(ConnectionEnd::Unread).inc();
        tracing::warn!(
            client = self.stream.peer(),
            "a Redis connection was closed: its client sends commands without reading the replies, and buffering \
             more would exceed the limit of {limit}"
        );
        io::Error::new(io::ErrorKind::TimedOut, limit)
    }
}
