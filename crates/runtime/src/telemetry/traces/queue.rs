//! The bounded queue between finished spans and the exporter. If it is full, spans are dropped and counted. Adding a
//! span never blocks.

use opentelemetry_sdk::trace::SpanData;
use prometheus_client::metrics::counter::Counter;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

#[derive(Debug)]
pub struct SpanQueue {
    spans: Mutex<Vec<SpanData>>,
    spans_max: usize,
    batch_spans_max: usize,
    full_batch: Notify,
    dropped: Counter,
}

impl SpanQueue {
    /// Creates a queue for up to `spans_max` spans. The queue wakes the exporter when it holds `batch_spans_max` spans.
    /// `dropped` counts the spans that were dropped.
    pub fn new(spans_max: usize, batch_spans_max: usize, dropped: Counter) -> Self {
        Self {
            spans: Mutex::new(Vec::new()),
            spans_max,
            batch_spans_max,
            full_batch: Notify::new(),
            dropped,
        }
    }

    pub(super) fn push(&self, span: SpanData) {
        let mut spans = self.lock();
        if spans.len() >= self.spans_max {
            drop(spans);
            self.dropped.inc();
            return;
        }
        spans.push(span);
        let is_full_batch = spans.len() == self.batch_spans_max;
        drop(spans);
        if is_full_batch {
            self.full_batch.notify_one();
        }
    }

    /// Removes and returns the oldest spans, at most one batch.
    pub fn take_batch(&self) -> Vec<SpanData> {
        let mut spans = self.lock();
        let count = spans.len().min(self.batch_spans_max);
        spans.drain(..count).collect()
    }

    pub(super) fn has_full_batch(&self) -> bool {
        self.lock().len() >= self.batch_spans_max
    }

    /// Completes when the queue contains a full batch. Cancel-safe.
    pub(super) async fn full_batch(&self) {
        self.full_batch.notified().await;
    }

    /// Counts spans that were removed from the queue but not exported.
    pub(super) fn lost(&self, count: usize) {
        self.dropped.inc_by(count as u64);
    }

    /// Drops and counts the remaining spans.
    pub(super) fn abandon(&self) {
        let abandoned = std::mem::take(&mut *self.lock());
        self.lost(abandoned.len());
    }

    fn lock(&self) -> MutexGuard<'_, Vec<SpanData>> {
        // A panic cannot leave the list in an inconsistent state.
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
