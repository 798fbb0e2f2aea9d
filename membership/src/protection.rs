//! Encrypts the datagrams that the agent (the membership state machine) sends, and decrypts received ones.
//!
//! Senders number their encrypted datagrams. Datagrams of an unknown sender wait while this node asks the sender, over
//! TCP, for its *introduction*: its process id, and the sequence number above which its datagrams are recent. This node
//! rejects lower numbers, so an attacker cannot replay recorded datagrams.

use std::{
    collections::BTreeMap,
    fmt,
    future::{Future, poll_fn},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::watch;

use crate::{
    replay::{Introduction, ReplayCheck, Senders},
    seal::{self, DatagramId, SealKey},
};

/// Maximum number of unknown senders that this node asks for their valid sequence numbers at the same time. At the
/// limit, datagrams of further unknown senders are dropped. That does no harm, because gossip repeats its information.
const INTRODUCTIONS_MAX: usize = 64;
/// Maximum number of datagrams that wait for one sender.
const WAITING_MAX: usize = 8;
/// How far back a new receiver accepts this node's datagrams. When a receiver asks which sequence numbers are valid,
/// this node names a limit that admits the datagrams that it has sent during the last one to two of these periods.
const FRESH: Duration = Duration::from_secs(2);

/// How datagrams are encrypted.
#[derive(Clone, Default, Debug)]
pub struct Sealing {
    /// The first key encrypts. All of them decrypt.
    pub keys: Vec<SealKey>,
    /// Whether sent datagrams are encrypted.
    pub seals: bool,
    /// Whether plain datagrams are rejected.
    pub is_required: bool,
}

/// Exchanges the valid sequence numbers with another node.
pub trait Introducer: Send + Sync + 'static {
    /// Sends this node's introduction to the node at `peer`, and returns the introduction of that node. Returns `None`
    /// if it does not answer. The future must always complete, for example by a timeout, because the caller sets none.
    fn introduce(&self, peer: SocketAddr, ours: Introduction) -> Introducing;
}

/// A future that yields the introduction of another node, or `None` if that node does not answer.
pub type Introducing = Pin<Box<dyn Future<Output = Option<Introduction>> + Send>>;

/// The keys of a node, and the `Introducer` that asks unknown senders for their valid sequence numbers.
#[derive(Clone)]
pub struct Protection {
    /// The keys and settings, which may change at run time.
    pub sealing: watch::Receiver<Sealing>,
    /// Asks unknown senders for their valid sequence numbers.
    pub introducer: Arc<dyn Introducer>,
}

impl Protection {
    /// No encryption.
    #[must_use]
    pub fn none() -> Self {
        struct NoIntroducer;
        impl Introducer for NoIntroducer {
            fn introduce(&self, _peer: SocketAddr, _ours: Introduction) -> Introducing {
                Box::pin(std::future::ready(None))
            }
        }
        Self {
            // The channel's sender is dropped, because these settings never change.
            sealing: watch::channel(Sealing::default()).1,
            introducer: Arc::new(NoIntroducer),
        }
    }
}

/// Why a datagram was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dropped {
    /// The datagram is plain, but encryption is required.
    Plain,
    /// No key can decrypt the datagram.
    NotOpened,
    /// The datagram was received before, or is too old to check.
    Replayed,
}

/// A received datagram after decryption.
pub(crate) enum Received {
    /// A valid datagram for the agent.
    Datagram(Vec<u8>),
    /// A datagram of an unknown sender. This node must first ask the sender for its valid sequence numbers.
    UnknownSender(Waiting),
}

/// A decrypted datagram that waits until its sender is known.
pub(crate) struct Waiting {
    datagram_id: DatagramId,
    pub(crate) datagram: Vec<u8>,
}

/// Encrypts and decrypts datagrams between the agent and its socket.
pub(crate) struct DatagramGuard {
    protection: Protection,
    boot: u64,
    /// Sequence number of the last encrypted datagram.
    sent: u64,
    /// The value of `sent` at two earlier times, at least [`FRESH`] apart. The older one comes first.
    samples: [(Duration, u64); 2],
    senders: Senders,
    asked: BTreeMap<u64, PendingIntroduction>,
}

struct PendingIntroduction {
    introducing: Introducing,
    waiting: Vec<Waiting>,
}

impl DatagramGuard {
    pub(crate) fn new(protection: Protection, boot: u64) -> Self {
        Self {
            protection,
            boot,
            sent: 0,
            samples: [(Duration::ZERO, 0); 2],
            senders: Senders::default(),
            asked: BTreeMap::new(),
        }
    }

    /// Encrypts a datagram if the settings require it.
    pub(crate) fn seal(&mut self, datagram: Vec<u8>, now: Duration) -> Vec<u8> {
        let sealing = self.protection.sealing.borrow();
        let Some(key) = sealing.keys.first().filter(|_| sealing.seals) else {
            return datagram;
        };
        let datagram_id = DatagramId {
            boot: self.boot,
            sequence: self.sent + 1,
        };
        let sealed = seal::seal(key, datagram_id, &datagram);
        drop(sealing);
        self.sample_sent(now);
        self.sent = datagram_id.sequence;
        sealed
    }

