//! The possible state of a key, and how operations change it. A value is modelled as a list of ids, each of which
//! stands for the data of one write.
//!
//! A set replaces the list by one id, and an append adds an id.

use crate::history::{
    Change, Condition, Operation, RecordedResponse, Request, Response, ValueId, Version,
};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Register {
    /// The ids of the value; empty if there is no value. `None` if the value is unknown.
    pub(super) ids: Option<Vec<ValueId>>,
    /// The key has at least this version.
    pub(super) version: Version,
    /// The last change has at least this version. All later versions have the same value, and meet a condition on the version.
    pub(super) changed_at: Version,
}

impl Register {
    pub(super) const EMPTY: Self = Self {
        ids: Some(Vec::new()),
        version: Version::new(0, 0, 0),
        changed_at: Version::new(0, 0, 0),
    };
    pub(super) const ANYTHING: Self = Self {
        ids: None,
        version: Version::new(0, 0, 0),
        changed_at: Version::new(0, 0, 0),
    };

    /// The state after an operation with a reply. `None` if this reply is impossible in the current state.
    pub(super) fn after(&self, operation: &Operation, answered: &RecordedResponse) -> Option<Self> {
        let ids = &answered.ids;
        match (operation.request, answered.answer) {
            (_, Response::Hit { value, version, .. }) => {
                let one = [value];
                let ids = if ids.is_empty() { &one } else { &**ids };
                self.shows(ids.len(), ids)?.at_least(version)
            }
            (_, Response::Miss { .. }) => self.shows(0, &[]),
            (Request::Set { value, .. }, Response::Written { version, .. }) => {
                Some(self.above(version)?.changed(Change::Set(value)))
            }
            (_, Response::Written { version, .. }) => {
                Some(self.above(version)?.changed(Change::Delete))
            }
            (
                Request::Update { condition, change },
                Response::Updated {
                    is_applied,
                    length,
                    version,
                },
            ) => {
                let before = self.shows(usize::try_from(length).ok()?, ids)?;
                if is_applied {
                    let before = before.meets(condition)?;
                    // The version is unknown if the reply omits it, but it is above that of the previous value.
                    let version = version.unwrap_or(before.version.next());
                    Some(before.above(version)?.changed(change))
                } else {
                    before.fails(condition, version)
                }
            }
            (_, Response::Updated { .. }) => None,
        }
    }

    /// The state if a write with an unknown outcome takes effect. `None` for a read, and for an update whose condition
    /// cannot be met in the current state.
    pub(super) fn after_unknown(&self, operation: &Operation) -> Option<Self> {
        let after = match operation.request {
            Request::Get => return None,
            Request::Set { value, .. } => self.changed(Change::Set(value)),
            Request::Delete => self.changed(Change::Delete),
            Request::Update { condition, change } => self.meets(condition)?.changed(change),
        };
        Some(Self {
            changed_at: after.version.next(),
            ..after
        })
    }

    /// Returns this state if its value can be the one that a reply shows, and `None` otherwise. `length` is the number
    /// of ids in the reply's value. `known` has these ids, or is empty if the reply omits them.
    fn shows(&self, length: usize, known: &[ValueId]) -> Option<Self> {
        let fits = |ids: &Vec<_>| ids.len() == length && (known.is_empty() || ids == known);
        let is_known = known.len() == length;
        match &self.ids {
            Some(ids) => fits(ids).then(|| self.clone()),
            None => Some(Self {
                ids: is_known.then(|| known.to_vec()),
                ..*self
            }),
        }
    }

    /// Whether this state has the value and the version of another one, and allows every operation that the other allows.
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.ids == other.ids
            && self.version == other.version
            && self.changed_at <= other.changed_at
    }

    pub(super) fn words(&self) -> String {
        let ids = match self.ids.as_deref() {
            None => "anything".to_owned(),
            Some([]) => "nothing".to_owned(),
            Some(ids) => {
                let ids: Vec<_> = ids.iter().map(ValueId::to_string).collect();
                format!("[{}]", ids.join(" "))
            }
        };
        format!("{ids} with version {} or higher", self.version)
    }

    fn at_least(self, version: Version) -> Option<Self> {
        (version >= self.version).then_some(Self { version, ..self })
    }

    fn above(&self, version: Version) -> Option<Self> {
        let is_above = version > self.version;
        is_above.then(|| Self {
            version,
            ..self.clone()
        })
    }

    fn is_empty(&self) -> Option<bool> {
        self.ids.as_ref().map(Vec::is_empty)
    }

    /// Returns this state if the condition can be met in it, and `None` otherwise.
    fn meets(&self, condition: Option<Condition>) -> Option<Self> {
        match condition {
            // `UnchangedSinceNs`, the condition of a Redis WATCH, always passes here, because [`super::watch`] checks
            // it.
            None | Some(Condition::UnchangedSinceNs(_)) => Some(self.clone()),
            Some(Condition::Absent) => (self.is_empty() != Some(false)).then(|| Self {
                ids: Some(Vec::new()),
                ..*self
            }),
            Some(Condition::Version(version)) => {
                (self.is_empty() != Some(true) && version >= self.changed_at).then(|| Self {
                    version: self.version.max(version),
                    ..self.clone()
                })
            }
        }
    }

    /// Returns this state if an update can have been refused in it, because its condition is not met or its change is
    /// impossible. Returns `None` otherwise. `seen` is the version in the reply.
    fn fails(self, condition: Option<Condition>, seen: Option<Version>) -> Option<Self> {
        let is_empty = self.is_empty() == Some(true);
        match condition {
            Some(Condition::Absent) if is_empty => return None,
            Some(Condition::Version(version)) if !is_empty && seen == Some(version) => return None,
            Some(Condition::Absent | Condition::Version(_) | Condition::UnchangedSinceNs(_))
            | None => {}
        }
        match seen {
            Some(version) if !is_empty => self.at_least(version),
            Some(_) | None => Some(self),
        }
    }

    fn changed(&self, change: Change) -> Self {
        let ids = match change {
            Change::Set(value) => Some(vec![value]),
            Change::Delete => Some(Vec::new()),
            Change::Append(value) => self.ids.as_ref().map(|ids| [&**ids, &[value]].concat()),
            Change::Add(added) => self.ids.as_ref().map(|ids| {
                let number = ids.first().copied().unwrap_or_default();
                vec![ValueId(number.0.wrapping_add(added.0))]
            }),
        };
        Self {
            ids,
            version: self.version,
            changed_at: self.version,
        }
    }
}
