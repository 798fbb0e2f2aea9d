//! Detects events by comparing what a node observes with what it observed before.

use std::collections::BTreeMap;

use shard_cache_proto::cluster::{Event, Problem};

use crate::clock_skew::OFFSET_MAX_MILLIS;

const DAY_MILLIS: u64 = 24 * 3600 * 1000;
/// A certificate that expires within this time is reported once per day.
const CERTIFICATE_NOTICE_MILLIS: u64 = 14 * DAY_MILLIS;
/// Rejections that are less than this far apart count as one event.
const REJECTIONS_PAUSE_MILLIS: u64 = 60_000;
/// A larger clock offset is reported. It is reported again only after it has fallen below half of this.
const OFFSET_NOTICE_MILLIS: u64 = OFFSET_MAX_MILLIS / 2;

/// A member, as one node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberState {
    Joining,
    Active,
    /// Gossip lists the member as active, but the link to it is down.
    Unreachable,
    Suspect,
    Down,
    Leaving,
    Left,
}

impl MemberState {
    const fn is_failure(self) -> bool {
        matches!(self, Self::Unreachable | Self::Suspect | Self::Down)
    }
}

/// The state of a node at one moment.
#[derive(Clone, Default, Debug)]
pub struct Observation {
    /// The members by name, including the node itself.
    pub members: BTreeMap<String, MemberState>,
    /// The problems of the node itself.
    pub problems: Vec<Problem>,
    pub are_slots_moving: bool,
    /// Counters since the start of the node.
    pub slots_lost: u64,
    pub rejected: u64,
    pub clock_offset_millis: i64,
    /// Milliseconds since the Unix epoch. `None` without certificates.
    pub certificate_expiry_millis: Option<u64>,
}

pub struct EventDetector {
    own: String,
    previous: Observation,
    /// When the present failure of a member began, if this node has seen its beginning.
    failing_since: BTreeMap<String, u64>,
    rejected_at: Option<u64>,
    is_offset_reported: bool,
    certificate_reported_at: Option<u64>,
}

impl EventDetector {
    pub fn new(own: &str) -> Self {
        Self {
            own: own.to_owned(),
            previous: Observation::default(),
            failing_since: BTreeMap::new(),
            rejected_at: None,
            is_offset_reported: false,
            certificate_reported_at: None,
        }
    }

    pub fn failing_since(&self, member: &str) -> Option<u64> {
        self.failing_since.get(member).copied()
    }

    /// The events since the last call.
    pub fn observe(&mut self, mut present: Observation, now_millis: u64) -> Vec<Event> {
        let mut events = Vec::new();
        let observer = self.own.clone();
        let mut add = |kind: &str, node: &str, text: String| {
            events.push(Event {
                at_millis: now_millis,
                kind: kind.to_owned(),
                node: node.to_owned(),
                text,
                observer: observer.clone(),
            });
        };
        self.observe_members(&mut present.members, now_millis, &mut add);
        match (self.previous.are_slots_moving, present.are_slots_moving) {
            (false, true) => add("slots_moving", "", "slots are moving to new owners".into()),
            (true, false) => add("slots_settled", "", "all slots are settled".into()),
            _ => {}
        }
        self.observe_own(&present, now_millis, |kind, text| {
            add(kind, &observer, format!("{observer} {text}"));
        });
        self.previous = present;
        events
    }

    fn observe_members(
        &mut self,
        members: &mut BTreeMap<String, MemberState>,
        now_millis: u64,
        add: &mut impl FnMut(&str, &str, String),
    ) {
        use MemberState::{Active, Down, Joining, Leaving, Left, Suspect, Unreachable};

        let was_active = self.previous.members.get(&self.own) == Some(&Active);
        for (name, state) in members.iter_mut() {
            let before = self.previous.members.get(name).copied();
            // The link to a new or returning member connects a moment after gossip has announced it.
            if *state == Unreachable && before != Some(Active) {
                *state = before.unwrap_or(if was_active { Joining } else { Active });
            }
            let (kind, text) = match (before, *state) {
                (Some(before), state) if before == state => continue,
                // Members that a starting node discovers have been there before.
                (None, Active) if !was_active && *name != self.own => continue,
                (None, Suspect | Down | Leaving | Left) | (_, Joining) => continue,
                (Some(Unreachable | Suspect | Down), Active) => ("up", "is up again"),
                (_, Active) => ("joined", "has joined the ring"),
                (_, Unreachable) => ("unreachable", "is unreachable"),
                (_, Suspect) => ("suspected", "is suspected to be down"),
                (_, Down) => ("down", "is down"),
                (_, Leaving) => ("draining", "is shutting down"),
                (_, Left) => ("left", "has left the cluster"),
            };
            if state.is_failure() {
                self.failing_since.entry(name.clone()).or_insert(now_millis);
            }
            add(kind, name, format!("{name} {text}"));
        }
        (self.failing_since).retain(|name, _| members.get(name).is_some_and(|it| it.is_failure()));
    }

    fn observe_own(
        &mut self,
        present: &Observation,
        now_millis: u64,
        mut add: impl FnMut(&str, String),
    ) {
        let has_passed =
            |since: Option<u64>, millis| since.is_none_or(|since| now_millis >= since + millis);
        for begun in without(&present.problems, &self.previous.problems) {
            add(&begun.kind, begun.text.clone());
        }
        for ended in without(&self.previous.problems, &present.problems) {
            let name = ended.kind.replace('_', " ");
            add("resolved", format!("no longer reports \"{name}\""));
        }
        let lost = present.slots_lost.saturating_sub(self.previous.slots_lost);
        if lost > 0 {
            add("slots_lost", format!("has declared {lost} slots lost"));
        }
        if present.rejected > self.previous.rejected {
            if has_passed(self.rejected_at, REJECTIONS_PAUSE_MILLIS) {
                add("rejecting", "is overloaded, and rejects requests".into());
            }
            self.rejected_at = Some(now_millis);
        }
        let offset = present.clock_offset_millis.unsigned_abs();
        if offset > OFFSET_NOTICE_MILLIS && !std::mem::replace(&mut self.is_offset_reported, true) {
            let direction = ["behind", "ahead of"][usize::from(present.clock_offset_millis > 0)];
            let text = format!("has a clock that is {offset} ms {direction} those of its peers");
            add("clock_offset", text);
        }
        self.is_offset_reported &= offset >= OFFSET_NOTICE_MILLIS / 2;
        if let Some(expiry) = present.certificate_expiry_millis
            && expiry < now_millis + CERTIFICATE_NOTICE_MILLIS
            && has_passed(self.certificate_reported_at, DAY_MILLIS)
        {
            self.certificate_reported_at = Some(now_millis);
            let when = match expiry.saturating_sub(now_millis).div_ceil(DAY_MILLIS) {
                0 => "has expired".to_owned(),
                1 => "expires within a day".to_owned(),
                days => format!("expires within {days} days"),
            };
            add(
                "certificate_expiry",
                format!("has a certificate that {when}"),
            );
        }
    }
}

/// The problems whose kinds are not among `others`.
fn without<'a>(problems: &'a [Problem], others: &[Problem]) -> impl Iterator<Item = &'a Problem> {
    (problems.iter()).filter(move |it| others.iter().all(|other| other.kind != it.kind))
}
