//! Schedules exchanges of the complete member state (push-pulls).
//!
//! If many nodes join at once, gossip alone can take minutes until all nodes know all members. A node therefore
//! exchanges states when it joins, when it meets its first other member, and again a few seconds later. After that, it
//! exchanges states with a random member that is alive or suspect, at random intervals between `push_pull_min` and
//! `push_pull_max`.
//!
//! Invariant: the queue is limited and has each target once.

use std::{collections::VecDeque, net::SocketAddr, time::Duration};

use rand::{RngExt, rngs::SmallRng};

/// Maximum number of waiting targets.
pub const PUSH_PULL_TARGETS_MAX: usize = 32;
/// Range of the random delay, in milliseconds, from meeting the first other member to the next periodic exchange.
const FOLLOW_UP_MILLIS: std::ops::Range<u64> = 1_500..4_000;

/// Waiting targets, and the time of the next periodic exchange.
#[derive(Debug)]
pub(crate) struct PushPullSchedule {
    due: VecDeque<SocketAddr>,
    next: Duration,
    interval_min: Duration,
    interval_max: Duration,
}

impl PushPullSchedule {
    pub(crate) fn new(min: Duration, max: Duration, now: Duration, rng: &mut SmallRng) -> Self {
        let mut schedule = Self {
            due: VecDeque::new(),
            next: now,
            interval_min: min,
            interval_max: max,
        };
        schedule.follow_up(now, rng);
        schedule
    }

    /// Adds a target, unless the queue has it or is full.
    pub(crate) fn request(&mut self, target: SocketAddr) {
        if self.due.len() < PUSH_PULL_TARGETS_MAX && !self.due.contains(&target) {
            self.due.push_back(target);
        }
    }

    /// Schedules the next periodic exchange in a few seconds, because this node has just met other members.
    pub(crate) fn follow_up(&mut self, now: Duration, rng: &mut SmallRng) {
        let soon = Duration::from_millis(rng.random_range(FOLLOW_UP_MILLIS)).min(self.interval_max);
        self.next = now + soon;
    }

    /// Whether the periodic exchange is due. If so, schedules the next one.
    pub(crate) fn take_periodic(&mut self, now: Duration, rng: &mut SmallRng) -> bool {
        if now < self.next {
            return false;
        }
        let (min, max) = (as_millis(self.interval_min), as_millis(self.interval_max));
        self.next = now + Duration::from_millis(rng.random_range(min..=max));
        true
    }

    pub(crate) const fn next_deadline(&self) -> Duration {
        self.next
    }

    pub(crate) fn take_due(&mut self) -> Option<SocketAddr> {
        self.due.pop_front()
    }
}

fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn periodic_exchanges_follow_their_interval() {
        let (min, max) = (Duration::from_secs(10), Duration::from_secs(30));
        let mut rng = SmallRng::seed_from_u64(1);
        let mut schedule = PushPullSchedule::new(min, max, Duration::ZERO, &mut rng);
        assert!(schedule.next_deadline() <= Duration::from_secs(4));
        let mut last = schedule.next_deadline();
        assert!(schedule.take_periodic(last, &mut rng));
        for _ in 0..100 {
            let next = schedule.next_deadline();
            assert!((min..=max).contains(&(next - last)));
            assert!(!schedule.take_periodic(next - Duration::from_nanos(1), &mut rng));
            assert!(schedule.take_periodic(next, &mut rng));
            last = next;
        }
    }

    #[test]
    fn the_queue_is_limited_and_without_duplicates() {
        let mut rng = SmallRng::seed_from_u64(1);
        let second = Duration::from_secs(1);
        let mut schedule = PushPullSchedule::new(second, second, Duration::ZERO, &mut rng);
        for port in 1..=PUSH_PULL_TARGETS_MAX as u16 {
            for _ in 0..2 {
                schedule.request(SocketAddr::from(([10, 0, 0, 1], port)));
            }
        }
        schedule.request(SocketAddr::from(([10, 0, 0, 2], 1)));
        let ports = std::iter::from_fn(|| schedule.take_due()).map(|target| target.port());
        assert!(ports.eq(1..=PUSH_PULL_TARGETS_MAX as u16));
    }
}
