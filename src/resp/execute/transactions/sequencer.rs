//! Takes the transactions that other nodes forward to this one.

use std::{collections::HashMap, sync::Arc};

use shard_cache_membership::identity::NodeId;

use super::{
    encoding,
    group::Part,
    jobs::{Job, Recipient},
};
use crate::{
    clock::Monotonic,
    coordinator::{ForwardOutcome, ReceivedForward, SEQUENCED_FOR},
    resp::{
        Port,
        execute::{
            reply_order::ReplyPlace,
            requests::{Requests, Route},
        },
    },
    sync::lock,
};

/// With this many waiting updates and jobs, the node takes no forward.
const WAITING_MAX: usize = 16_384;
/// Maximum number of keys whose origins the sequencer remembers.
const KEYS_MAX: usize = 8192;

struct Use {
    /// `None` is this node.
    origin: Option<NodeId>,
    at: Monotonic,
    /// Until then, the key counts as used by several origins.
    shared_until: Monotonic,
}

/// The last use of each sequenced key. An origin stops forwarding a key that no other origin uses.
#[derive(Default)]
pub(super) struct SharedKeys(HashMap<u64, Use>);

impl SharedKeys {
    /// Returns whether another origin has used the key recently.
    pub(super) fn note(&mut self, hash: u64, origin: Option<NodeId>, now: Monotonic) -> bool {
        if self.0.len() >= KEYS_MAX {
            self.0.retain(|_, it| it.shared_until > now);
            if self.0.len() >= KEYS_MAX / 2 {
                self.0.clear();
            }
        }
        let last = self.0.entry(hash).or_insert(Use {
            origin,
            at: now,
            shared_until: Monotonic::ZERO,
        });
        if last.origin != origin {
            last.shared_until = last.at + SEQUENCED_FOR;
        }
        (last.origin, last.at) = (origin, now);
        last.shared_until > now
    }
}

impl Port {
    /// Lets this node be the sequencer.
    pub(in crate::resp) fn take_forwards(self: &Arc<Self>) {
        let port = Arc::downgrade(self);
        self.guard
            .coordinator
            .transactions
            .set_transaction_executor(move |forward| {
                port.upgrade().is_some_and(|it| it.take_forward(forward))
            });
    }

    fn take_forward(self: &Arc<Self>, forward: ReceivedForward) -> bool {
        let guard = Arc::clone(&self.guard);
        let decoded = (guard.coordinator.updates_waiting() < WAITING_MAX)
            .then(|| encoding::decode_forward(self, forward.payload.clone()));
        let Some((members, found)) = decoded.flatten() else {
            return false;
        };
        let span = forward
            .trace
            .as_ref()
            .and_then(|it| guard.tracer.begin_operation("sequencer", it));
        let (trace, now) = (
            span.as_ref().map(|it| Arc::clone(it.scope())),
            guard.clock.monotonic(),
        );
        let requests = Requests {
            route: Route::new(self),
            arrived: now,
            trace,
            place: ReplyPlace::Combined,
            accepts_local: false,
        };
        let part = Arc::new(Part {
            members,
            forward: Some(forward.id),
            avoids_copies: false,
        });

        let mut hashes = part.hashes();
        hashes.extend(&found);
        hashes
            .iter()
            .for_each(|it| guard.coordinator.note_sequenced(*it, now));
        {
            let mut shared = lock(&self.transactions.shared_keys);
            hashes.retain(|it| shared.note(*it, Some(forward.origin), now));
        }
        let answer = move |outcome| {
            span.into_iter().for_each(|mut it| it.succeed());
            guard.coordinator.transactions.answer_forward(
                &forward,
                match outcome {
                    ForwardOutcome::Executed(results) => {
                        ForwardOutcome::Executed(encoding::with_shared_keys(&results, hashes))
                    }
                    other => other,
                },
            );
        };
        let mut job = Job::new(part, requests, Recipient::Origin(Box::new(answer)));
        job.add_keys(&found);
        job.submit();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_shared_until_one_origin_has_been_alone_for_a_while() {
        let (mut keys, peer, start) = (
            SharedKeys::default(),
            Some(NodeId(7)),
            Monotonic::from_secs(5),
        );
        assert!(!keys.note(1, None, start) && !keys.note(2, peer, start));
        assert!(keys.note(1, peer, start + SEQUENCED_FOR / 2));
        assert!(!keys.note(1, peer, start + SEQUENCED_FOR));
    }
}
