//! The part of an attempt that concerns SCRIPT KILL.

use super::{GroupAttempt, Unfinished};
use crate::resp::execute::{scripts::KillState, transactions::ClientTransaction};

impl<'a> GroupAttempt<'a> {
    fn kill_states(&self) -> impl Iterator<Item = &'a KillState> + use<'a> {
        let scripts = self
            .group
            .transactions()
            .flat_map(ClientTransaction::scripts);
        scripts.map(|it| &it.kill_state)
    }

    /// Lets the scripts be killed again after a failed commit. After a kill, forgets what the scripts have needed.
    pub(super) fn resume_scripts(&mut self) {
        if self.kill_states().filter(|it| it.begin_attempt()).count() > 0 {
            self.plan.keys.clear();
            self.plan.is_long = false;
        }
    }

    /// Fails if a script has been killed during this attempt. A kill that is still in progress may be missed.
    pub(super) fn check_kills(&self) -> Result<(), Unfinished> {
        let has_kills = self.requests.route.port.busy_scripts.kills() != self.kills;
        if has_kills && self.kill_states().any(KillState::is_newly_killed) {
            return Err(Unfinished::Killed);
        }
        Ok(())
    }

    /// Fails if a script has been killed during this attempt. Otherwise none can be killed until the next attempt.
    pub(super) fn prevent_kills(&self) -> Result<(), Unfinished> {
        for state in self.kill_states() {
            state.begin_commit();
            if state.is_newly_killed() {
                return Err(Unfinished::Killed);
            }
        }
        Ok(())
    }

    /// Drops `work` if a script is killed before it completes.
    pub(super) async fn unless_killed<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, Unfinished> {
        let mut work = std::pin::pin!(work);
        loop {
            let next_kill = self.requests.route.port.busy_scripts.next_kill();
            self.check_kills()?;
            tokio::select! {
                biased;
                output = &mut work => return Ok(output),
                () = next_kill => {}
            }
        }
    }
}
