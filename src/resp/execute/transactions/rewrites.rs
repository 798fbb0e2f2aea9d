//! A transaction aborts if a watched key has a new version. If only [rewrites](crate::context::Rewrites) have led to it, the
//! connection watches that version instead, and the transaction is executed again.

use futures_util::future::join_all;

use super::{ClientTransaction, Watched};
use crate::{
    resp::{
        execute::{requests::Requests, transaction_limits::CONCURRENT_REQUESTS},
        wire::reply::Reply,
    },
    sync::lock,
};

/// Maximum number of repetitions. Each needs a further rewrite.
const REPETITIONS_MAX: usize = 16;

/// What has happened to a watched key. The state of several keys is the maximum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyState {
    Unchanged,
    Rewritten,
    /// Also if a change cannot be ruled out.
    Changed,
}

impl Requests {
    pub(super) async fn transact_past_rewrites(&self, transaction: ClientTransaction) -> Reply {
        let copy = || ClientTransaction {
            items: transaction.items.clone(),
            watched: transaction.watched.clone(),
            ..transaction
        };
        let mut reply = self.transact_once(copy()).await;
        for _ in 0..REPETITIONS_MAX {
            if !matches!(reply, Reply::NullArray)
                || self.pass_all_rewrites(&transaction.watched).await != KeyState::Rewritten
            {
                break;
            }
            reply = self.with_new_deadline().transact_once(copy()).await;
        }
        reply
    }

    async fn pass_all_rewrites(&self, watched: &[Watched]) -> KeyState {
        let mut all = KeyState::Unchanged;
        for some in watched.chunks(CONCURRENT_REQUESTS) {
            let states = join_all(some.iter().map(|it| self.pass_rewrites(it))).await;
            all = states.into_iter().fold(all, KeyState::max);
            if all == KeyState::Changed {
                break;
            }
        }
        all
    }

    /// Moves a watch to the key's present version, if no change lies between them.
    async fn pass_rewrites(&self, watched: &Watched) -> KeyState {
        let (guard, key) = (&self.route.guard, &watched.key);
        let Some(state) = watched.state() else {
            return KeyState::Changed;
        };
        let deadline = guard.clock.monotonic() + guard.limits.request_timeout;
        let read = guard.coordinator.read_version(key, deadline).await;
        let Some(read) = read.ok().filter(|it| it.found == state.has_value) else {
            return KeyState::Changed;
        };
        let Some(newest) = read.version.filter(|it| Some(*it) > state.newest) else {
            return KeyState::Unchanged;
        };
        let oldest = state.newest.unwrap_or_default();
        let base = guard.notifications.base_of(key, newest, oldest).await;
        let may_hide_value = !state.has_value && state.is_reached_by(base.mark_millis);
        match &mut *lock(&watched.state.found) {
            Some(found)
                if base.version <= oldest
                    && !may_hide_value
                    && found.has_value == state.has_value =>
            {
                found.newest = Some(newest);
                KeyState::Rewritten
            }
            Some(_) | None => KeyState::Changed,
        }
    }
}
