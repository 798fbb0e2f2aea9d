use std::{pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use shard_cache_membership::{identity::NodeId, record::Phase, view::Liveness};

use super::*;
use crate::{
    context::NodeContext,
    intent::{Intent, TransactionId},
    key::Slot,
    ring::table::SlotTable,
    slot_copy::slots::Slots,
    slot_set::SlotSet,
    store::{Body, Form, Inventory, Lookup, Record, Value},
    telemetry::traces::Tracer,
    test_nodes::{
        FORMER, LeapClock, OTHER, OWN, PEER, Peers, QUORUMS, SLOTS, key, member, record, ring_of,
        shown,
    },
};

/// A node without a ring.
#[derive(Clone)]
struct Node {
    context: NodeContext,
    slots: Arc<Slots>,
}

impl Node {
    fn new(peers: &Arc<Peers>, node: NodeId) -> Self {
        let context = peers.context(node);
        let table = SlotTable::new(SLOTS, member(node), QUORUMS);
        Self {
            slots: peers.serve_slots(&context, table),
            context,
        }
    }

    fn handoff(&self) -> SlotHandoff {
        let poller = SlotPoller {
            context: self.context.clone(),
            slots: Arc::clone(&self.slots),
        };
        SlotHandoff::new(poller, 1 << 30, StdRng::seed_from_u64(1))
    }

    /// Pulls a slot from another node and copies all of its records.
    fn pull(&self, slot: Slot, from: &Self) {
        let question = self.slots.table().pull(slot).expect("a pull is needed");
        let (other, replies) = from.slots.reply_to(member(self.context.own), &[question]);
        let slots: SlotSet = [slot].into_iter().collect();
        let page = from
            .context
            .store
            .scan(&slots, 0, 1 << 20, &Inventory::nothing(), 0);
        for (key, record) in page.records {
            self.context.store.merge(&key, record, 0);
        }
        self.slots.count_copied(other, &replies);
    }
}

/// Runs a round, and copies what it has queued.
async fn round(handoff: &mut SlotHandoff) {
    handoff.rounds.round().await;
    while handoff.background.copy_next().await.is_some() {}
}

/// `OWN` replaces `FORMER`. The other owners have values in each slot, and are full.
fn replacement() -> (Arc<Peers>, Node) {
    let nodes = [OWN, PEER, OTHER, FORMER];
    let peers = Peers::new(SLOTS, &nodes, Arc::default(), Tracer::off());
    let [own, peer, other, former] = nodes.map(|node| Node::new(&peers, node));
    let (value, second) = (record(Duration::ZERO), ring_of(&[OWN, PEER, OTHER]));
    for node in [&peer, &other, &former] {
        for number in 0..500 {
            (node.context.store).merge(&key(&number.to_string()), value.clone(), 0);
        }
        node.slots.form(&ring_of(&[PEER, OTHER, FORMER]));
        node.slots.set_ring(Arc::clone(&second));
    }
    own.slots.set_ring(second);
    for slot in (0..SLOTS).map(Slot) {
        peer.pull(slot, &other);
        other.pull(slot, &peer);
    }
    (peers, own)
}

#[tokio::test]
async fn awaited_slots_and_rounds_do_not_wait_for_a_slow_copy() {
    let (peers, own) = replacement();
    let mut handoff = own.handoff();
    handoff.rounds.round().await;
    handoff.rounds.round().await;
    assert_eq!(own.slots.counts().wanting, usize::from(SLOTS));

    // A copy of all slots has its first page, and waits to ask for the next one. It makes no progress until it is polled.
    for key in (0..20).map(|number| key(&format!("large-{number}"))) {
        let body = Body::Value(Value::of_flat(vec![0; 40_000].into(), Form::Bytes));
        let mut large = record(Duration::ZERO);
        large.body = body;
        peers.store(PEER).merge(&key, large, 0);
    }
    let mut slow = pin!(handoff.background.copy_next());
    assert!((&mut slow).now_or_never().is_none());
    assert_eq!(peers.pages_of(PEER).len(), 1);

    let last = Slot(SLOTS - 1);
    own.slots.table().recheck(last);
    handoff.rounds.round().await;
    assert!(matches!(handoff.awaited.copy_next().await, Some(Ok(()))));
    assert!(!own.slots.table().is_wanting(last));
    assert!(matches!(slow.await, Some(Ok(()))));
    assert_eq!(own.slots.counts().wanting, 0);
    assert_eq!(own.context.store.stats().entries, 520);
}

#[tokio::test]
async fn a_failed_copy_is_repeated_in_a_later_round() {
    let (peers, own) = replacement();
    let mut handoff = own.handoff();
    peers.set_broken(&[PEER, OTHER, FORMER]);
    for _ in 0..3 {
        round(&mut handoff).await;
    }
    assert_eq!(own.slots.counts().wanting, usize::from(SLOTS));
    peers.set_broken(&[]);
    for _ in 0..8 {
        round(&mut handoff).await;
    }
    assert_eq!(own.slots.counts().wanting, 0);
    assert_eq!(own.context.store.stats().entries, 500);
}

/// Lets a node learn that a slot has settled with other owners, so that it deletes the slot.
fn lose_slot(slots: &Slots, slot: Slot, owners: &[NodeId]) {
    slots.set_ring(ring_of(owners));
    let mut table = slots.table();
    let moved = table.state(slot).map(|it| it.configuration().clone());
    table.note_settled(slot, &moved.expect("it has one"));
    drop(table);
    slots.set_ring(ring_of(owners));
}

/// The page leaves out a value that `OWN` has. Before it arrives, `OWN` loses the slot and deletes that value.
#[tokio::test]
async fn a_slot_that_was_deleted_during_its_copy_gets_no_mark() {
    let (peers, own) = replacement();
    let (held, value) = (key("0"), record(Duration::ZERO));
    let slot = held.slot(SLOTS);
    own.context.store.merge(&held, value.clone(), 0);
    peers.store(PEER).raise_mark(slot, value.version);
    let mut handoff = own.handoff();
    handoff.rounds.round().await;
    handoff.rounds.round().await;
    let slots = Arc::clone(&own.slots);
    peers.after_page(move || lose_slot(&slots, slot, &[PEER, OTHER, FORMER]));
    assert!(matches!(handoff.background.copy_next().await, Some(Ok(()))));
    assert!(!peers.holds(OWN, "0"));
    own.context.store.merge(&held, value, 0);
    assert!(peers.holds(OWN, "0"), "a later copy is rejected");
}

/// The first page brings the mark. The source then loses the slot, and sends an empty second page.
#[tokio::test]
async fn a_source_that_deletes_a_slot_during_its_copy_passes_on_no_mark() {
    let (peers, own) = replacement();
    let (slot, mut large) = (Slot(0), record(Duration::ZERO));
    large.body = Body::Value(Value::of_flat(vec![0; 40_000].into(), Form::Bytes));
    let keys = (0..).map(|number| key(&format!("large-{number}")));
    let keys = Vec::from_iter(keys.filter(|it| it.slot(SLOTS) == slot).take(20));
    for key in &keys {
        peers.store(PEER).merge(key, large.clone(), 0);
    }
    peers.store(PEER).raise_mark(slot, large.version);
    let mut handoff = own.handoff();
    handoff.rounds.round().await;
    handoff.rounds.round().await;
    let source = peers.slots(PEER);
    peers.after_page(move || lose_slot(&source, slot, &[OWN, OTHER, FORMER]));
    assert!(matches!(handoff.background.copy_next().await, Some(Ok(()))));
    assert_eq!(peers.store(PEER).values_digest(slot).digest, 0);
    assert_eq!(own.context.store.mark(slot), None);
}

#[tokio::test]
async fn the_answer_of_an_empty_source_counts_without_a_copy() {
    let peers = Peers::new(SLOTS, &[OWN, PEER], Arc::default(), Tracer::off());
    let [own, peer] = [OWN, PEER].map(|node| Node::new(&peers, node));
    let value = record(Duration::ZERO);
    own.context.store.merge(&key("a"), value, 0);
    for node in [&own, &peer] {
        node.slots.form(&ring_of(&[OWN, PEER, FORMER]));
        node.slots.set_ring(ring_of(&[OWN, PEER, OTHER]));
    }
    round(&mut own.handoff()).await;
    assert_eq!(own.slots.counts().wanting, 0);
    assert_eq!(peers.pages_of(PEER), []);
    assert!(peers.holds(OWN, "a"));
}

#[tokio::test]
async fn a_former_owner_deletes_large_slots_in_separate_steps() {
    let peers = Peers::new(SLOTS, &[OWN, PEER], Arc::default(), Tracer::off());
    let [own, peer] = [OWN, PEER].map(|node| Node::new(&peers, node));
    let value = record(Duration::ZERO);
    for number in 0..40_000 {
        (own.context.store).merge(&key(&number.to_string()), value.clone(), 0);
    }
    let ring = ring_of(&[PEER]);
    own.context.map.ring.store(Some(Arc::clone(&ring)));
    own.slots.form(&ring);
    peer.slots.form(&ring);
    let mut batch = own.slots.table().round_questions(Slot(0), &[member(PEER)]);
    let questions = batch.questions.remove(&member(PEER)).unwrap_or_default();
    let replies = peer.slots.reply_to(member(OWN), &questions);
    for step in own.slots.steps(vec![replies]) {
        let before = own.context.store.stats().entries;
        own.slots.take(&step);
        assert!(before - own.context.store.stats().entries < 5000);
    }
    assert_eq!(own.context.store.stats().entries, 0);
}

#[tokio::test]
async fn intents_that_arrive_after_their_slots_have_settled_stay_only_at_owners() {
    let nodes = [OWN, PEER, OTHER, FORMER];
    let peers = Peers::new(SLOTS, &nodes, Arc::default(), Tracer::off());
    let (ring, nodes) = (ring_of(&nodes), nodes.map(|it| Node::new(&peers, it)));
    for node in &nodes {
        node.slots.form(&ring);
        node.slots.set_ring(Arc::clone(&ring));
    }
    let (own, mut intent) = (&nodes[0], record(Duration::ZERO));
    let mut handoff = own.handoff();
    while !own.slots.is_settled() {
        round(&mut handoff).await;
    }

    let id = TransactionId {
        record: intent.version,
        number: 1,
    };
    intent.body = Body::Value(Intent::build(id, None, None));
    let keys = Vec::from_iter((0..100).map(|it| key(&it.to_string())));
    for key in &keys {
        own.context.store.merge(key, intent.clone(), 0);
    }
    assert_eq!(own.context.store.intents(), keys.len());
    round(&mut handoff).await;

    let is_owned = |key: &crate::key::Key| ring.owners(key.slot(SLOTS)).position(OWN).is_some();
    let owned = keys.iter().filter(|it| is_owned(it)).count();
    assert!((1..keys.len()).contains(&owned), "{owned}");
    assert_eq!(own.context.store.intents(), owned);
}

/// The node under test (`OWN`) copies a slot from `PEER`. `PEER` sends its page first, and only then receives the
/// records that make it full. The page therefore lacks an acknowledged write.
#[tokio::test]
async fn a_source_that_becomes_full_during_the_copy_is_copied_again() {
    let (first, second) = (
        ring_of(&[PEER, OTHER, FORMER]),
        ring_of(&[OWN, PEER, OTHER]),
    );
    let peers = Peers::new(
        SLOTS,
        &[OWN, PEER, OTHER],
        Arc::new(LeapClock::default()),
        Tracer::off(),
    );
    let [own, peer, other] = [OWN, PEER, OTHER].map(|node| Node::new(&peers, node));
    let written = key("written");
    let slot = written.slot(SLOTS);
    let unrelated = (0..)
        .map(|number| key(&format!("unrelated-{number}")))
        .find(|key| key.slot(SLOTS) == slot)
        .expect("some key is in every slot");
    // `OTHER` and the former owner `FORMER` have acknowledged the write of `written`, and `PEER` has missed it. `PEER`
    // has an unrelated record, so that `OWN` has something to copy from it.
    let value = record(Duration::ZERO);
    other.context.store.merge(&written, value.clone(), 0);
    peer.context.store.merge(&unrelated, value, 0);
    for node in [&peer, &other] {
        node.slots.form(&first);
        node.slots.set_ring(Arc::clone(&second));
    }
    own.slots.set_ring(Arc::clone(&second));

    // `OTHER` is unreachable. `PEER` becomes full after it has sent its page, and before `OWN` asks for its state
    // again.
    let present = |node| shown(node, Liveness::Alive, Phase::Active);
    peers.show(vec![present(OWN), present(PEER)]);
    peers.after_page(move || {
        peer.pull(slot, &other);
        assert!(!peer.slots.table().is_wanting(slot));
    });
    let mut handoff = own.handoff();
    for _ in 0..10 {
        round(&mut handoff).await;
        if !own.slots.table().is_wanting(slot) && !own.slots.table().is_unknown(slot) {
            break;
        }
    }
    assert!(!own.slots.table().is_wanting(slot), "it becomes full");
    let held = own.context.store.peek(&written, 0);
    assert!(
        matches!(held, Lookup::Hit(_)),
        "the full owner lacks an acknowledged write: {held:?}"
    );
    assert!(peers.pages_of(PEER).len() >= 2);
}

/// `PEER` sends a slot in several pages. After the first one, it stores new values and raises its mark above them.
#[tokio::test]
async fn a_mark_that_rises_during_the_copy_hides_no_value() {
    let (first, second) = (
        ring_of(&[PEER, OTHER, FORMER]),
        ring_of(&[OWN, PEER, OTHER]),
    );
    let clock = Arc::new(LeapClock::default());
    let peers = Peers::new(SLOTS, &[OWN, PEER, OTHER], clock, Tracer::off());
    let [own, peer, other] = [OWN, PEER, OTHER].map(|node| Node::new(&peers, node));
    let slot = Slot(0);
    let keys = |prefix: &str, count| {
        let all = (0..).map(|number| key(&format!("{prefix}-{number}")));
        Vec::from_iter(all.filter(|it| it.slot(SLOTS) == slot).take(count))
    };
    let large = Record {
        body: Body::Value(Value::of_flat(vec![0; 40_000].into(), Form::Bytes)),
        ..record(Duration::ZERO)
    };
    for key in keys("large", 10) {
        peer.context.store.merge(&key, large.clone(), 0);
    }
    for node in [&peer, &other] {
        node.slots.form(&first);
        node.slots.set_ring(Arc::clone(&second));
    }
    own.slots.set_ring(Arc::clone(&second));
    peer.pull(slot, &other);
    let present = |node| shown(node, Liveness::Alive, Phase::Active);
    peers.show(vec![present(OWN), present(PEER)]);

    // `OWN` receives half of the new values too.
    let (written, value) = (keys("written", 20), record(Duration::from_millis(10)));
    let (stores, late) = (
        [PEER, OWN].map(|it| Arc::clone(peers.store(it))),
        written.clone(),
    );
    peers.after_page(move || {
        for (store, keys) in stores.iter().zip([&late[..], &late[..10]]) {
            for key in keys {
                store.write(key, value.clone(), 0);
            }
        }
        stores[0].raise_mark(slot, value.version);
    });
    let mut handoff = own.handoff();
    for _ in 0..10 {
        round(&mut handoff).await;
    }
    assert!(own.context.store.mark(slot).is_some());
    for key in written {
        let held = own.context.store.peek(&key, 0);
        assert!(matches!(held, Lookup::Hit(_)), "{key:?}: {held:?}");
    }
}
