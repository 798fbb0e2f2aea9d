//! The data types that describe faults, as scenario files contain them. `faults` injects these faults into a running
//! cluster, and `disturbance` tracks when the cluster has had time to recover from them.
//!
//! Faults can overlap. If several faults affect the packets from one node to another, their effects add up. A fault is
//! skipped if it is impossible at its start time. For example, a node that is already down cannot be killed.

use std::{fmt, ops::RangeInclusive, time::Duration};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::span::Span;

/// Kinds of faults. A run that is derived from a random seed selects them by their position in this list. If the order
/// changes, every seed produces a different run.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, ValueEnum,
)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum FaultKind {
    /// A node's process is killed. It restarts with empty memory, unless it has a data directory.
    Kill,
    /// A machine disappears without resetting its connections, so that other nodes do not notice the loss at once. Its
    /// process restarts with empty memory. A data directory loses some of what was not synced. `power` is another name.
    #[serde(alias = "power")]
    #[value(alias = "power")]
    Vanish,
    /// A node's process is paused.
    Pause,
    /// All packets between two nodes are lost.
    Cut,
    /// All packets from the first of two nodes to the second one are lost, but not those in the other direction.
    OneWayCut,
    /// All packets to a node are lost. With [`Fault::mute`], all packets from it are lost instead.
    Deaf,
    /// All packets to and from a node are lost.
    Isolate,
    /// The network is partitioned into two groups. [`Fault::nodes`] lists one of them.
    Split,
    /// Packets from and to a node have a higher latency. With two nodes, only packets from the first to the second one.
    Slow,
    /// Packets between all nodes are lost at random.
    Loss,
    /// Gossip datagrams between all nodes are duplicated and reordered.
    Disorder,
    /// A node's process is paused again and again, for up to 400 ms each time.
    Stutter,
    /// A node's wall clock is set ahead or back, by a small amount (`offset_ms`), which nodes must tolerate.
    /// It stays wrong after the fault.
    ClockStep,
    /// The wall clocks of one or more nodes are wrong by up to a day, until the fault ends.
    ClockJump,
    /// One or more nodes start and join the ring, for the first time or again.
    Join,
    /// A node shuts down gracefully and leaves the ring.
    Leave,
    /// Connections between two nodes are reset again and again, but packets still arrive, unless
    /// [`Fault::one_way`] is set.
    Reset,
    /// A node's process is killed. It restarts with empty memory and a wall clock that is far behind. The clock is
    /// corrected up to 20 seconds later.
    Setback,
    /// The processes of one or more nodes are killed at the same moment. They restart in any order. This and the following
    /// kinds need data directories.
    Outage,
    /// One or more nodes stop gracefully and keep their place in the ring. Their machines reboot.
    Reboot,
    /// A node's syncs do not complete.
    DiskStall,
    /// A node's disk is full or read-only, or fails to sync. In half of the cases, the node is killed at the end.
    DiskError,
    /// A node's process is killed. Its directory is then emptied, unreadable, or has a flipped bit.
    DiskLost,
    /// A node's process is killed. It restarts with a copy of its directory from the beginning of the fault.
    DiskOld,
    /// Several machines lose power at the same moment, and each loses some of what it had not synced. They return in any
    /// order. [`Fault::back`] can list those that return first.
    Blackout,
}

impl FaultKind {
    /// Whether a node loses its memory.
    pub const fn loses_memory(self) -> bool {
        matches!(
            self,
            Self::Kill
                | Self::Vanish
                | Self::Setback
                | Self::DiskError
                | Self::DiskLost
                | Self::DiskOld
        )
    }

    pub fn needs_disks(self) -> bool {
        self >= Self::Outage
    }

