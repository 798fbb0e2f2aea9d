//! Stores the records of a copied page. The record of an update and its receipt list arrive in one step. Otherwise a prepare
//! round could find the record with an unknown list, and the open requests of its key would have unknown outcomes.

use std::sync::Arc;

use super::{Applied, Record, Remnants, Store, entry::Position, source::Source};
use crate::{key::Key, receipts::ReceiptList, version::Version};

impl Store {
    /// Like [`Self::merge`], for a record of a page with these remnants.
    pub fn merge_from(
        &self,
        page: &Remnants,
        key: &Key,
        record: &Record,
        now_millis: u64,
    ) -> Applied {
        let probe = self.probe(key);
        let list = list_of(page, probe.position, record.version);
        self.apply(&probe, record, now_millis, Source::Background(list))
    }

    /// Like [`Self::take_over`], for a record of a page with these remnants. A popular value evicts other values.
    pub fn take_over_from(
        &self,
        page: &Remnants,
        key: &Key,
        record: &Record,
        now_millis: u64,
    ) -> Applied {
        let probe = self.probe(key);
        let count = (page.counts).binary_search_by_key(&probe.position.0, |it| it.position);
        let source = Source::Handoff {
            is_popular: count.is_ok(),
            list: list_of(page, probe.position, record.version),
        };
        self.apply(&probe, record, now_millis, source)
    }
}

/// The list of the accept round that has stored this version.
fn list_of(page: &Remnants, position: Position, version: Version) -> Option<&Arc<ReceiptList>> {
    let index = page.receipts.binary_search_by_key(&position.0, |it| it.0);
    Some(&page.receipts[index.ok()?].1).filter(|it| it.ballot == version)
}
