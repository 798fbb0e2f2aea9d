//! The event loop around one [`Agent`]. It executes commands, fires timers, and sends datagrams and views.
//!
//! The production driver and the simulator run the same code, because the loop accesses socket and clock through
//! [`Datagrams`] and [`Time`], and does not depend on the timers or sockets of tokio. Received datagrams are processed
//! before timers, so that an acknowledgement in the socket's buffer is seen before its timeout fires. Datagrams are
//! processed in limited batches, so that a flood does not block the timers.

use std::{
    future::Future,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use rand::{SeedableRng, rngs::SmallRng};
use tokio::sync::{mpsc, watch};

use crate::{
    agent::{Agent, AgentError, Input, InputError, LeaveOutcome, Now},
    config::AgentConfig,
    counters::Counters,
    envelope::DATAGRAM_BYTES_MAX,
    handle::{Command, Handle, Reply},
    identity::NodeIdentity,
    protection::{DatagramGuard, Dropped, Protection, Received},
    push_pull::PUSH_PULL_TARGETS_MAX,
    record::NodeRecord,
    replay::Introduction,
    resolver::Resolver,
    seal::SEAL_BYTES,
    seed_lookups::{LookupResult, SeedLookups},
    view::View,
};

/// Maximum number of waiting commands.
const COMMANDS_MAX: usize = 64;
/// Maximum number of datagrams that are read before timers are checked.
const BATCH_DATAGRAMS_MAX: usize = 64;
/// Pause after a read error, so that a persistent error does not cause a busy loop.
const READ_PAUSE: Duration = Duration::from_millis(100);
/// Longest sleep of the event loop.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The datagram socket of gossip.
pub trait Datagrams: Send + Sync + 'static {
    /// Sends a datagram or drops it.
    ///
    /// # Errors
    /// `WouldBlock` if there is no room at the moment.
    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()>;

    /// Reads a received datagram. Returns its length.
    ///
    /// # Errors
    /// `WouldBlock` if there is none.
    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<usize>;

    /// Waits until a datagram may be available. Cancel-safe.
    fn readable(&self) -> impl Future<Output = io::Result<()>> + Send;
}

/// The clocks and timers of the event loop.
pub trait Time: Clone + Send + Sync + 'static {
    /// The current time. The monotonic clock may start at any value.
    fn now(&self) -> Now;

    /// Sleeps until the monotonic clock reaches `deadline`. Cancel-safe.
    fn sleep_until(&self, deadline: Duration) -> impl Future<Output = ()> + Send;
}

/// The parameters of the event loop.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Timings and limits.
    pub config: AgentConfig,
    /// This node's identity.
    pub identity: NodeIdentity,
    /// A random number that is never reused, not even by a process that continues the boot id of an earlier one. It is
    /// part of the nonce of encrypted datagrams.
    pub process_id: u64,
    /// The description of this node that it gossips to other members.
    pub record: NodeRecord,
    /// The nodes to contact for joining the cluster, as `host:port`. Only the first [`crate::seeds::SEEDS_MAX`] are
    /// used.
    pub seeds: Vec<String>,
    /// Whether the node belongs to no cluster yet, so that any seed may accept it.
    pub is_newcomer: bool,
    /// Seed of the agent's random number generator. In production, it comes from the operating system.
    pub rng_seed: u64,
    /// How long the node keeps gossiping that it has left before [`Handle::leave`] returns.
    pub leave_linger: Duration,
}

/// An event loop that has not been started.
pub struct Pump<D, T> {
    agent: Agent,
    guard: DatagramGuard,
    pub(crate) datagrams: D,
    time: T,
    pub(crate) counters: Arc<Counters>,
    commands: mpsc::Receiver<Command>,
    views: watch::Sender<Arc<View>>,
    duplicates: watch::Sender<Option<SocketAddr>>,
    push_pulls: mpsc::Sender<SocketAddr>,
    seeds: SeedLookups,
    /// When to resume reading after an error.
    resume_reading: Option<Duration>,
    leave_linger: Duration,
    leaving: Option<Leaving>,
}

struct Leaving {
    /// When the calls of `leave` return: `leave_linger` after this node has left. `None` until it has left.
    until: Option<Duration>,
    replies: Vec<Reply<LeaveOutcome>>,
}

