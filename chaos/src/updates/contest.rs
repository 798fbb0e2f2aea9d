//! Clients compete for one lock.
//!
//! The holder writes to a resource that the lock protects, which this process simulates in memory. Then it does one of
//! three things: it releases the lock, it simulates a crash, or it lets the lock expire and continues to write with its
//! old fencing token.

use std::time::Duration;

use shard_cache_client::{Lock, LockOptions};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::Results;
use crate::{
    history::{Acquisition, GuardedWrite},
    session::Session,
};

const CONTENDERS: usize = 4;
/// Pause between two attempts of a client to acquire the lock.
const PAUSE: Duration = Duration::from_millis(100);
/// The lock has the shortest time to live that the client library permits. If the holder crashes, other clients wait
/// this long.
const LOCK: LockOptions = LockOptions {
    ttl: Duration::from_secs(2),
    wait: Duration::ZERO,
};
/// Number of writes while a client holds the lock, and the pause between them. Together they take a few hundred
/// milliseconds.
const WRITES: usize = 8;
const WRITE_PAUSE: Duration = Duration::from_millis(40);

pub(super) fn start(
    tasks: &mut JoinSet<()>,
    session: &Session,
    results: &Results,
    run: &str,
    stop: &CancellationToken,
) {
    for number in 0..CONTENDERS {
        let contender = Contender {
            session: session.clone(),
            key: format!("{run}-lock"),
            results: results.clone(),
            round: number,
            taken: number,
            life: HolderRuntime::begin(),
        };
        tasks.spawn(contender.run(stop.clone()));
    }
}

struct Contender {
    session: Session,
    key: String,
    results: Results,
    round: usize,
    taken: usize,
    life: HolderRuntime,
}

impl Contender {
    async fn run(mut self, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep(PAUSE)).await.is_some() {
            self.round += 1;
            if let Some(lock) = self.take().await {
                self.taken += 1;
                self.hold(lock, &stop).await;
            }
        }
    }

    /// Tries once to acquire the lock, at the next node in round-robin order.
    async fn take(&self) -> Option<Lock> {
        let client = self.session.client(self.round)?;
        let key = self.key.clone();
        let recorder = self.session.recorder();
        let asked_us = recorder.now_us();
        let taking = async move { client.lock(&key, LOCK).await };
        let lock = self.life.0.as_ref()?.spawn(taking).await.ok()?.ok()??;
        let answered_us = recorder.now_us();
        self.results.lock().lock.takings.push(Acquisition {
            asked_us,
            answered_us,
            token: lock.token(),
            released: false,
        });
        Some(lock)
    }

    async fn hold(&mut self, lock: Lock, stop: &CancellationToken) {
        for _ in 0..WRITES {
            if !lock.is_held() {
                break;
            }
            self.write(&lock);
            sleep(WRITE_PAUSE).await;
        }
        let token = lock.token();
        match self.taken % 4 {
            0 => self.life = HolderRuntime::begin(),
            1 => {
                self.life = HolderRuntime::begin();
                // The resource rejects this token as soon as the next holder has written.
                while self.write(&lock)
                    && stop.run_until_cancelled(sleep(WRITE_PAUSE)).await.is_some()
                {
                }
            }
            _ => {
                let is_released = matches!(lock.release().await, Ok(true));
                let mut results = self.results.lock();
                let mut takings = results.lock.takings.iter_mut();
                if let Some(taking) = takings.find(|taking| taking.token == token) {
                    taking.released = is_released;
                }
            }
        }
    }

    /// Writes to the protected resource, which rejects a fencing token that is lower than the highest one so far.
    /// Returns whether the resource accepted the write.
    fn write(&self, lock: &Lock) -> bool {
        let token = lock.token();
        let mut results = self.results.lock();
        let writes = &mut results.lock.writes;
        let taken = writes.iter().all(|write| write.token <= token);
        // Calls `is_held` only after the resource has accepted or rejected the write. A client that still holds the
        // lock now also held it during the write.
        let held = lock.is_held();
        writes.push(GuardedWrite { token, held, taken });
        taken
    }
}

/// The runtime for the tasks that renew and release a client's lock. Dropping it stops these tasks, so the lock expires
/// as if the client had crashed.
struct HolderRuntime(Option<Runtime>);

impl HolderRuntime {
    fn begin() -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        // If the runtime cannot be built, this client never acquires the lock. The verdict is inconclusive if all
        // clients together acquire the lock too rarely.
        Self(runtime.ok())
    }
}

impl Drop for HolderRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
