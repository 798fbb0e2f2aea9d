//! Whether the WAL can take changes. Requests read this state without a lock.

use std::sync::{
    Mutex,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use super::buffer::lock;
use crate::{clock::Monotonic, telemetry::Metrics};

/// The low bits of a [`LogEpoch`] hold the condition.
const CONDITION_BITS: u32 = 2;
const CONDITION_MASK: u64 = (1 << CONDITION_BITS) - 1;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Condition {
    Working,
    /// Coordinators begin no write whose quorum needs this node. The node still completes the writes in flight.
    LowOnRoom,
    /// The node refuses changes. The remaining room is for slot states and restarts.
    Full,
    /// The node refuses changes, and its memory may have changes that the WAL lacks.
    Failing,
}

/// A period in which the condition of the WAL does not change. See [`Wal::has_failed_since`](super::Wal::has_failed_since).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LogEpoch(pub u64);

impl LogEpoch {
    #[inline]
    pub(super) const fn condition(self) -> Condition {
        match self.0 & CONDITION_MASK {
            0 => Condition::Working,
            1 => Condition::LowOnRoom,
            2 => Condition::Full,
            _ => Condition::Failing,
        }
    }
}

/// The error of an operation that needs a working WAL.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this node cannot write its log")]
pub struct LogFailed;

/// The state of a WAL that is not written, because its disk has failed.
#[derive(Clone, Copy)]
pub(super) struct Failure {
    pub(super) retry_at: Monotonic,
    /// Whether the files lack items that the buffer lacks too. Only a new WAL can then continue.
    pub(super) has_gap: bool,
}

/// The last measurement of the room for the WAL.
pub(super) struct Room {
    /// The free bytes of the disk, less the bytes that were written since.
    pub(super) free_bytes: u64,
    /// If the data does not fit into `persistence.max_size`, the bytes that it needs.
    pub(super) needed_bytes: Option<u64>,
    /// Whether the WAL may exceed `persistence.max_size`, because it has reached it and needs checkpoints to shrink.
    pub(super) may_exceed_limit: bool,
}

impl Room {
    pub(super) const UNMEASURED: Self = Self {
        free_bytes: u64::MAX,
        needed_bytes: None,
        may_exceed_limit: false,
    };
}

#[derive(Default)]
pub(super) struct Health {
    epoch: AtomicU64,
    /// Set unless the WAL is working. Never locked during a system call.
    cause: Mutex<Option<String>>,
}

impl Health {
    #[inline]
    pub(super) fn epoch(&self) -> LogEpoch {
        LogEpoch(self.epoch.load(SeqCst))
    }

    #[inline]
    pub(super) fn condition(&self) -> Condition {
        self.epoch().condition()
    }

    pub(super) fn cause(&self) -> Option<String> {
        lock(&self.cause).clone()
    }

    /// Sets the condition and its cause. The caller must hold the lock of the output.
    pub(super) fn set(&self, condition: Condition, cause: Option<String>, metrics: &Metrics) {
        let before = self.epoch();
        if before.condition() != condition {
            let count = (before.0 >> CONDITION_BITS) + 1;
            self.epoch
                .store(count << CONDITION_BITS | condition as u64, SeqCst);
            metrics.persistence_failed.set(i64::from(cause.is_some()));
            match &cause {
                None => tracing::info!("the log works again"),
                Some(error) if condition > before.condition() => tracing::error!(
                    error,
                    "cannot write the log: this node keeps it, retries, and counts towards no write quorum meanwhile"
                ),
                Some(_) => {}
            }
        }
        *lock(&self.cause) = cause;
    }
}
