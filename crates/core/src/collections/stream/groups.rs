//! Consumer groups, their consumers, and the *pending* entries, which a consumer has received and not acknowledged. Times are
//! in milliseconds since the Unix epoch.
//!
//! The [index] has these keys and payloads:
//!
//! ```text
//! 1 | group                  ->  last delivered id | entries read
//! 2 | group | consumer       ->  seen at | active at
//! 3 | group | id             ->  delivered at | deliveries | consumer
//! 4 | group | consumer | id  ->  nothing
//! ```

use std::ops::RangeInclusive;

use super::{Stream, StreamId};
use crate::collections::{
    Collection as _,
    index::{self, put_name, take_name, take_u64},
};

const GROUPS: u8 = 1;
const CONSUMERS: u8 = 2;
const PENDING: u8 = 3;
const PENDING_OF_CONSUMER: u8 = 4;
/// Stands for `None` in a payload.
const UNKNOWN: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Group {
    pub last_delivered_id: StreamId,
    /// How many entries the stream had got up to that id. `None` if deletions have made that unknown.
    pub entries_read: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Consumer {
    /// When it has last tried to read or claim.
    pub seen_at: u64,
    /// When it has last received an entry.
    pub active_at: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pending {
    pub consumer: Vec<u8>,
    pub delivered_at: u64,
    pub deliveries: u64,
}

fn key(tag: u8, names: &[&[u8]]) -> Vec<u8> {
    let mut key = vec![tag];
    names.iter().for_each(|name| put_name(name, &mut key));
    key
}

fn with_id(prefix: &[u8], id: StreamId) -> Vec<u8> {
    [prefix, &id.to_bytes()].concat()
}

fn take_optional(bytes: &mut &[u8]) -> Option<u64> {
    Some(take_u64(bytes)).filter(|it| *it != UNKNOWN)
}

fn decode_group(mut payload: &[u8]) -> Group {
    Group {
        last_delivered_id: StreamId::take(&mut payload),
        entries_read: take_optional(&mut payload),
    }
}

fn decode_consumer(mut payload: &[u8]) -> Consumer {
    Consumer {
        seen_at: take_u64(&mut payload),
        active_at: take_optional(&mut payload),
    }
}

impl Stream {
    /// The names that follow `prefix` in the index, in the order of their bytes, with their payloads.
    fn named<T>(
        &self,
        prefix: &[u8],
        decode: fn(&[u8]) -> T,
    ) -> impl ExactSizeIterator<Item = (Vec<u8>, T)> + use<'_, T> {
        let entries = index::iter(
            &self.tree,
            index::ranks_of_prefix(&self.tree, prefix),
            prefix.len(),
        );
        entries.map(move |mut entry| (take_name(&mut entry), decode(entry)))
    }

    pub fn group(&self, name: &[u8]) -> Option<Group> {
        index::get(&self.tree, &key(GROUPS, &[name])).map(decode_group)
    }

    pub fn groups(&self) -> impl ExactSizeIterator<Item = (Vec<u8>, Group)> {
        self.named(&[GROUPS], decode_group)
    }

    pub fn set_group(&mut self, name: &[u8], group: Group) {
        let read = group.entries_read.unwrap_or(UNKNOWN).to_be_bytes();
        self.set(
            &key(GROUPS, &[name]),
            Some(&[&group.last_delivered_id.to_bytes()[..], &read].concat()),
        );
    }

    /// Removes a group with its consumers and pending entries. Returns whether it existed.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        for tag in [CONSUMERS, PENDING, PENDING_OF_CONSUMER] {
            index::remove_all(&mut self.tree, &key(tag, &[name]));
        }
        self.set(&key(GROUPS, &[name]), None)
    }

    pub fn consumer(&self, group: &[u8], name: &[u8]) -> Option<Consumer> {
        index::get(&self.tree, &key(CONSUMERS, &[group, name])).map(decode_consumer)
    }

    pub fn consumers(
        &self,
        group: &[u8],
    ) -> impl ExactSizeIterator<Item = (Vec<u8>, Consumer)> + use<'_> {
        self.named(&key(CONSUMERS, &[group]), decode_consumer)
    }

    pub fn set_consumer(&mut self, group: &[u8], name: &[u8], consumer: Consumer) {
        let times = [consumer.seen_at, consumer.active_at.unwrap_or(UNKNOWN)].map(u64::to_be_bytes);
        self.set(&key(CONSUMERS, &[group, name]), Some(times.as_flattened()));
    }

    /// Removes a consumer with its pending entries. Returns their number, or `None` if there is no such consumer.
    pub fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> Option<usize> {
        let ids =
            Vec::from_iter(self.pending_ids(group, Some(name), StreamId::MIN..=StreamId::MAX));
        for id in &ids {
            self.set_pending(group, *id, None);
        }
        self.set(&key(CONSUMERS, &[group, name]), None)
            .then_some(ids.len())
    }

    pub fn pending(&self, group: &[u8], id: StreamId) -> Option<Pending> {
        let payload = &mut index::get(&self.tree, &with_id(&key(PENDING, &[group]), id))?;
        Some(Pending {
            delivered_at: take_u64(payload),
            deliveries: take_u64(payload),
            consumer: payload.to_vec(),
        })
    }

    /// The pending entries of a group, or of one of its consumers.
    pub fn pending_ids(
        &self,
        group: &[u8],
        consumer: Option<&[u8]>,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = StreamId> + ExactSizeIterator + use<'_> {
        let prefix = match consumer {
            None => key(PENDING, &[group]),
            Some(consumer) => key(PENDING_OF_CONSUMER, &[group, consumer]),
        };
        let ranks = index::ranks(
            &self.tree,
            &with_id(&prefix, *ids.start()),
            &with_id(&prefix, *ids.end()),
        );
        index::iter(&self.tree, ranks, prefix.len()).map(|mut entry| StreamId::take(&mut entry))
    }

    /// Sets or removes a pending entry. Returns whether the entry was pending before.
    pub fn set_pending(&mut self, group: &[u8], id: StreamId, new: Option<&Pending>) -> bool {
        let of_consumer =
            |it: &Pending| with_id(&key(PENDING_OF_CONSUMER, &[group, &it.consumer]), id);
        let old = self.pending(group, id);
        if let Some(old) = old
            .as_ref()
            .filter(|old| new.is_none_or(|new| new.consumer != old.consumer))
        {
            self.set(&of_consumer(old), None);
        }
        if let Some(new) = new {
            self.set(&of_consumer(new), Some(&[]));
        }
        let payload = new.map(|it| {
            [
                &it.delivered_at.to_be_bytes()[..],
                &it.deliveries.to_be_bytes(),
                &it.consumer,
            ]
            .concat()
        });
        self.set(&with_id(&key(PENDING, &[group]), id), payload.as_deref());
        old.is_some()
    }

    /// Whether an entry at or after `id` was deleted from the middle of the stream.
    fn has_gap_from(&self, id: StreamId) -> bool {
        let deleted = self.counters().max_deleted_id;
        !self.is_empty() && deleted != StreamId::MIN && deleted >= self.first_id().max(id)
    }

    /// How many entries the stream had got up to an id, if that follows from its counters.
    pub fn entries_up_to(&self, id: StreamId) -> Option<u64> {
        let (counters, first) = (self.counters(), self.first_id());
        if counters.entries_added == 0
            || id == counters.last_id
            || (self.is_empty() && id < counters.last_id)
        {
            return Some(counters.entries_added);
        }
        let trimmed = counters.entries_added.saturating_sub(self.len() as u64);
        (id <= first && !self.has_gap_from(first)).then_some(trimmed + u64::from(id == first))
    }

    /// The number of entries that a group has read, if it can be trusted.
    fn entries_read(&self, group: Group) -> Option<u64> {
        let has_missed_entries = self.is_empty() || group.last_delivered_id < self.first_id();
        let counted = group
            .entries_read
            .filter(|_| !has_missed_entries && !self.has_gap_from(group.last_delivered_id));
        counted.or_else(|| self.entries_up_to(group.last_delivered_id))
    }

    /// The number of entries that a group has not received yet, if it is known.
    pub fn lag(&self, group: Group) -> Option<u64> {
        Some(
            self.counters()
                .entries_added
                .saturating_sub(self.entries_read(group)?),
        )
    }

    /// The state of a group after it has received the next `count` entries, the last of which has the id `last`.
    pub fn advanced(&self, group: Group, count: usize, last: StreamId) -> Group {
        let counted = self
            .entries_read(group)
            .map(|it| it.saturating_add(count as u64));
        Group {
            last_delivered_id: last,
            entries_read: counted.or_else(|| self.entries_up_to(last)),
        }
    }
}
