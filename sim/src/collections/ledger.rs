//! Compares the elements that clients have added to a collection with those that they have found in it.

use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    Refused,
    Unknown,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) key: String,
    /// The result of the command that added each id. `None` is a success.
    added: BTreeMap<u32, Option<Failure>>,
    /// How often pops and the last read have found each id.
    found: BTreeMap<u32, u64>,
    /// Each pop with an unknown outcome may have removed one element.
    pub(super) unknown_pops: usize,
}

impl Ledger {
    pub(super) fn new(key: String) -> Self {
        Self {
            key,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, id: u32, failure: Option<Failure>) {
        self.added.insert(id, failure);
    }

    pub(super) fn find(&mut self, id: u32, count: u32) {
        *self.found.entry(id).or_default() += u64::from(count);
    }

    /// Describes the first violation. Call it after the last read.
    pub(super) fn violation(&self) -> Option<String> {
        for (id, count) in &self.found {
            if matches!(self.added.get(id), None | Some(Some(Failure::Refused))) {
                return Some(format!(
                    "clients found {id}, which was refused or never added"
                ));
            }
            if *count != 1 {
                return Some(format!("clients found {id} {count} times"));
            }
        }
        let acknowledged = self
            .added
            .iter()
            .filter_map(|(id, failure)| failure.is_none().then_some(id));
        let lost = Vec::from_iter(acknowledged.filter(|id| !self.found.contains_key(id)));
        let pops = self.unknown_pops;
        (lost.len() > pops)
            .then(|| format!("{lost:?} are lost, and {pops} pops have an unknown outcome"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_and_refused_elements_are_violations() {
        for (failure, found, unknown_pops, is_legal) in [
            (None, 1, 0, true),
            (None, 2, 0, false),
            (None, 0, 0, false),
            (None, 0, 1, true),
            (Some(Failure::Unknown), 0, 0, true),
            (Some(Failure::Unknown), 1, 0, true),
            (Some(Failure::Unknown), 2, 1, false),
            (Some(Failure::Refused), 1, 0, false),
        ] {
            let mut ledger = Ledger {
                unknown_pops,
                ..Ledger::default()
            };
            ledger.add(7, failure);
            (0..found).for_each(|_| ledger.find(7, 1));
            assert_eq!(
                ledger.violation().is_none(),
                is_legal,
                "{failure:?}, {found}"
            );
        }
    }
}
