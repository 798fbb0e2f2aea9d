//! The progress lines of `import --follow`. The last one says `in sync` only while the cluster is equal to the source.

use std::{cell::Cell, convert::Infallible, time::Duration};

use super::{CHECK_INTERVAL, Follower, pass::Stage};
use crate::{
    clock::{Clock as _, Monotonic, SystemClock},
    output,
};

/// With a larger lag, the follower does not call itself in sync.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Withdraws `in sync` while the follower waits for a server. See [`Follower::in_sync_at`].
pub(super) async fn report_stalls(
    in_sync_at: &Cell<Option<Monotonic>>,
    clock: &SystemClock,
) -> Infallible {
    loop {
        clock.sleep(CHECK_INTERVAL / 4).await;
        if in_sync_at
            .get()
            .is_some_and(|it| clock.monotonic() > it + LAG_MAX)
        {
            in_sync_at.set(None);
            output::note("behind: waiting for the source or the cluster");
        }
    }
}

impl Follower<'_> {
    pub(super) fn show_progress(&self, stage: Option<&Stage>) {
        let (tally, is_tracked) = (self.importer.tally, self.changes.borrow().refusal.is_none());
        let is_copying = self.synced_until.is_none()
            || self.copy_due.is_some()
            || is_tracked && self.copying_since.is_some();
        let (now, until) = match is_tracked {
            true => (self.clock.monotonic(), self.tracked_until()),
            false => (
                self.clock.monotonic(),
                self.synced_until.unwrap_or(self.started),
            ),
        };
        let lag_at =
            |time| now.saturating_sub(self.server.replicated_until(time).max(self.started));
        // Without tracking, the lag is the duration of a copy, which has no limit.
        let is_current = lag_at(if is_tracked { until } else { now }) <= LAG_MAX;
        let skipped = tally.skipped.get();
        let is_in_sync = !is_copying && is_current && skipped == 0 && !self.is_endangered();
        let was_in_sync = self.in_sync_at.replace(is_in_sync.then_some(now)).is_some();
        if was_in_sync == is_in_sync && !tally.is_progress_due() {
            return;
        }
        let figures = format!(
            "{} changes applied, lag {:.1} s",
            self.applied,
            lag_at(until).as_secs_f64()
        );
        output::note(&match stage {
            _ if is_in_sync => format!(
                "in sync: {figures}. You can switch: stop the programs that write, and then press Ctrl-C"
            ),
            Some(Stage::Prune { .. } | Stage::Verify { .. }) if is_copying => {
                format!("verifying: {}, {figures}", tally.summary())
            }
            _ if is_copying => format!("copying: {} so far, {figures}", tally.summary()),
            _ if !is_current => format!("behind: {figures}"),
            _ if skipped > 0 => format!("incomplete: {skipped} skipped, {figures}"),
            _ => format!(
                "waiting until a node that has failed can execute no more writes: {figures}"
            ),
        });
    }
}
