use peer::reply::Outcome;
use peer_server::Peer as _;
use shard_cache_membership::identity::{BootId, NodeId};

use shard_cache_replication::test_nodes::{
    Behaviour, EPOCH, OWN, PEER, Peers, QUORUMS, SLOTS, boot, coordinator_of, member, ring_of,
};

use tonic::Request;

use super::*;
use crate::{
    cluster_map::MarkedSlots,
    context::NodeContext,
    key::{Key, Slot},
    ring::table::SlotTable,
    store::{Body, Class, Form, Lookup, Record, Retention, Store, Value},
    sync::{Mutex, lock},
    telemetry::traces::Tracer,
    transport::records,
    version::{DRIFT_MAX_MILLIS, Version},
};

/// Answers the queries of a node without peers.
#[derive(Default)]
struct SingleNode {
    slots_to_repair: MarkedSlots,
    agreed: Arc<Mutex<Vec<(BootId, u64)>>>,
}

impl PeerQueries for SingleNode {
    fn push_pull(&self, offer: PushPull) -> BoxFuture<Result<PushPull, String>> {
        Box::pin(std::future::ready(Ok(offer)))
    }

    fn introduce(&self, theirs: Introduction) -> BoxFuture<Result<Introduction, String>> {
        Box::pin(std::future::ready(Ok(theirs)))
    }

    fn report_to_peer(&self, _: peer::ReportRequest) -> peer::ReportResponse {
        peer::ReportResponse::default()
    }

    fn usage_for_peer(self: Arc<Self>) -> BoxFuture<shard_cache_proto::cluster::UsageResponse> {
        Box::pin(async { Default::default() })
    }

    fn drain_for_peer(&self) -> Result<(), AdminError> {
        Err(AdminError::Stopped)
    }

    fn mark_for_repair(&self, slots: &SlotSet) {
        self.slots_to_repair.mark(slots.iter());
    }

    fn note_agreement(&self, peer: BootId, millis: u64) {
        lock(&self.agreed).push((peer, millis));
    }

    fn boot(&self) -> u64 {
        boot(OWN).0
    }
}

/// The peer service of a cluster with a single node, and the node's store.
fn api(queries: SingleNode) -> (PeerApi, Arc<Store>) {
    api_beside(&[], queries)
}

/// The peer service of a node whose other ring members are unreachable.
fn api_beside(others: &[NodeId], queries: SingleNode) -> (PeerApi, Arc<Store>) {
    let members = [&[OWN], others].concat();
    let peers = Peers::new(SLOTS, &members, Arc::default(), Tracer::off());
    for other in others {
        peers.set_behaviour(*other, Behaviour::Unreachable);
    }
    let context = peers.context(OWN);
    let slots = peers.serve_slots(&context, SlotTable::new(SLOTS, member(OWN), QUORUMS));
    slots.form(&ring_of(&members));
    let coordinator = coordinator_of(&context);
    let settings = crate::notifications::Settings {
        quorums: QUORUMS,
        watched_keys_max: 1,
        event_flags: crate::event::EventFlags::default(),
        peer_wait: Duration::ZERO,
    };
    let notifications = Notifications::new(context.clone(), settings);
    let NodeContext {
        replica,
        cpu_share,
        clock,
        hybrid,
        metrics,
        store,
        ..
    } = context;
    let parts = PeerParts {
        security: PeerSecurity::off(),
        cpu_share,
        wal: crate::wal::Wal::default(),
        replica,
        coordinator,
        notifications,
        slots,
        queries: Arc::new(queries),
        connections: OpenConnections::new(Arc::clone(&clock), &metrics, usize::MAX),
        clock,
        hybrid,
        metrics,
        cluster_id: String::new(),
        parameters: String::new(),
        log_limiter: LogLimiter::default(),
    };
    let parts = Arc::new(parts);
    (PeerApi { parts }, store)
}

fn key(name: &'static str) -> Key {
    Key::new(Bytes::from_static(name.as_bytes()))
}

fn stamped(millis: u64) -> Record {
    Record {
        version: Version::new(Stamp::new(millis, 0), 7),
        expires_at: None,
        body: Body::Value(Value::of_flat(Bytes::from_static(b"value"), Form::Bytes)),
    }
}

#[tokio::test]
async fn a_delivery_rejects_records_with_versions_too_far_ahead() {
    let (api, store) = api(SingleNode::default());
    let latest = EPOCH + DRIFT_MAX_MILLIS;
    let batch = [
        (key("first"), stamped(latest)),
        (key("ahead"), stamped(latest + 1)),
        (key("last"), stamped(1)),
        (key("far ahead"), stamped(latest + 60_000)),
    ];
    let request = peer::DeliverRequest {
        root: ring_of(&[OWN]).root(),
        records: records::encode(&batch),
        classes: records::encode_classes(&batch),
        ..Default::default()
    };
    let answer = api.deliver(Request::new(request)).await.unwrap();
    assert_eq!(answer.get_ref().refused, [1, 3]);
    assert_eq!(api.parts.metrics.hlc_rejected.get(), 2);
    let is_stored = |(key, _): &(Key, Record)| matches!(store.peek(key, EPOCH), Lookup::Hit(_));
    assert_eq!(batch.each_ref().map(is_stored), [true, false, true, false]);
}

