//! The messages that wait for a barrier, so that subscribers get the events of a key in the order of its revisions. No I/O.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::{store::Revision, subscription::Topic};

pub(super) struct Message {
    pub(super) channel: Topic,
    pub(super) payload: Bytes,
    /// For a keyspace event, the hash of its key and its revision.
    pub(super) order: Option<(u64, Revision)>,
}

impl Message {
    fn bytes(&self) -> usize {
        self.channel.name.len() + self.payload.len() + size_of::<Self>()
    }
}

/// The messages in the order of arrival, except that the events of each key are sorted.
#[derive(Default)]
pub(super) struct HeldMessages {
    messages: VecDeque<Message>,
    bytes: usize,
}

impl HeldMessages {
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, message: Message) {
        self.bytes += message.bytes();
        self.messages.push_back(message);
    }

    /// Sorts the events of each key among their places, and removes the first `count` messages. Also removes the messages that
    /// then precede the next event.
    pub(super) fn release(&mut self, count: usize) -> Vec<Message> {
        let mut places = BTreeMap::<u64, Vec<(Revision, usize)>>::new();
        for (place, message) in self.messages.iter().enumerate() {
            if let Some((key, revision)) = message.order {
                places.entry(key).or_default().push((revision, place));
            }
        }
        let mut sources = Vec::from_iter(0..self.messages.len());
        for events in places.into_values().filter(|it| !it.is_sorted()) {
            let mut sorted = events.clone();
            sorted.sort_unstable();
            events
                .iter()
                .zip(sorted)
                .for_each(|((_, place), (_, source))| sources[*place] = source);
        }
        let mut all = Vec::from_iter(self.messages.drain(..).map(Some));
        let mut released = Vec::from_iter(sources.into_iter().filter_map(|it| all[it].take()));
        let next_event = released
            .iter()
            .skip(count)
            .position(|it| it.order.is_some());
        self.messages = next_event
            .map(|it| released.split_off(count + it))
            .unwrap_or_default()
            .into();
        self.bytes -= released.iter().map(Message::bytes).sum::<usize>();
        released
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        subscription::TopicKind,
        version::{Stamp, Version},
    };

    #[test]
    fn a_late_event_takes_the_place_of_a_newer_one_of_its_key() {
        let mut held = HeldMessages::default();
        // The letter is the key, and the digit the version. `-` is no event.
        for name in ["a5", "b7", "-0", "a3", "a5", "-1", "b8"] {
            let [key, digit] = [0, 1].map(|it| u64::from(name.as_bytes()[it]));
            let revision = Revision::written(Version::new(Stamp::from_raw(digit), 1));
            held.push(Message {
                channel: Topic {
                    kind: TopicKind::Channel,
                    name: Bytes::new(),
                },
                payload: name.into(),
                order: (!name.starts_with('-')).then_some((key, revision)),
            });
        }
        let mut release =
            |count| Vec::from_iter(held.release(count).into_iter().map(|it| it.payload));
        assert_eq!(release(2), ["a3", "b7", "-0"]);
        assert_eq!(release(2), ["a5", "a5", "-1"]);
        assert_eq!(release(1), ["b8"]);
        assert_eq!((held.len(), held.bytes()), (0, 0));
    }
}