    /// Checks and decrypts a received datagram.
    pub(crate) fn open(&mut self, bytes: &[u8], now: Duration) -> Result<Received, Dropped> {
        let sealing = self.protection.sealing.borrow();
        if !seal::is_sealed(bytes) {
            return if sealing.is_required {
                Err(Dropped::Plain)
            } else {
                Ok(Received::Datagram(bytes.to_vec()))
            };
        }
        let (datagram_id, datagram) =
            seal::open(&sealing.keys, bytes).map_err(|_not_opened| Dropped::NotOpened)?;
        match self.senders.judge(datagram_id, now) {
            ReplayCheck::Accept => Ok(Received::Datagram(datagram)),
            ReplayCheck::Replayed => Err(Dropped::Replayed),
            ReplayCheck::UnknownSender => Ok(Received::UnknownSender(Waiting {
                datagram_id,
                datagram,
            })),
        }
    }

    /// This node's process id, and the sequence number above which other nodes may accept its datagrams.
    pub(crate) fn introduction(&mut self, now: Duration) -> Introduction {
        self.sample_sent(now);
        Introduction {
            boot: self.boot,
            floor: self.samples[0].1,
        }
    }

    /// Asks the sender of a datagram, at the address `peer`, for its valid sequence numbers. Keeps the datagram until
    /// the answer arrives. Returns false and drops the datagram if `INTRODUCTIONS_MAX` or `WAITING_MAX` is reached.
    pub(crate) fn ask(&mut self, waiting: Waiting, peer: SocketAddr, now: Duration) -> bool {
        let boot = waiting.datagram_id.boot;
        if !self.asked.contains_key(&boot) {
            if self.asked.len() >= INTRODUCTIONS_MAX {
                return false;
            }
            let ours = self.introduction(now);
            let introducing = self.protection.introducer.introduce(peer, ours);
            let waiting = Vec::new();
            self.asked.insert(
                boot,
                PendingIntroduction {
                    introducing,
                    waiting,
                },
            );
        }
        let Some(asked) = self.asked.get_mut(&boot) else {
            return false;
        };
        let has_room = asked.waiting.len() < WAITING_MAX;
        if has_room {
            asked.waiting.push(waiting);
        }
        has_room
    }

    /// Waits until a request to an unknown sender completes. Returns the process id of that sender, and its answer. The
    /// answer is `None` if the sender did not respond. Call [`Self::give_up`] with this process id before you call this
    /// method again, so that the completed request is removed. Pending while no sender is being asked. Cancel-safe.
    pub(crate) async fn answered(&mut self) -> (u64, Option<Introduction>) {
        poll_fn(|context| self.poll_answered(context)).await
    }

    fn poll_answered(&mut self, context: &mut Context<'_>) -> Poll<(u64, Option<Introduction>)> {
        for (boot, asked) in &mut self.asked {
            if let Poll::Ready(answer) = asked.introducing.as_mut().poll(context) {
                return Poll::Ready((*boot, answer));
            }
        }
        Poll::Pending
    }

    /// Registers a sender. Returns those of its waiting datagrams that pass the replay check.
    pub(crate) fn admit(&mut self, introduction: Introduction, now: Duration) -> Vec<Vec<u8>> {
        self.senders.admit(introduction, now);
        let asked = self.asked.remove(&introduction.boot);
        let waited = asked.into_iter().flat_map(|asked| asked.waiting);
        let taken =
            waited.filter(|it| self.senders.judge(it.datagram_id, now) == ReplayCheck::Accept);
        taken.map(|it| it.datagram).collect()
    }

    /// Stops waiting for a sender. Returns the number of its datagrams that are dropped.
    pub(crate) fn give_up(&mut self, boot: u64) -> usize {
        self.asked
            .remove(&boot)
            .map_or(0, |asked| asked.waiting.len())
    }

    fn sample_sent(&mut self, now: Duration) {
        let [_, last] = self.samples;
        if now.saturating_sub(last.0) >= FRESH {
            self.samples = [last, (now, self.sent)];
        }
    }
}

