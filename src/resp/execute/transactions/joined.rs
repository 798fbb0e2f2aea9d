//! Executes commands on one key as a transaction, while other transactions use the key. They then join the next group instead of
//! competing with it.

use super::{Item, Transaction};
use crate::{
    clock::{BoxFuture, Monotonic},
    coordinator::{Command, Degrade},
    key::Key,
    resp::{
        commands::{call::KeyFunction, entry::Caller},
        execute::{
            reply_order::ReplyPlace,
            requests::{Form, Requests, Route, checked, is_unavailable, is_unknown},
        },
        wire::reply::Reply,
    },
};

impl Route {
    /// Whether a command on this key should join the transactions.
    #[inline]
    pub(in crate::resp) fn joins_transactions(
        &self,
        key: &Key,
        is_write: bool,
        now: Monotonic,
    ) -> bool {
        let (coordinator, hash) = (&self.guard.coordinator, key.hash());
        (coordinator.is_sequenced(hash, now) || self.port.transactions.holds_up(hash, is_write))
            && self.tracked.is_none()
            && self.absent_watches.is_empty()
            && coordinator.supports_proposals()
            && !coordinator.is_single_owner(key)
    }
}

impl Requests {
    #[inline]
    pub(in crate::resp) fn joins_transactions(&self, key: &Key, is_write: bool) -> bool {
        self.route.joins_transactions(key, is_write, self.arrived)
    }

    /// Returns the reply to each command. `None` if they have had no effect, and may succeed without a transaction,
    /// which has lower limits and needs more room.
    pub(in crate::resp) fn join_all(
        &self,
        items: Vec<Item>,
        caller: Caller,
    ) -> BoxFuture<Option<Vec<Reply>>> {
        let requests = Self {
            place: ReplyPlace::Combined,
            ..self.clone()
        };
        Box::pin(async move {
            let count = items.len();
            match requests
                .transact_on_several_keys(Transaction::of_items(items, caller))
                .await
            {
                Reply::Array(replies) => Some(
                    replies
                        .into_iter()
                        .map(|it| requests.route.counted(it))
                        .collect(),
                ),
                error
                    if is_unknown(&error)
                        || is_unavailable(&error)
                            && requests.route.guard.limits.degrade == Degrade::Refuse =>
                {
                    Some(vec![error; count])
                }
                _ => None,
            }
        })
    }

    /// As [`Self::join_all`], for GET, EXISTS, DEL or an unconditional SET.
    pub(in crate::resp) async fn join_plain(
        &self,
        key: &Key,
        command: &Command,
        form: Form,
    ) -> Option<Reply> {
        let item = Item::Plain(
            key.clone(),
            checked(command.clone(), &self.route.guard).ok()?,
            form,
        );
        self.join_all(vec![item], self.route.port.caller())
            .await?
            .pop()
    }

    /// As [`Self::join_all`], for the commands of a function.
    pub(in crate::resp) fn join_function(
        &self,
        key: &Key,
        function: &KeyFunction,
    ) -> BoxFuture<Option<Vec<Reply>>> {
        let items = function
            .calls
            .iter()
            .map(|call| Item::Call(vec![key.clone(); call.keys().len()], call.clone()));
        self.join_all(items.collect(), function.caller)
    }
}
