//! After a restart of the source, the cluster may have the only copy of the imported keys. An *audit* ends the import if the
//! source has lost keys, before the import deletes or overwrites any.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    cluster::unexpected,
    importer::{EXPIRY_MARGIN_MILLIS, Importer},
    key_set::KeySet,
    link::{Reply, command},
    source::{Doubt, Query, Server},
    tally::name_of,
};
use crate::exit::Failure;

/// The imported keys that belong to one server of the source.
#[derive(Default)]
struct Counts {
    present: u64,
    lacking: u64,
    /// The name of a lacking key.
    example: String,
}

impl Importer<'_> {
    /// Resolves [`Server::doubt`], with the keys of the ledger from the offset `first`. `has_changed` tells whether the
    /// source has reported a change of a key, which can be its deletion.
    pub(super) async fn audit(
        &self,
        server: &mut Server,
        first: u64,
        has_changed: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Failure> {
        while let Some(doubt) = server.doubt.take() {
            for (address, counts) in self.count_lacking(server, first, &has_changed).await? {
                let (event, lacking_max) = match doubt {
                    Doubt::Restarted => ("has restarted or was replaced", 0),
                    Doubt::Unknown => ("may have restarted", counts.present),
                };
                if counts.lacking > lacking_max {
                    let Counts {
                        lacking, example, ..
                    } = counts;
                    let message = format!(
                        "the source {event}, and {address} has come back without its keys: it lacks {lacking}, such as {example}. The cluster keeps those that it has"
                    );
                    return Err(Failure::failed(message).with_hint(
                        "if your programs have deleted these keys, repeat the command with --follow --delete-extra",
                    ));
                }
            }
        }
        Ok(())
    }

    async fn count_lacking(
        &self,
        server: &mut Server,
        mut offset: u64,
        has_changed: impl Fn(&[u8]) -> bool,
    ) -> Result<BTreeMap<String, Counts>, Failure> {
        let (mut counts, mut seen) = (BTreeMap::<String, Counts>::new(), KeySet::default());
        loop {
            let Some(page) = self.ledger.borrow_mut().read(&mut offset)? else {
                return Ok(counts);
            };
            let (database, mut keys, mut lacking) = (page.database, Vec::new(), Vec::new());
            for key in page.keys {
                keys.extend(seen.insert(database, &key)?.then_some(key));
            }
            server.request(Query::Expiry, database.into(), keys);
            while let Some(answer) = server.next_answer().await? {
                match answer.replies[0] {
                    Reply::Integer(-2) if has_changed(&answer.key) => {}
                    Reply::Integer(-2) => lacking.push(answer.key),
                    _ => {
                        counts
                            .entry(server.topology.owner(&answer.key).to_owned())
                            .or_default()
                            .present += 1
                    }
                }
            }
            for key in self.lasting(database, &lacking).await? {
                let counts = counts
                    .entry(server.topology.owner(&key).to_owned())
                    .or_default();
                (counts.lacking, counts.example) =
                    (counts.lacking + 1, name_of(database.into(), &key));
            }
        }
    }

    /// Those of the keys that the cluster has, and that are not about to expire.
    async fn lasting(&self, database: u8, keys: &[Bytes]) -> Result<Vec<Bytes>, Failure> {
        let (commands, mut lasting) = (
            Vec::from_iter(keys.iter().map(|it| command(&[&b"PTTL"[..], it]))),
            Vec::new(),
        );
        let handle = |index: usize, reply| match reply {
            Reply::Integer(left) => {
                lasting.extend(
                    (left == -1 || left > EXPIRY_MARGIN_MILLIS).then(|| keys[index].clone()),
                );
                Ok(())
            }
            reply => Err(unexpected(&reply)),
        };
        self.cluster.execute(database, &commands, handle).await?;
        Ok(lasting)
    }
}
