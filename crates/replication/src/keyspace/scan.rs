//! Lists keys in pages.
//!
//! The coordinator asks the reachable owners of each slot for the names of their keys, without values. If all
//! answering owners list a key, the key exists. If only some of them list it, it may have just been written or deleted.
//! The coordinator then reads the key to find out whether it exists.
//!
//! A read quorum must answer, and the coordinator waits briefly for the other owners. It would otherwise overlook a value
//! that one owner has not received yet, and that another has evicted or is still proposing in a chain. For the same
//! reason, it asks the remaining owners through a peer.
//!
//! Keys are ordered by their *position*, a number that consists of the key's slot and a part of its hash. An owner may
//! truncate its answer, and then reports the position at which it stopped. A page ends at the lowest position at which
//! an owner stopped, or before the first slot without a quorum. The next page starts there, so the scan misses no key
//! that exists during the whole scan.
//!
//! Cursors in queries to owners are positions. Clients get shorter cursors, which the module `cursor` computes by
//! rounding positions down.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::join_all};

use super::{
    Keyspace, ScanPage, ScanRequest, cursor,
    query::Recipients,
    tally::{Quorum, SlotTally, Tally},
};
use crate::{
    clock::Monotonic,
    coordinator::{CommandResult, PROMPT_RECORD, RequestError, Unavailable},
    key::{Database, Key, Slot},
    operation::Projection,
    store::{KeyPage, KeysWanted, Store, Value},
    survey::SurveyKind,
    telemetry::Op,
};

/// After searching for this long, the node returns a page even if it has less than half of the requested keys.
const SEARCH_TIME: Duration = Duration::from_millis(50);
/// If the last queried slots contained few keys, the next query covers this many times as many slots.
const SLOTS_GROWTH: usize = 4;
/// Maximum number of concurrent reads that check whether listed keys exist.
const CONCURRENT_LOOKUPS: usize = 64;

/// Position of a key, and the key as it is stored.
type PositionedKey = (u64, Bytes);

impl Keyspace {
    /// Returns a page of the keys with a prefix. A key that exists from the first request of a scan to the last
    /// response is in one of the pages, even if nodes fail, join or leave.
    ///
    /// # Errors
    /// [`RequestError`]. A scan changes nothing, so a retry is safe.
    pub async fn scan(&self, request: ScanRequest) -> Result<ScanPage, RequestError> {
        let began = self.context.clock.monotonic();
        // Without the box, the futures of callers nest deeper than the compiler's recursion limit.
        let page = self.page(request, began).boxed().await;
        let outcome = page.as_ref().map(|_| false);
        self.coordinator.count_ended(Op::Scan, outcome, began);
        page
    }

    async fn page(&self, request: ScanRequest, began: Monotonic) -> Result<ScanPage, RequestError> {
        let clock = &self.context.clock;
        let soon = (began + SEARCH_TIME).min(request.deadline);
        let keys_max = request.keys_max.max(1);
        let first = cursor::decode(request.cursor);
        let mut wanted = KeysWanted {
            database: request.database,
            prefix: request.prefix,
            cursor: first,
            keys_max,
        };
        let (mut page, mut slots) = (ScanPage::default(), self.slots_to_query(keys_max)?);
        loop {
            let mut part = match self.list(&wanted, slots, request.deadline).await {
                Ok(part) => part,
                // The page is complete up to its cursor, so it can be returned. If the error persists, the request for
                // the next page reports it.
                Err(_) if page.next_cursor.map(cursor::decode) > Some(first) => return Ok(page),
                Err(error) => return Err(error),
            };
            let found = page.keys.len() + part.keys.len();
            let is_enough = found * 2 >= keys_max || clock.monotonic() >= soon;
            page.next_cursor = part.next_cursor.map(cursor::encode);
            let next_begin = page.next_cursor.map(cursor::decode);
            // The search continues until the page's `next_cursor` is past the cursor of the request. Otherwise the
            // client would request the same page forever.
            let is_end = next_begin.is_none_or(|begin| is_enough && begin > first);
            if let Some(begin) = next_begin.filter(|_| is_end) {
                // The cursor for the client is rounded down, so the next page starts at `begin`. Removes the keys that
                // the next page will contain.
                while part
                    .keys
                    .pop_if(|key| self.position_of(key) >= begin)
                    .is_some()
                {}
            }
            page.keys.extend(part.keys.iter().map(name_of));
            let Some(next) = part.next_cursor.filter(|_| !is_end) else {
                return Ok(page);
            };
            wanted.cursor = next;
            // Several positions may round down to the same client cursor. If the page already has `keys_max` keys but
            // its cursor has not advanced, the loop adds one key at a time until the cursor advances.
            wanted.keys_max = keys_max.saturating_sub(page.keys.len()).max(1);
            slots = slots.saturating_mul(SLOTS_GROWTH);
        }
    }

