//! The interface to a running membership thread: returns views and accepts commands.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    thread::JoinHandle,
    time::Duration,
};

use tokio::sync::{mpsc, oneshot, watch};

use crate::{
    agent::{InputError, LeaveOutcome},
    counters::{Counters, CountersSnapshot},
    identity::BootId,
    record::Phase,
    replay::Introduction,
    seed_lookups::SeedLookup,
    view::View,
};

/// A handle to the membership thread. The thread ends with [`Handle::shutdown`], or when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) views: watch::Receiver<Arc<View>>,
    pub(crate) duplicates: watch::Receiver<Option<SocketAddr>>,
    pub(crate) seed_lookups: watch::Receiver<Vec<SeedLookup>>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) thread: Arc<Mutex<Option<JoinHandle<()>>>>,
}

/// Why a command failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CommandError {
    /// The membership thread has ended. The command may have been executed before that.
    #[error("membership has stopped")]
    Stopped,
    /// The agent has rejected the command, and is unchanged.
    #[error(transparent)]
    Refused(#[from] InputError),
}

/// A command with the channel for its reply.
#[derive(Debug)]
pub(crate) enum Command {
    UpdateRecord {
        phase: Phase,
        attachment: Vec<u8>,
        reply: Reply<Result<(), InputError>>,
    },
    MergeState {
        bytes: Vec<u8>,
        reply: Reply<Result<(), InputError>>,
    },
    ChangeBoot {
        boot_id: BootId,
        reply: Reply<()>,
    },
    StartOver {
        boot_id: BootId,
        reply: Reply<()>,
    },
    SetNewcomer {
        is_newcomer: bool,
        reply: Reply<()>,
    },
    ExportState {
        reply: Reply<Vec<u8>>,
    },
    Introduce {
        theirs: Introduction,
        reply: Reply<Introduction>,
    },
    Leave {
        within: Duration,
        reply: Reply<LeaveOutcome>,
    },
    Shutdown,
}

pub(crate) type Reply<T> = oneshot::Sender<T>;

/// All methods are cancel-safe. A command that was sent is executed even if the caller stops waiting.
impl Handle {
    /// Receives the current view and all later ones. A slow consumer may skip views, but each view is complete.
    #[must_use]
    pub fn view(&self) -> watch::Receiver<Arc<View>> {
        self.views.clone()
    }

    /// Receives a TCP address at which another process may be using this node's name or address; see
    /// [`crate::agent::Agent::duplicate_due`]. Only the latest address is kept.
    #[must_use]
    pub fn duplicates(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.duplicates.clone()
    }

    /// Receives the result of the last lookup of each configured seed. Updated when a result changes.
    #[must_use]
    pub fn seed_lookups(&self) -> watch::Receiver<Vec<SeedLookup>> {
        self.seed_lookups.clone()
    }

    /// The current values of all counters.
    #[must_use]
    pub fn counters(&self) -> CountersSnapshot {
        self.counters.snapshot()
    }

    /// Changes this node's record, its description of itself, and gossips it to the other members.
    pub async fn update_record(
        &self,
        phase: Phase,
        attachment: Vec<u8>,
    ) -> Result<(), CommandError> {
        let command = |reply| Command::UpdateRecord {
            phase,
            attachment,
            reply,
        };
        Ok(self.ask(command).await??)
    }

    /// Sets a new boot id after the node has discarded its data.
    pub async fn change_boot(&self, boot_id: BootId) -> Result<(), CommandError> {
        self.ask(|reply| Command::ChangeBoot { boot_id, reply })
            .await
    }

    /// Sets a new boot id and forgets all members, because the node moves to another cluster.
    pub async fn start_over(&self, boot_id: BootId) -> Result<(), CommandError> {
        self.ask(|reply| Command::StartOver { boot_id, reply })
            .await
    }

    /// See [`crate::agent::Agent::set_newcomer`].
    pub async fn set_newcomer(&self, is_newcomer: bool) -> Result<(), CommandError> {
        self.ask(|reply| Command::SetNewcomer { is_newcomer, reply })
            .await
    }

    /// Encodes this node's complete member list, to be sent to a peer in a push-pull.
    pub async fn export_state(&self) -> Result<Vec<u8>, CommandError> {
        self.ask(|reply| Command::ExportState { reply }).await
    }

    /// Registers another node as a sender of encrypted datagrams.
    ///
    /// An *introduction* names a recent sequence number of a sender's datagrams. The receiver rejects datagrams up to
    /// this number, because they may be replays. Returns this node's own introduction.
    pub async fn introduce(&self, theirs: Introduction) -> Result<Introduction, CommandError> {
        self.ask(|reply| Command::Introduce { theirs, reply }).await
    }

    /// Merges the member list that a peer has sent in a push-pull. `bytes` is the result of the peer's `export_state`.
    ///
    /// # Errors
    /// If the bytes are not a valid state of this cluster, or membership has stopped.
    pub async fn merge_state(&self, bytes: Vec<u8>) -> Result<(), CommandError> {
        Ok(self
            .ask(|reply| Command::MergeState { bytes, reply })
            .await??)
    }

    /// Leaves the cluster gracefully. The node announces that it is leaving. It leaves when its peers have confirmed
    /// the announcement, or when `within` has passed. It then keeps gossiping its departure for `Setup::leave_linger`,
    /// after which the call returns. If this method is called several times, only the `within` of the first call
    /// applies. The thread keeps running.
    pub async fn leave(&self, within: Duration) -> Result<LeaveOutcome, CommandError> {
        self.ask(|reply| Command::Leave { within, reply }).await
    }

    /// Ends the thread without leaving the cluster, and waits for it. Further calls return at once.
    pub async fn shutdown(&self) {
        // If the channel is closed, the thread has ended or is about to.
        let _ = self.commands.send(Command::Shutdown).await;
        self.commands.closed().await;
        let thread = self
            .thread
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("the membership thread panicked");
        }
    }

    async fn ask<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, CommandError> {
        let (reply, answer) = oneshot::channel();
        let stopped = |_| CommandError::Stopped;
        self.commands
            .send(command(reply))
            .await
            .map_err(|_| CommandError::Stopped)?;
        answer.await.map_err(stopped)
    }
}