impl<D: Datagrams, T: Time> Pump<D, T> {
    /// Creates the event loop, its handle, and a receiver that yields the peer addresses of nodes with which the caller
    /// should do a push-pull. While the receiver's queue is full, further addresses are dropped.
    ///
    /// # Errors
    /// If the setup is invalid.
    pub fn new(
        setup: Setup,
        datagrams: D,
        time: T,
        resolver: Arc<dyn Resolver>,
        protection: Protection,
    ) -> Result<(Self, Handle, mpsc::Receiver<SocketAddr>), AgentError> {
        let (commands, command_receiver) = mpsc::channel(COMMANDS_MAX);
        let (push_pulls, push_pull_receiver) = mpsc::channel(PUSH_PULL_TARGETS_MAX);
        let seed_interval = setup.config.seed_interval;
        let guard = DatagramGuard::new(protection, setup.process_id);
        let mut agent = Agent::new(
            setup.config,
            setup.identity,
            setup.record,
            SmallRng::seed_from_u64(setup.rng_seed),
            time.now(),
        )?;
        agent.set_newcomer(setup.is_newcomer);
        let counters = Arc::clone(agent.counters());
        let (view_sender, views) = watch::channel(Arc::clone(agent.current_view()));
        let (duplicate_sender, duplicates) = watch::channel(None);
        let seeds = SeedLookups::new(setup.seeds, resolver, seed_interval);
        let handle = Handle {
            commands,
            views,
            duplicates,
            seed_lookups: seeds.subscribe(),
            counters: Arc::clone(&counters),
            thread: Arc::new(Mutex::new(None)),
        };
        let pump = Self {
            agent,
            guard,
            datagrams,
            time,
            counters,
            commands: command_receiver,
            views: view_sender,
            duplicates: duplicate_sender,
            push_pulls,
            seeds,
            resume_reading: None,
            leave_linger: setup.leave_linger,
            leaving: None,
        };
        Ok((pump, handle, push_pull_receiver))
    }

    /// Runs until `Command::Shutdown`, or until the last handle is dropped.
    pub async fn run(mut self) {
        self.input(Input::Seeds(self.seeds.addresses()));
        loop {
            self.flush();
            let wake = self.next_deadline();
            tokio::select! {
                biased;
                command = self.commands.recv() => match command {
                    None | Some(Command::Shutdown) => return,
                    Some(command) => self.execute(command),
                },
                ready = self.datagrams.readable(), if self.resume_reading.is_none() => match ready {
                    Ok(()) => self.receive(),
                    Err(_) => self.pause_reading(),
                },
                result = self.seeds.result() => self.take_addresses(result),
                (asked, introduction) = self.guard.answered() => {
                    if let Some(introduction) = introduction {
                        self.admit(introduction);
                    }
                    // Drops the datagrams that still wait, because the sender did not answer, or another node has
                    // answered at its address.
                    self.counters.strangers_dropped.add(self.guard.give_up(asked) as u64);
                }
                () = self.time.sleep_until(wake) => {}
            }
            self.advance();
        }
    }

    fn next_deadline(&self) -> Duration {
        let leaving = self.leaving.as_ref().and_then(|leaving| leaving.until);
        let deadlines = [
            self.agent.next_deadline(),
            self.seeds.due(),
            self.resume_reading,
            leaving,
        ];
        let idle = self.now() + IDLE_MAX;
        deadlines
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(idle)
            .min(idle)
    }

    fn now(&self) -> Duration {
        self.time.now().monotonic
    }

    fn input(&mut self, input: Input<'_>) {
        if let Err(error) = self.agent.handle(self.time.now(), input) {
            tracing::debug!(%error, "the membership agent rejected an input");
        }
    }

    fn execute(&mut self, command: Command) {
        // A send error means that the caller no longer waits for the reply.
        match command {
            Command::UpdateRecord {
                phase,
                attachment,
                reply,
            } => {
                let _ = reply.send(self.try_input(Input::UpdateRecord { phase, attachment }));
            }
            Command::MergeState { bytes, reply } => {
                let _ = reply.send(self.try_input(Input::MergeState(&bytes)));
            }
            Command::ChangeBoot { boot_id, reply } => {
                self.input(Input::ChangeBoot(boot_id));
                let _ = reply.send(());
            }
            Command::StartOver { boot_id, reply } => {
                self.input(Input::StartOver(boot_id));
                self.flush();
                let _ = reply.send(());
            }
            Command::SetNewcomer { is_newcomer, reply } => {
                self.agent.set_newcomer(is_newcomer);
                let _ = reply.send(());
            }
            Command::ExportState { reply } => {
                let _ = reply.send(self.agent.export_state());
            }
            Command::Introduce { theirs, reply } => {
                let ours = self.guard.introduction(self.now());
                let _ = reply.send(ours);
                self.admit(theirs);
            }
            Command::Leave { within, reply } => self.leave(within, reply),
            Command::Shutdown => {}
        }
    }

