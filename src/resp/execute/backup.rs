//! BACKUP. `docs/internals/import-backup.md` describes its replies.

use bytes::Bytes;

use super::requests::{Requests, key_of};
use crate::{
    frontend::ApiError,
    key::Database,
    keyspace::{BackupError, ChangedKeys, Cut},
    resp::{
        commands::{command::BackupCommand, dumps::dump_with_expiry},
        wire::reply::Reply,
    },
    telemetry::Op,
};

impl Requests {
    pub(super) async fn back_up(&self, command: BackupCommand) -> Result<Reply, ApiError> {
        let guard = &self.route.guard;
        if let BackupCommand::Cut { keys, .. } = &command {
            for key in keys {
                let (database, name) = Database::of_stored(key);
                key_of(&guard.limits, database, key.slice_ref(name))?;
            }
        }
        let reply = self.ask_keyspace(Op::Scan, async |_| {
            let keyspace = &guard.keyspace;
            let reply = match command {
                BackupCommand::Begin { id } => keyspace.begin_backup(id).await.map(changes),
                BackupCommand::Changes { id, token } => {
                    keyspace.changed_keys(id, token).await.map(changes)
                }
                BackupCommand::Cut { id, token, keys } => keyspace
                    .cut(id, token, keys)
                    .await
                    .map(|it| self.reply_of_cut(it)),
            };
            match reply {
                Ok(reply) => Ok(Some(reply)),
                Err(BackupError::Gap) => Ok(None),
                Err(BackupError::Unsupported) => Ok(Some(Reply::error(
                    "ERR unknown command 'BACKUP' on a member with an older release",
                ))),
                Err(BackupError::Failed(error)) => Err(error.into()),
            }
        });
        Ok(reply.await?.unwrap_or(Reply::NullArray))
    }

    fn reply_of_cut(&self, cut: Cut) -> Reply {
        let values = match cut {
            Cut::Missed(changed) => return changes(changed),
            Cut::Reached(values) => values,
        };
        let caller = self.route.port.caller();
        let entries = values.into_iter().map(|(key, hit)| {
            let value = dump_with_expiry(&self.route.entry(hit, caller));
            Reply::Array(name_of(&key).into_iter().chain([value]).collect())
        });
        Reply::Array([Reply::text("cut")].into_iter().chain(entries).collect())
    }
}

/// The database and the name of a stored key.
fn name_of(key: &Bytes) -> [Reply; 2] {
    let (database, name) = Database::of_stored(key);
    [
        Reply::Integer(database.number().into()),
        Reply::Bytes(key.slice_ref(name)),
    ]
}

fn changes(
    ChangedKeys {
        token,
        keys,
        has_more,
    }: ChangedKeys,
) -> Reply {
    Reply::Array(vec![
        Reply::Integer(token.cast_signed()),
        Reply::flag(has_more),
        Reply::Array(keys.iter().flat_map(name_of).collect()),
    ])
}
