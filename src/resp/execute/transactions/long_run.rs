//! Runs a group on a thread that serves no connection.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::group::{Group, PartResults};
use crate::{
    frontend::RequestGuard,
    resp::{
        execute::{scripts::TransactionState, workspace::WantedKey},
        wire::fault::Fault,
    },
};

type Ended = (Result<Vec<PartResults>, Fault>, TransactionState);

/// If this is dropped, the run continues without the keys that it wants.
pub(super) struct LongRun {
    wanted: mpsc::Receiver<WantedKey>,
    ended: oneshot::Receiver<Ended>,
}

/// With `waits`, the run waits for each missing key.
pub(super) fn start(
    guard: &RequestGuard,
    group: Arc<Group>,
    mut state: TransactionState,
    waits: bool,
) -> LongRun {
    guard.metrics.long_runs.inc();
    let workers = guard.coordinator.workers();
    let ((want, wanted), (end, ended)) = (mpsc::channel(1), oneshot::channel());
    state.workspace.wanted = (waits && workers.has_compute_threads()).then_some(want);
    workers.compute(Box::new(move || {
        state.work.begin_run(false);
        let (results, mut state) = group.run(state);
        state.workspace.wanted = None;
        drop(end.send((results, state)));
    }));
    LongRun { wanted, ended }
}

impl LongRun {
    /// The key for which the run waits. `None` if it wants no further one.
    pub(super) async fn next_wanted(&mut self) -> Option<WantedKey> {
        self.wanted.recv().await
    }

    pub(super) async fn end(self) -> Result<Ended, Fault> {
        self.ended
            .await
            .map_err(|_panicked| Fault::Other("ERR the script has failed"))
    }
}