    fn try_input(&mut self, input: Input<'_>) -> Result<(), InputError> {
        self.agent.handle(self.time.now(), input)
    }

    fn leave(&mut self, within: Duration, reply: Reply<LeaveOutcome>) {
        self.input(Input::Leave { within });
        let leaving = self.leaving.get_or_insert_with(|| Leaving {
            until: None,
            replies: Vec::new(),
        });
        leaving.replies.retain(|waiting| !waiting.is_closed());
        leaving.replies.push(reply);
    }

    fn receive(&mut self) {
        // One extra byte distinguishes oversized datagrams from those of the maximum size.
        let mut buffer = [0; DATAGRAM_BYTES_MAX + SEAL_BYTES + 1];
        for _ in 0..BATCH_DATAGRAMS_MAX {
            match self.datagrams.try_receive(&mut buffer) {
                Ok(length) => {
                    self.take(buffer.get(..length).unwrap_or_default());
                    self.flush();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => return self.pause_reading(),
            }
        }
    }

    fn take(&mut self, bytes: &[u8]) {
        self.counters.datagrams_received.add(1);
        self.counters.bytes_received.add(bytes.len() as u64);
        let now = self.now();
        match self.guard.open(bytes, now) {
            Ok(Received::Datagram(datagram)) => self.input(Input::Datagram(&datagram)),
            Ok(Received::UnknownSender(waiting)) => {
                let peer = self.agent.peer_of(&waiting.datagram);
                if !peer.is_some_and(|peer| self.guard.ask(waiting, peer, now)) {
                    self.counters.strangers_dropped.add(1);
                }
            }
            Err(dropped) => {
                let counter = match dropped {
                    Dropped::Plain => &self.counters.rejected_plain,
                    Dropped::NotOpened => &self.counters.rejected_seal,
                    Dropped::Replayed => &self.counters.rejected_replay,
                };
                counter.add(1);
            }
        }
    }

    /// Registers a sender of encrypted datagrams, and processes its waiting datagrams.
    fn admit(&mut self, introduction: Introduction) {
        for datagram in self.guard.admit(introduction, self.now()) {
            self.input(Input::Datagram(&datagram));
        }
    }

    fn pause_reading(&mut self) {
        self.resume_reading = Some(self.now() + READ_PAUSE);
    }

    fn take_addresses(&mut self, result: LookupResult) {
        if self.seeds.take(result, &self.counters) {
            self.input(Input::Seeds(self.seeds.addresses()));
        }
    }

    /// Processes deadlines that have passed.
    fn advance(&mut self) {
        let now = self.now();
        if self
            .agent
            .next_deadline()
            .is_some_and(|deadline| deadline <= now)
        {
            self.input(Input::Time);
        }
        self.resume_reading = self.resume_reading.filter(|again| *again > now);
        self.seeds.start(now);
        self.reply_to_leave(now);
    }

    /// Replies to the callers of `leave` once `leave_linger` has passed since this node left.
    fn reply_to_leave(&mut self, now: Duration) {
        let Some(outcome) = self.agent.leave_outcome() else {
            return;
        };
        let linger_end = now + self.leave_linger;
        let is_over = |leaving: &mut Leaving| *leaving.until.get_or_insert(linger_end) <= now;
        if let Some(leaving) = self.leaving.take_if(is_over) {
            for reply in leaving.replies {
                // An error means that the caller no longer waits.
                let _ = reply.send(outcome);
            }
        }
    }

    /// Sends the datagrams, views and push-pull targets that the agent has produced.
    fn flush(&mut self) {
        while let Some(datagram) = self.agent.next_datagram() {
            let bytes = self.guard.seal(datagram.bytes, self.now());
            self.counters.datagrams_sent.add(1);
            self.counters.bytes_sent.add(bytes.len() as u64);
            match self.datagrams.try_send(&bytes, datagram.to) {
                Ok(()) => {}
                // The socket's send buffer is full, so the datagram is lost.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => self.counters.send_errors.add(1),
            }
        }
        if let Some(view) = self.agent.view() {
            self.views.send_replace(view);
        }
        if let Some(address) = self.agent.duplicate_due() {
            self.duplicates.send_replace(Some(address));
        }
        while let Some(target) = self.agent.push_pull_due() {
            // If the queue is full, this push-pull is skipped. The agent requests further ones periodically.
            let _ = self.push_pulls.try_send(target);
        }
    }
}
