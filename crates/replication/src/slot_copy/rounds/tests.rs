use std::sync::Arc;

use rand::SeedableRng as _;
use shard_cache_membership::{identity::NodeId, record::Phase, view::Liveness};

use super::*;
use crate::{
    ring::table::SlotTable,
    slot_copy::slots::Slots,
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
        handoff.round().await;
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
        body: Body::Value(Value::Flat {
            bytes: vec![0; 40_000].into(),
            form: Form::Bytes,
        }),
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
        handoff.round().await;
    }
    assert!(own.context.store.mark(slot).is_some());
    for key in written {
        let held = own.context.store.peek(&key, 0);
        assert!(matches!(held, Lookup::Hit(_)), "{key:?}: {held:?}");
    }
}