#[tokio::test]
async fn a_delivery_refuses_a_protected_hint_below_the_mark_that_it_cannot_settle() {
    let (api, store) = api_beside(&[PEER], SingleNode::default());
    for slot in (0..SLOTS).map(Slot) {
        store.raise_mark(slot, stamped(EPOCH - 1).version);
    }
    let mut lock = stamped(EPOCH - 2);
    lock.set_retention(Retention::of(Class::Lock));
    let batch = [(key("page"), stamped(EPOCH - 2)), (key("lock"), lock)];
    let request = peer::DeliverRequest {
        root: ring_of(&[OWN, PEER]).root(),
        records: records::encode(&batch),
        classes: records::encode_classes(&batch),
        ..Default::default()
    };
    let answer = api.deliver(Request::new(request)).await.unwrap();
    assert_eq!(answer.get_ref().refused, [1]);
}

#[test]
fn an_empty_batch_returns_only_the_clock() {
    let (api, _) = api(SingleNode::default());
    // An empty batch is answered even if the sender's timestamp in it is more than `DRIFT_MAX_MILLIS` ahead.
    for clock in [0, u64::MAX] {
        let batch = peer::Batch {
            clock,
            ..Default::default()
        };
        let mut ready = VecDeque::new();
        api.parts.handle_batch(batch, &mut ready);
        assert_eq!(ready.len(), 1);
        assert!(ready[0].replies.is_empty());
        assert_eq!(ready[0].wall_millis, EPOCH);
    }
}

#[tokio::test]
async fn slots_with_dropped_hints_are_marked_for_repair() {
    let queries = SingleNode::default();
    let marks = queries.slots_to_repair.clone();
    let (api, _) = api(queries);
    let slots: SlotSet = [3, 9].into_iter().map(Slot).collect();
    let request = peer::DeliverRequest {
        records: records::encode(&[]),
        classes: records::encode_classes(&[]),
        repair: slots.to_bytes().into(),
        ..Default::default()
    };
    let answer = api.deliver(Request::new(request)).await.unwrap();
    assert!(answer.get_ref().refused.is_empty());
    assert_eq!(marks.take(), slots);
}

#[tokio::test]
async fn a_comparison_without_slots_records_the_agreement() {
    let queries = SingleNode::default();
    let agreed = Arc::clone(&queries.agreed);
    let (api, _) = api(queries);
    for (sender, agreed_millis) in [(21, 0), (22, 500)] {
        let request = peer::CompareSlotsRequest {
            sender,
            receiver: boot(OWN).0,
            agreed_millis,
            ..Default::default()
        };
        let compared = api.compare_slots(Request::new(request)).await.unwrap();
        assert!(compared.into_inner().slots.is_empty());
    }
    assert_eq!(*lock(&agreed), [(BootId(22), 500)]);
}

#[tokio::test]
async fn a_forward_for_another_boot_id_is_not_executed() {
    let (api, _) = api(SingleNode::default());
    for (receiver, is_refused) in [(boot(OWN).0, false), (boot(OWN).0 + 1, true)] {
        let batch = peer::Batch {
            receiver,
            operations: vec![peer::Operation {
                configuration: Some(peer::Configuration::default()),
                budget_micros: 1_000_000,
                kind: Some(peer::operation::Kind::Updates(peer::Updates::default())),
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut ready = VecDeque::new();
        api.parts.handle_batch(batch, &mut ready);
        let outcome = ready[0].replies[0].outcome();
        assert_eq!(outcome == Outcome::NotFull, is_refused, "{outcome:?}");
    }
}

#[tokio::test]
async fn a_node_that_is_older_than_the_first_release_is_told_to_upgrade() {
    let (api, _) = api(SingleNode::default());
    let push_pull = async |protocol_max: u8| {
        // An empty state ends with the numbers of its members and records.
        let empty = shard_cache_membership::inquiry::encode_request("");
        let (address, ids) = ([0, 10, 0, 0, 2, 80], [7, 1, 0, 1]);
        let (peer_port_and_versions, liveness) = ([80, 1, protocol_max], [0, 0]);
        let member = [&address[..], &ids, &peer_port_and_versions, &liveness].concat();
        let members = [&empty[..empty.len() - 2], &[1], &member, &[0]].concat();
        let request = peer::PushPullRequest {
            members: members.into(),
            ..Default::default()
        };
        api.push_pull(Request::new(request)).await
    };
    assert!(push_pull(20).await.is_ok());
    let refusal = push_pull(19).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::FailedPrecondition);
    for part in ["10.0.0.2:80", "protocol 19", "upgrade it to 1.0.0 first"] {
        assert!(refusal.message().contains(part), "{refusal}");
    }
}
