//! One run: load before, during and after the faults, one fault at a time, and a final read of all keys.

use std::{fs::File, io::BufReader, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures_util::future::OptionFuture;
use shard_cache_checker::history::read;
use shard_cache_client::ClientError;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    arguments::Arguments,
    audit, cluster,
    fault::Fault,
    history::{FaultState, History, Purpose, Updates, header},
    hot_keys::HotKeys,
    load::{Load, LoadOptions, Retry},
    progress,
    recorder::Recorder,
    session::Session,
    updates, views,
};

/// Duration of the load after the nodes have recovered from a fault and before the next one starts.
const BETWEEN: Duration = Duration::from_secs(2);

/// Why a run could not start.
#[derive(Debug)]
pub(crate) enum StartError {
    /// A node is unreachable, or the nodes do not agree on members and ring before the first fault.
    Unreachable(String),
    Failed(anyhow::Error),
}

impl From<anyhow::Error> for StartError {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(error)
    }
}

impl From<ClientError> for StartError {
    fn from(error: ClientError) -> Self {
        Self::Unreachable(error.to_string())
    }
}

/// Runs until done or cancelled. After a cancellation, the history is incomplete.
///
/// # Errors
/// See [`StartError`]. A failed request or fault command is not an error, but is recorded in the history.
pub(crate) async fn run(
    arguments: &Arguments,
    name: &str,
    cancelled: &CancellationToken,
) -> Result<History, StartError> {
    let header = header(name, arguments.nodes.clone());
    let recorder = Arc::new(Recorder::begin(header, arguments.history.as_deref())?);
    let run = Run {
        arguments,
        name,
        recorder,
        cancelled,
    };
    eprintln!("waiting until the nodes agree and have no pending hints");
    if let Some(settled) = cancelled.run_until_cancelled(run.settled()).await {
        settled.map_err(StartError::Unreachable)?;
        let updates = run.load().await?;
        if !cancelled.is_cancelled() {
            run.read_back(updates).await?;
        }
    }
    Ok(run.recorder.finish()?)
}

struct Run<'a> {
    arguments: &'a Arguments,
    name: &'a str,
    recorder: Arc<Recorder>,
    cancelled: &'a CancellationToken,
}

