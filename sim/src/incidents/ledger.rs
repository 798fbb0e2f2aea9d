//! The writes of one cluster's clients, and from them the contents that each key may have.
//!
//! A key must have its last acknowledged write, or any write without an acknowledgement. A miss is excused only if the
//! script has destroyed the memory and the directories of a write quorum of the key's owners. The operator's commands
//! excuse nothing, because the operator only follows the cluster's advice.

use std::collections::BTreeMap;

use crate::history::Invariant;

/// The value of a key. `None` is a miss.
pub(super) type Content = Option<String>;

/// A write that has begun.
pub(super) struct Write {
    pub(super) key: usize,
    pub(super) content: Content,
    serial: u64,
}

#[derive(Default)]
struct KeyWrites {
    acknowledged: Content,
    acknowledged_serial: u64,
    /// The writes without an acknowledgement, by serial number.
    open: BTreeMap<u64, Content>,
    /// Writes up to this serial number may be lost.
    excused_serial: u64,
}

pub(super) struct Ledger {
    /// Name of the cluster, with which each of its values starts.
    cluster: &'static str,
    keys: BTreeMap<usize, KeyWrites>,
    serial: u64,
}

impl Ledger {
    pub(super) const fn new(cluster: &'static str) -> Self {
        Self {
            cluster,
            keys: BTreeMap::new(),
            serial: 0,
        }
    }

    /// Begins a set with a unique value, or a delete. The writes of one key must not overlap.
    pub(super) fn begin(&mut self, key: usize, is_delete: bool) -> Write {
        self.serial += 1;
        let serial = self.serial;
        let content = (!is_delete).then(|| format!("{}-{serial}", self.cluster));
        let open = &mut self.keys.entry(key).or_default().open;
        open.insert(serial, content.clone());
        Write {
            key,
            content,
            serial,
        }
    }

    pub(super) fn acknowledge(&mut self, write: Write) {
        let writes = self.keys.entry(write.key).or_default();
        writes.open.remove(&write.serial);
        (writes.acknowledged, writes.acknowledged_serial) = (write.content, write.serial);
    }

    /// Allows the loss of the writes of a key that have begun so far.
    pub(super) fn excuse(&mut self, key: usize) {
        self.keys.entry(key).or_default().excused_serial = self.serial;
    }

    pub(super) fn is_foreign(&self, found: &Content) -> bool {
        (found.as_ref()).is_some_and(|it| !it.starts_with(self.cluster))
    }

    /// The invariant that a key with this content violates, and what the key should contain.
    pub(super) fn judge(&self, key: usize, found: &Content) -> Option<(Invariant, Content)> {
        let unwritten = KeyWrites::default();
        let writes = self.keys.get(&key).unwrap_or(&unwritten);
        let is_legal = *found == writes.acknowledged
            || writes.open.values().any(|it| it == found)
            || (found.is_none() && writes.acknowledged_serial <= writes.excused_serial);
        let invariant = match &writes.acknowledged {
            _ if self.is_foreign(found) => Invariant::NoInvention,
            Some(_) => Invariant::Durability,
            None => Invariant::NoResurrection,
        };
        (!is_legal).then(|| (invariant, writes.acknowledged.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(ledger: &mut Ledger, is_delete: bool) -> Content {
        let write = ledger.begin(0, is_delete);
        let content = write.content.clone();
        ledger.acknowledge(write);
        content
    }

    fn violated(ledger: &Ledger, found: &Content) -> Option<Invariant> {
        ledger.judge(0, found).map(|it| it.0)
    }

    #[test]
    fn a_key_has_its_last_acknowledged_write_or_an_open_one() {
        let ledger = &mut Ledger::new("production");
        let (old, new) = (write(ledger, false), write(ledger, false));
        let open = ledger.begin(0, false).content;
        assert_eq!(violated(ledger, &new), None);
        assert_eq!(violated(ledger, &open), None);
        assert_eq!(violated(ledger, &old), Some(Invariant::Durability));
        assert_eq!(violated(ledger, &None), Some(Invariant::Durability));
        let foreign = Some("staging-2".to_owned());
        assert_eq!(violated(ledger, &foreign), Some(Invariant::NoInvention));
        write(ledger, true);
        assert_eq!(violated(ledger, &new), Some(Invariant::NoResurrection));
    }

    #[test]
    fn an_excuse_covers_only_the_loss_of_earlier_writes() {
        let ledger = &mut Ledger::new("production");
        let old = write(ledger, false);
        write(ledger, false);
        ledger.excuse(0);
        assert_eq!(violated(ledger, &None), None);
        assert_eq!(violated(ledger, &old), Some(Invariant::Durability));
        write(ledger, false);
        assert_eq!(violated(ledger, &None), Some(Invariant::Durability));
    }
}
