//! SCRIPT KILL.
//!
//! A script is *busy* while it needs a separate thread, or waits for keys or replies that it has asked for. Only then can it be
//! killed, so other scripts take no lock. One atomic variable decides between the kill and the commit.
//!
//! A kill ends the attempt of the script's transaction. In the next attempt, the script only replies with an error, and the other
//! commands of the transaction are executed.

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU8, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::sync::{Notify, futures::Notified};

use crate::{
    resp::{
        Port,
        wire::{
            fault::Fault,
            reply::{OK, Reply},
        },
    },
    sync::{Mutex, lock},
};

/// SCRIPT KILL waits this long before it kills. It thus spares the short scripts of other clients, which are busy for a round trip.
const GRACE_PERIOD: Duration = Duration::from_millis(50);

/// The script has never been busy, and is not in [`BusyScripts`].
const NEW: u8 = 0;
const BUSY: u8 = 1;
/// The last run of the script was short and complete.
const IDLE: u8 = 2;
/// The script was busy until its commit began, on this node or at the sequencer.
const COMMITTING: u8 = 3;
/// The script was killed after the present attempt began.
const KILLED: u8 = 4;
/// The script was killed before the present attempt began.
const KILLED_EARLIER: u8 = 5;

/// Whether a call of a script is busy or killed. Clones share this state, which is allocated on first use.
#[derive(Default)]
pub(in crate::resp) struct KillState(OnceLock<Arc<AtomicU8>>);

impl Clone for KillState {
    fn clone(&self) -> Self {
        Self(OnceLock::from(Arc::clone(self.shared())))
    }
}

impl KillState {
    fn shared(&self) -> &Arc<AtomicU8> {
        self.0.get_or_init(|| Arc::new(AtomicU8::new(NEW)))
    }

    fn get(&self) -> u8 {
        self.0.get().map_or(NEW, |it| it.load(SeqCst))
    }

    /// Returns whether the state was `from`.
    fn change(&self, from: u8, to: u8) -> bool {
        self.0.get().is_some_and(|it| change(it, from, to))
    }

    pub(in crate::resp) fn is_killed(&self) -> bool {
        matches!(self.get(), KILLED | KILLED_EARLIER)
    }

    /// Whether the present attempt may have changes of a killed script.
    pub(in crate::resp) fn is_newly_killed(&self) -> bool {
        self.get() == KILLED
    }

    pub(super) fn set_busy(&self, scripts: &BusyScripts) {
        let state = self.shared();
        if change(state, NEW, BUSY) {
            scripts.add(state);
        } else {
            change(state, IDLE, BUSY);
        }
    }

    pub(super) fn set_idle(&self) {
        self.change(BUSY, IDLE);
    }

    /// Returns whether the script was killed since the previous attempt began.
    pub(in crate::resp) fn begin_attempt(&self) -> bool {
        self.change(COMMITTING, BUSY);
        self.change(KILLED, KILLED_EARLIER)
    }

    /// Prevents a kill until the next attempt. Check afterwards whether the script is already killed.
    pub(in crate::resp) fn begin_commit(&self) {
        self.change(BUSY, COMMITTING);
    }
}

fn change(state: &AtomicU8, from: u8, to: u8) -> bool {
    state.compare_exchange(from, to, SeqCst, SeqCst).is_ok()
}

/// The scripts of this node's clients that are or were busy.
#[derive(Default)]
pub(in crate::resp) struct BusyScripts {
    /// Ended scripts are removed when the vector is full.
    states: Mutex<Vec<Weak<AtomicU8>>>,
    kills: AtomicU64,
    killed: Notify,
}

impl BusyScripts {
    fn add(&self, state: &Arc<AtomicU8>) {
        let mut states = lock(&self.states);
        if states.len() == states.capacity() {
            states.retain(|it| it.strong_count() > 0);
            let count = states.len();
            states.reserve(count);
        }
        states.push(Arc::downgrade(state));
    }

    fn busy(&self) -> Vec<Weak<AtomicU8>> {
        let is_busy = |it: &&Weak<AtomicU8>| it.upgrade().is_some_and(|it| it.load(SeqCst) == BUSY);
        lock(&self.states).iter().filter(is_busy).cloned().collect()
    }

    /// Kills those of the scripts that are still busy. Returns whether there was one.
    fn kill(&self, states: &[Weak<AtomicU8>]) -> bool {
        let running = states.iter().filter_map(Weak::upgrade);
        let has_killed = running.filter(|it| change(it, BUSY, KILLED)).count() > 0;
        if has_killed {
            self.kills.fetch_add(1, SeqCst);
            self.killed.notify_waiters();
        }
        has_killed
    }

    /// The number of SCRIPT KILL commands that have killed a script.
    pub(in crate::resp) fn kills(&self) -> u64 {
        self.kills.load(SeqCst)
    }

    /// Completes when [`Self::kills`] next increases.
    pub(in crate::resp) fn next_kill(&self) -> Notified<'_> {
        self.killed.notified()
    }
}

impl Port {
    /// Executes SCRIPT KILL.
    pub(in crate::resp) async fn kill_scripts(&self) -> Reply {
        let busy = self.busy_scripts.busy();
        if !busy.is_empty() {
            self.guard.clock.sleep(GRACE_PERIOD).await;
        }
        if self.busy_scripts.kill(&busy) {
            OK
        } else {
            Fault::Other("NOTBUSY No scripts in execution right now.").into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy_script() -> (BusyScripts, KillState) {
        let (scripts, state) = (BusyScripts::default(), KillState::default());
        state.set_busy(&scripts);
        (scripts, state)
    }

    #[test]
    fn a_script_whose_commit_has_begun_is_not_killed_until_its_next_attempt() {
        let (scripts, state) = busy_script();
        let busy = scripts.busy();
        state.begin_commit();
        assert!(!scripts.kill(&busy) && !state.is_killed());
        assert!(!state.begin_attempt());
        assert!(scripts.kill(&busy) && state.is_newly_killed());
    }

    #[test]
    fn a_killed_script_and_its_clones_stay_killed() {
        let (scripts, state) = busy_script();
        let clone = state.clone();
        assert!(scripts.kill(&scripts.busy()));
        state.set_idle();
        state.begin_commit();
        assert!(state.is_newly_killed() && state.begin_attempt());
        state.set_busy(&scripts);
        assert!(clone.is_killed() && !clone.is_newly_killed() && scripts.busy().is_empty());
    }

    #[test]
    fn idle_and_ended_scripts_are_not_killed() {
        let (scripts, state) = busy_script();
        let busy = scripts.busy();
        state.set_idle();
        assert!(!scripts.kill(&busy));
        state.set_busy(&scripts);
        drop(state);
        assert!(!scripts.kill(&busy));
        (0..1000).for_each(|_| KillState::default().set_busy(&scripts));
        assert!(lock(&scripts.states).len() < 10);
    }
}
