//! Turns each read of several keys into single reads, so that planted bugs apply to them, and joins the replies again.

use std::collections::{BTreeMap, VecDeque};

use shard_cache_proto::peer::{self, operation::Kind, reply::Outcome};

/// For the token of each single read: the token of its operation, and the number of that operation's keys.
pub(super) struct SplitReads(BTreeMap<u64, (u64, usize)>);

impl SplitReads {
    pub(super) fn of(batch: &mut peer::Batch) -> Self {
        let mut origins = BTreeMap::new();
        for operation in std::mem::take(&mut batch.operations) {
            let Some(Kind::Reads(reads)) = &operation.kind else {
                batch.operations.push(operation);
                continue;
            };
            for key in &reads.keys {
                // Coordinators reach no such generation of their tokens.
                let token = u64::MAX / 2 + origins.len() as u64;
                origins.insert(token, (operation.token, reads.keys.len()));
                batch.operations.push(peer::Operation {
                    token,
                    slot: key.slot,
                    configuration: Some(peer::Configuration {
                        root: key.root,
                        number: key.number,
                        owners: key.owners,
                    }),
                    budget_micros: operation.budget_micros,
                    kind: Some(Kind::Read(peer::Read {
                        key: key.key.clone(),
                        version_only: key.version_only,
                        value_bytes_max: key.value_bytes_max,
                        avoids_transactions: reads.avoids_transactions,
                        ..peer::Read::default()
                    })),
                    ..peer::Operation::default()
                });
            }
        }
        Self(origins)
    }

    pub(super) fn join(self, ready: &mut VecDeque<peer::ReplyBatch>) {
        let mut reads = peer::ReadReplies::default();
        ready.retain_mut(|batch| {
            let is_clock_probe = batch.replies.is_empty();
            for mut reply in std::mem::take(&mut batch.replies) {
                let Some(&(token, keys)) = self.0.get(&reply.token) else {
                    batch.replies.push(reply);
                    continue;
                };
                reply.token = reads.others.len() as u64;
                reads.others.push(reply);
                if reads.others.len() == keys {
                    batch.replies.push(peer::Reply {
                        token,
                        outcome: Outcome::Ok.into(),
                        reads: Some(Box::new(std::mem::take(&mut reads))),
                        ..peer::Reply::default()
                    });
                }
            }
            is_clock_probe || !batch.replies.is_empty()
        });
    }
}
