//! A hash of all events in order. Two runs with the same events have the same hash.

use xxhash_rust::xxh3::xxh3_64;

use super::{HostId, Nanos, events::Event, segment::Segment};

/// The datagrams, and the messages on connections, that have arrived at hosts. Excludes keep-alives and the headers of the
/// network's protocols.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Arrivals {
    pub messages: u64,
    pub bytes: u64,
}

pub(crate) struct Trace {
    arrivals: Arrivals,
    hash: u64,
    events: u64,
    print: bool,
}

impl Trace {
    pub(crate) const fn new(seed: u64) -> Self {
        Self {
            arrivals: Arrivals {
                messages: 0,
                bytes: 0,
            },
            hash: seed,
            events: 0,
            print: false,
        }
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) const fn events(&self) -> u64 {
        self.events
    }

    pub(crate) const fn arrivals(&self) -> Arrivals {
        self.arrivals
    }

    pub(crate) const fn print(&mut self) {
        self.print = true;
    }

    pub(crate) fn event(&mut self, at: Nanos, event: &Event) {
        self.events += 1;
        if self.print {
            println!("{at:>14} {}", EventText(event));
        }
        if let Event::Datagram { bytes, .. }
        | Event::Segment {
            segment: Segment::Bytes(bytes),
            ..
        } = event
        {
            self.arrivals.messages += 1;
            self.arrivals.bytes += bytes.len() as u64;
        }
        self.fold(at);
        match event {
            // A timer's id (`slot` and `generation`) is the same in every run of a seed, so it can be hashed. The
            // events of dropped timers are part of the trace as well.
            Event::Timer { slot, generation } => {
                self.fold(1 << 56 | u64::from(*slot) << 32 | u64::from(*generation));
            }
            Event::Resume { host } => self.fold(2 << 56 | u64::from(host.0)),
            Event::Datagram { to, from, bytes } => {
                self.fold(3 << 56 | u64::from(to.0) << 16 | u64::from(from.port()));
                self.fold(xxh3_64(bytes));
            }
            Event::Segment {
                connection,
                toward,
                segment,
            } => {
                self.fold(4 << 56 | connection.0 << 8 | *toward as u64);
                self.segment(segment);
            }
            Event::Keepalive { connection, side } => {
                self.fold(5 << 56 | connection.0 << 8 | *side as u64);
            }
        }
    }

    fn segment(&mut self, segment: &Segment) {
        self.fold(match segment {
            Segment::Open => 1,
            Segment::Accepted => 2,
            Segment::Bytes(bytes) => xxh3_64(bytes),
            Segment::Ping => 4,
            Segment::Pong => 5,
            Segment::End => 6,
        });
    }

    pub(crate) fn poll(&mut self, host: HostId, task: u32) {
        self.fold(6 << 56 | u64::from(host.0) << 32 | u64::from(task));
    }

    pub(crate) fn note(&mut self, at: Nanos, what: String) {
        let word = xxh3_64(what.as_bytes());
        self.note_words(at, &[word], || what);
    }

    pub(crate) fn note_words(&mut self, at: Nanos, words: &[u64], what: impl FnOnce() -> String) {
        if self.print {
            println!("{at:>14} {}", what());
        }
        self.fold(at);
        for word in words {
            self.fold(*word);
        }
    }

    /// Adds a word to the hash, with one round of SplitMix64's finaliser.
    fn fold(&mut self, word: u64) {
        let mut mixed = (self.hash ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        self.hash = mixed ^ (mixed >> 31);
    }
}

/// Formats an event for output, with sizes instead of data.
struct EventText<'a>(&'a Event);

impl std::fmt::Display for EventText<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Event::Timer { slot, generation } => write!(f, "timer {slot}.{generation}"),
            Event::Resume { host } => write!(f, "{host:?} resumes"),
            Event::Datagram { to, from, bytes } => {
                write!(f, "datagram of {} bytes from {from} at {to:?}", bytes.len())
            }
            Event::Segment {
                connection,
                toward,
                segment,
            } => {
                write!(f, "connection {} toward the {toward:?}: ", connection.0)?;
                match segment {
                    Segment::Bytes(bytes) => write!(f, "{} bytes", bytes.len()),
                    Segment::Open => f.write_str("open"),
                    Segment::Accepted => f.write_str("accepted"),
                    Segment::Ping => f.write_str("ping"),
                    Segment::Pong => f.write_str("pong"),
                    Segment::End => f.write_str("end"),
                }
            }
            Event::Keepalive { connection, side } => {
                write!(
                    f,
                    "connection {}: the {side:?} checks whether the other end is alive",
                    connection.0
                )
            }
        }
    }
}
