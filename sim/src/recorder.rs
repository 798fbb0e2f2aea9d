//! Records the history of a run.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{
    history::{Event, Header, History, Mark, Operation, OwnerCopy},
    power_losses::PowerLosses,
    world::World,
};

/// The history so far. Clones share the same history.
#[derive(Clone)]
pub struct Recorder {
    world: World,
    history: Arc<Mutex<History>>,
    power_losses: Arc<Mutex<PowerLosses>>,
}

impl Recorder {
    pub fn new(world: World, header: Header) -> Self {
        let history = History {
            header,
            ..History::default()
        };
        Self {
            world,
            history: Arc::new(Mutex::new(history)),
            power_losses: Arc::default(),
        }
    }

    pub fn mark(&self, event: Event) {
        self.world.note(|| format!("{event:?}"));
        let at_ns = self.world.now();
        match event {
            Event::Settled => self.power_losses().settle(),
            Event::Crash { node } | Event::Boot { node, .. } => {
                let replication_factor = self.history().header.cluster.replication_factor;
                self.power_losses().note_loss(node, replication_factor);
            }
            _ => {}
        }
        self.history().marks.push(Mark { at_ns, event });
    }

    pub fn operation(&self, operation: Operation) {
        let version = operation.seen_version().unwrap_or_default();
        let words = [
            operation.id,
            version.millis,
            u64::from(version.counter),
            version.writer,
        ];
        self.world.note_words(&words, || format!("{operation:?}"));
        self.history().operations.push(operation);
    }

    pub fn copy(&self, copy: OwnerCopy) {
        self.history().copies.push(copy);
    }

    /// Calls `look` for each operation after the first `count`. Returns the current number of operations.
    pub fn operations_after(&self, count: usize, mut look: impl FnMut(&Operation)) -> usize {
        let history = self.history();
        history.operations.iter().skip(count).for_each(&mut look);
        history.operations.len()
    }

    pub fn power_losses(&self) -> MutexGuard<'_, PowerLosses> {
        self.power_losses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the history, without the replies that a blackout may have undone. Leaves an empty one.
    pub fn take(&self) -> History {
        let (mut history, losses) = (std::mem::take(&mut *self.history()), self.power_losses());
        history
            .operations
            .iter_mut()
            .for_each(|it| losses.apply(it));
        history
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
