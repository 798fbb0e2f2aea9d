//! Each release must read the logs of all earlier format versions. Never change the files that these tests include.

use shard_cache_membership::identity::NodeId;

use super::*;
use crate::{
    ring::{
        Bootstrap, RingMember,
        roster::{DatedRoster, RosterState},
        slot::{Configuration, state::SavedState},
    },
    store::{Bound, GhostItem, Item, MissCause, ValueItem},
};

const VERSION_1: &[u8] = include_bytes!("version-1.wal");
/// A roster with the boot ids 7 and 2.
const ROSTER: &[u8] = &[32, 3, 1, 2, 1, 2, 1, 7, 0, 0, 0, 2, 2, 0, 0, 0];

fn saved_slot() -> SavedSlot {
    let bootstrap = Bootstrap {
        formed_millis: 900,
        former: BootId(7),
    };
    let owner = RingMember {
        node_id: NodeId(1),
        boot_id: BootId(7),
    };
    let first = Configuration::first(bootstrap, [owner]);
    let later = |number| Configuration::new(first.root(), number, [owner]);
    SavedSlot {
        state: SavedState {
            configuration: later(5),
            is_full: true,
            is_seen: false,
            top: Some(later(6)),
            predecessors: vec![later(3), later(4)],
            carry: Some(later(2)),
            covered: vec![first.clone()],
        },
        is_settled: true,
        is_dropped: false,
    }
}

fn saved_ring() -> SavedRing {
    let peer = SavedPeer {
        name: "node2".to_owned(),
        address: "127.0.0.1:7947".parse().unwrap(),
    };
    SavedRing {
        roster: DatedRoster {
            state: RosterState::decode(ROSTER).unwrap(),
            admitted_millis: 950,
        },
        peers: [(NodeId(2), peer)].into(),
    }
}

fn commands() -> OperatorCommands {
    let mut commands = OperatorCommands::default();
    commands.accept_losses(960);
    commands
}

/// A disk with one item of each kind.
async fn with_all_items() -> MemoryDisk {
    let node = Node::new(LIMITS, AMPLE);
    let sink = node.wal.sink().unwrap();
    let value = |key, number, bytes| ValueItem {
        key,
        version: version(number),
        expires_at: (number == 2).then_some(5000),
        form: [Form::Bytes, Form::Text][number as usize % 2],
        class: crate::store::Class::of_bits((number > 2).into()),
        bytes,
    };
    let base = vec![b'x'; 5000];
    let ghost = GhostItem {
        position: 3 << 48 | 99,
        version: version(8),
        cause: MissCause::Expired,
        is_own: true,
    };
    for item in [
        Item::DropSlot(Slot(0)),
        Item::Value(value(b"key-1", 1, b"one")),
        Item::Value(value(b"key-2", 2, b"two")),
        Item::Value(value(b"key-3", 3, &base)),
        Item::Value(value(b"key-4", 5, b"discarded")),
        Item::Discard(b"key-4"),
        Item::Tombstone(b"key-5", version(6)),
        Item::Promise(b"key-6", version(7)),
        Item::Ghost(ghost),
        Item::Bound(Bound::Floor, Slot(1), version(0)),
        Item::Bound(Bound::Mark, Slot(2), version(9)),
        Item::Bound(Bound::Promised, Slot(3), version(10)),
        Item::Flush(Database::new(3).unwrap(), version(11)),
    ] {
        sink.append(item);
    }
    let changed = [&base[..], b"y"].concat();
    sink.append(Item::Value(value(b"key-3", 4, &changed)));
    (node.shared().writer).put(|out| items::put_checkpoint(out, 0, 1));
    node.wal.append_slot(Slot(4), &saved_slot());
    node.wal.save_ring(&saved_ring());
    node.wal.save_commands(&commands());
    node.wal.note_mark(BootId(2), 4096);
    node.wal.stop().await;
    node.disk
}