    /// The cursor of a position that `seed` selects. The cursors of a scan are ascending numbers.
    #[must_use]
    pub fn random_cursor(&self, seed: u64) -> u64 {
        let end = u64::from(self.context.store.slots()) * Store::cursor_of(Slot(1));
        cursor::encode(seed.checked_rem(end).unwrap_or(seed))
    }

    /// Returns the value of a key that a scan has listed. The read is no access.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn peek(
        &self,
        key: &Key,
        deadline: Monotonic,
    ) -> Result<Option<Value>, RequestError> {
        let done = self.read_listed(key, PROMPT_RECORD, deadline).await?;
        Ok(done.hit.map(|hit| hit.value))
    }

    async fn read_listed(
        &self,
        key: &Key,
        projection: Projection,
        deadline: Monotonic,
    ) -> Result<CommandResult, RequestError> {
        let lease = self.leases.as_ref().and_then(|it| it.of(key));
        (self.coordinator)
            .read_for_scan(key, projection, lease, deadline)
            .await
    }

    fn position_of(&self, stored: &Bytes) -> u64 {
        self.context.store.place_of(&Key::new(stored.clone()))
    }

    /// Estimates how many slots to query to find `keys` keys, from the number of entries per slot on this node. If this
    /// node has no entries, returns the number of all slots.
    pub(super) fn slots_to_query(&self, keys: usize) -> Result<usize, Unavailable> {
        let snapshot = self.context.map.snapshot.load();
        let first = snapshot
            .configuration(Slot(0))
            .ok_or(Unavailable::Joining)?;
        let slots = snapshot.slots().count();
        let members = self.context.view.borrow().present().count().max(1);
        let owned = slots * first.owners().len().min(members) / members;
        let entries = self.context.store.stats().entries;
        let enough = (2 * keys).saturating_mul(owned.max(1)).checked_div(entries);
        Ok(enough.map_or(slots, |enough| enough + 1))
    }

    /// Lists keys of up to `slots` slots, starting at the cursor.
    pub(super) async fn list(
        &self,
        wanted: &KeysWanted,
        slots: usize,
        deadline: Monotonic,
    ) -> Result<KeyPage, RequestError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let snapshot = self.context.map.snapshot.load();
            let all = snapshot
                .slots()
                .filter(|slot| reaches(*slot, wanted.cursor) && self.covers(*slot));
            let mut tally = self.tally(Quorum::Reachable, all.take(slots))?;
            let Some(last) = tally.slots.last() else {
                return Ok(KeyPage::default());
            };
            let after = last.slot.0.checked_add(1).map(Slot);
            let end = after.filter(|slot| snapshot.configuration(*slot).is_some());
            let subject = SurveyKind::Keys(wanted.clone());
            self.query(&mut tally, Recipients::All, &subject, deadline)
                .await;
            self.relay(&mut tally, wanted, deadline).await;
            let listed = self.merge_keys(&tally, wanted, end.map(Store::cursor_of));
            let configurations = tally.slots.iter().map(|it| &it.configuration);
            if listed.next_cursor.is_none_or(|next| next > wanted.cursor)
                && (!tally.has_readers()
                    || self.revoke_absent(configurations, &tally.answered).await)
            {
                return self.confirm(listed, wanted.cursor, deadline).await;
            }
            let incomplete = tally.first_incomplete();
            if let Some(unavailable) =
                incomplete.and_then(|incomplete| self.unreachable(&tally, incomplete))
            {
                return Err(unavailable.into());
            }
            if !self.await_change(&tally, attempts, deadline).await {
                return Err(RequestError::ReadTimeout {
                    answered: incomplete.map_or(0, SlotTally::answers),
                    needed: incomplete.map_or(1, |incomplete| tally.needed(incomplete)),
                });
            }
        }
    }

    /// Merges the answers of the owners. `end` is the position after the queried slots.
    fn merge_keys(&self, tally: &Tally, wanted: &KeysWanted, end: Option<u64>) -> KeyList {
        let counted = tally.replies.iter().filter(|reply| reply.counts());
        let ends = counted.clone().filter_map(|it| it.result.keys.next_cursor);
        let incomplete = tally
            .first_incomplete()
            .map(|slot_tally| Store::cursor_of(slot_tally.slot));
        let mut next_cursor = ends.chain(incomplete).chain(end).min();
        let mut named: BTreeMap<PositionedKey, usize> = BTreeMap::new();
        let with_intents = counted.clone().flat_map(|it| &it.result.keys.with_intents);
        let with_intents = HashSet::<&Bytes>::from_iter(with_intents);
        for reply in counted {
            for key in &reply.result.keys.keys {
                let position = self.position_of(key);
                let is_passed = next_cursor.is_none_or(|next| position < next);
                let slot_tally = slot_index(tally, position);
                if is_passed
                    && position >= wanted.cursor
                    && slot_tally.is_some_and(|it| reply.counts_for(it))
                {
                    *named.entry((position, key.clone())).or_default() += 1;
                }
            }
        }
        let cut = named
            .keys()
            .nth(wanted.keys_max)
            .map(|(position, _)| *position);
        if let Some(cut) = cut {
            // Keys with the same position must be in the same page. If more than `keys_max` keys share the first
            // position, the page includes all of them, so that the cursor advances.
            let first = named.keys().next().map(|(position, _)| *position);
            let cut = if Some(cut) == first { cut + 1 } else { cut };
            named.retain(|(position, _), _| *position < cut);
            next_cursor = Some(cut);
        }
        let answers = |position| {
            let slot_tally = slot_index(tally, position);
            slot_tally.map_or(0, |slot_tally| tally.slots[slot_tally].votes.len())
        };
        let keys = named.into_iter();
        let keys = keys.map(|((position, key), names)| ListedKey {
            is_certain: names == answers(position) && !with_intents.contains(&key),
            position,
            key,
        });
        KeyList {
            keys: keys.collect(),
            next_cursor,
        }
    }

    /// Reads the keys that only some of the answering owners have listed. The page ends before a key whose read fails.
    async fn confirm(
        &self,
        listed: KeyList,
        cursor: u64,
        deadline: Monotonic,
    ) -> Result<KeyPage, RequestError> {
        let mut keys = Vec::with_capacity(listed.keys.len());
        for chunk in listed.keys.chunks(CONCURRENT_LOOKUPS) {
            let lookups = chunk.iter().map(|named| async {
                if named.is_certain || self.is_for_deletion {
                    return Ok(true);
                }
                let key = Key::new(named.key.clone());
                let read = self.read_listed(&key, Projection::Version, deadline);
                read.await.map(|done| done.found)
            });
            for (named, exists) in chunk.iter().zip(join_all(lookups).await) {
                match exists {
                    Ok(true) => keys.push(named.key.clone()),
                    Ok(false) => {}
                    Err(error) if named.position <= cursor => return Err(error),
                    Err(_) => {
                        let next_cursor = Some(named.position);
                        return Ok(KeyPage {
                            keys,
                            next_cursor,
                            ..KeyPage::default()
                        });
                    }
                }
            }
        }
        let next_cursor = listed.next_cursor;
        Ok(KeyPage {
            keys,
            next_cursor,
            ..KeyPage::default()
        })
    }
}

/// Keys that owners have listed, in order of their positions.
struct KeyList {
    keys: Vec<ListedKey>,
    next_cursor: Option<u64>,
}

struct ListedKey {
    position: u64,
    key: Bytes,
    /// Whether all answering owners have listed the key, and none has an intent or a hidden envelope. Otherwise the
    /// coordinator must read it to learn whether it exists.
    is_certain: bool,
}

/// Whether a slot contains the position `cursor` or a later one.
fn reaches(slot: Slot, cursor: u64) -> bool {
    let next = slot.0.checked_add(1);
    next.is_none_or(|next| Store::cursor_of(Slot(next)) > cursor)
}

/// Index in `tally.slots` of the slot that contains a position.
fn slot_index(tally: &Tally, position: u64) -> Option<usize> {
    let after = tally
        .slots
        .partition_point(|slot_tally| Store::cursor_of(slot_tally.slot) <= position);
    after.checked_sub(1)
}

/// The key as clients see it: the stored key without the prefix, if any, that identifies its Redis database.
fn name_of(stored: &Bytes) -> Bytes {
    let (_, name) = Database::of_stored(stored);
    stored.slice_ref(name)
}