    /// The permitted length of [`Fault::nodes`] in a cluster of `nodes`. 0 if the fault affects the whole network.
    pub const fn concerns(self, nodes: u16) -> RangeInclusive<u16> {
        match self {
            Self::Loss | Self::Disorder => 0..=0,
            Self::Cut | Self::OneWayCut | Self::Reset => 2..=2,
            Self::Slow => 1..=2,
            Self::Join | Self::ClockJump | Self::Outage | Self::Reboot | Self::Blackout => {
                1..=nodes
            }
            Self::Split => 1..=nodes.saturating_sub(1),
            Self::Kill
            | Self::Vanish
            | Self::Pause
            | Self::Deaf
            | Self::Isolate
            | Self::Stutter
            | Self::ClockStep
            | Self::Setback
            | Self::DiskStall
            | Self::DiskError
            | Self::DiskLost
            | Self::DiskOld
            | Self::Leave => 1..=1,
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A fault. Only `at` and `kind` are required. If a field applies only to certain kinds, its comment names them.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// Time from the start of the clients to the start of the fault. It must be before the clients stop.
    pub at: Span,
    pub kind: FaultKind,
    /// Numbers of the affected nodes. The first node is 0. For `split`, the nodes of one of the two groups. Empty for
    /// `loss` and `disorder`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<u16>,
    /// Duration, 10 seconds if absent. For `kill`, `vanish` and `setback`, the time until the node restarts. `join` and
    /// `leave` ignore it. The fault must end at most 5 minutes after the clients stop.
    #[serde(default = "ten_seconds", rename = "for")]
    pub lasts: Span,
    /// For `kill`, `vanish` and `setback`: repetitions of the fault on the same node after its restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub again: Vec<RepeatedLoss>,
    /// For `blackout`: the nodes that return within a second. The other nodes return at the end of the fault. If absent,
    /// each node returns at a random time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub back: Vec<u16>,
    /// For `deaf`: the packets that the node sends are lost, instead of those to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mute: bool,
    /// For `reset`: all packets from the first node to the second one are lost for up to 600 ms before each reset. Requests
    /// of the second node are thus executed, but never answered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub one_way: bool,
    /// For `slow`: additional latency of each packet. 100 ms if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<Span>,
    /// For `loss`: percentage of lost packets. For `disorder`: percentage of datagrams that are delayed and thus
    /// reordered. In addition, 0.6 times this percentage are duplicated. 5 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<f64>,
    /// For `clock_step`, `clock_jump` and `setback`: how far the wall clock is set ahead, in milliseconds. Negative for
    /// behind. At most one day. If absent, 50 for `clock_step`, 30000 for `clock_jump`, and -30000 for `setback`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset_ms: Option<i64>,
    /// Random seed that determines when the node pauses in `stutter`, when connections are reset in `reset`, and when
    /// the clock is corrected after `setback`. It also determines the details of the faults that need data directories.
    /// 0 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draws: Option<u64>,
    /// Number of the fault's *hand*: a group of faults that run in sequence (see [`crate::plan`]). Faults of the same
    /// hand never overlap: each waits until the previous one is over. If absent, the fault forms a hand by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hand: Option<u8>,
}

/// A repetition of a fault in which a node loses its memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Again", deny_unknown_fields)]
pub struct RepeatedLoss {
    /// Time from the node's restart to this loss.
    pub after: Span,
    /// Time until the node restarts again.
    #[serde(rename = "for")]
    pub lasts: Span,
}

const fn ten_seconds() -> Span {
    Span(Duration::from_secs(10))
}

impl Fault {
    /// A fault without optional fields.
    pub const fn new(at: Duration, kind: FaultKind, nodes: Vec<u16>, lasts: Duration) -> Self {
        Self {
            at: Span(at),
            kind,
            nodes,
            lasts: Span(lasts),
            again: Vec::new(),
            back: Vec::new(),
            mute: false,
            one_way: false,
            delay: None,
            percent: None,
            offset_ms: None,
            draws: None,
            hand: None,
        }
    }

    /// Duration of the fault, including its repetitions (`again`).
    pub fn takes(&self) -> Duration {
        let again = self.again.iter().map(|it| it.after.0 + it.lasts.0);
        self.lasts.0 + again.sum::<Duration>()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, kind) = (self.at.0.as_secs_f64(), self.kind);
        write!(f, "{seconds:>10.3} s  {kind}")?;
        if !self.nodes.is_empty() {
            write!(f, " {:?}", self.nodes)?;
        }
        write!(f, " for {}", self.lasts)?;
        for RepeatedLoss { after, lasts } in &self.again {
            write!(f, ", after {after} again for {lasts}")?;
        }
        if !self.back.is_empty() {
            write!(f, ", {:?} back first", self.back)?;
        }
        if self.mute {
            write!(f, ", mute")?;
        }
        if self.one_way {
            write!(f, ", one way")?;
        }
        if let Some(delay) = self.delay {
            write!(f, ", {delay} of additional delay")?;
        }
        if let Some(percent) = self.percent {
            write!(f, ", {percent} %")?;
        }
        if let Some(offset) = self.offset_ms {
            write!(f, ", clock {offset} ms ahead")?;
        }
        Ok(())
    }
}
