//! Decides whether messages have been lost together with a peer. No I/O.
//!
//! A peer acknowledges messages that this node has not confirmed only while it is *behind*. A node with subscribers calls each
//! peer regularly to learn that. If a process ends right after it has answered that it is not behind, it has lost no message.

use std::time::Duration;

/// Longest time from the start of the last answered call to the discovery that the process has ended, without a loss.
const RECENT: Duration = Duration::from_millis(1500);
/// A node repeats a message for this long, and waits as long for a silent peer.
pub(super) const REPEAT_TIME: Duration = Duration::from_secs(60);
/// A process counts as ended after this many calls in a row have failed at once.
const REFUSALS: u8 = 2;
/// If gossip lists such a peer as alive for this long, the network has refused the calls.
const ALIVE_TIME: Duration = Duration::from_secs(15);

/// The subscribers that may have missed messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    /// Those of keyspace events, because writes and expiries do not wait for their events.
    Events,
    All,
}

/// A peer as a source of messages. All times are monotonic.
#[derive(Default)]
pub(super) struct Publisher {
    process: Option<u64>,
    /// When the last answered call began, or when this node last had no subscribers.
    contact: Duration,
    /// Whether `contact` is that of a call.
    has_answered: bool,
    is_behind: bool,
    /// When the last stall of this node ended. An earlier call says nothing about the time of the stall.
    stalled_until: Duration,
    refusals: u8,
    has_ended: bool,
    /// Since when gossip lists the peer as alive although `has_ended` is set.
    alive_since: Option<Duration>,
    /// Whether the present silence has been reported as a loss.
    is_reported: bool,
    /// Whether gossip listed the peer as alive at the last check.
    was_alive: bool,
}

impl Publisher {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            contact: now,
            ..Self::default()
        }
    }

    /// This node has no subscribers, so earlier messages do not matter.
    pub(super) const fn note_no_subscribers(&mut self, now: Duration) {
        (self.contact, self.has_answered, self.is_behind) = (now, false, false);
    }

    /// This node has stalled, so the peer may have stopped waiting for it.
    pub(super) const fn note_own_stall(&mut self, now: Duration) {
        (self.is_behind, self.stalled_until) = (true, now);
    }

    /// Handles the process that a request or response names.
    pub(super) fn see_process(
        &mut self,
        process: u64,
        uptime: Duration,
        now: Duration,
    ) -> Option<Loss> {
        let is_new = self.process.replace(process) != Some(process);
        if !(is_new && (self.has_answered || uptime < now.saturating_sub(self.contact))) {
            return None;
        }
        let loss = self.end(now);
        *self = Self {
            process: Some(process),
            ..Self::new(now)
        };
        loss
    }

    pub(super) fn note_answer(&mut self, called_at: Duration, is_behind: bool) {
        *self = Self {
            process: self.process,
            has_answered: true,
            is_behind: is_behind || called_at < self.stalled_until,
            ..Self::new(self.contact.max(called_at))
        };
    }

    /// A call has failed at once. The machine of a crashed process refuses calls, but a lost or partitioned one is silent.
    pub(super) fn note_refusal(&mut self, now: Duration) -> Option<Loss> {
        self.refusals = self.refusals.saturating_add(1);
        let has_crashed =
            self.refusals >= REFUSALS && self.has_answered && now <= self.contact + RECENT;
        has_crashed.then(|| self.end(now)).flatten()
    }

    /// The process has ended.
    pub(super) fn end(&mut self, now: Duration) -> Option<Loss> {
        if std::mem::replace(&mut self.has_ended, true) {
            None
        } else if self.is_behind || now > self.contact + RECENT {
            Some(Loss::All)
        } else {
            // Without an answer, the process has ended before the first subscription.
            self.has_answered.then_some(Loss::Events)
        }
    }

    /// Gives up on a peer that has been silent for [`REPEAT_TIME`]. If other members still reach the peer, later subscribers
    /// miss its messages too. The end of the peer in gossip is therefore a further loss.
    pub(super) fn check_silence(&mut self, is_alive: bool, now: Duration) -> Option<Loss> {
        self.alive_since = (is_alive && self.has_ended).then(|| self.alive_since.unwrap_or(now));
        self.has_ended &= self.alive_since.is_none_or(|it| now < it + ALIVE_TIME);
        let has_vanished = std::mem::replace(&mut self.was_alive, is_alive) && !is_alive;
        let is_due = if self.is_reported {
            has_vanished
        } else {
            now >= self.contact + REPEAT_TIME
        };
        let is_lost = is_due && !self.has_ended;
        self.is_reported |= is_lost;
        is_lost.then_some(Loss::All)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn answered(is_behind: bool) -> Publisher {
        let mut publisher = Publisher::new(at(0));
        assert_eq!(publisher.see_process(1, at(5000), at(1000)), None);
        publisher.note_answer(at(1000), is_behind);
        publisher
    }

    #[test]
    fn a_crash_loses_messages_only_if_the_peer_was_behind() {
        for (is_behind, loss) in [(false, Loss::Events), (true, Loss::All)] {
            let mut publisher = answered(is_behind);
            assert_eq!(publisher.note_refusal(at(1500)), None);
            assert_eq!(publisher.note_refusal(at(1700)), Some(loss));
            assert_eq!(publisher.check_silence(false, at(100_000)), None);
            assert_eq!(publisher.see_process(2, at(100), at(200_000)), None);
        }
    }

    #[test]
    fn a_silent_peer_loses_messages_if_it_restarts_or_stays_silent() {
        let mut publisher = answered(false);
        assert_eq!(publisher.see_process(1, at(14_000), at(10_000)), None);
        assert_eq!(
            publisher.see_process(2, at(100), at(10_000)),
            Some(Loss::All)
        );
        let checks = [69_000, 70_000, 200_000].map(|it| publisher.check_silence(false, at(it)));
        assert_eq!(checks, [None, Some(Loss::All), None]);
    }

    #[test]
    fn a_peer_that_ends_behind_a_broken_link_loses_the_messages_of_later_subscribers() {
        let mut publisher = answered(false);
        assert_eq!(publisher.check_silence(true, at(61_000)), Some(Loss::All));
        publisher.note_no_subscribers(at(61_100));
        assert_eq!(publisher.check_silence(true, at(70_000)), None);
        assert_eq!(publisher.check_silence(false, at(80_000)), Some(Loss::All));
        assert_eq!(publisher.check_silence(false, at(200_000)), None);
    }

    #[test]
    fn an_answer_from_before_a_stall_does_not_cover_it() {
        let mut publisher = answered(false);
        publisher.note_own_stall(at(2200));
        publisher.note_answer(at(1500), false);
        assert_eq!(publisher.end(at(2500)), Some(Loss::All));
    }

    #[test]
    fn an_end_before_the_first_subscription_loses_nothing() {
        let mut publisher = answered(true);
        publisher.note_no_subscribers(at(50_000));
        assert_eq!(publisher.see_process(2, at(5000), at(50_100)), None);
        assert_eq!(publisher.end(at(50_200)), None);
    }
}
