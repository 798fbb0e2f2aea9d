//! Atomic updates in addition to the ordinary load: shared counters, and a lock that several clients compete for.
//!
//! The results are added to the recorded history of the run, and [`shard_cache_checker`] checks them.

mod contest;
mod counters;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{history::Updates, session::Session};

/// The results so far. All tasks share them.
#[derive(Clone, Debug, Default)]
struct Results(Arc<Mutex<Updates>>);

impl Results {
    fn lock(&self) -> MutexGuard<'_, Updates> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Updates that run until they are stopped.
#[derive(Debug)]
pub(crate) struct UpdateLoad {
    tasks: JoinSet<()>,
    results: Results,
}

impl UpdateLoad {
    /// Starts the updates. All keys start with the name of the run. Dropping the returned value cancels the updates.
    #[must_use]
    pub(crate) fn start(session: &Session, run: &str, stop: &CancellationToken) -> Self {
        let (mut tasks, results) = (JoinSet::new(), Results::default());
        counters::start(&mut tasks, session, &results, run, stop);
        contest::start(&mut tasks, session, &results, run, stop);
        Self { tasks, results }
    }

    /// Waits for the requests in flight and returns the results. The caller must have cancelled the `stop` token.
    pub(crate) async fn finish(mut self) -> Updates {
        while self.tasks.join_next().await.is_some() {}
        std::mem::take(&mut *self.results.lock())
    }
}

/// Reads every counter at every node after all faults, and adds the results of all atomic updates to the history.
pub(crate) async fn read_back(session: &Session, mut updates: Updates) {
    counters::read_back(session, &mut updates.counters).await;
    session.recorder().updates(updates);
}