async fn assert_all_items(disk: &MemoryDisk) {
    let node = Node::on(disk, LIMITS, AMPLE);
    let loaded = node.load().await.unwrap().expect("a log");
    assert!(loaded.is_complete() && loaded.ending == Ending::Stopped);
    assert_eq!(loaded.segments.last().1.identity.node_name, "node1");
    assert_eq!(loaded.slots[4], Some(saved_slot()));
    assert_eq!(loaded.ring, Some(saved_ring()));
    assert_eq!(loaded.commands.losses_accepted_millis(), 960);
    assert_eq!(loaded.marks[&BootId(2)], 4096);
    assert_eq!(loaded.clock_millis, crate::clock::EPOCH);

    let (slots, held) = (SlotSet::all(SLOTS), Inventory::default());
    let mut page = node.store.scan(&slots, 0, usize::MAX, &held, NOW);
    page.records.sort_by_key(|(_, record)| record.version);
    let (bytes, form) = (Bytes::from_static(b"one"), Form::Text);
    let mut records = [
        (key(1), value(1, Vec::new())),
        (key(2), value(2, b"two".to_vec())),
        (key(3), value(4, [&[b'x'; 5000][..], b"y"].concat())),
        (key(5), value(6, Vec::new())),
    ];
    records[0].1.body = Body::Value(Value::of_flat(bytes, form));
    records[1].1.expires_at = Some(5000);
    records[3].1.body = Body::Tombstone;
    assert_eq!(page.records, records);
    let remnants = page.remnants;
    assert_eq!(remnants.ghosts, [(3 << 48 | 99, version(8))]);
    assert_eq!(remnants.floors, [(Slot(1), version(0))]);
    assert_eq!(remnants.marks, [(Slot(2), version(9))]);
    assert_eq!(remnants.promises, [(key(6), version(7))]);
    assert!(remnants.promised.contains(&(Slot(3), version(10))));
    let flushed = (Database::new(3).unwrap(), version(11));
    assert_eq!(node.store.flushed(), [flushed]);
}

#[tokio::test]
async fn every_kind_of_item_is_read_back() {
    assert_all_items(&with_all_items().await).await;
}

#[tokio::test]
async fn format_version_1_is_read_whole() {
    assert_all_items(&with_segment(VERSION_1)).await;
}

#[test]
fn only_the_key_hash_of_redis_needs_format_version_5() {
    let (mut header, _) = Header::decode(VERSION_1, 1).unwrap();
    assert_eq!(header.identity.format_version(), 4);
    header.identity.key_hash = crate::key::KeyHash::Redis;
    header.format_version = header.identity.format_version();
    assert_eq!(header.format_version, 5);
    assert_eq!(Header::decode(&header.encode(1), 1).unwrap().0, header);
}

#[test]
fn replica_sets_follow_the_part_of_a_ring_that_earlier_releases_read() {
    let (without, mut with) = (saved_ring(), saved_ring());
    let sets = 7_u64
        .to_le_bytes()
        .repeat(with.roster.state.lives().count());
    with.roster.state = RosterState::decode(&[ROSTER, &sets].concat()).unwrap();
    let [short, long] = [&without, &with].map(|ring| {
        let mut item = Vec::new();
        crate::wal::state::put_ring(&mut item, ring);
        item
    });
    assert_eq!(long, [short, sets].concat());
    assert_eq!(crate::wal::state::ring(&long), Some(with));
}

#[test]
fn a_newer_format_is_reported_as_such() {
    let (header, _) = Header::decode(VERSION_1, 1).unwrap();
    let newer = Header {
        format_version: FORMAT_VERSION + 1,
        ..header
    };
    let read = inspect(&with_segment(&newer.encode(1)));
    assert!(matches!(read, Err(ReadError::NewerFormat(it)) if it == newer.format_version));
}

#[tokio::test]
async fn arbitrary_items_with_valid_checksums_cause_no_panic() {
    let (header, length) = Header::decode(VERSION_1, 1).unwrap();
    let frame = segment::Frame::decode(&VERSION_1[length..], 1 + length as u64).unwrap();
    let (random, mut malformed) = (&mut Entropy::from_seed(1).stream("bytes"), 0);
    // The other bytes belong to the large value.
    let places = Vec::from_iter((0..frame.items.len()).filter(|at| frame.items[*at] != b'x'));
    for _ in 0..2000 {
        let mut frame = [&[0; segment::FRAME_HEADER_BYTES], frame.items].concat();
        let at = places[random.random_range(0..places.len())];
        frame[segment::FRAME_HEADER_BYTES + at] = random.random();
        segment::seal_frame(&mut frame, 1 + length as u64, 1);
        let disk = with_segment(&[header.encode(1), frame].concat());
        let read = Node::on(&disk, LIMITS, AMPLE).load().await;
        malformed += usize::from(matches!(read, Err(ReadError::Malformed(_))));
    }
    assert!((1..2000).contains(&malformed));
}
