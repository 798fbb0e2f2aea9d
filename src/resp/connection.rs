//! A client connection. It executes pipelined commands and sends the replies in the order of the commands.
//!
//! [`path`] chooses how a command is executed, and [`start`] starts it. [`window`] limits the number of commands in
//! flight, and [`queue`] forms batches of them. [`unread`] limits the memory for a client that sends commands without
//! reading the replies. The node first executes such commands and buffers the replies. When the replies reach their
//! memory limit, it buffers the commands instead, and executes them when the client reads.
//!
//! A large argument or reply needs a *reservation* in the node's memory budget for data in transit
//! (`frontend::transit`). If a read gets no reservation for its value, it drops the value. The connection reads the key
//! again when the reply to that read is the next one to send.

pub(super) mod in_process;
mod large_replies;
mod local_reads;
mod order;
mod outbox;
mod path;
mod pushes;
mod queue;
mod session;
mod start;
mod timing;
mod traffic;
mod transfer;
pub(super) mod unread;
mod window;

use std::{
    collections::VecDeque,
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use tokio::io::AsyncWriteExt as _;
use tokio_util::sync::CancellationToken;

use self::{
    outbox::Outbox,
    queue::QueuedCommand,
    session::Session,
    transfer::Transfer,
    window::{Place, Window},
};
use super::{
    Port,
    clients::{PortKind, Socket},
    execute::{
        access_set::Order,
        blocking::Blocked,
        errors::is_unavailable,
        reply_order::ReplyPlace,
        requests::{Requests, Route},
        step::Step,
        traced::begin_span,
    },
    monitoring::timer::CommandTimer,
    wire::{
        fault::{reports_malformed_collection, size_error},
        parser::{Arguments, Bounds, Parsed, Parser, ProtocolError, Rejection},
        reply::{Protocol, Reply},
    },
};
use crate::{
    clock::Monotonic,
    frontend::{
        Reservation,
        idle::Entry,
        limits::{MAX_RESP_VALUE_SIZE, MAX_VALUE_SIZE},
        transit::SMALL_BYTES,
    },
    security::Stream,
    telemetry::traces::Span,
    usage::traffic::Sampler,
    workers::{PollOnWake, yield_to_ready_tasks},
};

/// Maximum number of commands that are parsed before the first of them starts. Their keys are prefetched as one batch.
const PARSED_MAX: usize = 32;
/// After this many consecutive timeouts or rejections, commands that have already arrived no longer get a new deadline
/// when they start, but keep the previous one.
///
/// A cluster without a quorum thus rejects a long pipeline quickly.
const FAILURES_MAX: u32 = 16;
/// Maximum size of the values of one command, such as an MSET, in bytes. If `server.limits.max_batch_bytes` or
/// the limit of one argument is larger, the larger limit applies.
const COMMAND_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of one argument on a small node, in bytes.
const ARGUMENT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum size of the keys, options and encoding of a command, in addition to its values, in bytes.
const COMMAND_OVERHEAD_BYTES: usize = 64 * 1024;

pub(super) struct Connection {
    port: Arc<Port>,
    stream: Stream,
    entry: Entry,
    route: Arc<Route>,
    parser: Parser,
    input: BytesMut,
    /// Reads from and writes to the socket.
    transfer: Transfer,
    arguments: Arguments,
    /// Memory reservation for the command that is arriving, and its size.
    reservation: Reservation,
    reserved_bytes: usize,
    /// The larger of `server.limits.max_batch_bytes` and `server.cache.max_value_size`. A command that exceeds this
    /// size reserves [`COMMAND_BYTES_MAX`].
    usual_bytes_max: usize,
    /// The deadlines of the pending commands count from this time.
    arrived: Monotonic,
    /// Whether input has arrived since the last batch of commands started. `arrived` is then up to date.
    has_just_arrived: bool,
    /// Whether the socket was read since the connection last tried to write. See [`Event::Answered`].
    has_just_read: bool,
    /// Number of consecutive commands that failed because the cluster was unavailable or the node overloaded.
    failures: u32,
    session: Session,
    /// Commands that are parsed and have not entered the window.
    pending: VecDeque<PendingCommand>,
    window: Window,
    /// Commands of the window that have not started, in their order.
    queued: Vec<QueuedCommand>,
    /// The last command of the last run that has started, and the hash of its key.
    last_of_run: Option<Place>,
    last_key_of_run: Option<u64>,
    /// Whether the next command has had to wait for an earlier write.
    has_waited: bool,
    /// Counts and times the commands of `pending` and `window`.
    timer: CommandTimer,
    /// Chooses the commands that count in the traffic of their key and client. `out` does that for replies.
    command_sampler: Sampler,
    out: Outbox,
    /// Whether no more input is read, because the client has closed its sending side or violated the protocol.
    is_ended: bool,
}

/// A command that is parsed and has not started.
struct PendingCommand {
    step: Step,
    order: Order,
    /// Set if the command is sampled for tracing.
    span: Option<Box<Span>>,
    /// The protocol of the reply.
    protocol: Protocol,
    /// Whether the node may answer from its own copy, if the command only reads.
    reads_locally: bool,
    /// Memory reservation for the arguments.
    reservation: Reservation,
}

/// An event that the connection handles before it continues with other commands.
enum Event {
    /// The next reply is sent in pieces, or has values that must still be read.
    LargeReply(Protocol, Reply),
    /// The rest of a large argument, with this size in bytes, needs a reservation. There is no memory for it now, and
    /// no command of this connection is in flight that could release some.
    NoReservation(usize),
    /// The next command may wait for a key. No other command is in flight.
    Block(Protocol, Box<Blocked>, Option<Box<Span>>),
    /// The replies to commands that have just arrived are ready. The other connections of this thread get a turn before
    /// the replies are written. The writes of all connections then follow each other closely, so that a client process
    /// with several connections is woken once instead of once per write.
    Answered,
    /// All commands are executed and all replies are written.
    Finished,
}

impl Connection {
    pub(super) fn new(
        port: Arc<Port>,
        kind: PortKind,
        stream: Stream,
        entry: Entry,
        first: BytesMut,
    ) -> Self {
        let limits = port.guard.limits;
        let usual_bytes_max =
            (limits.max_batch_bytes.max(limits.max_value_size)).min(COMMAND_BYTES_MAX);
        let argument_bytes_max = port.size_factor * ARGUMENT_BYTES_MAX;
        let (value_bytes_max, argument_limit) = match limits.max_resp_value_size {
            None => (limits.max_value_size, MAX_VALUE_SIZE),
            Some(max) if max <= argument_bytes_max => (max, MAX_RESP_VALUE_SIZE),
            Some(_) => (
                argument_bytes_max,
                "the limit of one argument, whatever server.resp.max_value_size allows",
            ),
        };
        let bounds = Bounds {
            argument_bytes_max: value_bytes_max.max(limits.max_key_size),
            argument_limit,
            command_bytes_max: value_bytes_max
                .max(limits.max_batch_bytes)
                .max(COMMAND_BYTES_MAX)
                + COMMAND_OVERHEAD_BYTES,
        };
        let [remote, local] = stream.addresses();
        let socket = Socket {
            kind,
            remote,
            local,
            connection: Arc::clone(&entry.connection),
            is_own_key: port.discovery.own_keys(kind),
        };
        let session = Session::new(Arc::clone(&port), Some(socket), stream.is_certified());
        port.note_received(&session.client, first.len());
        Self {
            stream,
            entry,
            route: Route::for_port(&port, kind),
            parser: Parser::new(bounds),
            input: first,
            transfer: Transfer::new(port.unread.for_connection()),
            arguments: Arguments::default(),
            reservation: Reservation::EMPTY,
            reserved_bytes: 0,
            usual_bytes_max,
            arrived: port.guard.clock.monotonic(),
            has_just_arrived: true,
            has_just_read: false,
            failures: 0,
            session,
            pending: VecDeque::new(),
            window: Window::default(),
            queued: Vec::new(),
            last_of_run: None,
            last_key_of_run: None,
            has_waited: false,
            timer: CommandTimer::default(),
            command_sampler: Sampler::default(),
            out: Outbox::default(),
            is_ended: false,
            port,
        }
    }

    /// Serves the connection until the client closes it. After `closing` is cancelled, the connection ends when no
    /// command is arriving or in flight.
    pub(super) async fn serve(mut self, token: CancellationToken) {
        let mut closing = pin!(PollOnWake::new(token.cancelled()));
        self.wake_on_push().await;
        let mut is_closing = false;
        loop {
            let event = std::future::poll_fn(|context| {
                is_closing = is_closing || closing.as_mut().poll(context).is_ready();
                self.poll(is_closing, context)
            });
            let event = event.await;
            let mut command = None;
            if !matches!(event, Ok(Event::Answered)) {
                command = self.last_answered();
                self.pause_timer();
            }
            let handled = match event {
                Ok(Event::LargeReply(protocol, reply)) => {
                    let sent = Box::pin(self.send_large(protocol, reply)).await;
                    self.note_reply_to(command);
                    sent
                }
                Ok(Event::NoReservation(bytes)) => self.await_reservation(bytes).await,
                Ok(Event::Block(protocol, blocked, span)) => {
                    let sent = Box::pin(self.block(protocol, *blocked, span, &token)).await;
                    self.note_reply_to(command);
                    sent
                }
                Ok(Event::Answered) => {
                    yield_to_ready_tasks().await;
                    Ok(())
                }
                Ok(Event::Finished) => {
                    // The client may have closed the connection first.
                    drop(self.stream.shutdown().await);
                    return;
                }
                Err(error) => Err(error),
            };
            if let Err(error) = handled {
                tracing::debug!(%error, "a Redis connection ended with an error");
                return;
            }
        }
    }

    /// Executes commands and transfers data until an event occurs. Checks for stalled clients meanwhile.
    fn poll(&mut self, is_closing: bool, context: &mut Context<'_>) -> Poll<io::Result<Event>> {
        let event = self.poll_event(is_closing, context);
        if event.is_pending() {
            if self.out.is_empty() {
                self.free_large_buffers();
                self.poll_stalled_sender(context)?;
            } else {
                self.poll_stalled_reader(context)?;
            }
        }
        event
    }

    fn poll_event(
        &mut self,
        is_closing: bool,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Event>> {
        loop {
            self.check_deadline()?;
            self.resume_timer();
            self.window.poll(context);
            if let Some(event) = self.push_replies() {
                return Poll::Ready(Ok(event));
            }
            self.note_finished();
            if let Some(event) = self.start_commands(context) {
                return Poll::Ready(Ok(event));
            }
            self.check_deadline()?;
            self.note_finished();
            self.timer.is_paused |= self.out.is_full();
            if std::mem::take(&mut self.has_just_read) && !self.out.is_empty() {
                return Poll::Ready(Ok(Event::Answered));
            }
            if !self.out.is_empty() {
                // If the reply buffer was full, commands that have already arrived may not have started. They must
                // start before more input is read.
                let was_full = self.out.is_full();
                if self.poll_write(context)?.is_ready() {
                    continue;
                }
                if was_full {
                    if self.out.is_full() && !self.transfer.queue_replies(&mut self.out) {
                        ready!(self.poll_read_backlog(context));
                    }
                    continue;
                }
            }
            let is_idle = self.window.is_empty() && self.pending.is_empty() && self.out.is_empty();
            if self.is_over() || (is_closing && is_idle && !self.parser.is_within_command()) {
                return if is_idle {
                    Poll::Ready(Ok(Event::Finished))
                } else {
                    Poll::Pending
                };
            }
            if !self.pending.is_empty() || self.session.is_undecided() {
                return Poll::Pending;
            }
            let missing = self.parser.missing(&self.input);
            // A command that outgrows `usual_bytes_max` reserves the maximum size of a command in one step.
            let needed = if self.input.len() + missing > self.usual_bytes_max {
                COMMAND_BYTES_MAX
            } else {
                missing
            };
            if needed > SMALL_BYTES && self.reserved_bytes < needed {
                self.reservation = Reservation::EMPTY;
                match self.route.transit.try_admit(needed) {
                    Some(reservation) => {
                        (self.reservation, self.reserved_bytes) = (reservation, needed);
                    }
                    None if self.window.is_empty() => {
                        return Poll::Ready(Ok(Event::NoReservation(needed)));
                    }
                    None => return Poll::Pending,
                }
            }
            ready!(self.poll_read(missing, context));
            self.has_just_read = true;
        }
    }

    const fn is_over(&self) -> bool {
        self.is_ended || self.session.is_over
    }

    /// Fails if the connection has unfinished commands after the time that the client has set with DEADLINE.
    #[inline]
    fn check_deadline(&self) -> io::Result<()> {
        let is_late = self.session.deadline.is_some_and(|deadline| {
            let is_idle = self.window.is_empty() && self.pending.is_empty();
            !is_idle && self.port.guard.clock.monotonic() > deadline
        });
        match is_late {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => Ok(()),
        }
    }

    /// Restarts the deadline for the next commands. Otherwise commands at the end of a long pipeline could time out
    /// before they start.
    fn restart_deadline(&mut self) {
        if !std::mem::take(&mut self.has_just_arrived) && self.failures < FAILURES_MAX {
            self.arrived = self.port.guard.clock.monotonic();
        }
    }

    /// Starts commands that have arrived, until one must wait for a command in flight or the reply buffer is full.
    /// Returns an event if values for the next reply must still be read.
    fn start_commands(&mut self, context: &mut Context<'_>) -> Option<Event> {
        loop {
            let event = self.admit_commands(context);
            if event.is_some() || self.queued.is_empty() || self.check_deadline().is_err() {
                return event;
            }
            self.start_queued(context);
            // Commands may have finished at once.
            let in_flight = self.window.len();
            let event = self.push_replies();
            if event.is_some() || self.window.len() == in_flight {
                return event;
            }
        }
    }

    /// Moves pending commands into the window. Each one starts or is queued.
    fn admit_commands(&mut self, context: &mut Context<'_>) -> Option<Event> {
        let mut is_new_batch = !self.pending.is_empty();
        let mut declined = None;
        while !self.out.is_full() {
            if self.pending.is_empty() {
                self.note_finished();
                self.parse_pending();
                is_new_batch = true;
            }
            if std::mem::take(&mut is_new_batch) && !self.pending.is_empty() {
                self.restart_deadline();
                self.note_batch();
            }
            self.check_deadline().ok()?;
            let choice = self.choose_path(declined)?;
            if let Some(event) = self.start_next(choice, context) {
                return Some(event);
            }
            declined = (!self.pending.is_empty()).then_some(choice.path);
        }
        None
    }

    /// Parses commands that have arrived, up to [`PARSED_MAX`], and prefetches the entries of their keys into the CPU
    /// cache. The CPU then waits for these memory loads in parallel, not one by one.
    fn parse_pending(&mut self) {
        self.session.begin_batch();
        if self.session.client.mailbox.has_pushes() {
            self.queue_pushes();
        }
        self.parse_up_to(PARSED_MAX);
        if self.session.serves_all_keys {
            self.route.serve_all_keys();
        }
    }

    /// Continues the batch of commands that are parsed together, until `count` are pending.
    #[inline]
    fn parse_up_to(&mut self, count: usize) {
        while self.pending.len() < count
            && let Some(step) = self.next_step()
        {
            self.reserved_bytes = 0;
            let command = self.session.last_command;
            let span = match step {
                Step::Answer(_) => None,
                _ => begin_span(&self.port.guard, command),
            };
            self.pending.push_back(PendingCommand {
                order: self.order_of(&step, span.is_some()),
                step,
                span,
                protocol: self.session.protocol,
                reads_locally: self.session.reads_locally(),
                reservation: std::mem::replace(&mut self.reservation, Reservation::EMPTY),
            });
        }
        // A prefetch only helps if the loads for several keys overlap.
        let keys = self.pending.iter().filter_map(|next| next.step.first_key());
        if keys.clone().nth(1).is_some() {
            let coordinator = &self.port.guard.coordinator;
            match self.pending.front().and_then(|first| first.step.change()) {
                Some(_) => coordinator.prefetch_for_updates(keys),
                None if self.has_only_local_reads() => coordinator.prefetch_for_local_reads(keys),
                None => coordinator.prefetch(keys),
            }
        }
    }

    /// Parses the next command that has arrived. `None` if it is incomplete, if a transaction that changes the protocol
    /// or the database must finish first, or after QUIT.
    fn next_step(&mut self) -> Option<Step> {
        if let Some(queued) = self.session.next_queued() {
            self.timer.add_part_of_exec();
            return Some(queued);
        }
        if self.session.is_over || self.session.is_undecided() || self.session.ends_batch {
            return None;
        }
        let parsed = loop {
            let parsed = self.parser.next(&mut self.input, &mut self.arguments);
            if parsed != Ok(Parsed::Incomplete) || !self.transfer.refill(&mut self.input) {
                break parsed;
            }
        };
        let step = match parsed {
            Ok(Parsed::Incomplete) => return None,
            Ok(Parsed::Rejected(reason)) => self.session.refuse(reason.into()),
            Ok(Parsed::Command) => {
                self.entry.connection.note_request();
                let is_alone =
                    || self.input.is_empty() && self.pending.is_empty() && self.window.is_empty();
                self.session.may_report_loss = self.session.has_unreported_loss && is_alone();
                let step = self.session.take(&self.arguments);
                self.note_command();
                self.timer
                    .add(self.session.last_command, self.arguments.take_encoded());
                return Some(step);
            }
            Err(error) => {
                self.is_ended = true;
                let answer = (error == ProtocolError::Http)
                    .then(|| crate::frontend::wrong_ports::answer_to_http(&self.input));
                self.input.clear();
                self.transfer.discard_backlog();
                if let Some(answer) = answer {
                    self.pending.clear();
                    self.out.clear();
                    self.out.buffer().extend_from_slice(answer);
                    return None;
                }
                Step::Answer(Reply::error(format!("ERR {error}")))
            }
        };
        self.timer.add_other();
        self.arguments.clear();
        Some(step)
    }

    /// Buffers the replies of the window's first commands, as far as they have finished and fit.
    fn push_replies(&mut self) -> Option<Event> {
        while !self.out.is_full() {
            let Some((protocol, reply)) = self.window.pop_reply() else {
                self.route.sent_replies.advance_to(self.window.first());
                break;
            };
            if let Some(event) = self.push_reply(protocol, reply) {
                return Some(event);
            }
        }
        None
    }

    /// Counts a reply in the statistics if it is an error.
    #[inline]
    fn count_error(&self, reply: &Reply) {
        if reports_malformed_collection(reply) {
            self.port.guard.metrics.malformed_collections.inc();
        }
        self.port.monitoring.errors.note(reply);
    }

    /// Buffers a reply, unless it is an [`Event::LargeReply`].
    fn push_reply(&mut self, protocol: Protocol, mut reply: Reply) -> Option<Event> {
        if self.session.is_undecided() && self.pending.is_empty() && self.window.is_empty() {
            // This is the reply to the transaction, because no later command has been parsed.
            reply = self.session.decide(reply);
        }
        if matches!(reply, Reply::Deferred(_) | Reply::Begun(_)) {
            return Some(Event::LargeReply(protocol, reply));
        }
        if let Some(error) = size_error(&reply) {
            self.port.guard.note_too_large(&error);
        }
        self.count_error(&reply);
        self.failures = if is_unavailable(&reply) {
            self.failures + 1
        } else {
            0
        };
        match self.out.push_unless_large(protocol, reply) {
            Some(large) => Some(Event::LargeReply(protocol, large)),
            None => {
                self.note_reply();
                None
            }
        }
    }

    /// For the command at this place of the window.
    fn requests_at(&self, place: Place) -> Requests {
        self.requests(match place == self.window.first() {
            true => ReplyPlace::Next,
            false => ReplyPlace::After(place),
        })
    }

    fn requests(&self, place: ReplyPlace) -> Requests {
        Requests {
            route: Arc::clone(&self.route),
            arrived: self.arrived,
            trace: None,
            place,
            accepts_local: false,
        }
    }

    /// Waits for a reservation for the rest of an argument. Rejects the command if no memory becomes available in time.
    async fn await_reservation(&mut self, bytes: usize) -> io::Result<()> {
        self.write_out().await?;
        // While the command waits, only the part of it that is already in `input` uses memory.
        let transit = &self.port.guard.transit;
        match transit.admit(bytes, self.input.len()).await {
            Ok(reservation) => (self.reservation, self.reserved_bytes) = (reservation, bytes),
            Err(_counted) => self.parser.reject(Rejection::NoMemory, &mut self.input),
        }
        Ok(())
    }
}
