//! The owner's part of a batch of reads. Each key gets the answer that a single read would get.

use std::sync::Arc;

use super::{Replica, read_reply};
use crate::{
    clock::Now,
    key::Key,
    operation::{Failure, KeyRead, Projection, ReadReply},
};

impl Replica {
    pub(super) fn read_all(
        &self,
        reads: &[KeyRead],
        avoids_transactions: bool,
        now: Now,
    ) -> Vec<ReadReply> {
        let snapshot = self.snapshot.load();
        let now_millis = self.clock.now(now.wall_millis).millis();
        let mut replies = Vec::with_capacity(reads.len());
        snapshot.prefetch(reads.iter().map(|read| read.slot));
        self.store.read_all(
            reads,
            key_of,
            now_millis,
            |read, found, is_near_transaction| {
                let vote = (self.snapshot).vote_in(&snapshot, read.slot, read.configuration);
                replies.push(match vote {
                    None => ReadReply::Failed(Failure::WrongConfig),
                    Some(vote) if avoids_transactions && (!vote.is_full || is_near_transaction) => {
                        ReadReply::Failed(Failure::Leased)
                    }
                    Some(_) if self.chains.hides(&read.key, now.monotonic) => {
                        ReadReply::Failed(Failure::Leased)
                    }
                    Some(vote) => read_reply(found, read.projection, vote),
                });
            },
        );
        let current = self.snapshot.load();
        if !Arc::ptr_eq(&snapshot, &current) {
            for (read, reply) in reads.iter().zip(&mut replies) {
                if current.vote(read.slot, read.configuration).is_none() {
                    *reply = ReadReply::Failed(Failure::WrongConfig);
                }
            }
        }
        replies
    }
}

fn key_of(read: &KeyRead) -> (&Key, bool) {
    (&read.key, read.projection == Projection::Version)
}
