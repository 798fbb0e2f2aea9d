//! The *marker* of a database is an internal key that orders the transactions with commands on all its keys. Such a transaction
//! leases the marker before it asks, and changes the marker if it changes any key. Two of them can thus neither miss each other's
//! changes, nor wait for each other's keys in their scans.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    coordinator::transaction::Need,
    key::{Database, Key},
    resp::{commands::entry::Life, execute::workspace::Workspace},
    store::Value,
};

/// Only the version of a marker matters, so its value expires.
const MARKER_LIFE: Duration = Duration::from_secs(60);

/// The markers of an attempt.
#[derive(Default)]
pub(super) struct Markers(BTreeSet<Database>);

fn marker_of(database: Database) -> Key {
    let name = format!("database:{}", database.number());
    Key::new(Database::internal(name.as_bytes()))
}

impl Markers {
    /// Notes the markers of these databases as missing, unless the workspace has read them.
    pub(super) fn request(
        &mut self,
        databases: impl Iterator<Item = Database>,
        workspace: &mut Workspace,
    ) {
        for database in databases.filter(|it| self.0.insert(*it)) {
            let place = workspace.declare(&marker_of(database));
            workspace.request(place, Need::Value);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.0.iter().copied().map(marker_of)
    }

    /// Call this after the last run, whose commands must not see the markers.
    pub(super) fn change(&self, workspace: &mut Workspace) {
        for key in self.keys() {
            let life = Life::For(MARKER_LIFE.as_millis() as i64);
            (workspace.entry(&key, Need::Value)).set_internal_value(Value::EMPTY, life);
        }
    }
}