impl fmt::Debug for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Protection")
            .field(&*self.sealing.borrow())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Always returns this introduction.
    struct FixedIntroducer(Introduction);

    impl Introducer for FixedIntroducer {
        fn introduce(&self, _peer: SocketAddr, _ours: Introduction) -> Introducing {
            Box::pin(std::future::ready(Some(self.0)))
        }
    }

    fn peer() -> SocketAddr {
        ([10, 0, 0, 1], 7946).into()
    }

    fn guard(boot: u64, key: Option<u8>, is_required: bool, other: Introduction) -> DatagramGuard {
        let sealing = Sealing {
            keys: key
                .map(|key| SealKey::new([key; 4], [key; 32]))
                .into_iter()
                .collect(),
            seals: true,
            is_required,
        };
        let protection = Protection {
            sealing: watch::channel(sealing).1,
            introducer: Arc::new(FixedIntroducer(other)),
        };
        DatagramGuard::new(protection, boot)
    }

    const NO_PEER: Introduction = Introduction { boot: 0, floor: 0 };

    fn outcome(guard: &mut DatagramGuard, bytes: &[u8], now: Duration) -> Result<bool, Dropped> {
        let arrived = guard.open(bytes, now)?;
        Ok(matches!(arrived, Received::Datagram(_)))
    }

    #[test]
    fn a_datagram_waits_until_its_sender_is_known_and_is_accepted_once() {
        let mut sender = guard(7, Some(1), true, NO_PEER);
        let sealed = sender.seal(b"hello".to_vec(), SECOND);
        let mut receiver = guard(8, Some(1), true, sender.introduction(SECOND));
        let Ok(Received::UnknownSender(waiting)) = receiver.open(&sealed, SECOND) else {
            panic!("the sender should be unknown");
        };
        assert!(receiver.ask(waiting, peer(), SECOND));
        let context = &mut Context::from_waker(Waker::noop());
        let Poll::Ready((7, Some(theirs))) = receiver.poll_answered(context) else {
            panic!("the answer should be ready");
        };
        let taken = receiver.admit(theirs, SECOND);
        assert_eq!(taken, [b"hello".to_vec()]);
        assert_eq!(
            outcome(&mut receiver, &sealed, SECOND),
            Err(Dropped::Replayed)
        );
    }

    #[test]
    fn datagrams_are_dropped_if_another_sender_answers() {
        let mut sender = guard(7, Some(1), true, NO_PEER);
        let sealed = sender.seal(b"hello".to_vec(), SECOND);
        let next = Introduction { boot: 9, floor: 0 };
        let mut receiver = guard(8, Some(1), true, next);
        let Ok(Received::UnknownSender(waiting)) = receiver.open(&sealed, SECOND) else {
            panic!("the sender should be unknown");
        };
        assert!(receiver.ask(waiting, peer(), SECOND));
        let context = &mut Context::from_waker(Waker::noop());
        assert_eq!(
            receiver.poll_answered(context),
            Poll::Ready((7, Some(next)))
        );
        assert!(receiver.admit(next, SECOND).is_empty());
        assert_eq!(receiver.give_up(7), 1);
        assert!(receiver.poll_answered(context).is_pending());
    }

    #[test]
    fn recorded_datagrams_are_rejected_when_their_sender_becomes_known() {
        let mut sender = guard(7, Some(1), true, NO_PEER);
        let recorded = sender.seal(b"old".to_vec(), SECOND);
        let later = SECOND + FRESH;
        sender.seal(b"newer".to_vec(), later);
        let now = later + FRESH;
        let mut receiver = guard(8, Some(1), true, NO_PEER);
        assert!(receiver.admit(sender.introduction(now), now).is_empty());
        assert_eq!(
            outcome(&mut receiver, &recorded, now),
            Err(Dropped::Replayed)
        );
        let sealed = sender.seal(b"now".to_vec(), now);
        assert_eq!(outcome(&mut receiver, &sealed, now), Ok(true));
    }

    #[test]
    fn plain_datagrams_are_accepted_unless_encryption_is_required() {
        for (is_required, expected) in [(false, Ok(true)), (true, Err(Dropped::Plain))] {
            let mut receiver = guard(8, Some(1), is_required, NO_PEER);
            assert_eq!(outcome(&mut receiver, b"shcg", SECOND), expected);
        }
    }

    #[test]
    fn datagrams_with_another_key_are_rejected() {
        let sealed = guard(7, Some(2), true, NO_PEER).seal(b"hello".to_vec(), SECOND);
        for key in [None, Some(1)] {
            let mut receiver = guard(8, key, false, NO_PEER);
            assert_eq!(
                outcome(&mut receiver, &sealed, SECOND),
                Err(Dropped::NotOpened)
            );
        }
    }

    #[test]
    fn waiting_datagrams_are_limited() {
        let mut receiver = guard(8, Some(1), true, NO_PEER);
        let mut ask = |boot, sequence| {
            let waiting = Waiting {
                datagram_id: DatagramId { boot, sequence },
                datagram: Vec::new(),
            };
            receiver.ask(waiting, peer(), SECOND)
        };
        let asked = (0..INTRODUCTIONS_MAX as u64 + 1).filter(|boot| ask(*boot, 1));
        assert_eq!(asked.count(), INTRODUCTIONS_MAX);
        let waiting = (0..WAITING_MAX as u64 + 1).filter(|count| ask(0, *count));
        assert_eq!(waiting.count(), WAITING_MAX - 1);
        assert_eq!(receiver.give_up(0), WAITING_MAX);
    }
}
