//! Keeps a connection's own flush from counting as a change of its watched keys that have no value.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::{
    coordinator::{Command, CommandResult},
    key::Key,
    resp::execute::{
        absent_watches::State, requests::Requests, transaction_limits::CONCURRENT_REQUESTS,
    },
    sync::lock,
};

impl Requests {
    /// Executes a flush. As in Redis, it does not change the connection's watched keys that have had no value since WATCH.
    pub(in crate::resp::execute) async fn keeping_absent_watches<T>(
        &self,
        flush: impl Future<Output = T>,
    ) -> T {
        let began_millis = self.route.guard.coordinator.now_millis();
        let mut unchanged = Vec::new();
        for (key, state, done) in self
            .still_absent(&self.route.absent_watches.watched())
            .await
        {
            if state.verify(&done, began_millis) {
                unchanged.push((key, state));
            }
        }
        let flushed = flush.await;
        for (_, state, done) in self.still_absent(&unchanged).await {
            if let Some(state) = &mut *lock(&state.found) {
                state.newest = state.newest.max(done.version);
            }
        }
        flushed
    }

    /// Reads keys, and returns those without a value. Stops after a read has failed.
    async fn still_absent(
        &self,
        watched: &[(Key, Arc<State>)],
    ) -> Vec<(Key, Arc<State>, CommandResult)> {
        let mut absent = Vec::new();
        for some in watched.chunks(CONCURRENT_REQUESTS) {
            let renewed = self.with_new_deadline();
            let reads = some
                .iter()
                .map(|(key, _)| renewed.ask(key.clone(), Command::Exists));
            for ((key, state), read) in some.iter().zip(join_all(reads).await) {
                match read {
                    Ok(done) if done.found => {}
                    Ok(done) => absent.push((key.clone(), Arc::clone(state), done)),
                    Err(_) => return absent,
                }
            }
        }
        absent
    }
}
