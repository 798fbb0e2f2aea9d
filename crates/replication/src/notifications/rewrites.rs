//! Asks the nodes that have chosen the versions of a key whether these are [rewrites](crate::context::Rewrites).

use shard_cache_proto::peer::{
    Receipt,
    notice::{Kind, Rewrites},
};

use super::{
    Notifications,
    peer::Peer,
    wire::{decode_revision, encode_revision},
};
use crate::{context::RewriteBase, key::Key, store::Revision, version::Version};

/// Maximum number of round trips of one search. Each follows the consecutive rewrites of one node.
const STEPS_MAX: usize = 32;

impl Notifications {
    /// Follows the rewrites of a key back from `newest`, which a quorum must have confirmed. The result is above `oldest` if the key
    /// has changed since then, or if a node cannot tell.
    pub async fn base_of(&self, key: &Key, newest: Version, oldest: Version) -> RewriteBase {
        let mut base = self.context.rewrites.base_of(key.hash(), newest, oldest);
        for _ in 0..STEPS_MAX {
            if base.version <= oldest {
                break;
            }
            let receipts = self.ask_writer(key, base.version, oldest).await;
            let answers = receipts
                .into_iter()
                .filter_map(|it| Some((decode_revision(it.revision?).version, it.mark_millis)));
            let Some((version, mark_millis)) = answers.min().filter(|it| it.0 < base.version)
            else {
                break;
            };
            let own = self.context.rewrites.base_of(key.hash(), version, oldest);
            base = RewriteBase {
                version: own.version,
                mark_millis: base.mark_millis.max(mark_millis).max(own.mark_millis),
            };
        }
        base
    }

    /// Asks the peer that has chosen `newest`, or all peers if its process is unknown.
    async fn ask_writer(&self, key: &Key, newest: Version, oldest: Version) -> Vec<Receipt> {
        let awaited = {
            let state = &mut *self.state();
            if state.boot == newest.writer {
                return Vec::new();
            }
            self.meet_members(state);
            let is_writer = |peer: &Peer| peer.theirs.is_some_and(|it| it.boot == newest.writer);
            let is_known = state.peers.values().any(is_writer);
            let notice = Kind::Rewrites(Rewrites {
                key_hash: key.hash(),
                newest: Some(encode_revision(Revision::written(newest))),
                oldest: Some(encode_revision(Revision::written(oldest))),
            });
            let is_asked = |peer: &mut Peer| {
                (!is_known || is_writer(peer))
                    && self.is_up(peer.node)
                    && self.repeats_messages(peer.node)
            };
            self.ask_peers(state, &notice, is_asked, None)
        };
        self.await_receipts(awaited).await
    }

    pub(super) fn answer_rewrites(&self, asked: Rewrites) -> Receipt {
        let [newest, oldest] =
            [asked.newest, asked.oldest].map(|it| decode_revision(it.unwrap_or_default()).version);
        let base = (self.context.rewrites).base_of(asked.key_hash, newest, oldest);
        Receipt {
            revision: Some(encode_revision(Revision::written(base.version))),
            mark_millis: base.mark_millis,
            ..Receipt::default()
        }
    }
}
