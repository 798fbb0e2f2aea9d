//! The memory of staged values and patches, which give way to entries.

use super::{Staged, Staging};
use crate::{store::Value, sync::lock, tree::UnsharedBytes};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StagedBytes {
    /// The memory that only staged values need, and the size of the values that are being fetched.
    pub values: usize,
    pub backlog: usize,
}

fn unshared_bytes(staged: &Staged, unshared: &mut UnsharedBytes) -> usize {
    match staged.record.value() {
        Some(Value::Tree(tree)) => unshared.add(tree),
        Some(Value::Flat { bytes, .. }) if bytes.is_unique() => bytes.len(),
        Some(Value::Flat { .. }) | None => 0,
    }
}

impl Staging {
    /// Counts the memory that is shared with neither the store nor a reply.
    pub fn bytes(&self, unshared: &mut UnsharedBytes) -> StagedBytes {
        let state = lock(&self.state);
        let staged = state
            .staged
            .values()
            .flatten()
            .map(|it| unshared_bytes(it, unshared));
        StagedBytes {
            values: staged
                .chain(state.fetches.values().map(|it| it.bytes))
                .sum(),
            backlog: state.backlog.bytes,
        }
    }

    /// Drops the values that use memory of their own, unless a transfer needs them.
    pub fn drop_idle_values(&self) {
        let state = &mut *lock(&self.state);
        let tick = state.tick;
        state.retain(|_, it| {
            let is_idle = it.is_for_read || it.used + 2 < tick;
            !is_idle || unshared_bytes(it, &mut UnsharedBytes::default()) == 0
        });
    }

    /// Drops the oldest patches above this size.
    pub fn shrink_backlog(&self, bytes_max: usize) {
        lock(&self.state).backlog.shrink_to(bytes_max);
    }
}
