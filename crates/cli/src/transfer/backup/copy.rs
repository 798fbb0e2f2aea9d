//! Reads keys of the cluster into the spool.

use std::{cell::RefCell, collections::HashSet};

use bytes::Bytes;

use super::spool::{Record, Spool};
use crate::{
    exit::Failure,
    key::DATABASES,
    transfer::{
        cluster::{Cluster, unexpected},
        link::{Reply, command},
        tally::Tally,
    },
};

/// Gets the database, the name and the payload size of each key that was read.
pub(super) type OnRead<'a> = &'a dyn Fn(u8, &Bytes, usize);

pub(super) struct Copier<'a> {
    pub(super) cluster: Cluster,
    pub(super) spool: RefCell<Spool>,
    pub(super) tally: &'a Tally,
}

impl Copier<'_> {
    /// Replaces the contents of the spool with a scan of all keys.
    pub(super) async fn copy_all(&self) -> Result<(), Failure> {
        self.spool.borrow_mut().clear()?;
        self.tally.keys.set(0);
        for database in 0..DATABASES {
            let (mut cursor, mut previous) = (Bytes::from("0"), HashSet::new());
            loop {
                let mut keys;
                (cursor, keys) = self.cluster.scan(database, &cursor).await?;
                // A page can begin with the last keys of the page before it. Redis refuses a file that has a key twice.
                if !keys.is_empty() {
                    let repeated =
                        std::mem::replace(&mut previous, HashSet::from_iter(keys.iter().cloned()));
                    keys.retain(|key| !repeated.contains(key));
                }
                self.copy(database, &keys, &|_, _, _| self.tally.count())
                    .await?;
                if cursor == "0" {
                    break;
                }
            }
        }
        self.spool.borrow_mut().end_scan();
        Ok(())
    }

    pub(super) async fn copy(
        &self,
        database: u8,
        keys: &[Bytes],
        on_read: OnRead<'_>,
    ) -> Result<(), Failure> {
        let reads = Vec::from_iter(keys.iter().map(|key| command(&[&b"DUMPEX"[..], key])));
        let save = |index: usize, reply: Reply| {
            let bytes = self.save(database, &keys[index], &reply)?;
            on_read(database, &keys[index], bytes);
            Ok(())
        };
        self.cluster.execute(database, &reads, save).await
    }

    /// Appends a reply to DUMPEX. Returns the size of its payload.
    pub(super) fn save(&self, database: u8, key: &Bytes, reply: &Reply) -> Result<usize, Failure> {
        let (payload, expires_at) = match reply.items() {
            [Reply::Text(payload), Reply::Integer(at)] => {
                (payload.clone(), Some(*at).filter(|it| *it >= 0))
            }
            _ if *reply == Reply::Null => (Bytes::new(), None),
            _ => return Err(unexpected(reply)),
        };
        let record = Record {
            database,
            key: key.clone(),
            expires_at,
            payload,
        };
        self.spool.borrow_mut().append(&record)?;
        Ok(record.payload.len())
    }
}
