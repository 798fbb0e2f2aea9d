//! Changes the value of a record in place.

use super::{
    Amount, KeyState, Probe, Revision, Shard, VersionOrder,
    head::{Head, INTENT, SEPARATE},
    records::Stored,
};
use crate::{
    envelope::is_envelope,
    store::{Value, ValueItem},
    tree::{Tree, TreeKind},
    version::Version,
};

/// A change of a tree that only adds or replaces entries, and takes little time.
pub struct Edit<'a> {
    /// Creates the version of the changed value. It runs under the lock, so concurrent edits get rising versions.
    pub version: &'a dyn Fn() -> Version,
    /// The change adds at most this much to [`Tree::memory_bytes`].
    pub growth_bytes: usize,
    /// Gets the tree, its expiry and the present hybrid time. Returns the tree, changed or not.
    pub change: &'a mut dyn FnMut(Tree, Option<u64>, u64) -> Tree,
}

impl Shard {
    /// Whether the key's value is a live tree that can be changed in place.
    pub(in crate::store) fn has_editable_tree(&self, state: &KeyState) -> bool {
        let live = (state.found.record).filter(|_| state.is_live && !state.has_intent());
        // A change of a field that expires can change the expiry of the record.
        live.and_then(|it| self.pages.tree(it.location, &it.head))
            .is_some_and(|it| match it.kind() {
                TreeKind::Bytes => !is_envelope(&Value::Tree(it.clone())),
                kind => kind != TreeKind::ExpiringHash,
            })
    }

    /// Like [`Self::begin_replacement`], for an update that has held the lock since it got `state`.
    #[inline]
    pub(in crate::store) fn begin_in_place(
        &mut self,
        probe: &Probe,
        state: &KeyState,
        version: Version,
    ) -> bool {
        matches!(state.version_order, VersionOrder::Higher) && self.begin_unpromised(probe, version)
    }

    /// The bytes and the expiry of the key's value, if it is live and stored in a page.
    #[inline]
    pub(in crate::store) fn small_value(&self, state: &KeyState) -> Option<(&[u8], Option<u64>)> {
        let is_small = |it: &Stored| state.is_live && !it.head.has(INTENT | SEPARATE);
        let Stored { location, head, .. } = state.found.record.filter(is_small)?;
        let (_, bytes) = self.pages.contents(location, &head);
        Some((bytes, head.expires_at()))
    }

    pub(in crate::store) const fn may_have_trees(&self) -> bool {
        self.pages.has_separate()
    }

    /// Executes an edit, and counts an access. The caller has checked the version and [`Self::has_editable_tree`]. Returns
    /// what the value counts afterwards.
    pub(in crate::store) fn edit(
        &mut self,
        probe: &Probe,
        state: &KeyState,
        version: Version,
        edit: Edit<'_>,
    ) -> Amount {
        let Some(mut stored) = state.found.record else {
            return state.held;
        };
        let Stored { location, head, .. } = stored;
        self.account(&stored, false);
        self.account_database(Some(&stored), None);
        let mut changes = None;
        if let Some(mut tree) = self.pages.replace_tree(location, None) {
            tree.begin_recording();
            tree = (edit.change)(tree, head.expires_at(), version.stamp.millis());
            changes = tree.end_recording();
            self.pages.replace_tree(location, Some(tree));
        }
        if let Some(changes) = changes {
            stored.head = Head { version, ..head };
            self.pages.set_head(location, stored.head);
            if let Some(wal) = &self.wal {
                let item = ValueItem {
                    key: probe.bytes,
                    version,
                    expires_at: head.expires_at(),
                    form: head.form(),
                    class: head.class(),
                    bytes: &changes,
                };
                wal.append_changes(item, head.version);
            }
            self.note_change(probe, Revision::written(version));
        }
        self.account(&stored, true);
        self.account_database(None, Some(&stored));
        let cost = self.cost(&stored);
        self.access(stored);
        self.compact();
        cost
    }
}
