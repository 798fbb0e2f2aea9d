//! Searches for a serial order of the requests on a group of keys that agrees with real time and with all replies.
//!
//! Each value is the id of the request that wrote it. A request without a reply may take effect at any later time, or
//! never. No request takes effect twice.

use std::{collections::BTreeSet, fmt};

use super::KEYS;
use crate::world::Nanos;

/// A key of the group, and its value. `None` is no value.
pub(super) type Access = (usize, Option<u64>);

type Values = [Option<u64>; KEYS];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    Certain,
    Possible,
    None,
}

/// A request as its client saw it.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) name: &'static str,
    pub(super) node: u16,
    pub(super) began: Nanos,
    pub(super) ended: Nanos,
    pub(super) effect: Effect,
    /// What it read before its writes.
    pub(super) reads: Vec<Access>,
    pub(super) writes: Vec<Access>,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            node,
            began,
            ended,
            effect,
            reads,
            writes,
            ..
        } = self;
        write!(
            f,
            "{began}..{ended} ns, {name} at node-{node}, {effect:?}: reads {reads:?}, writes {writes:?}"
        )
    }
}

/// With `may_vanish`, any read may find no value, as after an eviction on some owners.
pub(super) fn is_serializable(operations: &[Operation], may_vanish: bool) -> bool {
    let is_read = |access: &Access| operations.iter().any(|it| it.reads.contains(access));
    // Omitting a request without a reply changes nothing if no one has read what it writes.
    let operations = Vec::from_iter(operations.iter().filter(|it| match it.effect {
        Effect::Certain => true,
        Effect::Possible => it.writes.iter().any(is_read),
        Effect::None => false,
    }));
    assert!(
        operations.len() <= u128::BITS as usize,
        "a group has too many requests"
    );
    // A state is the set of requests that have taken effect, and the values after them.
    let start: (u128, Values) = (0, [None; KEYS]);
    let (mut seen, mut open) = (BTreeSet::from([start]), vec![start]);
    while let Some((done, values)) = open.pop() {
        let is_done = |index: usize| done >> index & 1 == 1;
        let indexed = || operations.iter().enumerate();
        let pending =
            indexed().filter(|(index, it)| !is_done(*index) && it.effect == Effect::Certain);
        let Some(latest) = pending.map(|(_, it)| it.ended).min() else {
            return true;
        };
        for (index, operation) in indexed().filter(|(_, it)| it.began <= latest) {
            let agrees =
                |(key, value): &Access| values[*key] == *value || may_vanish && value.is_none();
            if !is_done(index) && operation.reads.iter().all(agrees) {
                let mut next = (done | 1 << index, values);
                operation
                    .writes
                    .iter()
                    .for_each(|(key, value)| next.1[*key] = *value);
                if seen.insert(next) {
                    open.push(next);
                }
            }
        }
    }
    false
}

/// Whether a request that began after a flush has read a value that was acknowledged before the flush began.
pub(super) fn reads_flushed_value(
    operations: &[Operation],
    (began, ended): (Nanos, Nanos),
) -> bool {
    let earlier = operations
        .iter()
        .filter(|it| it.effect == Effect::Certain && it.ended < began);
    let mut flushed = earlier
        .flat_map(|it| &it.writes)
        .filter(|it| it.1.is_some());
    flushed.any(|access| {
        operations
            .iter()
            .any(|it| it.began > ended && it.reads.contains(access))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation((began, ended): (Nanos, Nanos), reads: &[Access], writes: &[Access]) -> Operation {
        Operation {
            name: "EXEC",
            node: 0,
            began,
            ended,
            effect: Effect::Certain,
            reads: reads.to_vec(),
            writes: writes.to_vec(),
        }
    }

    #[test]
    fn a_read_sees_all_of_a_transaction_or_nothing() {
        let write = operation((0, 10), &[], &[(0, Some(1)), (1, Some(1))]);
        for (first, second) in [(None, None), (None, Some(1)), (Some(1), Some(1))] {
            let read = operation((5, 6), &[(0, first), (1, second)], &[]);
            assert_eq!(
                is_serializable(&[write.clone(), read], false),
                first == second
            );
        }
    }

    #[test]
    fn write_skew_is_a_violation() {
        let one = operation((0, 10), &[(0, None)], &[(1, Some(1))]);
        let other = operation((0, 10), &[(1, None)], &[(0, Some(2))]);
        assert!(!is_serializable(&[one, other], false));
    }

    #[test]
    fn a_later_read_must_agree_with_the_reply_to_the_write() {
        for (effect, value, is_legal) in [
            (Effect::Certain, None, false),
            (Effect::Possible, None, true),
            (Effect::Possible, Some(1), true),
            (Effect::None, Some(1), false),
        ] {
            let write = Operation {
                effect,
                ..operation((0, 1), &[], &[(0, Some(1))])
            };
            let read = operation((2, 3), &[(0, value)], &[]);
            assert_eq!(
                is_serializable(&[write, read], false),
                is_legal,
                "{effect:?}, {value:?}"
            );
        }
    }

    #[test]
    fn a_write_does_not_take_effect_twice() {
        for effect in [Effect::Certain, Effect::Possible] {
            let write = Operation {
                effect,
                ..operation((0, 9), &[], &[(0, Some(1))])
            };
            let update = operation((2, 3), &[(0, Some(1))], &[(0, Some(2))]);
            let read = operation((10, 11), &[(0, Some(1))], &[]);
            assert!(!is_serializable(&[write, update, read], false));
        }
    }
}
