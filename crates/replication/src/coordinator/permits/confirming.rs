//! Makes this node's copies clean in the background: whole slots by comparing their digests with all owners, and the keys that other
//! nodes have asked for by quorum reads.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use shard_cache_membership::identity::NodeId;

use super::PermitCoordinator;
use crate::{
    clock::Monotonic,
    coordinator::{BATCH_KEYS_MAX, Detail, RequestOptions},
    key::Slot,
    local_reads::Readable,
    operation::Projection,
    permits::{PermitMessage, PermitReply},
    slot_set::SlotSet,
};

/// The pause between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(20);
/// The pause while further slots wait for their comparison, as all do after a reset.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(2);
const STEP_TIMEOUT: Duration = Duration::from_millis(250);
/// One step compares slots with about this many keys, because making a slot whole takes time in proportion to its keys.
const STEP_KEYS: usize = 1 << 16;
/// The bounds of the slots in one step, which takes a round trip. The maximum keeps the message below 16 KiB, above which links
/// let smaller operations pass it.
const STEP_SLOTS_MIN: usize = 128;
const STEP_SLOTS_MAX: usize = 960;
/// The pause after a comparison of a slot. It doubles with each failure, because owners that evict never agree.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// When a slot may be compared again, and the last pause.
#[derive(Clone, Copy, Default)]
struct Backoff {
    until: Monotonic,
    pause: Duration,
}

impl PermitCoordinator {
    pub(super) async fn confirm(&self) {
        let context = &*self.context;
        let mut backoffs = vec![Backoff::default(); context.store.slots().into()];
        loop {
            context.reader.has_work.notified().await;
            let (has_backlog, ()) =
                join(self.compare_slots(&mut backoffs), self.read_unconfirmed()).await;
            let pause = match has_backlog {
                true => BACKLOG_INTERVAL,
                false => STEP_INTERVAL,
            };
            context.clock.sleep(pause).await;
        }
    }

    async fn read_unconfirmed(&self) {
        let (keys, now) = (
            self.context.reader.take_unconfirmed(),
            self.context.clock.monotonic(),
        );
        let options = RequestOptions {
            detail: Detail::WithoutAccess,
            accepts_local: true,
            ..RequestOptions::quorum(now, now + STEP_TIMEOUT)
        };
        join_all(
            keys.chunks(BATCH_KEYS_MAX)
                .map(|it| self.reads.read_together(it, Projection::Version, options)),
        )
        .await;
    }

    /// Returns whether further slots may be due, and comparing them is promising.
    async fn compare_slots(&self, backoffs: &mut [Backoff]) -> bool {
        let (context, now) = (&*self.context, self.context.clock.now());
        let as_of = context.hybrid.stamp(now.wall_millis);
        let readable: Option<Arc<Readable>> = context.reader.readable().clone();
        let lacking = context.reader.take_lacking(context.store.slots());
        let due = lacking.filter(|it| {
            now.monotonic >= backoffs[it.index()].until && !context.store.is_whole(*it)
        });
        let comparable = due.filter_map(|slot| {
            Some((
                slot,
                self.peers_of(readable.as_ref()?, slot)?,
                context.store.whole_digest(slot)?,
            ))
        });
        let step_slots = self.step_slots(readable.as_deref());
        let compared = Vec::from_iter(comparable.take(step_slots));
        let (is_full, mut whole_count) = (compared.len() == step_slots, 0);
        if is_full {
            context.reader.has_work.notify_one();
        }
        let mut by_peer = BTreeMap::<_, Vec<_>>::new();
        for (slot, peers, digest) in &compared {
            peers
                .iter()
                .for_each(|it| by_peer.entry(*it).or_default().push((*slot, *digest)));
        }
        let answers = join_all(by_peer.into_iter().map(|(peer, digests)| async move {
            match self
                .ask(peer, PermitMessage::Compare { digests }, STEP_TIMEOUT)
                .await
            {
                Some(PermitReply::Compared { equal }) => (peer, equal),
                _ => (peer, SlotSet::new()),
            }
        }));
        let equal = BTreeMap::from_iter(answers.await);
        for (slot, peers, digest) in compared {
            let is_whole = peers.iter().all(|it| equal[it].contains(slot))
                && context.store.make_whole(slot, digest, as_of);
            whole_count += usize::from(is_whole);
            let backoff = &mut backoffs[slot.index()];
            backoff.pause = if is_whole {
                BACKOFF_MIN
            } else {
                (backoff.pause * 2).clamp(BACKOFF_MIN, BACKOFF_MAX)
            };
            backoff.until = now.monotonic + backoff.pause;
        }
        is_full && whole_count > 0
    }

    fn step_slots(&self, readable: Option<&Readable>) -> usize {
        let slots = readable.map_or(0, Readable::slot_count);
        let keys = self.context.store.stats().entries;
        (STEP_KEYS * slots / keys.max(1)).clamp(STEP_SLOTS_MIN, STEP_SLOTS_MAX)
    }

    /// The other owners of a slot, if this node has the permits of all of them.
    fn peers_of(&self, readable: &Readable, slot: Slot) -> Option<Vec<NodeId>> {
        let owners = readable.snapshot.configuration(slot)?.owners();
        let peers = Vec::from_iter(
            owners
                .iter()
                .map(|it| it.node_id)
                .filter(|it| *it != self.context.own),
        );
        (!peers.is_empty() && peers.len() == usize::from(readable.grantors(slot).len()))
            .then_some(peers)
    }
}
