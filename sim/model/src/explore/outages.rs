//! The steps of a random schedule that need data directories.

use super::{Disks, Explorer};
use crate::{names::NodeId, random::Random};

/// Probabilities per step, in thousandths.
#[derive(Clone, Copy)]
pub(super) struct Rates {
    sync: usize,
    kill: usize,
    power_loss: usize,
}

impl Rates {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            sync: 10 + random.below(200),
            kill: random.below(25),
            power_loss: 1 + random.below(15),
        }
    }
}

impl Explorer {
    /// The node `id` may sync, crash or lose power. The node `other` may tell its peers about its state.
    pub(super) fn use_disk(&mut self, id: NodeId, other: NodeId) {
        let Some(rates) = self.outages else { return };
        self.world.recover(other);
        if self.random.percent(10) {
            self.world.publish(other);
        }
        let mut happens = |rate| self.random.below(1000) < rate;
        if happens(rates.sync) {
            self.world.sync(id);
        } else if happens(rates.kill) {
            self.world.kill(id);
        } else if happens(20) {
            self.world.back_up(id);
        } else if self.mode.disks == Disks::Blackouts && happens(rates.power_loss) {
            let share = [0, 50, 100][self.random.below(3)];
            for node in self.world.ids() {
                if node == id || self.random.percent(share) {
                    self.world.lose_power(node);
                }
            }
        }
    }

    /// The node restarts without some or all of its data.
    pub(super) fn lose_data(&mut self, id: NodeId) {
        match self.outages.map(|_| self.random.below(5)) {
            None | Some(0) => self.world.crash(id),
            Some(1) => self.world.restore_backup(id),
            Some(2) => self.world.forget(id),
            Some(_) => self.world.lose_power(id),
        }
    }
}
