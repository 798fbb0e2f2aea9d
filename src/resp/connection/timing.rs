//! Tells the timer of a connection (`monitoring::timer`) when commands start and finish.

use super::Connection;
use crate::resp::execute::{access_set::AccessSet, step::Step};

impl Connection {
    /// Call this when pending commands are about to start, and `arrived` is up to date.
    pub(super) fn note_batch(&mut self) {
        // Pushes are no activity of the client.
        if self.timer.is_empty() {
            return;
        }
        self.session.update_profile(self.arrived);
        if self.window.is_empty() {
            self.timer.skip_to(self.arrived);
        }
    }

    /// Records the commands that have finished since the last call. Reads the clock only if there are any.
    pub(super) fn note_finished(&mut self) {
        let unfinished = self.pending.len() + self.window.len();
        self.timer
            .finish(unfinished, &self.port, &self.session.client);
    }

    /// Whether the next command can take so long that it is measured apart from the commands before and after it.
    pub(super) fn is_next_timed_alone(&self, access: AccessSet) -> bool {
        let is_costly = |step: &Step| {
            matches!(
                step,
                Step::Ask(..) | Step::Script(..) | Step::Transaction(_)
            )
        };
        access == AccessSet::Many && self.pending.front().is_some_and(|it| is_costly(&it.step))
    }

    /// Stops measuring, because the connection waits for its client, for memory, or in a blocking command.
    pub(super) fn pause_timer(&mut self) {
        self.note_finished();
        self.timer.is_paused = true;
    }

    /// Continues to measure if commands can proceed again.
    pub(super) fn resume_timer(&mut self) {
        if self.timer.is_paused && !self.out.is_full() {
            self.timer.is_paused = false;
            self.timer.skip_to(self.port.guard.clock.monotonic());
        }
    }
}
