//! Replay protection: accepts each encrypted datagram once.
//!
//! Senders number their datagrams. For each sender, this module stores the newest sequence number, and which of the
//! recent numbers it has accepted. It rejects numbers that are older than this window. An unknown sender first has to
//! introduce itself: it reports the sequence number above which its datagrams are valid. An attacker therefore cannot
//! replay datagrams that were recorded earlier. These checks do not depend on the clocks of the nodes.

use std::{collections::BTreeMap, time::Duration};

use crate::seal::DatagramId;

/// Maximum number of known senders. Beyond it, the one that has been silent longest is removed, and has to introduce
/// itself again.
const SENDERS_MAX: usize = 4096;
const WORD_BITS: u64 = 64;
const WORDS: usize = 16;
/// Datagrams whose sequence numbers are at least this far behind the newest one are rejected.
const SPAN: u64 = (WORDS as u64 - 1) * WORD_BITS;

/// What a sender reports to a new receiver, so that the receiver can detect replays of the sender's datagrams.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Introduction {
    /// The sender's process id.
    pub boot: u64,
    /// Datagrams up to this sequence number are rejected as too old. Unrelated to the *floor* of a slot.
    pub floor: u64,
}

/// The known senders.
#[derive(Default, Debug)]
pub(crate) struct Senders(BTreeMap<u64, Sender>);

#[derive(Debug)]
struct Sender {
    window: Window,
    last_heard: Duration,
}

/// Whether a datagram is accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplayCheck {
    Accept,
    /// The datagram was accepted before, or is too old to check.
    Replayed,
    /// The sender is unknown, and has to introduce itself.
    UnknownSender,
}

impl Senders {
    pub(crate) fn judge(&mut self, datagram_id: DatagramId, now: Duration) -> ReplayCheck {
        let Some(sender) = self.0.get_mut(&datagram_id.boot) else {
            return ReplayCheck::UnknownSender;
        };
        if !sender.window.take(datagram_id.sequence) {
            return ReplayCheck::Replayed;
        }
        sender.last_heard = now;
        ReplayCheck::Accept
    }

    /// Adds a sender. If it is already known, nothing changes.
    pub(crate) fn admit(&mut self, introduction: Introduction, now: Duration) {
        let Introduction { boot, floor } = introduction;
        if self.0.len() >= SENDERS_MAX && !self.0.contains_key(&boot) {
            let silent = self.0.iter().min_by_key(|(_, sender)| sender.last_heard);
            if let Some(silent) = silent.map(|(boot, _)| *boot) {
                self.0.remove(&silent);
            }
        }
        self.0.entry(boot).or_insert_with(|| Sender {
            window: Window::after(floor),
            last_heard: now,
        });
    }
}

/// The accepted numbers of one sender.
#[derive(Debug)]
struct Window {
    floor: u64,
    newest: u64,
    /// A ring buffer with one bit for each recent sequence number, set if the number was accepted. As in RFC 6479, a
    /// word is cleared when it is reused for newer numbers.
    taken: [u64; WORDS],
}

impl Window {
    const fn after(floor: u64) -> Self {
        Self {
            floor,
            newest: floor,
            taken: [0; WORDS],
        }
    }

    fn take(&mut self, number: u64) -> bool {
        if number <= self.floor || self.newest.saturating_sub(number) >= SPAN {
            return false;
        }
        let word = number / WORD_BITS;
        if number > self.newest {
            let first = self.newest / WORD_BITS + 1;
            let last = word.min(first.saturating_add(WORDS as u64 - 1));
            for passed in first..=last {
                self.taken[index(passed)] = 0;
            }
            self.newest = number;
        }
        let bit = 1 << (number % WORD_BITS);
        let taken = &mut self.taken[index(word)];
        let is_new = *taken & bit == 0;
        *taken |= bit;
        is_new
    }
}

const fn index(word: u64) -> usize {
    (word % WORDS as u64) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn known(boot: u64, floor: u64) -> Senders {
        let mut senders = Senders::default();
        senders.admit(Introduction { boot, floor }, Duration::ZERO);
        senders
    }

    #[test]
    fn a_datagram_is_accepted_once_and_only_from_known_senders() {
        let mut senders = known(1, 10);
        let mut judge =
            |boot, sequence| senders.judge(DatagramId { boot, sequence }, Duration::from_secs(1));
        assert_eq!(judge(2, 11), ReplayCheck::UnknownSender);
        assert_eq!(judge(1, 10), ReplayCheck::Replayed);
        assert_eq!(judge(1, 12), ReplayCheck::Accept);
        assert_eq!(judge(1, 11), ReplayCheck::Accept);
        assert_eq!(judge(1, 12), ReplayCheck::Replayed);
    }

    #[test]
    fn a_known_sender_cannot_be_reset() {
        let mut senders = known(1, 0);
        let datagram_id = DatagramId {
            boot: 1,
            sequence: 5,
        };
        assert_eq!(
            senders.judge(datagram_id, Duration::ZERO),
            ReplayCheck::Accept
        );
        senders.admit(Introduction { boot: 1, floor: 0 }, Duration::ZERO);
        assert_eq!(
            senders.judge(datagram_id, Duration::ZERO),
            ReplayCheck::Replayed
        );
    }

    #[test]
    fn the_sender_that_was_silent_longest_is_removed() {
        let mut senders = Senders::default();
        for boot in 0..=SENDERS_MAX as u64 {
            let heard = Duration::from_secs(if boot == 3 { 0 } else { boot + 1 });
            senders.admit(Introduction { boot, floor: 0 }, heard);
        }
        let mut judge = |boot| senders.judge(DatagramId { boot, sequence: 1 }, Duration::ZERO);
        assert_eq!(judge(3), ReplayCheck::UnknownSender);
        assert_eq!(judge(0), ReplayCheck::Accept);
    }

    proptest! {
        /// Compares the window with a set of all accepted numbers.
        #[test]
        fn each_number_is_accepted_once_unless_it_is_too_old(
            floor in 0_u64..200,
            steps in proptest::collection::vec((0_u64..3000, any::<bool>()), 1..300),
        ) {
            let mut window = Window::after(floor);
            let (mut taken, mut newest) = (BTreeSet::new(), floor);
            for (distance, is_back) in steps {
                let number = if is_back {
                    newest.saturating_sub(distance)
                } else {
                    newest + distance
                };
                let is_late = number <= floor || newest.saturating_sub(number) >= SPAN;
                let expected = !is_late && !taken.contains(&number);
                prop_assert_eq!(window.take(number), expected, "{} after {}", number, newest);
                if expected {
                    taken.insert(number);
                    newest = newest.max(number);
                }
            }
        }
    }
}
