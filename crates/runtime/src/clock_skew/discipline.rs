//! Decides how to correct node time, which is the clock for versions and expiries (see `clock::node_clock`). A pure
//! state machine.
//!
//! - If the system clock is at most [`FOLLOWED_MILLIS`] ahead, node time follows it at once.
//! - Any other difference to the system clock is *slewed*: corrected gradually, at 1 ms per second. This changes a time
//!   to live by at most 0.1 %.
//! - Peers *agree* with this node if their time differs from its own by at most [`OFFSET_MAX_MILLIS`]. Slewing never
//!   moves node time more than [`APART_MILLIS`] away from these peers. If node time falls more than `APART_MILLIS`
//!   behind them, it is set forward until it is only that far behind. A node with a wrong system clock never gets far
//!   enough ahead to cause this, so it changes the time of no other node. If all system clocks are off by the same
//!   amount, all nodes are slewed together.
//! - Network delay makes the measured differences uncertain. A node is therefore slewed away from its peers only while
//!   the largest possible difference is within `APART_MILLIS`. It is set forward only if the smallest possible
//!   difference exceeds `APART_MILLIS`.
//! - If a node has been more than [`OFFSET_MAX_MILLIS`] behind its peers for [`OFF_FOR`], for example after a pause of
//!   its machine, it catches up in one step. The difference must be confirmed either by a majority of all nodes, or by
//!   both its own system clock and one peer.
//!
//! These corrections move node time back only by slewing, never in a step. After a step back, the versions that the
//! node holds would lie in the future, and its entries would expire late.

use std::time::Duration;

use super::{OFF_FOR, OFFSET_MAX_MILLIS, Sample, median};
use crate::clock::Monotonic;

/// If the system clock is ahead by at most this many milliseconds, node time follows it at once.
pub const FOLLOWED_MILLIS: i64 = 100;
/// Largest difference that slewing may cause between a node and the peers that agree with it, in milliseconds.
pub const APART_MILLIS: i64 = 100;
/// Time in which slewing corrects one millisecond.
pub const SLEW_INTERVAL: Duration = Duration::from_secs(1);
/// Corrections of up to this many milliseconds are skipped, because clocks are read in whole milliseconds.
const NOISE_MILLIS: i64 = 2;

/// A correction of node time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Correction {
    /// Change node time by this many milliseconds without a log line. Positive is forward.
    Adjust(i64),
    /// Step forward by this many milliseconds. Entries expire earlier by the same amount.
    CatchUp(i64),
}

/// The state between corrections.
#[derive(Debug, Default)]
pub struct Discipline {
    slewed: Monotonic,
    /// Since when the node has been behind by more than [`OFFSET_MAX_MILLIS`].
    behind_since: Option<Monotonic>,
}

impl Discipline {
    /// Returns the correction to apply now. Call it a few times per second. `wall_ahead` is how far the system clock is
    /// ahead of node time, in milliseconds. `peers` has the latest measured difference to each peer's clock.
    pub fn correct(
        &mut self,
        wall_ahead: i64,
        peers: &[Sample],
        now: Monotonic,
    ) -> Option<Correction> {
        match behind(wall_ahead, peers) {
            None => self.behind_since = None,
            Some(millis) => {
                let since = *self.behind_since.get_or_insert(now);
                if now.saturating_sub(since) >= OFF_FOR {
                    self.behind_since = None;
                    return Some(Correction::CatchUp(millis));
                }
            }
        }
        let near = peers.iter().copied().filter(|peer| !peer.is_off());
        let wanted = match median(near) {
            None => wall_ahead,
            Some(peer) => {
                let peer_ahead = peer.peer_ahead_at_least();
                if peer_ahead > APART_MILLIS {
                    return Some(Correction::Adjust(peer_ahead - APART_MILLIS));
                }
                let (least, most) = peer.peer_ahead_between();
                let back = most.saturating_sub(APART_MILLIS).min(0);
                let forward = least.saturating_add(APART_MILLIS).max(0);
                wall_ahead
                    .clamp(peer_ahead - APART_MILLIS, peer_ahead + APART_MILLIS)
                    .clamp(back, forward)
            }
        };
        if wanted.abs() <= NOISE_MILLIS {
            return None;
        }
        if wanted > 0 && (0..=FOLLOWED_MILLIS).contains(&wall_ahead) {
            return Some(Correction::Adjust(wanted));
        }
        (now.saturating_sub(self.slewed) >= SLEW_INTERVAL).then(|| {
            self.slewed = now;
            Correction::Adjust(wanted.signum())
        })
    }
}

/// How far this node is behind, in milliseconds. Returns `None` unless the lag exceeds [`OFFSET_MAX_MILLIS`] and is
/// confirmed, either by a majority of all nodes or by both the system clock and one peer.
fn behind(wall_ahead: i64, peers: &[Sample]) -> Option<i64> {
    let ahead = || {
        let off = peers.iter().copied().filter(|peer| peer.is_off());
        off.filter(|peer| peer.ahead_millis < 0)
    };
    // The peers that are ahead have to be a majority of all nodes, including this one.
    if 2 * ahead().count() > peers.len() + 1 {
        return median(ahead()).map(|peer| peer.peer_ahead_at_least());
    }
    let confirms = |peer: Sample| {
        let distance = wall_ahead.abs_diff(peer.ahead_millis.saturating_neg());
        distance <= OFFSET_MAX_MILLIS.saturating_add(peer.uncertainty_millis)
    };
    let is_far = wall_ahead > 0 && wall_ahead.unsigned_abs() > OFFSET_MAX_MILLIS;
    (is_far && ahead().any(confirms)).then_some(wall_ahead)
}

#[cfg(test)]
mod tests;
