//! Repeats an update whose `if_version` has failed only because of [rewrites](crate::context::Rewrites).

use super::RequestGuard;
use crate::{
    coordinator::{Command, Outcome, Request},
    update::{Condition, UnchangedReason},
    version::Version,
};

/// Maximum number of repetitions. Each needs a further rewrite.
const REPETITIONS_MAX: usize = 16;

/// The version that the key must have, if the request is an update with this condition.
#[inline]
pub(super) fn version_condition(request: &Request) -> Option<Version> {
    match &request.command {
        Command::Update { what, .. } => match what.0 {
            Condition::Version(version) => Some(version),
            Condition::Always
            | Condition::Absent
            | Condition::Present
            | Condition::Value(_)
            | Condition::Token(_) => None,
        },
        Command::Get
        | Command::Evaluate(_)
        | Command::Exists
        | Command::Set { .. }
        | Command::Delete => None,
    }
}

impl RequestGuard {
    pub(super) async fn update_past_rewrites(
        &self,
        mut request: Request,
        mut expected: Version,
    ) -> Outcome {
        for _ in 0..REPETITIONS_MAX {
            let outcome = self.coordinator.execute(request.clone()).await;
            let unmet = outcome.result.as_ref().ok().filter(|done| {
                let reason = done.updated.as_ref().and_then(|it| it.unmet);
                done.found && reason == Some(UnchangedReason::Condition)
            });
            let Some(newest) = unmet.and_then(|it| it.version).filter(|it| *it > expected) else {
                return outcome;
            };
            let left = (request.options.deadline).saturating_sub(self.clock.monotonic());
            // The repetition needs the rest of the time.
            let base = tokio::select! {
                biased;
                base = self.notifications.base_of(&request.key, newest, expected) => base,
                () = self.clock.sleep(left / 2) => return outcome,
            };
            match &mut request.command {
                Command::Update { what, .. } if base.version == expected => {
                    (what.0, expected) = (Condition::Version(newest), newest);
                }
                _ => return outcome,
            }
        }
        self.coordinator.execute(request).await
    }
}
