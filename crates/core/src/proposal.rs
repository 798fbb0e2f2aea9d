//! The proposal of a transaction, which stores its intents without a prepare round. `docs/internals/transactions.md` has the
//! rules.

use std::sync::Arc;

use crate::{
    intent::TransactionId,
    key::{Key, Slot},
    patch::Substitute,
    receipts::ReceiptList,
    ring::SlotConfiguration,
    store::{Base, ComparedKey, Holder, Record},
};

/// A transaction that its coordinator has executed on its own copies.
#[derive(Clone, Debug)]
pub struct TransactionProposal {
    pub holder: Holder,
    /// `None` if the transaction changes no key.
    pub id: Option<TransactionId>,
    pub keys: Vec<ProposedKey>,
}

#[derive(Clone, Debug)]
pub struct ProposedKey {
    pub key: Key,
    pub slot: Slot,
    pub configuration: SlotConfiguration,
    pub base: Base,
    pub change: Option<ProposedChange>,
}

#[derive(Clone, Debug)]
pub struct ProposedChange {
    /// The intent, or the new state from which each owner builds the intent. Its version is the ballot.
    pub record: Record,
    /// A patch or a delta of the base.
    pub substitute: Option<Arc<Substitute>>,
    pub receipts: Arc<ReceiptList>,
}

impl ProposedKey {
    pub fn compared(&self) -> ComparedKey<'_> {
        ComparedKey {
            key: &self.key,
            base: &self.base,
            list: self.change.as_ref().map(|it| &*it.receipts),
        }
    }

    /// The size of the key, its value and its list in a message, in bytes.
    pub fn payload_bytes(&self) -> usize {
        let change = self.change.as_ref().map_or(0, |it| {
            let value = it
                .substitute
                .as_ref()
                .map_or(it.record.payload_bytes(), |it| it.payload_bytes());
            value + it.receipts.memory_bytes()
        });
        self.key.bytes().len() + change
    }
}
