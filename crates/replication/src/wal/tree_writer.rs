//! Decides how the log stores a large value: as changes of its stored version, as changes of a snapshot, or whole.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use bytes::Bytes;

use super::{
    Wal,
    buffer::lock,
    disk,
    items::{self, Base},
    trees::LoggedTree,
    writer::{Writer, new_version},
};
use crate::{
    key::Key,
    patch,
    store::{Item, LoggedChange, Value, ValueItem},
    tree::Tree,
    value::FLAT_BYTES_MAX,
    version::Version,
};

impl Writer {
    /// See [`ItemSink::append_large`](crate::store::ItemSink::append_large).
    pub(super) fn put_large(
        &self,
        item: ValueItem<'_>,
        value: &Value,
        base: Option<(Version, Value)>,
    ) {
        let changes = self.changes_of(item, value, base);
        self.put_change([item.version], |out| put_value(out, item, changes.as_ref()));
    }

    /// See [`ItemSink::append_together`](crate::store::ItemSink::append_together).
    pub(super) fn put_together(&self, changes: Vec<LoggedChange<'_>>) {
        let (mut encoded, mut versions) = (Vec::new(), Vec::new());
        for change in changes {
            match change {
                LoggedChange::Small(item) => {
                    versions.extend(new_version(&item));
                    items::put_item(&mut encoded, &item);
                }
                LoggedChange::Large(item, value, base) => {
                    versions.push(item.version);
                    put_value(
                        &mut encoded,
                        item,
                        self.changes_of(item, value, base).as_ref(),
                    );
                }
            }
        }
        self.put_change(versions, |out| out.append(&mut encoded));
    }

    /// The base and the changes from which a restore computes a value. `None` if the log needs the whole flat value.
    fn changes_of(
        &self,
        item: ValueItem<'_>,
        value: &Value,
        base: Option<(Version, Value)>,
    ) -> Option<(Base, Vec<u8>)> {
        let from_stored = |bytes_max| {
            let (version, base) = base.as_ref()?;
            Some((
                Base::Stored(*version),
                patch::changes_between(base, value, bytes_max)?,
            ))
        };
        Some(match value {
            Value::Flat { .. } => from_stored(0)?,
            Value::Tree(tree) => {
                self.trees.largest.fetch_max(tree.bytes() as u64, SeqCst);
                let unchanged = |it: &Tree| tree.is_same(it).then(|| vec![tree.kind() as u8]);
                (self.trees.take(item.key, unchanged))
                    .or_else(|| from_stored(FLAT_BYTES_MAX))
                    .or_else(|| {
                        self.trees
                            .take(item.key, |it| tree.difference(it, tree.bytes() / 2))
                    })
                    .unwrap_or_else(|| (Base::EmptyTree, tree.encode()))
            }
        })
    }

    /// Appends a small tree of a checkpoint, and defers a large one.
    pub(super) fn put_checkpoint_tree(&self, item: ValueItem<'_>, tree: &Tree) {
        self.trees.largest.fetch_max(tree.bytes() as u64, SeqCst);
        if tree.bytes() > self.trees.part_bytes.load(SeqCst) {
            let key = Key::new(Bytes::copy_from_slice(item.key));
            return lock(&self.trees.deferred).push_back((key, tree.clone()));
        }
        self.put_checkpoint_changes(item, (Base::EmptyTree, tree.encode()));
    }

    pub(super) fn put_checkpoint_changes(
        &self,
        item: ValueItem<'_>,
        (base, changes): (Base, Vec<u8>),
    ) {
        let bytes = &changes;
        self.put_for_checkpoint(|out| items::put_changes(out, &ValueItem { bytes, ..item }, base));
    }
}

fn put_value(out: &mut Vec<u8>, item: ValueItem<'_>, changes: Option<&(Base, Vec<u8>)>) {
    match changes {
        Some((base, bytes)) => items::put_changes(out, &ValueItem { bytes, ..item }, *base),
        None => items::put_item(out, &Item::Value(item)),
    }
}

impl Wal {
    /// Sets the size of the parts of a tree. The simulator lowers it.
    pub fn set_part_bytes(&self, bytes: usize) {
        (self.0.iter()).for_each(|it| it.writer.trees.part_bytes.store(bytes, SeqCst));
    }

    /// Writes a tree that the store is about to take for a key. Keep the result until then. Without this call, the store
    /// logs the tree in one piece. Pauses after each part.
    pub async fn log_tree(
        &self,
        key: &Key,
        tree: &Tree,
        pause: Duration,
    ) -> Option<Arc<LoggedTree>> {
        let shared = self.0.as_ref()?;
        let writer = &shared.writer;
        let turn = writer.trees.turn.lock().await;
        shared.await_room(tree.bytes() as u64).await;
        let mut parts = writer
            .trees
            .begin(Key::new(Bytes::copy_from_slice(key.bytes())), tree.clone());
        writer.trees.forget(|_| false);
        lock(&writer.trees.pending).push(Arc::downgrade(&parts.logged));
        drop(turn);
        while parts.rest.is_some() {
            self.check_writable().ok()?;
            let owned = Arc::clone(writer);
            let write = move || {
                parts.append(&owned.trees, &owned.buffer);
                owned.write();
                parts
            };
            parts = disk::run(&*writer.disk, write).await;
            if !pause.is_zero() {
                writer.clock.sleep(pause).await;
            }
        }
        Some(parts.logged)
    }
}
