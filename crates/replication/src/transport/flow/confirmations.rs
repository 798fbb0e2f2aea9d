//! Finds a time below which this node has no open write. Its batches *confirm* that time to the owners, which may then forget
//! the older [receipts](ReceiptRetention).
//!
//! Writes are counted in two epochs. When the previous epoch has no open write, the start of the present one is confirmed, and
//! a new one begins.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use crate::{
    receipts::ReceiptRetention,
    version::{Stamp, Version},
};

/// Minimum length of an epoch, in milliseconds. A link sends each confirmation once.
const EPOCH_MILLIS: u64 = 100;

#[derive(Default)]
pub struct Confirmations {
    /// The confirmations of all origins, including this node.
    pub retention: Arc<ReceiptRetention>,
    process: Arc<AtomicU64>,
    /// The open writes of each epoch, and the index of the present one.
    open: [AtomicUsize; 2],
    epoch: AtomicUsize,
    /// The hybrid times at which the present and the previous epoch began, in milliseconds.
    began_millis: AtomicU64,
    confirmed_millis: AtomicU64,
}

/// Keeps the receipts of writes that begin now, until it is dropped.
pub struct OpenWrites<'a>(&'a AtomicUsize);

impl Drop for OpenWrites<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Confirmations {
    pub(in crate::transport) fn new(
        retention: Arc<ReceiptRetention>,
        process: Arc<AtomicU64>,
    ) -> Self {
        Self {
            retention,
            process,
            ..Self::default()
        }
    }

    /// Call this before the writes get their versions.
    #[inline]
    pub fn open_writes(&self) -> OpenWrites<'_> {
        let open = &self.open[self.epoch.load(Relaxed) & 1];
        open.fetch_add(1, Relaxed);
        OpenWrites(open)
    }

    /// The present confirmation, unless `sent_millis` shows that the caller has already got it.
    #[inline]
    pub(in crate::transport) fn take_new(&self, sent_millis: &AtomicU64) -> Option<Version> {
        let millis = self.confirmed_millis.load(Relaxed);
        (sent_millis.load(Relaxed) != millis).then(|| {
            sent_millis.store(millis, Relaxed);
            Version::new(Stamp::new(millis, 0), self.process.load(Relaxed))
        })
    }

    /// Begins a new epoch if possible, and refreshes the retention. Only the monitor calls this.
    pub(in crate::transport) fn advance(&self, now_millis: u64, has_silent_peer: bool) {
        let (began, previous) = (
            self.began_millis.load(Relaxed),
            self.epoch.load(Relaxed) ^ 1,
        );
        if now_millis.abs_diff(began) >= EPOCH_MILLIS && self.open[previous & 1].load(Relaxed) == 0
        {
            self.confirmed_millis.store(began, Relaxed);
            self.began_millis.store(now_millis, Relaxed);
            self.epoch.store(previous, Relaxed);
        }
        if let Some(own) = self.take_new(&AtomicU64::new(0)) {
            self.retention.confirm(own, now_millis);
        }
        self.retention.refresh(now_millis, has_silent_peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_write_is_not_confirmed() {
        let (confirmations, sent) = (Confirmations::default(), AtomicU64::new(0));
        let advance = |now_millis| {
            confirmations.advance(now_millis, false);
            confirmations.take_new(&sent).map(|it| it.stamp.millis())
        };
        assert_eq!(advance(1_000), None);
        let write = confirmations.open_writes();
        assert_eq!([2_000, 3_000].map(advance), [Some(1_000), None]);
        drop(write);
        assert_eq!([4_000, 5_000].map(advance), [Some(2_000), Some(4_000)]);
    }
}
