//! The fuzz target of the log reader.

use shard_cache_membership::identity::BootId;

use super::{
    Disk as _, FORMAT_VERSION, Header, Identity, MemoryDisk, inspect, load,
    segment::{self, FRAME_HEADER_BYTES},
};
use crate::store::{Eviction, Limits, Policy, Store};

const SLOTS: u16 = 8;
/// The position at which the segment begins.
const START: u64 = 1;

/// Reads the bytes as a segment, and as the items of a frame with valid checksums, which a fuzzer cannot guess.
pub fn log(bytes: &[u8]) {
    read(bytes);
    read(&segment_of(bytes));
}

fn segment_of(items: &[u8]) -> Vec<u8> {
    let header = Header {
        format_version: FORMAT_VERSION,
        identity: Identity {
            cluster_id: "fuzzed".to_owned(),
            node_name: "node1".to_owned(),
            boot_id: BootId(7),
            slots: SLOTS,
            key_hash: Default::default(),
            replication_factor: 3,
            write_quorum: 2,
        },
        machine_boot: String::new(),
        created_millis: 1000,
        starts_empty: true,
        is_recovering: false,
    };
    let header = header.encode(START);
    let mut frame = [&[0; FRAME_HEADER_BYTES], items].concat();
    segment::seal_frame(&mut frame, START + header.len() as u64, 0);
    [header, frame].concat()
}

/// Loads a segment into a store, and returns whether it is valid. A node must not load a log that `data` rejects.
fn read(segment: &[u8]) -> bool {
    let disk = MemoryDisk::default();
    let file = disk.open(&segment::name_of(START));
    let written = file.and_then(|file| file.append(segment));
    written.expect("the disk has no fault");
    let store = Store::new(Limits {
        capacity_entries: 100,
        memory_bytes: 1 << 20,
        eviction: Eviction::All,
        policy: Policy::S3Fifo,
        tombstone_bytes: 1 << 16,
        tombstone_life_millis: 500,
        ghosts: 100,
        promises: 100,
        slots: SLOTS,
        key_hash: Default::default(),
    });
    let is_loaded = load::read(&disk, Some((&store, 0, 1))).is_ok();
    if is_loaded {
        store.finish_restore();
        assert!(inspect(&disk).is_ok());
    }
    is_loaded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_reach_the_items() {
        assert!(read(include_bytes!(
            "../../../../tests/fuzz/seeds/log/segment"
        )));
        assert!(read(&segment_of(include_bytes!(
            "../../../../tests/fuzz/seeds/log/items"
        ))));
        assert!(!read(&segment_of(b"no item")));
    }
}
