//! Opens the data directory of a node, and checks that it belongs to the node.

use std::{path::Path, sync::Arc, time::Duration};

use shard_cache_membership::identity::BootId;

use super::owners;
use crate::{
    clock::Clock,
    config::{Config, LOG_BYTES_MIN},
    ring::slot::Quorums,
    wal::{self, Directory, DirectoryError, Disk, Identity, SizeLimit},
};

/// Without `persistence.max_size`, the log may have this multiple of the memory limit, and at least `LOG_BYTES_MIN`.
const LOG_MEMORY_MULTIPLE: u64 = 3;

/// How long a node waits for the lock. A killed process holds it until the system has freed its memory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates the directory if it does not exist, locks it, and checks that the node can use it.
pub(super) async fn lock(path: &Path, clock: &dyn Clock) -> Result<Directory, DirectoryError> {
    let deadline = clock.monotonic() + LOCK_TIMEOUT;
    loop {
        match Directory::create(path)?.locked() {
            Err(DirectoryError::InUse(_)) if clock.monotonic() < deadline => {
                clock.sleep(LOCK_TIMEOUT / 250).await;
            }
            locked => {
                let directory = locked?;
                let usable =
                    wal::check_access(&directory).and_then(|()| wal::finish_moves(&directory));
                usable.map_err(|error| DirectoryError::Unusable(path.into(), error))?;
                return Ok(directory);
            }
        }
    }
}

#[derive(Clone)]
pub struct DataDirectory {
    pub(super) disk: Arc<dyn Disk>,
    /// The boot id of the log. `None` without a readable log.
    pub(super) boot_id: Option<BootId>,
}

/// The data was written with a setting that must not change.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data directory was written with {field} {found}, but this node has {configured}. Use another directory or the \
     previous value, or delete the data with `shard-cache data discard DIR --yes`"
)]
pub struct Mismatch {
    field: &'static str,
    found: String,
    configured: String,
}

impl DataDirectory {
    /// Sets `node.name` to the name in the directory, unless it is configured.
    ///
    /// # Errors
    /// [`Mismatch`]
    pub fn open(disk: Arc<dyn Disk>, config: &mut Config) -> Result<Self, Mismatch> {
        let found = wal::last_header(&*disk).map(|header| header.identity);
        if let Some(found) = &found {
            let name = config
                .node
                .name
                .get_or_insert(found.node_name.clone())
                .clone();
            check(found, &identity(config, &name, found.boot_id), config)?;
        }
        let boot_id = found.map(|it| it.boot_id);
        Ok(Self { disk, boot_id })
    }
}

fn check(found: &Identity, own: &Identity, config: &Config) -> Result<(), Mismatch> {
    let require = |holds: bool, field, show: &dyn Fn(&Identity) -> String| {
        holds.then_some(()).ok_or_else(|| Mismatch {
            field,
            found: show(found),
            configured: show(own),
        })
    };
    require(found.cluster_id == own.cluster_id, "cluster.id", &|it| {
        format!("{:?}", it.cluster_id)
    })?;
    require(found.node_name == own.node_name, "node.name", &|it| {
        format!("{:?}", it.node_name)
    })?;
    require(found.key_hash == own.key_hash, "cluster.key_hash", &|it| {
        it.key_hash.as_str().to_owned()
    })?;
    require(found.slots == own.slots, "cluster.slots", &|it| {
        it.slots.to_string()
    })?;
    let read_quorum = owners(config.client.quorum.read_quorum);
    require(
        finds_all_writes(found, own, read_quorum),
        "the write quorum",
        &|it| format!("{} of {}", it.write_quorum, it.replication_factor),
    )
}

/// Whether the reads and covers of a node with the settings `own` include every write that was acknowledged under the
/// settings `found`.
fn finds_all_writes(found: &Identity, own: &Identity, read_quorum: u8) -> bool {
    let quorums = |it: &Identity, write_quorum| Quorums {
        replication_factor: it.replication_factor,
        write_quorum,
    };
    let (old, new) = (
        quorums(found, found.write_quorum),
        quorums(own, own.write_quorum),
    );
    let reads = quorums(own, read_quorum);
    (1..=usize::from(found.replication_factor))
        .all(|owners| old.write(owners) + new.cover(owners).min(reads.write(owners)) > owners)
}

pub(super) fn identity(config: &Config, name: &str, boot_id: BootId) -> Identity {
    Identity {
        cluster_id: config.cluster.id.clone(),
        node_name: name.to_owned(),
        boot_id,
        slots: config.cluster.partitioner().slots,
        key_hash: config.cluster.partitioner().key_hash,
        replication_factor: owners(config.cluster.replication_factor),
        write_quorum: owners(config.client.quorum.write_quorum),
    }
}

pub(super) fn size_limit(config: &Config, memory_limit_bytes: u64) -> SizeLimit {
    let default = memory_limit_bytes.saturating_mul(LOG_MEMORY_MULTIPLE);
    SizeLimit {
        max: (config.persistence.max_size).unwrap_or(default.max(LOG_BYTES_MIN)),
        follows_data: config.persistence.max_size.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_may_change_if_reads_still_meet_the_old_writes() {
        let with = |replication_factor, write_quorum| Identity {
            replication_factor,
            write_quorum,
            ..identity(&Config::default(), "node1", BootId(1))
        };
        assert!(finds_all_writes(&with(3, 2), &with(3, 2), 2));
        assert!(finds_all_writes(&with(3, 2), &with(5, 3), 3));
        assert!(finds_all_writes(&with(3, 3), &with(3, 2), 2));
        assert!(!finds_all_writes(&with(3, 2), &with(3, 3), 1));
        assert!(!finds_all_writes(&with(5, 3), &with(3, 2), 2));
    }
}