impl Run<'_> {
    async fn load(&self) -> Result<Option<Updates>, StartError> {
        let session = self.session(Purpose::Load).await?;
        let options = LoadOptions {
            run: self.name.to_owned(),
            writers: usize::from(self.arguments.writers),
            rate: self.arguments.rate,
            retry: if self.arguments.retry_elsewhere {
                Retry::ElsewhereOnce
            } else {
                Retry::FreshKeys
            },
            updates: self.arguments.updates,
        };
        let load = Load::start(&session, &options);
        // Cancelled when this function returns.
        let mut watchers = JoinSet::new();
        watchers.spawn(progress::show_writes(Arc::clone(&self.recorder)));
        watchers.spawn(cluster::watch(session.clone()));
        let http = self.arguments.http.clone();
        watchers.spawn(views::follow(http, Arc::clone(&self.recorder)));
        let ended = CancellationToken::new();
        let faults = async {
            let _ends_clients = ended.drop_guard_ref();
            self.faults().await
        };
        let hot_keys = HotKeys::new(session, &self.arguments.http, self.name);
        let clients = OptionFuture::from(self.arguments.one_fault.then(|| hot_keys.run(&ended)));
        let (outcome, _) = tokio::join!(faults, clients);
        let updates = load.stop().await;
        outcome.map(|()| updates)
    }

    async fn faults(&self) -> Result<(), StartError> {
        eprintln!("before: writing for {:?}", self.arguments.before);
        self.pause(self.arguments.before).await;
        for (number, fault) in self.arguments.faults().iter().enumerate() {
            if number > 0 {
                self.pause(BETWEEN).await;
            }
            if self.cancelled.is_cancelled() || !self.fault(fault).await? {
                return Ok(());
            }
        }
        eprintln!("after: writing for {:?}", self.arguments.after);
        self.pause(self.arguments.after).await;
        Ok(())
    }

    /// Runs a fault. Returns whether the next one can start, which is false if the fault's command failed, the nodes
    /// did not settle afterwards, or the run was cancelled.
    async fn fault(&self, fault: &Fault) -> Result<bool, StartError> {
        let Fault { name, command, .. } = fault;
        eprintln!("fault {name}: {command}");
        let longest = self.arguments.fault_timeout;
        let begun_us = self.recorder.now_us();
        let state = fault.run(&self.recorder, longest, self.cancelled).await?;
        if state == FaultState::Skipped {
            eprintln!("fault {name}: SKIPPED, a tool or a privilege is missing");
            return Ok(true);
        }
        if self.cancelled.is_cancelled() {
            return Ok(false);
        }
        if state == FaultState::Failed {
            eprintln!("fault {name}: its command failed");
            return Ok(false);
        }
        if self.arguments.wipes.contains(name) {
            self.recorder.wiped(begun_us);
        }
        eprintln!("fault {name}: ended, waiting until the nodes agree and have no pending hints");
        match self.cancelled.run_until_cancelled(self.settled()).await {
            Some(Ok(())) => {
                self.recorder.mark(name, FaultState::Settled);
                Ok(true)
            }
            Some(Err(missing)) => {
                eprintln!(
                    "fault {name}: not settled within {:?}: {missing}",
                    self.arguments.settle
                );
                self.recorder.mark(name, FaultState::Unsettled);
                Ok(false)
            }
            None => Ok(false),
        }
    }

    /// Reads all keys back at every node. Uses new connections, so that the result does not depend on how the faults
    /// affected the connections of the load.
    async fn read_back(&self, updates: Option<Updates>) -> Result<(), StartError> {
        // Waits until the hints of the last writes are delivered, so that the final reads do not depend on pending
        // hints.
        if let Some(Err(missing)) = self.cancelled.run_until_cancelled(self.settled()).await {
            eprintln!("not settled before reading back: {missing}");
            self.recorder.mark("reading back", FaultState::Unsettled);
        }
        let session = self.session(Purpose::Audit).await;
        let session = session.map_err(|error| {
            StartError::Failed(anyhow::Error::new(error).context("cannot read back"))
        })?;
        let mut keys = self.recorder.keys();
        let (count, nodes) = (keys.len(), self.arguments.nodes.len());
        eprintln!("reading {count} keys back at {nodes} nodes");
        let read = audit::read_back(&session, &keys, self.cancelled).await;
        eprintln!("read {read} keys back");
        if let Some(updates) = updates {
            keys.extend(updates.counters.iter().map(|counter| counter.key.clone()));
            let read_back = updates::read_back(&session, updates);
            self.cancelled.run_until_cancelled(read_back).await;
        }
        if self.arguments.remove {
            let removed = audit::remove(&session, &keys, self.cancelled).await;
            eprintln!("deleted {removed} keys");
        }
        // Polls once more, to record any evictions that happened during the final read.
        if let Err(missing) = cluster::poll(&self.arguments.nodes, &self.recorder).await {
            eprintln!("after reading back: {missing}");
        }
        Ok(())
    }

    async fn session(&self, purpose: Purpose) -> Result<Session, ClientError> {
        let Arguments { nodes, timeout, .. } = self.arguments;
        let session = Session::new(nodes, *timeout, &self.recorder, purpose);
        for index in 0..nodes.len() {
            session.join(index).await?;
        }
        Ok(session)
    }

    async fn settled(&self) -> Result<(), String> {
        let Arguments { nodes, settle, .. } = self.arguments;
        cluster::settled(nodes, &self.recorder, *settle).await
    }

    async fn pause(&self, time: Duration) {
        self.cancelled.run_until_cancelled(sleep(time)).await;
    }
}

pub(crate) fn load_history(path: &Path) -> anyhow::Result<History> {
    let load = || History::new(read(BufReader::new(File::open(path)?))?);
    load().with_context(|| format!("cannot read {}", path.display()))
}
